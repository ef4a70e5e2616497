//! The requests of the workload, in the terms of the history.

use std::time::Duration;

use futures::future::BoxFuture;
use quorumkv_checker::transactional::{Event, ReadPoint, Reply, Span, Transaction};

/// One client's access to the cluster through some protocol.
///
/// Keys are those of the history. An implementation keeps them apart from all other keys, by a prefix.
pub trait Api: Send + Sync {
    /// Executes a transaction that may write.
    fn write<'a>(&'a self, transaction: &'a Transaction) -> BoxFuture<'a, Reply>;

    /// Executes a transaction that only reads.
    fn read<'a>(&'a self, transaction: &'a Transaction, at: ReadPoint) -> BoxFuture<'a, Reply>;

    /// Reads a prefix in pages, all of which are of one version. The reply has one result.
    fn range<'a>(&'a self, prefix: &'a str, at: ReadPoint, page_size: u32) -> BoxFuture<'a, Reply>;

    /// The TTL that is granted if this one is asked for.
    fn granted_ttl(&self, ttl: Duration) -> Duration {
        ttl
    }

    /// Creates a lease.
    fn grant(&self, lease: u64, ttl: Duration) -> BoxFuture<'_, Reply>;

    /// Restarts the TTL of a lease.
    fn renew(&self, lease: u64) -> BoxFuture<'_, Reply>;

    /// Ends a lease.
    fn revoke(&self, lease: u64) -> BoxFuture<'_, Reply>;

    /// Starts a session that competes for the lock.
    fn contender(&self, ttl: Duration) -> BoxFuture<'_, Option<Box<dyn Contender>>>;

    /// Starts a watch after a version, or of the present. Returns the version after which it begins.
    fn watch<'a>(
        &'a self,
        span: &'a Span,
        previous: bool,
        after: Option<u64>,
    ) -> BoxFuture<'a, Result<StartedWatch, WatchError>>;
}

/// A session, whose lease is renewed until it is abandoned or released. It acquires the lock at most once.
pub trait Contender: Send + Sync {
    /// Waits for the lock, and returns its fencing version.
    fn acquire(&mut self) -> BoxFuture<'_, Option<u64>>;

    /// Writes under the fence of the lock that it has acquired, even if it no longer holds that.
    fn write(&self, token: u64) -> BoxFuture<'_, Reply>;

    /// Stops the renewals.
    fn abandon(&mut self);

    /// Tries to release the lock and to end the session.
    fn release(&mut self) -> BoxFuture<'_, ()>;
}

/// The version after which a watch begins, and its events.
type StartedWatch = (u64, Box<dyn Deliveries>);

/// A running watch, which resumes by itself when its node fails.
pub trait Deliveries: Send {
    /// The next events, and the version up to which all have now been delivered.
    fn next(&mut self) -> BoxFuture<'_, Result<(Vec<Event>, u64), WatchError>>;
}

/// Why a watch has ended, or has not started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchError {
    /// Its next events are compacted.
    Compacted,
    /// Another watch may continue where it has ended.
    Interrupted,
}
