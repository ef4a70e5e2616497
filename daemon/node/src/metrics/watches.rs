//! Metrics of watches.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::{add, add_bytes};

#[derive(Debug)]
pub(crate) struct WatchMetrics {
    pub(crate) streams: Gauge,
    pub(crate) watches: Gauge<u64, AtomicU64>,
    pub(crate) events: Counter,
    pub(crate) ended: Counter,
    pub(crate) history_reads: Counter,
    pub(crate) ring_bytes: Gauge<u64, AtomicU64>,
}

impl WatchMetrics {
    pub(super) fn new(r: &mut Registry) -> Self {
        Self {
            streams: add(r, "watch_streams", "Open watch streams"),
            watches: add(r, "watches", "Watches of all streams"),
            events: add(r, "watch_events", "Events sent, counted once for each watch"),
            ended: add(r, "watches_ended", "Watches that this node rejected or ended"),
            history_reads: add(r, "watch_history_reads", "Batches of events that needed the history"),
            ring_bytes: add_bytes(r, "watch_ring", "Memory of the recent events"),
        }
    }
}
