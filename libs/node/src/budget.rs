//! The memory budget for client messages.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory that all clients together may use.
///
/// A request is charged from the moment more than one read's worth has arrived until it is answered, so
/// merely announcing a length blocks nobody. Values are charged while they are sent to a client. Small
/// messages have a separate pool, so that a few large requests, complete or not, cannot starve them.
#[derive(Clone, Debug)]
pub struct Budget {
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
    /// The size of each pool. A larger message takes all of it.
    bytes: usize,
}

/// Reserved memory, released on drop.
pub type Charge = OwnedSemaphorePermit;

/// The bytes in a unit of the budget.
const UNIT_BYTES: usize = 1 << 10;

/// The largest size of a small message, in bytes.
const SMALL_BYTES: usize = 64 << 10;

impl Budget {
    /// A budget of this many bytes for small messages, and as many again for large ones.
    pub fn new(bytes: usize) -> Self {
        let part = || Arc::new(Semaphore::new(bytes / UNIT_BYTES));
        Self { small: part(), large: part(), bytes: bytes - bytes % UNIT_BYTES }
    }

    /// Reserves memory, waiting until enough is available.
    pub async fn charge(&self, bytes: usize) -> Charge {
        let permit = self.part(bytes).acquire_many_owned(units(bytes.min(self.bytes))).await;
        permit.expect("the semaphore is never closed")
    }

    /// Reserves memory if enough is available now.
    pub fn try_charge(&self, bytes: usize) -> Option<Charge> {
        self.part(bytes).try_acquire_many_owned(units(bytes.min(self.bytes))).ok()
    }

    fn part(&self, bytes: usize) -> Arc<Semaphore> {
        Arc::clone(if bytes <= SMALL_BYTES { &self.small } else { &self.large })
    }
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX)
}
