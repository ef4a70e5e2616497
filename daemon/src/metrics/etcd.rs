//! Metrics of the port for etcd's clients.

use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use quorumkv_etcd::status::Code;

use super::{Kind, Metrics, add};

#[derive(Debug)]
pub(crate) struct EtcdMetrics {
    calls: Family<Method, Histogram>,
    failures: Family<Failure, Counter>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Method {
    method: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Failure {
    method: &'static str,
    code: String,
}

impl EtcdMetrics {
    pub(super) fn new(r: &mut Registry) -> Self {
        // Buckets from 64 µs to about 17 s.
        let calls =
            Family::<_, _>::new_with_constructor(|| Histogram::new(exponential_buckets(64e-6, 4.0, 10)));
        let help = "Duration of the calls of etcd's clients";
        r.register_with_unit("etcd_call", help, Unit::Seconds, calls.clone());
        Self { calls, failures: add(r, "etcd_failures", "Calls of etcd's clients that failed, by gRPC code") }
    }
}

impl Metrics {
    /// A call of the method with this gRPC path has ended. It also counts among the requests of the native port.
    pub(crate) fn etcd_called(&self, path: &'static str, code: Code, duration: Duration) {
        let method = path.rsplit('.').next().unwrap_or(path);
        self.etcd.calls.get_or_create(&Method { method }).observe(duration.as_secs_f64());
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

/// `None` for a stream or a call that blocks, whose duration is no latency.
fn kind_of(method: &str) -> Option<Kind> {
    match method {
        "KV/Range" | "KV/RangeStream" => Some(Kind::Range),
        "KV/Put" | "KV/DeleteRange" => Some(Kind::Write),
        "KV/Txn" => Some(Kind::Transaction),
        "Watch/Watch"
        | "Health/Watch"
        | "Lease/LeaseKeepAlive"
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
            r#"kvd_failures_total{code="out_of_range"} 1"#,
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        assert!(!text.contains(r#"code="canceled""#));
    }
}
