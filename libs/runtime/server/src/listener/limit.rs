//! Counts connections.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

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

    /// Waits for a slot, whatever the limit for one address is. Callers are served in order.
    pub(super) async fn wait(self: &Arc<Self>, address: IpAddr) -> Slot {
        let permit = Arc::clone(&self.free).acquire_owned().await.expect("the semaphore is never closed");
        *self.by_address.lock().entry(address).or_default() += 1;
        Slot { limit: Arc::clone(self), address, _permit: permit }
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
