//! Metrics of the responses to clients: latency by kind of request, and errors by code.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use quorumkv_protocol::Request;
use quorumkv_protocol::client::Consistency;
use quorumkv_protocol::command::Command;

/// The kinds of requests that the metrics distinguish.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Write,
    Get,
    GetLocal,
    Scan,
    Transaction,
    Query,
    Range,
    /// Grants, revocations, renewals and lists of leases.
    Lease,
    /// Everything else, such as status, history and membership changes.
    Other,
}

impl Kind {
    const ALL: [(Self, &'static str); 9] = [
        (Self::Write, "write"),
        (Self::Get, "get"),
        (Self::GetLocal, "get_local"),
        (Self::Scan, "scan"),
        (Self::Transaction, "transaction"),
        (Self::Query, "query"),
        (Self::Range, "range"),
        (Self::Lease, "lease"),
        (Self::Other, "other"),
    ];

    /// Its name in metrics and in the audit log.
    pub(crate) const fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    pub(crate) const fn of(request: &Request) -> Self {
        match request {
            Request::Write(_) => Self::Write,
            Request::Get { consistency: Consistency::Quorum, .. } => Self::Get,
            Request::Get { consistency: Consistency::Local, .. } => Self::GetLocal,
            Request::Scan { .. } | Request::ScanSnapshot { .. } => Self::Scan,
            Request::ScanKeys { .. } | Request::Count { .. } => Self::Scan,
            Request::Command(request) => match request.command {
                Command::Transaction(_) | Command::LargeTransaction { .. } => Self::Transaction,
                Command::Grant { .. } | Command::Revoke { .. } => Self::Lease,
                _ => Self::Other,
            },
            Request::Block(_) => Self::Transaction,
            Request::Query { .. } => Self::Query,
            Request::Range(_) => Self::Range,
            Request::Lease(_) | Request::LeaseKeys(_) => Self::Lease,
            _ => Self::Other,
        }
    }
}

/// The number of requests that a message counts as.
pub(crate) const fn requests_in(request: &Request) -> u64 {
    match request {
        Request::Block(block) => block.requests.len() as u64,
        _ => 1,
    }
}

/// When a request was received, and its kind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Received {
    pub(crate) at: Instant,
    pub(crate) kind: Kind,
}

/// The bound of the first bucket is 2 to this power, in microseconds: 64 µs.
const FIRST_BOUND_LOG2: usize = 6;

/// The buckets, each twice as wide as the one before, up to 34 s. Longer times are in a further one.
const BUCKETS: usize = 20;

/// The latencies of one kind of requests. It takes no lock, because each response is counted.
#[derive(Debug, Default)]
struct Latencies {
    buckets: [AtomicU64; BUCKETS + 1],
    sum_us: AtomicU64,
}

/// The bucket for this many microseconds.
const fn bucket(us: u64) -> usize {
    let log2 = (u64::BITS - us.saturating_sub(1).leading_zeros()) as usize;
    let bucket = log2.saturating_sub(FIRST_BOUND_LOG2);
    if bucket < BUCKETS { bucket } else { BUCKETS }
}

/// The latencies of all requests.
#[derive(Debug, Default)]
pub(crate) struct Responses([Latencies; Kind::ALL.len()]);

impl Responses {
    /// A request is answered at `now`.
    pub(crate) fn add(&self, received: Received, now: Instant) {
        self.record(received.kind, now.saturating_duration_since(received.at));
    }

    pub(super) fn record(&self, kind: Kind, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let latencies = &self.0[kind as usize];
        latencies.buckets[bucket(us)].fetch_add(1, Ordering::Relaxed);
        latencies.sum_us.fetch_add(us, Ordering::Relaxed);
    }
}

/// The numbers of requests in each bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LatencyCounts([u64; BUCKETS + 1]);

impl LatencyCounts {
    pub(super) fn of(responses: &Responses, kinds: &[Kind]) -> Self {
        let all = || kinds.iter().map(|&kind| &responses.0[kind as usize]);
        Self(std::array::from_fn(|at| all().map(|kind| kind.buckets[at].load(Ordering::Relaxed)).sum()))
    }

    /// The requests that came after an earlier count.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at].saturating_sub(earlier.0[at])))
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The 99th percentile in microseconds, interpolated within its bucket; zero without requests.
    pub(crate) fn p99_us(&self) -> u64 {
        let mut rank = self.total() - self.total() / 100;
        for (at, &count) in self.0.iter().enumerate() {
            if count > 0 && rank <= count {
                let upper = 1_u64 << (FIRST_BOUND_LOG2 + at);
                let lower = if at == 0 { 0 } else { upper / 2 };
                return lower + (upper - lower) * rank / (count + 1);
            }
            rank -= count;
        }
        0
    }
}

impl Collector for Responses {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Latency of client requests, from receipt to response";
        let mut family =
            encoder.encode_descriptor("request", help, Some(&Unit::Seconds), MetricType::Histogram)?;
        for (kind, operation) in Kind::ALL {
            let latencies = &self.0[kind as usize];
            let counted = latencies.buckets.iter().enumerate().map(|(index, count)| {
                let bound = Duration::from_micros(1 << (FIRST_BOUND_LOG2 + index)).as_secs_f64();
                (if index < BUCKETS { bound } else { f64::INFINITY }, count.load(Ordering::Relaxed))
            });
            let buckets: Vec<(f64, u64)> = counted.collect();
            let count = buckets.iter().map(|(_, count)| count).sum();
            let sum = Duration::from_micros(latencies.sum_us.load(Ordering::Relaxed)).as_secs_f64();
            let labels = [("operation", operation)];
            family.encode_family(&labels)?.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_latency_is_within_the_bound_of_its_bucket_and_not_of_the_one_before() {
        for us in [0, 1, 63, 64, 65, 128, 129, 33_554_432, 33_554_433, u64::MAX] {
            let bucket = bucket(us);
            let bound = |index: usize| 1 << (FIRST_BOUND_LOG2 + index);
            assert!(bucket == BUCKETS || us <= bound(bucket), "{us} in {bucket}");
            assert!(bucket == 0 || us > bound(bucket - 1), "{us} in {bucket}");
        }
    }

    #[test]
    fn kinds_are_in_the_order_of_their_numbers() {
        assert!(Kind::ALL.iter().enumerate().all(|(index, (kind, _))| *kind as usize == index));
    }
}
