//! Waits until this node's state is fresh enough for a read.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use kvd_state::State;
use parking_lot::{Mutex, RwLock};
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::{ErrorCode, Version};
use quorumkv_replica::Status;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout_at;
use tokio_util::sync::CancellationToken;

use super::replies::{SHUTTING_DOWN, failure_of};
use super::{Age, Clocks, Event};

/// How far this node's state is behind the cluster, and the ways to wait for it.
#[derive(Debug)]
pub(crate) struct Freshness {
    state: State,
    events: mpsc::Sender<Event>,
    stopping: CancellationToken,
    committed: AtomicU64,
    age: RwLock<Age>,
    version_waiters: VersionWaiters,
}

impl Freshness {
    pub(super) fn new(state: State, events: mpsc::Sender<Event>, stopping: CancellationToken) -> Self {
        let (committed, age) = (AtomicU64::new(0), RwLock::new(Age::new(Clocks::read())));
        Self { state, events, stopping, committed, age, version_waiters: VersionWaiters::default() }
    }

    /// Follows the replica's status, and wakes the tasks whose version is applied.
    pub(super) fn publish(&self, status: &Status) {
        self.committed.store(status.committed_version.get(), Ordering::Relaxed);
        self.version_waiters.advance(status.applied_version);
    }

    /// A version that is known to be committed.
    pub(crate) fn committed(&self) -> Version {
        Version::new(self.committed.load(Ordering::Relaxed))
    }

    /// The owner reports that the state has every entry that was committed before this time.
    pub(crate) fn confirm_state(&self, at: Instant) {
        self.age.write().confirm(at, Clocks::read());
    }

    /// A bound on the age of what is read from the state after this call.
    pub(crate) fn age(&self) -> Age {
        *self.age.read()
    }

    /// Waits until the state includes every write that was acknowledged before this call.
    pub(crate) async fn barrier(&self, deadline: Instant) -> Result<(), Failure> {
        let (passed, result) = oneshot::channel();
        // If the owner has stopped, the sender is dropped with the event.
        let _ = self.events.send(Event::Barrier { deadline, passed }).await;
        result.await.unwrap_or_else(|_| Err(failure_of(ErrorCode::ShuttingDown, SHUTTING_DOWN)))
    }

    /// Waits until the state has applied `version`. This takes no message, and no work of the owner.
    pub(crate) async fn await_applied(&self, version: Version, deadline: Instant) -> Result<(), Failure> {
        if self.has_applied(version) {
            return Ok(());
        }
        let applied = timeout_at(deadline.into(), self.applied(version));
        match self.stopping.run_until_cancelled(applied).await {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) => Err(failure_of(
                ErrorCode::NotReady,
                format!("this node has not applied version {version} in time: try another node"),
            )),
            None => Err(failure_of(ErrorCode::ShuttingDown, SHUTTING_DOWN)),
        }
    }

    /// Like [`await_applied`](Self::await_applied), but it also waits while the node is stopping.
    pub(crate) async fn applied(&self, version: Version) {
        self.version_waiters.wait(version).await;
    }

    pub(crate) fn has_applied(&self, version: Version) -> bool {
        self.state.version() >= version
    }
}

/// The tasks that wait for a version to be applied, each of which is woken once. Each has a request in flight,
/// which bounds their number.
#[derive(Debug, Default)]
struct VersionWaiters {
    waiters: Mutex<Waiters>,
    /// Spares the owner the lock while no task waits.
    has_waiters: AtomicBool,
    applied: AtomicU64,
    next_ticket: AtomicU64,
}

/// Ordered by version, and then by ticket.
type Waiters = BTreeMap<(Version, u64), oneshot::Sender<()>>;

/// Removes a waiter whose task has given up.
struct Registration<'a>(&'a VersionWaiters, (Version, u64));

impl VersionWaiters {
    /// The state has applied everything up to this version.
    fn advance(&self, applied: Version) {
        // `wait` accesses the two atomics in the opposite order, so one side sees the other.
        self.applied.store(applied.get(), Ordering::SeqCst);
        if !self.has_waiters.load(Ordering::SeqCst) {
            return;
        }
        let mut waiters = self.waiters.lock();
        for (_, waiter) in waiters.extract_if(..=(applied, u64::MAX), |_, _| true) {
            let _ = waiter.send(());
        }
        self.has_waiters.store(!waiters.is_empty(), Ordering::SeqCst);
    }

    /// Waits for an [`advance`](Self::advance) to this version or beyond. Cancel safe.
    async fn wait(&self, version: Version) {
        let (waiter, woken) = oneshot::channel();
        let key = (version, self.next_ticket.fetch_add(1, Ordering::Relaxed));
        let _registration = Registration(self, key);
        self.waiters.lock().insert(key, waiter);
        self.has_waiters.store(true, Ordering::SeqCst);
        if self.applied.load(Ordering::SeqCst) < version.get() {
            woken.await.expect("only `advance` takes the sender of a task that still waits");
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.waiters.lock().remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Waker};

    use super::*;

    fn is_ready(future: Pin<&mut impl Future>) -> bool {
        future.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn a_waiter_is_woken_by_its_version_and_by_no_earlier_one() {
        let waiters = VersionWaiters::default();
        let (mut near, mut far) = (pin!(waiters.wait(Version::new(5))), pin!(waiters.wait(Version::new(9))));
        assert!(!is_ready(near.as_mut()) && !is_ready(far.as_mut()));
        waiters.advance(Version::new(5));
        assert!(is_ready(near) && !is_ready(far.as_mut()));
        assert!(is_ready(pin!(waiters.wait(Version::new(5)))));
        waiters.advance(Version::new(1 << 40));
        assert!(is_ready(far));
    }

    #[test]
    fn a_waiter_that_gives_up_leaves_nothing_behind() {
        let waiters = VersionWaiters::default();
        assert!(!is_ready(pin!(waiters.wait(Version::new(u64::MAX)))));
        assert!(waiters.waiters.lock().is_empty());
    }
}
