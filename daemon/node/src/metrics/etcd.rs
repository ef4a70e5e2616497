//! Metrics of the port for etcd's clients.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};
use quorumkv_etcd::server::{CallKind, served_methods};
use quorumkv_etcd::status::Code;
use quorumkv_links::traffic::Durations;
use quorumkv_protocol::Epoch;

use super::{Kind, Metrics, add};

/// The bounds of etcd's histogram of calls, in milliseconds.
const HANDLING_BOUNDS_MS: [u64; 11] = [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000];

#[derive(Debug)]
pub(crate) struct EtcdMetrics {
    calls: Arc<Calls>,
    failures: Family<Failure, Counter>,
    /// The syncs of the log, in etcd's buckets.
    syncs: Mutex<Durations>,
    /// The last epoch whose leader this node has seen, and the number of such epochs.
    leaders: Mutex<(Epoch, u64)>,
}

/// The finished calls of one method.
#[derive(Clone, Debug)]
pub(crate) struct MethodCalls {
    pub(crate) path: &'static str,
    pub(crate) kind: CallKind,
    /// Their number for each gRPC code.
    pub(crate) outcomes: [u64; Code::ALL.len()],
    /// Their durations in etcd's buckets.
    pub(crate) handling: Durations,
    /// The same in kvd's buckets, from 64 µs to about 17 s.
    durations: Durations,
}

/// The calls by gRPC path, the most frequent first. A call takes one lock for the metrics of both ports.
#[derive(Debug)]
struct Calls(Vec<(&'static str, Mutex<MethodCalls>)>);

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Failure {
    method: &'static str,
    code: String,
}

/// A duration in seconds, rounded only once, so that a bound prints as its decimal value.
pub(crate) fn seconds(duration: Duration) -> f64 {
    duration.as_nanos() as f64 / 1e9
}

impl EtcdMetrics {
    pub(super) fn new(r: &mut Registry) -> Self {
        let method = |(path, kind)| {
            let handling = Durations::new(HANDLING_BOUNDS_MS.map(Duration::from_millis));
            let durations = Durations::exponential(Duration::from_micros(64), 4, 10);
            (
                path,
                Mutex::new(MethodCalls { path, kind, outcomes: [0; Code::ALL.len()], handling, durations }),
            )
        };
        let calls = Arc::new(Calls(served_methods().map(method).collect()));
        r.register_collector(Box::new(Arc::clone(&calls)));
        Self {
            calls,
            failures: add(r, "etcd_failures", "Calls of etcd's clients that failed, by gRPC code"),
            syncs: Mutex::new(Durations::exponential(Duration::from_millis(1), 2, 14)),
            leaders: Mutex::new((Epoch::ZERO, 0)),
        }
    }

    pub(crate) fn calls(&self) -> Vec<MethodCalls> {
        self.calls.read()
    }

    pub(crate) fn syncs(&self) -> Durations {
        self.syncs.lock().clone()
    }

    pub(crate) fn leader_changes(&self) -> u64 {
        self.leaders.lock().1
    }

    pub(super) fn log_synced(&self, time: Duration) {
        self.syncs.lock().record(time);
    }

    /// This node leads or follows in an epoch.
    pub(super) fn leader_seen(&self, epoch: Epoch) {
        let (last, changes) = &mut *self.leaders.lock();
        *changes += u64::from(std::mem::replace(last, epoch) != epoch);
    }
}

impl Calls {
    fn record(&self, path: &str, code: Code, duration: Duration) {
        if let Some((_, calls)) = self.0.iter().find(|(known, _)| *known == path) {
            let mut calls = calls.lock();
            calls.outcomes[code as usize] += 1;
            calls.handling.record(duration);
            calls.durations.record(duration);
        }
    }

    fn read(&self) -> Vec<MethodCalls> {
        self.0.iter().map(|(_, calls)| calls.lock().clone()).collect()
    }
}

impl Collector for Calls {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut called = self.read();
        called.retain(|calls| calls.durations.count() > 0);
        if called.is_empty() {
            return Ok(());
        }
        let help = "Duration of the calls of etcd's clients.";
        let mut family =
            encoder.encode_descriptor("etcd_call", help, Some(&Unit::Seconds), MetricType::Histogram)?;
        let bucket =
            |&(bound, count)| (if bound == Duration::MAX { f64::INFINITY } else { seconds(bound) }, count);
        for MethodCalls { path, durations, .. } in &called {
            let buckets: Vec<(f64, u64)> = durations.buckets.iter().map(bucket).collect();
            let (labels, sum) = ([("method", method_of(path))], seconds(durations.sum));
            family.encode_family(&labels)?.encode_histogram::<NoLabelSet>(
                sum,
                durations.count(),
                &buckets,
                None,
            )?;
        }
        Ok(())
    }
}

impl Metrics {
    /// A call of the method with this gRPC path has ended. It also counts among the requests of the native port.
    pub(crate) fn etcd_called(&self, path: &'static str, code: Code, duration: Duration) {
        self.etcd.calls.record(path, code, duration);
        let method = method_of(path);
        let kind = kind_of(method);
        let counted = kind.unwrap_or(Kind::Other);
        self.count_request(counted, counted.name(), 1);
        if let Some(kind) = kind {
            self.responses.record(kind, duration);
        }
        if code != Code::Ok {
            self.etcd.failures.get_or_create(&Failure { method, code: format!("{code:?}") }).inc();
            // Cancelling is how a client ends a stream.
            if kind.is_some() || code != Code::Canceled {
                self.failures.get_or_create(&super::Code { code: code.name() }).inc();
            }
        }
    }
}

/// A gRPC path without its package, such as `KV/Range`.
fn method_of(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

/// `None` for a stream or a call that blocks, whose duration is no latency.
fn kind_of(method: &str) -> Option<Kind> {
    match method {
        "KV/Range" | "KV/RangeStream" => Some(Kind::Range),
        "KV/Put" | "KV/DeleteRange" => Some(Kind::Write),
        "KV/Txn" => Some(Kind::Transaction),
        "Watch/Watch"
        | "Health/Watch"
        | "Lease/LeaseKeepAlive"
        | "Maintenance/Snapshot"
        | "Lock/Lock"
        | "Election/Campaign"
        | "Election/Observe" => None,
        _ if method.starts_with("Lease/") => Some(Kind::Lease),
        _ => Some(Kind::Other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_count_among_the_requests_latencies_and_failures_of_the_node() {
        let (metrics, mut text) = (Metrics::new(), String::new());
        metrics.etcd_called("/etcdserverpb.KV/Range", Code::Ok, Duration::ZERO);
        metrics.etcd_called("/etcdserverpb.KV/Range", Code::OutOfRange, Duration::ZERO);
        metrics.etcd_called("/etcdserverpb.Watch/Watch", Code::Canceled, Duration::from_hours(1));
        prometheus_client::encoding::text::encode(&mut text, metrics.registry()).expect("it is text");
        for line in [
            r#"kvd_requests_total{operation="range"} 2"#,
            r#"kvd_request_seconds_count{operation="range"} 2"#,
            r#"kvd_request_seconds_count{operation="other"} 0"#,
            r#"kvd_etcd_call_seconds_bucket{le="0.000064",method="KV/Range"} 2"#,
            r#"kvd_etcd_call_seconds_bucket{le="+Inf",method="Watch/Watch"} 1"#,
            r#"kvd_failures_total{code="out_of_range"} 1"#,
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        assert!(!text.contains(r#"code="canceled""#));
    }
}
