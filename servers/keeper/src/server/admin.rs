//! The keeper's readiness and metrics.
//!
//! The values of `mntr` are exported under the names of ZooKeeper's own Prometheus provider, so that
//! ZooKeeper dashboards work.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};
use quorumkv_replica::Stall;
use quorumkv_scaling::Pod;
use quorumkv_server::admin::{Monitored, Readiness};
use tokio::sync::{mpsc, oneshot};

use super::owner::ServerEvent;
use crate::core::{LatencyHistogram, Metrics};

/// The metrics that the owner reports.
#[derive(Debug)]
pub(super) struct MetricsSnapshot {
    /// The values of `mntr`.
    pub(super) values: Vec<(&'static str, String)>,
    pub(super) metrics: Metrics,
    /// Whether clients can create sessions and write.
    pub(super) is_ready: bool,
    pub(super) stall: Option<Stall>,
    pub(super) is_disk_full: bool,
}

/// The source of health and metrics.
#[derive(Clone, Debug, Default)]
pub(super) struct Admin {
    /// The owner's queue, once the server has started.
    pub(super) owner: Arc<OnceLock<mpsc::Sender<ServerEvent>>>,
    pub(super) pod: Option<Pod>,
}

impl Admin {
    /// Queries the owner, which responds as long as the server runs.
    async fn snapshot(&self) -> Option<MetricsSnapshot> {
        let (reply, answer) = oneshot::channel();
        self.owner.get()?.send(ServerEvent::Metrics { reply }).await.ok()?;
        answer.await.ok()
    }
}

impl Monitored for Admin {
    async fn readiness(&self) -> Readiness {
        let reason = match self.snapshot().await {
            Some(MetricsSnapshot { stall: Some(stall), .. }) => {
                return Readiness::NotReady(stall.to_string());
            }
            Some(MetricsSnapshot { is_ready: true, is_disk_full, .. }) => {
                let degraded =
                    is_disk_full.then(|| Readiness::Degraded("the disk is nearly full".to_owned()));
                return self.pod.as_ref().and_then(Pod::unreadiness).or(degraded).unwrap_or(Readiness::Ready);
            }
            Some(_) => "the server has no leader, or has yet to get its vote",
            None if self.owner.get().is_none() => "the server is starting",
            None => "the server is stopping",
        };
        Readiness::NotReady(reason.to_owned())
    }

    async fn metrics(&self) -> Option<impl Borrow<Registry>> {
        let snapshot = self.snapshot().await?;
        let mut registry = Registry::default();
        registry.register_collector(Box::new(snapshot));
        Some(registry)
    }
}

impl Collector for MetricsSnapshot {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (name, value) in &self.values {
            // Strings, such as the version, are not metrics.
            let Ok(value) = value.parse::<f64>() else { continue };
            let metric = ConstGauge::new(value);
            metric.encode(encoder.encode_descriptor(name, "As in mntr", None, metric.metric_type())?)?;
        }
        let help = "Time from the receipt of a request to its reply";
        let mut family = encoder.encode_descriptor(
            "keeperd_request",
            help,
            Some(&Unit::Seconds),
            MetricType::Histogram,
        )?;
        for (operation, latencies) in [("read", &self.metrics.reads), ("write", &self.metrics.writes)] {
            let buckets = buckets(latencies);
            let count = buckets.iter().map(|(_, count)| count).sum();
            let sum = latencies.total_ms as f64 / 1e3;
            let labels = [("operation", operation)];
            family.encode_family(&labels)?.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
        }
        let help = "Requests that failed, by ZooKeeper's error name";
        let mut family = encoder.encode_descriptor("keeperd_failures", help, None, MetricType::Counter)?;
        let errors: BTreeMap<_, _> =
            self.metrics.errors.iter().map(|(error, count)| (format!("{error:?}"), count)).collect();
        for (error, count) in errors {
            family.encode_family(&[("code", error)])?.encode_counter::<NoLabelSet, _, u64>(count, None)?;
        }
        Ok(())
    }
}

fn buckets(latencies: &LatencyHistogram) -> Vec<(f64, u64)> {
    let bound = |ms: Option<u64>| ms.map_or(f64::INFINITY, |ms| ms as f64 / 1e3);
    latencies.buckets().map(|(ms, count)| (bound(ms), count)).collect()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use crate::server::{Config, Server};

    #[tokio::test]
    async fn health_and_metrics_are_served_with_zookeepers_names() {
        let folder = tempfile::tempdir().unwrap();
        let config = Config { port: 0, admin_port: Some(0), ..Config::new(folder.path()) };
        let server = Server::start(config).await.unwrap();
        let address = server.admin_address().unwrap();
        let get = async |path: &str| {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let request = format!("GET {path} HTTP/1.1\r\nHost: k\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            answer
        };
        assert!(get("/health/ready").await.ends_with("ready\n"));
        let metrics = get("/metrics").await;
        for name in [
            "znode_count ",
            "num_alive_connections ",
            "keeperd_request_seconds_bucket{le=\"0.001\",operation=\"read\"} ",
            "keeperd_request_seconds_bucket{le=\"+Inf\",operation=\"write\"} ",
            "keeperd_build_info{",
            "process_open_fds ",
        ] {
            assert!(metrics.lines().any(|line| line.starts_with(name)), "no {name} in\n{metrics}");
        }
        server.stop().await.unwrap();
    }
}
