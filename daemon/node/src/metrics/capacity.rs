//! Metrics that show what limits a node: its owner task, or its cache.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use kvd_state::CachedBytes;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::{Metrics, add, add_bytes};

#[derive(Debug)]
pub(super) struct Capacity {
    owner_cpu: Counter<f64, AtomicU64>,
    row_cache: Gauge<u64, AtomicU64>,
    block_cache: Gauge<u64, AtomicU64>,
    prefetches: Counter,
    blocking_reads: Counter,
}

impl Capacity {
    pub(super) fn new(r: &mut Registry) -> Self {
        let owner_cpu = Counter::<f64, AtomicU64>::default();
        let help = "Processor time of the one task that runs the protocol";
        r.register_with_unit("owner_cpu", help, Unit::Seconds, owner_cpu.clone());
        Self {
            owner_cpu,
            row_cache: add_bytes(r, "row_cache", "Approximate memory of the cached rows"),
            block_cache: add_bytes(r, "block_cache", "Approximate memory of the cached blocks of tables"),
            prefetches: add(
                r,
                "prefetches",
                "Requests and samples that waited for keys to be read from disk",
            ),
            blocking_reads: add(
                r,
                "blocking_reads",
                "Keys that a task read from disk, which delays other tasks",
            ),
        }
    }
}

impl Metrics {
    /// The owner has finished a turn.
    pub(crate) fn owner_ran(&self, time: Duration) {
        self.capacity.owner_cpu.inc_by(time.as_secs_f64());
    }

    /// So many requests or samples begin to wait for the disk.
    pub(crate) fn prefetched(&self, count: usize) {
        self.capacity.prefetches.inc_by(count as u64);
    }

    /// The sizes of the caches, and the keys that were read without a prefetch since the last call.
    pub(crate) fn cache(&self, bytes: CachedBytes, blocking_reads: u64) {
        self.capacity.row_cache.set(bytes.rows);
        self.capacity.block_cache.set(bytes.blocks);
        self.capacity.blocking_reads.inc_by(blocking_reads);
    }
}
