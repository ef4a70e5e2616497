//! Time-based retention of records whose timestamps are valid, missing, or far in the future. Each record
//! models a segment, and ages by the rule of the real store.

use quorumkv_broker::core::Input;
use quorumkv_broker::core::log::PartitionId;
use quorumkv_broker::storage::retention::age_origin_ms;
use quorumkv_protocol::NodeId;

use super::history::{History, PARTITIONS};
use super::world::World;

const RETENTION_MS: i64 = 8_000;

/// How long an expired record may remain in a healthy cluster.
const GRACE_MS: i64 = 3_000;

pub(super) fn milliseconds(micros: u64) -> i64 {
    i64::try_from(micros / 1000).expect("runs are short")
}

/// The timestamp of a producer's record with this number.
pub(super) fn timestamp(number: i32, now: u64) -> i64 {
    match number % 50 {
        0..10 => -1,
        10 => i64::MAX,
        _ => milliseconds(now),
    }
}

impl History {
    /// The timestamp of a record, and the time of its commit.
    pub(super) fn times(&self, partition: i32, offset: i64) -> Option<(i64, i64)> {
        self.origin(partition, offset).map(|origin| (origin.timestamp_ms, origin.committed_ms))
    }

    /// No record is removed before it is as old as the retention, by its timestamp if that is a real one.
    pub(super) fn trimmed(&mut self, partition: i32, start: i64, now_ms: i64) {
        for offset in self.start(partition)..start {
            let (time_ms, written_ms) = self.times(partition, offset).expect("only records are removed");
            let born_ms = if time_ms < 0 { written_ms } else { time_ms.min(written_ms) };
            assert!(
                now_ms - born_ms >= RETENTION_MS,
                "record {offset} of {written_ms} ms is removed too early"
            );
        }
        self.starts.insert(partition, start.max(self.start(partition)));
    }
}

impl World {
    /// The leader looks for expired records, as its server does.
    pub(super) fn expire(&mut self, id: NodeId) {
        let Some(process) = self.servers[&id].process.as_ref().filter(|_| !self.clients_stopped) else {
            return;
        };
        let oldest_ms = milliseconds(self.now) - RETENTION_MS;
        let expired = |partition: &PartitionId| {
            let known = process.core.state().partition(*partition)?;
            let is_expired = |offset: &i64| {
                let times = self.history.times(partition.index, *offset);
                times.is_some_and(|(time_ms, written_ms)| age_origin_ms(time_ms, written_ms) < oldest_ms)
            };
            Some((*partition, (known.start..known.end).take_while(is_expired).last()? + 1))
        };
        let expired = process.records.keys().filter_map(expired).collect();
        self.input_core(id, Input::Expired(expired));
    }

    /// No timestamp can prevent a record from expiring.
    pub(super) fn expect_expiry(&self) {
        for partition in 0..PARTITIONS {
            let first = self.history.times(partition, self.history.start(partition));
            let age_ms = first.map_or(0, |(_, written_ms)| milliseconds(self.now) - written_ms);
            assert!(
                age_ms <= RETENTION_MS + GRACE_MS,
                "partition {partition} retains a record for {age_ms} ms"
            );
        }
    }
}
