//! A distributed lock with a fencing version.

use bytes::Bytes;
use quorumkv_protocol::Version;
use quorumkv_protocol::queue::Queue;
use quorumkv_protocol::transaction::Test;

use super::LockError;
use super::queue_entry::QueueEntry;
use crate::client::session::Session;

/// A lock that is held. Waiters acquire it in the order of their arrival.
///
/// **A lock protects nothing without its [fencing version](Self::fencing_version) or its [test](Self::test).** Its
/// holder may be paused for longer than the TTL, and then continue while another one holds the lock.
///
/// When this is dropped, the lock is released in the background.
///
/// ```no_run
/// # use quorumkv_client::{Client, Lock, Op, Txn};
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let session = client.session(std::time::Duration::from_secs(10)).await?;
/// let lock = Lock::acquire(&session, "locks/report").await?;
/// let fenced = Txn::new().when([lock.test()]).then([Op::put("report", "…")]);
/// if !client.txn(fenced).await?.succeeded {
///     println!("the lock was lost, and nothing was written");
/// }
/// lock.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the lock is released when this is dropped"]
pub struct Lock {
    entry: QueueEntry,
}

impl Lock {
    /// Waits for the lock, through any failure that the session survives. Tasks that share a lease exclude each
    /// other too: the lock is not reentrant.
    ///
    /// Cancel safe: if this future is dropped, the contender leaves the queue in the background.
    ///
    /// # Errors
    /// See [`LockError`].
    pub async fn acquire(session: &Session, name: impl Into<Bytes>) -> Result<Self, LockError> {
        Ok(Self { entry: QueueEntry::acquire(session, Queue::new(&name.into()), Bytes::new()).await? })
    }

    /// Acquires the lock, unless somebody holds it or waits for it.
    ///
    /// # Errors
    /// See [`LockError`].
    pub async fn try_acquire(session: &Session, name: impl Into<Bytes>) -> Result<Option<Self>, LockError> {
        Ok(QueueEntry::try_acquire(session, Queue::new(&name.into())).await?.map(|entry| Self { entry }))
    }

    /// The holder's key: `NAME/LEASE`.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        self.entry.key()
    }

    /// A version that is higher than that of every earlier holder. Send it with each request to a resource outside
    /// the cluster, which must refuse a version below the highest that it has seen.
    #[must_use]
    pub fn fencing_version(&self) -> Version {
        self.entry.version()
    }

    /// A test that holds exactly as long as the lock is held. Add it to each transaction that the lock protects.
    #[must_use]
    pub fn test(&self) -> Test {
        self.entry.test()
    }

    /// Waits until the lock is lost, or may be. Cancel safe.
    pub async fn lost(&self) -> LockError {
        self.entry.lost().await
    }

    /// Releases the lock. If the session is lost, the lock ends with its lease instead.
    ///
    /// # Errors
    /// The cluster refuses the delete. The lock then lasts as long as the session.
    pub async fn release(self) -> Result<(), LockError> {
        self.entry.leave().await
    }
}
