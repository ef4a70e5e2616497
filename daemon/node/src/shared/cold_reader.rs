//! Reads keys on blocking threads, so that no task waits for the disk (docs/design/storage.md#cold-reads).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use kvd_state::{Need, Pin, State};
use quorumkv_links::Tasks;
use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::client::Failure;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout_at;

use super::replies::failure_of;
use crate::metrics::Metrics;

/// The message for a read that has waited for the disk until its deadline, or that too many others precede.
pub(crate) const SLOW_DISK: &str = "this node's disk cannot keep up with reads: try another node";

/// The slots of a lane. They are the depth of the disk's queue, and bound the pinned memory.
const SLOTS: usize = 16;

/// A queue for the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lane {
    /// For this node's clients.
    Clients,
    /// For other nodes' samples, which those clients must not starve.
    Samples,
}

/// Reads the state on a bounded number of threads.
#[derive(Debug)]
pub(crate) struct ColdReader {
    state: State,
    tasks: Tasks,
    metrics: Arc<Metrics>,
    /// The free slots of each lane.
    lanes: [Arc<Semaphore>; 2],
    /// Counts the loads that have ended, and the steps of long ones.
    steps: AtomicU64,
}

/// Loaded rows. They stay in memory, and take a slot of their lane, until this is dropped.
#[derive(Debug)]
pub(crate) struct Prefetched {
    _pin: Pin,
    _slot: OwnedSemaphorePermit,
}

impl ColdReader {
    pub(super) fn new(state: State, tasks: Tasks, metrics: Arc<Metrics>) -> Self {
        let lanes = [(); 2].map(|()| Arc::new(Semaphore::new(SLOTS)));
        Self { state, tasks, metrics, lanes, steps: AtomicU64::new(0) }
    }

    /// A number that changes for as long as the disk answers.
    pub(crate) fn progress(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }

    /// A load has read something.
    pub(crate) fn advance(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    /// Runs `load`, which reads a few keys, on a blocking thread as soon as a slot is free.
    pub(crate) async fn prefetch_with<T: Send + 'static>(
        &self,
        lane: Lane,
        load: impl FnOnce(&State, &mut Pin) -> T + Send + 'static,
    ) -> (T, Prefetched) {
        let slots = Arc::clone(&self.lanes[lane as usize]);
        let slot = slots.acquire_owned().await.expect("the semaphore is never closed");
        let (state, (sender, loaded)) = (self.state.clone(), oneshot::channel());
        self.tasks.spawn_blocking(move || {
            let mut pin = Pin::default();
            let result = load(&state, &mut pin);
            drop(sender.send((result, Prefetched { _pin: pin, _slot: slot })));
        });
        match loaded.await {
            Ok(loaded) => {
                self.advance();
                loaded
            }
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }

    /// Loads one key for a client.
    pub(crate) async fn prefetch(
        &self,
        key: Bytes,
        need: Need,
        deadline: Instant,
    ) -> Result<Prefetched, Failure> {
        self.metrics.prefetched(1);
        let loading = self.prefetch_with(Lane::Clients, move |state, pin| state.prefetch(&key, need, pin));
        let loaded = timeout_at(deadline.into(), loading).await;
        loaded.map(|((), rows)| rows).map_err(|_| failure_of(ErrorCode::Overloaded, SLOW_DISK))
    }
}
