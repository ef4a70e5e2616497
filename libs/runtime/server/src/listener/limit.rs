//! Counts connections, and picks those that have to make room.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep};

/// The maximum number of pending handshakes on a port that evicts.
pub(super) const MAX_HANDSHAKES: usize = 1024;

/// At that maximum, a listener evicts only if no handshake has ended for this long.
const STALL_TIME: Duration = Duration::from_millis(500);

/// How often it looks for one that has.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The maximum number of connections, in total and from one address.
#[derive(Debug)]
pub struct ConnectionLimit {
    total: usize,
    per_address: Option<usize>,
    free: Arc<Semaphore>,
    by_address: Mutex<HashMap<IpAddr, usize>>,
    refused: AtomicU64,
}

/// The share of one connection in a limit. Dropping it frees that.
#[derive(Debug)]
pub struct Slot {
    limit: Arc<ConnectionLimit>,
    address: IpAddr,
    _permit: OwnedSemaphorePermit,
}

impl ConnectionLimit {
    /// A limit without connections.
    #[must_use]
    pub fn new(total: usize, per_address: Option<usize>) -> Arc<Self> {
        let total = total.min(Semaphore::MAX_PERMITS);
        let free = Arc::new(Semaphore::new(total));
        Arc::new(Self { total, per_address, free, by_address: Mutex::default(), refused: AtomicU64::new(0) })
    }

    /// The number of open connections.
    pub fn open(&self) -> usize {
        self.total - self.free.available_permits()
    }

    /// The number of refused connections since the start.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Waits until a slot is free.
    pub(super) async fn has_capacity(&self) {
        drop(self.free.acquire().await);
    }

    /// A slot, or the reason for the refusal.
    pub(super) fn acquire(self: &Arc<Self>, address: IpAddr) -> Result<Slot, String> {
        let mut by_address = self.by_address.lock();
        let open = by_address.get(&address).copied().unwrap_or(0);
        let reason = if self.per_address.is_some_and(|limit| open >= limit) {
            format!("reached the limit of {open} connections from its address")
        } else if let Ok(permit) = Arc::clone(&self.free).try_acquire_owned() {
            by_address.insert(address, open + 1);
            return Ok(Slot { limit: Arc::clone(self), address, _permit: permit });
        } else {
            format!("reached the limit of {} connections (--max-connections, or ulimit -n)", self.total)
        };
        self.refused.fetch_add(1, Ordering::Relaxed);
        Err(reason)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut by_address = self.limit.by_address.lock();
        match by_address.get_mut(&self.address) {
            Some(open @ 2..) => *open -= 1,
            _ => _ = by_address.remove(&self.address),
        }
    }
}

/// Tells a connection without a handshake that it has to make room for others.
#[derive(Debug, Default)]
pub struct Eviction(Option<oneshot::Receiver<()>>);

impl Eviction {
    /// Completes when the connection is evicted, or its listener has stopped. Never completes on a port that
    /// does not evict.
    pub async fn evicted(self) {
        match self.0 {
            Some(signal) => _ = signal.await,
            None => std::future::pending().await,
        }
    }
}

/// The connections without a handshake, oldest first, and some that have completed it since.
#[derive(Debug, Default)]
pub(super) struct PendingHandshakes {
    evictions: VecDeque<oneshot::Sender<()>>,
    /// When the last one was seen to end by itself.
    progress: Option<Instant>,
}

impl PendingHandshakes {
    /// Waits while there are too many and they make progress, so that a storm of clients queues in the system's
    /// backlog. Evicting them would waste the work of their TLS handshakes. Silent connections make no progress.
    pub(super) async fn has_room_or_stalls(&mut self) {
        while self.is_full() && self.progress.is_some_and(|progress| progress.elapsed() < STALL_TIME) {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_full(&mut self) -> bool {
        let before = self.evictions.len();
        while self.evictions.front().is_some_and(oneshot::Sender::is_closed) {
            self.evictions.pop_front();
        }
        if self.evictions.len() >= MAX_HANDSHAKES {
            self.evictions.retain(|eviction| !eviction.is_closed());
        }
        if self.evictions.len() < before {
            self.progress = Some(Instant::now());
        }
        self.evictions.len() >= MAX_HANDSHAKES
    }

    /// Adds a connection. If there are too many, the oldest one is evicted.
    pub(super) fn begin(&mut self) -> Eviction {
        if self.is_full() {
            self.evict_oldest();
        }
        let (evict, eviction) = oneshot::channel();
        self.evictions.push_back(evict);
        Eviction(Some(eviction))
    }

    /// Evicts the oldest connection, if there is one.
    pub(super) fn evict_oldest(&mut self) {
        // Sending fails for one that has completed its handshake.
        while self.evictions.pop_front().is_some_and(|oldest| oldest.send(()).is_err()) {}
    }
}
