//! A contender's entry in the queue of a lock or an election.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorumkv_protocol::queue::{Queue, proclamation_key, rank};
use quorumkv_protocol::range::{KeyValue, ReadPoint};
use quorumkv_protocol::transaction::Test;
use quorumkv_protocol::{Certainty, ErrorCode, Rejection, Version};
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio::time::sleep;
use tracing::debug;

use super::LockError;
use crate::client::request::RequestError;
use crate::client::session::Session;
use crate::client::transactions::TxnResponse;
use crate::pool::lock;
use crate::txn::{Compare, Op, Txn};

/// The pause before a request is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A contender's key. When this is dropped, the key is deleted in the background.
#[derive(Debug)]
pub(super) struct QueueEntry {
    contender: Arc<Contender>,
    has_left: bool,
}

#[derive(Debug)]
struct Contender {
    session: Session,
    queue: Queue,
    key: Bytes,
    value: Bytes,
    /// The version of the key, once its put is answered.
    version: OnceLock<Version>,
    /// Set while a put is in flight, and for good once one is cancelled or its outcome is unknown: a version that
    /// was committed before that put was sent.
    in_doubt_since: Mutex<Option<Version>>,
    /// Excludes the client's other users of the lease, who would have the same key, until the key is deleted.
    _claim: OwnedMutexGuard<()>,
}

/// The result of an attempt to join the queue.
enum Joined {
    /// The contender's key has this version.
    At(Version),
    /// Somebody else has written the key, such as another client with the same lease.
    Occupied(KeyValue),
}

impl QueueEntry {
    /// Joins the queue, and waits until no contender is ahead.
    pub(super) async fn acquire(session: &Session, queue: Queue, value: Bytes) -> Result<Self, LockError> {
        let claim = session.client().shared.claims.get(&queue.key(session.lease()));
        let claim = while_alive(session, async { Ok(claim.lock_owned().await) }).await?;
        let entry = Self::new(session, queue, value, claim);
        while let Some(predecessor) = entry.contender.predecessor().await? {
            entry.contender.changed(&predecessor.key, predecessor.version).await?;
        }
        Ok(entry)
    }

    /// Joins the queue, and leaves it again if a contender is ahead.
    pub(super) async fn try_acquire(session: &Session, queue: Queue) -> Result<Option<Self>, LockError> {
        let claim = session.client().shared.claims.get(&queue.key(session.lease()));
        let Ok(claim) = claim.try_lock_owned() else { return Ok(None) };
        let entry = Self::new(session, queue, Bytes::new(), claim);
        match entry.contender.predecessor().await? {
            None => Ok(Some(entry)),
            Some(_) => entry.leave().await.map(|()| None),
        }
    }

    fn new(session: &Session, queue: Queue, value: Bytes, claim: OwnedMutexGuard<()>) -> Self {
        let (session, key) = (session.clone(), queue.key(session.lease()));
        let contender = Contender {
            session,
            queue,
            key,
            value,
            version: OnceLock::new(),
            in_doubt_since: Mutex::default(),
            _claim: claim,
        };
        Self { contender: Arc::new(contender), has_left: false }
    }

    pub(super) fn session(&self) -> &Session {
        &self.contender.session
    }

    pub(super) fn key(&self) -> &Bytes {
        &self.contender.key
    }

    pub(super) fn version(&self) -> Version {
        *self.contender.version.get().expect("an acquired entry has its key")
    }

    pub(super) fn test(&self) -> Test {
        Compare::version(self.key()).equals(self.version())
    }

    pub(super) async fn lost(&self) -> LockError {
        self.contender.changed(self.key(), self.version()).await.err().unwrap_or(LockError::KeyDeleted)
    }

    pub(super) async fn leave(mut self) -> Result<(), LockError> {
        let result = self.contender.leave().await;
        self.has_left = true;
        result
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        // Without a runtime nothing renews the lease either.
        let (false, Ok(runtime)) = (self.has_left, Handle::try_current()) else { return };
        let (contender, context) = (Arc::clone(&self.contender), &self.session().client().shared.context);
        let leave = async move { contender.leave().await };
        context.tasks.spawn_on(context.closing.clone().run_until_cancelled_owned(leave), &runtime);
    }
}

impl Contender {
    /// Writes the key unless it exists.
    async fn join(&self) -> Result<Joined, LockError> {
        if let Some(version) = self.version.get() {
            return Ok(Joined::At(*version));
        }
        let version = loop {
            let response = self.retry(|| self.put()).await?;
            if response.succeeded {
                break response.version;
            }
            let read = || self.session.client().get_at(self.key.clone(), ReadPoint::Quorum);
            match self.retry(read).await? {
                Some(item) if self.may_have_written(&item) => break item.version,
                Some(item) => return Ok(Joined::Occupied(item)),
                None => {}
            }
        };
        Ok(Joined::At(*self.version.get_or_init(|| version)))
    }

    /// Sends one conditional put. It stays in doubt if this future is dropped.
    async fn put(&self) -> Result<TxnResponse, RequestError> {
        let client = self.session.client();
        let put = Op::put_with_lease(self.key.clone(), self.value.clone(), self.session.lease());
        let earlier = self.in_doubt_since();
        *lock(&self.in_doubt_since) = earlier.or_else(|| Some(client.seen_version()));
        let result = client.txn(Txn::new().when([Compare::absent(&self.key)]).then([put])).await;
        if result.as_ref().err().is_none_or(|error| error.certainty() == Certainty::NotApplied) {
            *lock(&self.in_doubt_since) = earlier;
        }
        result
    }

    fn in_doubt_since(&self) -> Option<Version> {
        *lock(&self.in_doubt_since)
    }

    /// Whether a put that is in doubt can have written this key.
    fn may_have_written(&self, item: &KeyValue) -> bool {
        item.lease == Some(self.session.lease())
            && self.in_doubt_since().is_some_and(|since| item.version > since)
    }

    /// The key to wait for: that of the contender directly ahead, or of one that occupies this one's key. The same
    /// read proves that this one is still in the queue.
    async fn predecessor(&self) -> Result<Option<KeyValue>, LockError> {
        let version = match self.join().await? {
            Joined::At(version) => version,
            Joined::Occupied(item) => return Ok(Some(item)),
        };
        let keys =
            self.retry(|| self.session.client().range(self.queue.span()).keys_only().fetch()).await?.items;
        let own = keys.iter().find(|item| item.key == self.key && item.version == version);
        let own = own.map(rank).ok_or(LockError::KeyDeleted)?;
        Ok(keys.into_iter().filter(|item| rank(item) < own && self.queue.is_contender(item)).max_by_key(rank))
    }

    /// Waits until a key no longer has this version.
    async fn changed(&self, key: &Bytes, version: Version) -> Result<(), LockError> {
        let client = self.session.client();
        self.retry(|| async {
            // The watch starts before the read, so it needs no history.
            let mut watch = client.watch(key).start().await?;
            if client
                .get_at(key.clone(), ReadPoint::Quorum)
                .await?
                .is_some_and(|item| item.version == version)
            {
                while watch.next().await?.events().iter().all(|event| event.item.version <= version) {}
            }
            Ok(())
        })
        .await
    }

    /// Deletes the key, if this contender has written it or may have.
    async fn leave(&self) -> Result<(), LockError> {
        let result = async {
            let in_doubt_since = self.in_doubt_since();
            if in_doubt_since.is_some() {
                // A delayed put must not recreate the key after the delete.
                self.expire_abandoned_requests().await?;
            }
            match (self.version.get(), in_doubt_since) {
                (Some(version), _) => self.delete([Compare::version(&self.key).equals(*version)]).await,
                (None, Some(since)) => {
                    let has_lease = Compare::lease(&self.key).equals(self.session.lease());
                    self.delete([has_lease, Compare::version(&self.key).greater_than(since)]).await?;
                    // This delete names no version, so a delayed one could remove the lease's next key.
                    self.expire_abandoned_requests().await
                }
                (None, None) => Ok(()),
            }
        };
        match result.await {
            // The key ends with a lease that is no longer renewed.
            Ok(()) | Err(LockError::LeaseLost(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn delete(&self, tests: impl IntoIterator<Item = Test>) -> Result<(), LockError> {
        let txn =
            Txn::new().when(tests).then([Op::delete(&self.key), Op::delete(proclamation_key(&self.key))]);
        self.retry(|| self.session.client().txn(txn.clone())).await.map(drop)
    }

    /// Waits until the client's floor has passed all its requests so far. Its next write carries that floor, so the
    /// cluster refuses any of them that arrives later.
    async fn expire_abandoned_requests(&self) -> Result<(), LockError> {
        let sequences = &self.session.client().shared.sequences;
        let next = sequences.next();
        while_alive(&self.session, async {
            while sequences.floor() < next {
                sleep(RETRY_DELAY).await;
            }
            Ok(())
        })
        .await
    }

    /// Repeats an idempotent request after transient failures, for as long as the session lives.
    async fn retry<T, F>(&self, request: impl Fn() -> F) -> Result<T, LockError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let closing = &self.session.client().shared.context.closing;
        while_alive(&self.session, async {
            loop {
                match request().await {
                    Err(error) if is_transient(&error) && !closing.is_cancelled() => {
                        debug!(%error, "retrying a request of a lock");
                        sleep(RETRY_DELAY).await;
                    }
                    result => return Ok(result?),
                }
            }
        })
        .await
    }
}

async fn while_alive<T>(
    session: &Session,
    work: impl Future<Output = Result<T, LockError>>,
) -> Result<T, LockError> {
    tokio::select! {
        biased;
        lost = session.lost() => Err(lost.into()),
        result = work => result,
    }
}

fn is_transient(error: &RequestError) -> bool {
    match (error.rejection(), error.code()) {
        (Some(reason), _) => matches!(reason, Rejection::Compacted { .. }),
        (None, Some(code)) => {
            // The next attempt may go to another node, and has a new request id.
            code.is_transient() || code.is_worth_retrying() || matches!(code, ErrorCode::RequestExpired)
        }
        (None, None) => true,
    }
}
