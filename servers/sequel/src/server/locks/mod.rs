//! The advisory locks of this server's clients. Each declares the claims that it wants, and `store` makes the
//! cluster's table (`core::locks`) agree with that.

mod store;

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::timeout;

use super::Orderer;
use crate::core::locks::{Denial, Lock};

/// How long a client waits for a release to be stored.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// The lock service of one server.
#[derive(Debug)]
pub struct Locks {
    orderer: Orderer,
    demand: Mutex<Demand>,
    demand_changed: Notify,
    /// The ZooKeeper session whose locks are valid.
    lease: watch::Sender<Option<i64>>,
}

/// What the clients want. Each has at most one request or release pending.
#[derive(Debug, Default)]
struct Demand {
    last_client: u64,
    clients: HashMap<u64, Holdings>,
    requests: Vec<LockRequest>,
    releases: Vec<oneshot::Sender<()>>,
    /// The position after the last turn that a holder has tried to commit.
    position: u64,
}

#[derive(Debug)]
struct Holdings {
    /// The ZooKeeper session in which the oldest lock was granted.
    lease: i64,
    locks: BTreeSet<Lock>,
}

#[derive(Debug)]
struct LockRequest {
    client: u64,
    lock: Lock,
    waits: bool,
    /// A grant has the position of the table.
    reply: oneshot::Sender<Result<u64, Denial>>,
}

/// The locks of one client. Dropping it releases them.
#[derive(Debug)]
pub(super) struct LockClient<'a> {
    locks: &'a Locks,
    id: u64,
}

impl Locks {
    pub(super) fn new(orderer: Orderer) -> Self {
        Self {
            orderer,
            demand: Mutex::default(),
            demand_changed: Notify::new(),
            lease: watch::Sender::default(),
        }
    }

    /// Registers a client.
    pub(super) fn client(&self) -> LockClient<'_> {
        let mut demand = self.demand.lock();
        demand.last_client += 1;
        LockClient { locks: self, id: demand.last_client }
    }
}

impl LockClient<'_> {
    pub(super) fn held(&self) -> BTreeSet<Lock> {
        let demand = self.locks.demand.lock();
        demand.clients.get(&self.id).map(|holdings| holdings.locks.clone()).unwrap_or_default()
    }

    /// Takes a lock, and returns the position from which a database has the writes of its earlier holders; `None`
    /// without ZooKeeper. Dropping the future leaves the queue.
    pub(super) async fn acquire(&self, lock: Lock, waits: bool) -> Option<Result<u64, Denial>> {
        let (reply, answer) = oneshot::channel();
        {
            let mut demand = self.locks.demand.lock();
            demand.requests.retain(|request| request.client != self.id);
            demand.requests.push(LockRequest { client: self.id, lock, waits, reply });
        }
        self.locks.demand_changed.notify_one();
        let mut lease = self.locks.lease.subscribe();
        tokio::select! {
            answer = answer => answer.ok(),
            _ = lease.wait_for(Option::is_none) => None,
        }
    }

    /// Releases all other locks, and the place in a queue. Other servers see that when this returns, unless
    /// ZooKeeper is unavailable.
    pub(super) async fn retain(&self, kept: &BTreeSet<Lock>) {
        let (reply, stored) = oneshot::channel();
        if self.release_others(kept, Some(reply)) {
            let _ = timeout(STORE_TIMEOUT, stored).await;
        }
    }

    /// Returns when the client's locks may be given to others.
    pub(super) async fn lost(&self) {
        let mut lease = self.locks.lease.subscribe();
        let _ = lease.wait_for(|valid| self.lease().is_some_and(|own| Some(own) != *valid)).await;
    }

    /// Whether the client's locks were valid when its current turn entered the log. Their next holders then wait
    /// for that turn, even if its outcome stays unknown to this server.
    pub(super) async fn cover_turn(&self) -> bool {
        let Some(own) = self.lease() else { return true };
        let position = self.locks.orderer.position() + 1;
        self.locks.demand.lock().position = position;
        tokio::select! {
            session = self.locks.session() => session.is_some_and(|session| session.id() == own),
            () = self.lost() => false,
        }
    }

    fn lease(&self) -> Option<i64> {
        self.locks.demand.lock().clients.get(&self.id).map(|holdings| holdings.lease)
    }

    /// Returns whether there were any.
    fn release_others(&self, kept: &BTreeSet<Lock>, reply: Option<oneshot::Sender<()>>) -> bool {
        let mut demand = self.locks.demand.lock();
        let mut count = demand.requests.extract_if(.., |request| request.client == self.id).count();
        if let Some(Holdings { locks, .. }) = demand.clients.get_mut(&self.id) {
            count += locks.difference(kept).count();
            locks.retain(|lock| kept.contains(lock));
            if locks.is_empty() {
                demand.clients.remove(&self.id);
            }
        }
        if count > 0 {
            demand.releases.retain(|reply| !reply.is_closed());
            demand.releases.extend(reply);
            self.locks.demand_changed.notify_one();
        }
        count > 0
    }
}

impl Drop for LockClient<'_> {
    fn drop(&mut self) {
        self.release_others(&BTreeSet::new(), None);
    }
}
