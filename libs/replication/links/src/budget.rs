//! The memory budget for client messages.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The granularity of a [`Pool`], in bytes.
pub const UNIT_BYTES: usize = 1 << 10;

/// The largest size of a small message, in bytes.
const SMALL_BYTES: usize = 64 << 10;

/// The memory that all clients together may use.
///
/// A request is charged from the moment more than one read's worth has arrived until it is answered, so
/// merely announcing a length blocks nobody. Values are charged while they are sent to a client. Small
/// messages have a separate pool, so that a few large requests, complete or not, cannot starve them.
#[derive(Clone, Debug)]
pub struct Budget {
    small: Pool,
    large: Pool,
}

/// An amount of memory that is granted in the order of the requests. Clones share it.
///
/// A charge is rounded up to whole units. One that exceeds the pool takes all of it.
#[derive(Clone, Debug)]
pub struct Pool {
    units: Arc<Semaphore>,
    bytes: usize,
}

/// Reserved memory, released on drop.
#[derive(Debug)]
#[must_use]
pub struct Charge(OwnedSemaphorePermit);

impl Budget {
    /// A budget of this many bytes for small messages, and as many again for large ones.
    pub fn new(bytes: usize) -> Self {
        Self { small: Pool::new(bytes), large: Pool::new(bytes) }
    }

    /// Reserves memory, waiting until enough is available.
    pub async fn charge(&self, bytes: usize) -> Charge {
        self.pool(bytes).charge(bytes).await
    }

    /// Reserves memory if enough is available now.
    pub fn try_charge(&self, bytes: usize) -> Option<Charge> {
        self.pool(bytes).try_charge(bytes)
    }

    const fn pool(&self, bytes: usize) -> &Pool {
        if bytes <= SMALL_BYTES { &self.small } else { &self.large }
    }
}

impl Pool {
    /// A pool of this many bytes, rounded down to whole units.
    pub fn new(bytes: usize) -> Self {
        Self { units: Arc::new(Semaphore::new(bytes / UNIT_BYTES)), bytes: bytes - bytes % UNIT_BYTES }
    }

    /// Reserves memory, waiting until enough is available.
    pub async fn charge(&self, bytes: usize) -> Charge {
        let permit = Arc::clone(&self.units).acquire_many_owned(self.units_for(bytes)).await;
        Charge(permit.expect("the semaphore is never closed"))
    }

    /// Reserves memory if enough is available now.
    pub fn try_charge(&self, bytes: usize) -> Option<Charge> {
        Arc::clone(&self.units).try_acquire_many_owned(self.units_for(bytes)).ok().map(Charge)
    }

    /// The bytes that are not reserved.
    pub fn available(&self) -> usize {
        self.units.available_permits() * UNIT_BYTES
    }

    fn units_for(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.bytes).div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX)
    }
}

impl Charge {
    /// The reserved bytes.
    pub fn bytes(&self) -> usize {
        self.0.num_permits() * UNIT_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_charge_is_rounded_up_and_takes_at_most_the_whole_pool() {
        let pool = Pool::new(4 * UNIT_BYTES + 1);
        let charge = pool.try_charge(UNIT_BYTES + 1).unwrap();
        assert_eq!((charge.bytes(), pool.available()), (2 * UNIT_BYTES, 2 * UNIT_BYTES));
        assert!(pool.try_charge(usize::MAX).is_none());
        drop(charge);
        assert_eq!(pool.try_charge(usize::MAX).unwrap().bytes(), 4 * UNIT_BYTES);
    }

    #[test]
    fn large_messages_do_not_starve_small_ones() {
        let budget = Budget::new(1 << 20);
        let _large = budget.try_charge(1 << 20).unwrap();
        assert!(budget.try_charge(SMALL_BYTES + 1).is_none());
        assert!(budget.try_charge(SMALL_BYTES).is_some());
    }
}
