//! Metrics of watches.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Debug, Default)]
pub(crate) struct WatchMetrics {
    pub(crate) streams: Gauge,
    pub(crate) watches: Gauge<u64, AtomicU64>,
    pub(crate) events: Counter,
    pub(crate) ended: Counter,
    pub(crate) history_reads: Counter,
    pub(crate) ring_bytes: Gauge<u64, AtomicU64>,
}

impl WatchMetrics {
    pub(super) fn register(&self, r: &mut Registry) {
        r.register("watch_streams", "Open watch streams", self.streams.clone());
        r.register("watches", "Watches of all streams", self.watches.clone());
        r.register("watch_events", "Events sent, counted once for each watch", self.events.clone());
        r.register("watches_ended", "Watches that this node rejected or ended", self.ended.clone());
        let help = "Batches of events that needed the history";
        r.register("watch_history_reads", help, self.history_reads.clone());
        r.register_with_unit(
            "watch_ring",
            "Memory of the recent events",
            Unit::Bytes,
            self.ring_bytes.clone(),
        );
    }
}
