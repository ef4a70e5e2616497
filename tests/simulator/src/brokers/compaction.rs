//! Log compaction, by the rules of the real store. Each broker compacts its own records, loses that work in
//! a crash, and passes it on in checkpoints.
//!
//! A record may be removed only if it is old enough, and superseded or an expired tombstone. No record
//! outlives the tombstone of its key, and the last record of a partition stays. In the end, each key has one
//! record at most.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use quorumkv_broker::core::compaction::{BatchOutcome, Extent, Pass, Plan};
use quorumkv_broker::core::settings::Compaction;
use quorumkv_broker::storage::records;
use quorumkv_broker::storage::retention::age_origin_ms;
use quorumkv_broker::wire::batch;
use quorumkv_protocol::NodeId;

use super::history::{History, PartitionLog};
use super::retention::milliseconds;
use super::world::World;

/// The pause between two passes of a broker, in microseconds.
pub(super) const INTERVAL: u64 = 200_000;

const MIN_LAG_MS: i64 = 100;
const MAX_LAG_MS: i64 = 500;
const TOMBSTONE_MS: i64 = 500;

/// The offsets of one modelled segment.
const SEGMENT_OFFSETS: i64 = 8;

/// The partition in which some batches cannot be filtered.
const OBSTRUCTED: i32 = 1;

/// The key of a record in a compacted topic.
pub(super) type Key = [u8; 4];

/// The settings of a compacted topic.
pub(super) fn settings() -> [(&'static str, String); 4] {
    [
        ("cleanup.policy", "compact,delete".to_owned()),
        ("min.compaction.lag.ms", MIN_LAG_MS.to_string()),
        ("max.compaction.lag.ms", MAX_LAG_MS.to_string()),
        ("delete.retention.ms", TOMBSTONE_MS.to_string()),
    ]
}

/// A producer's record with this number. Two keys alternate for eight records: one is deleted and written
/// again, and the other ends with a tombstone.
pub(super) fn record(number: i32, value: &[u8], time_ms: i64) -> Bytes {
    let key = number / 8 * 2 + number % 2;
    batch::keyed(&key.to_be_bytes(), Some(value).filter(|_| !matches!(number % 8, 2 | 7)), time_ms)
}

impl World {
    /// A broker compacts the partitions in which that is due, as its cleaner does.
    pub(super) fn compact(&mut self, id: NodeId) {
        let now_ms = milliseconds(self.now);
        let Some(process) = self.servers.get_mut(&id).and_then(|server| server.process.as_mut()) else {
            return;
        };
        let state = process.core.state();
        for (partition, log) in &mut process.records {
            let start = state.partition(*partition).expect("no topic is deleted").start;
            log.batches = log.batches.split_off(&start);
            log.progress.clean_until = log.progress.clean_until.max(start);
            let settings = Compaction::of(&state.topics[&partition.topic].settings);
            let mut segments = self.history.segments(partition.index, log);
            if let Some(last) = segments.last_mut() {
                last.is_active = !last.is_complete(&settings, now_ms);
            }
            let Some(plan) = Plan::of(&segments, log.progress, &settings, now_ms) else { continue };
            let max_keys = if self.clients_stopped { usize::MAX } else { self.rng.usize(1..30) };
            let removed = run_pass(partition.index, log, plan, max_keys, now_ms);
            self.history.check_removals(partition.index, log, &removed, now_ms);
            self.summary.compacted += removed.len() as u64;
        }
    }

    /// A broker lacks only compacted records. Where nothing obstructs it, compaction has removed all that it may.
    pub(super) fn expect_compaction(&self, id: NodeId) {
        let process = self.servers[&id].process.as_ref().expect("all run again");
        for (partition, log) in &process.records {
            let known = process.core.state().partition(*partition).expect("no topic is deleted");
            for offset in known.start..known.end {
                let is_right = log.batches.get(&offset).map_or_else(
                    || self.history.compacted.contains(&(partition.index, offset)),
                    |stored| Some(stored) == self.history.record(partition.index, offset),
                );
                assert!(is_right, "{id} lacks record {offset} at the end");
            }
            if partition.index == OBSTRUCTED {
                continue;
            }
            let mut keys = BTreeSet::new();
            for (offset, stored) in &log.batches {
                let (key, is_tombstone) = decode(stored);
                assert!(keys.insert(key), "{id} keeps a record that record {offset} supersedes");
                assert!(!is_tombstone || offset + 1 == log.end, "{id} keeps the tombstone at {offset}");
            }
        }
    }
}

impl History {
    fn born_ms(&self, partition: i32, offset: i64) -> i64 {
        let (time_ms, written_ms) = self.times(partition, offset).expect("brokers hold committed records");
        age_origin_ms(time_ms, written_ms)
    }

    /// A segment also ends where the last pass has ended, because a pass seals its segments.
    fn segments(&self, partition: i32, log: &PartitionLog) -> Vec<Extent> {
        let mut segments = BTreeMap::new();
        for (&offset, stored) in &log.batches {
            let born_ms = self.born_ms(partition, offset);
            let empty = Extent { end: 0, bytes: 0, oldest_ms: born_ms, newest_ms: born_ms, is_active: false };
            let segment = segments
                .entry((offset / SEGMENT_OFFSETS, offset >= log.progress.clean_until))
                .or_insert(empty);
            segment.end = offset + 1;
            segment.bytes += stored.len() as u64;
            segment.newest_ms = segment.newest_ms.max(born_ms);
        }
        segments.into_values().collect()
    }

    /// Checks the records that a pass has removed from `log`.
    fn check_removals(&mut self, partition: i32, log: &PartitionLog, removed: &[i64], now_ms: i64) {
        for &offset in removed {
            let (key, is_tombstone) = decode(self.record(partition, offset).expect("it is committed"));
            let offsets = &self.offsets_by_key[&(partition, key)];
            let age_ms = now_ms - self.born_ms(partition, offset);
            assert!(offset + 1 < log.end, "the last record, {offset}, is compacted");
            assert!(age_ms >= MIN_LAG_MS, "record {offset} is compacted after {age_ms} ms");
            if !offsets.iter().any(|later| (offset + 1..log.end).contains(later)) {
                assert!(is_tombstone, "record {offset} is the last of its key, and is compacted");
                assert!(age_ms >= TOMBSTONE_MS, "the tombstone at {offset} expires after {age_ms} ms");
                let is_revived = offsets.iter().any(|other| log.batches.contains_key(other));
                assert!(!is_revived, "a record outlives the tombstone at {offset}");
            }
            self.compacted.insert((partition, offset));
        }
    }
}

/// Runs both scans, and returns the removed offsets.
fn run_pass(partition: i32, log: &mut PartitionLog, plan: Plan, max_keys: usize, now_ms: i64) -> Vec<i64> {
    let is_unreadable = |offset: i64| partition == OBSTRUCTED && offset % 301 == 151;
    let is_too_long = |offset: i64| partition == OBSTRUCTED && offset % 301 == 21;
    let mut pass = Pass::new(plan, max_keys, BuildHasherDefault::<DefaultHasher>::default());
    for (&offset, stored) in log.batches.range(pass.dirty()) {
        if !is_unreadable(offset) && !pass.map(offset, Some(&decode(stored).0)) {
            break;
        }
    }
    let mut removed = Vec::new();
    for (&offset, stored) in &log.batches {
        let (key, is_tombstone) = decode(stored);
        let outcome = if is_unreadable(offset) {
            BatchOutcome::Unreadable
        } else if pass.keeps(offset, Some(&key), is_tombstone, Some(log.end - 1)) {
            BatchOutcome::Filtered
        } else if is_too_long(offset) {
            BatchOutcome::TooLong
        } else {
            removed.push(offset);
            BatchOutcome::Filtered
        };
        pass.end_batch(outcome);
    }
    log.batches.retain(|offset, _| removed.binary_search(offset).is_err());
    log.progress = pass.progress(now_ms);
    removed
}

fn decode(stored: &Bytes) -> (Key, bool) {
    keyed_record(stored).expect("each record has a key")
}

/// The key of a batch's only record, and whether that is a tombstone. `None` if the topic is not compacted.
pub(super) fn keyed_record(stored: &Bytes) -> Option<(Key, bool)> {
    let mut found = None;
    records::read(stored, |record| {
        found = record.key.and_then(|key| Some((key.try_into().ok()?, record.value.is_none())));
        true
    })
    .expect("producers send valid batches");
    found
}
