//! Request metrics: latency by kind, and errors by code.

use std::collections::HashMap;

use crate::wire::{ErrorCode, op};

/// The number of buckets, doubling from 1 ms to 16 s. An additional one holds longer times.
const BUCKETS: usize = 15;

/// The latencies of one kind of request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LatencyHistogram {
    buckets: [u64; BUCKETS + 1],
    /// The sum, in milliseconds.
    pub total_ms: u64,
}

impl LatencyHistogram {
    pub(super) fn add(&mut self, ms: u64) {
        let log2 = (u64::BITS - ms.saturating_sub(1).leading_zeros()) as usize;
        self.buckets[log2.min(BUCKETS)] += 1;
        self.total_ms += ms;
    }

    /// Each bucket's upper bound in milliseconds (`None` for the last), and its count.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<u64>, u64)> {
        let bound = |index| (index < BUCKETS).then(|| 1u64 << index);
        self.buckets.iter().enumerate().map(move |(index, &count)| (bound(index), count))
    }
}

/// The request metrics since startup.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Metrics {
    /// The latencies of reads.
    pub reads: LatencyHistogram,
    /// The latencies of writes.
    pub writes: LatencyHistogram,
    /// The number of error replies, by code.
    pub errors: HashMap<ErrorCode, u64>,
}

impl Metrics {
    /// Records a reply to this operation after `ms`.
    pub(super) fn record_reply(&mut self, operation: i32, ms: u64, error: Option<ErrorCode>) {
        let latencies = if is_write(operation) { &mut self.writes } else { &mut self.reads };
        latencies.add(ms);
        if let Some(error) = error {
            *self.errors.entry(error).or_default() += 1;
        }
    }
}

const fn is_write(operation: i32) -> bool {
    matches!(
        operation,
        op::CREATE
            | op::CREATE2
            | op::CREATE_CONTAINER
            | op::CREATE_TTL
            | op::DELETE
            | op::SET_DATA
            | op::SET_ACL
            | op::MULTI
            | op::CLOSE_SESSION
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_kind_latency_and_error() {
        let mut metrics = Metrics::default();
        metrics.record_reply(op::CREATE, 0, None);
        metrics.record_reply(op::CREATE, 5, Some(ErrorCode::NodeExists));
        metrics.record_reply(op::GET_DATA, u64::from(u32::MAX), Some(ErrorCode::NoNode));
        let filled = |latencies: &LatencyHistogram| {
            latencies.buckets().filter(|(_, count)| *count > 0).collect::<Vec<_>>()
        };
        assert_eq!(filled(&metrics.writes), [(Some(1), 1), (Some(8), 1)]);
        assert_eq!(filled(&metrics.reads), [(None, 1)]);
        assert_eq!(metrics.errors, HashMap::from([(ErrorCode::NodeExists, 1), (ErrorCode::NoNode, 1)]));
    }
}
