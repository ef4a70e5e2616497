//! The server's readiness and metrics.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use quorumkv_server::admin::{Monitored, Readiness};
use tokio::sync::{Semaphore, watch};

use super::Status;

/// The state behind the admin endpoints.
#[derive(Clone, Debug)]
pub(super) struct Admin {
    pub(super) status: watch::Receiver<Status>,
    /// The connection permits, and their total number.
    pub(super) permits: Arc<Semaphore>,
    pub(super) most: usize,
}

impl Monitored for Admin {
    async fn readiness(&self) -> Readiness {
        let status = self.status.borrow();
        if status.serving {
            return Readiness::Ready;
        }
        Readiness::NotReady(
            status
                .unavailable_reason()
                .unwrap_or_else(|| format!("catching up, at position {}", status.position)),
        )
    }

    async fn metrics(&self) -> Option<impl Borrow<Registry>> {
        let mut registry = Registry::with_prefix("sequeld");
        registry.register_collector(Box::new(self.clone()));
        Some(registry)
    }
}

impl Collector for Admin {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let status = self.status.borrow().clone();
        let clients = self.most - self.permits.available_permits().min(self.most);
        let gauges = [
            ("serving", "1 while clients are served", u64::from(status.serving)),
            ("position", "The position of the next batch to apply", status.position),
            ("durable_position", "The position up to which the database is durable", status.durable),
            (
                "differs",
                "1 if the databases differed at the last comparison",
                u64::from(status.finding.difference.is_some()),
            ),
            (
                "diverged",
                "1 while the write at the server's position has a different outcome from the recorded one",
                u64::from(status.diverged.is_some()),
            ),
            (
                "turn_seconds",
                "For how long all writes have been waiting for one open transaction",
                status.turn.map_or(0, |turn| turn.seconds),
            ),
            ("compared_position", "The position of the last comparison", status.finding.compared),
            ("connections", "Open client connections", clients as u64),
        ];
        for (name, help, value) in gauges {
            let metric = ConstGauge::new(value);
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)?;
        }
        let help = "Requests that this server has ordered and executed";
        let metric = ConstCounter::new(status.answered);
        metric.encode(encoder.encode_descriptor("requests", help, None, MetricType::Counter)?)
    }
}
