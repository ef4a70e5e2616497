//! Log compaction: only the last record of each key is kept, at its original offset.
//!
//! As in Kafka, each broker compacts its own files. One scan maps the keys of the dirty records to their last
//! offsets, and a second copies the partition without the records that those supersede.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::ops::Range;
use std::sync::{Arc, PoisonError};
use std::time::Instant;

use bytes::Bytes;

use super::rewrite::{Rewrite, next_batch};
use super::segment::Segment;
use super::{Partition, READ_BYTES, Store};
use crate::core::log::PartitionId;
use crate::core::settings::Compaction;
use crate::storage::records;

/// The last offset of each key. Keys are stored as 128-bit keyed hashes, so they collide neither by chance
/// nor by a producer's design.
#[derive(Default)]
struct OffsetMap {
    secret: RandomState,
    offsets: HashMap<(u64, u64), i64>,
}

impl OffsetMap {
    fn digest(&self, key: &[u8]) -> (u64, u64) {
        (self.secret.hash_one((0_u8, key)), self.secret.hash_one((1_u8, key)))
    }
}

/// The work that is due in a partition.
struct Plan {
    segments: Vec<(Arc<Segment>, i64)>,
    /// The uncompacted offsets that are eligible for compaction.
    dirty: Range<i64>,
    /// The tombstones before this offset have expired.
    expired_before: i64,
    /// The tombstones that expire later.
    waiting: Option<(i64, i64)>,
}

impl Plan {
    fn of(partition: &Partition, settings: &Compaction, now_ms: i64) -> Option<Self> {
        let is_older = |time_ms: i64, age_ms: i64| now_ms.saturating_sub(time_ms) >= age_ms;
        let is_overdue = |segment: &Segment| is_older(segment.oldest_ms(), settings.max_lag_ms);
        // Appends do not roll a file below `MIN_SEGMENT_BYTES`, however small `segment.bytes` is.
        let is_complete = |active: &Segment| is_overdue(active) || active.bytes() >= settings.segment_bytes;
        if let Some(active) = partition.segments().last().filter(|active| is_complete(active)) {
            partition.seal(active);
        }
        let segments = partition.extents();
        let previous = segments.first()?.0.rewritten;
        let clean_until = previous.map_or(0, |it| it.clean_until).max(partition.start());
        let (mut dirty, mut dirty_bytes, mut bytes, mut is_due) = (clean_until..clean_until, 0, 0, false);
        for (at, (segment, end)) in segments.iter().enumerate() {
            if *end > clean_until {
                let is_active = at + 1 == segments.len() && !segment.is_sealed();
                if is_active || !is_older(segment.retained_from_ms(), settings.min_lag_ms) {
                    break;
                }
                (dirty.end, dirty_bytes) = (*end, dirty_bytes + segment.bytes());
                is_due |= is_overdue(segment);
            }
            bytes += segment.bytes();
        }
        let is_dirty = dirty_bytes as f64 > settings.dirty_ratio * bytes as f64;
        let tombstones = previous.and_then(|it| it.tombstones);
        let expired = tombstones.filter(|(_, at_ms)| is_older(*at_ms, settings.tombstone_ms));
        (is_due || is_dirty || expired.is_some()).then(|| Self {
            segments,
            dirty,
            expired_before: expired.map_or(0, |(before, _)| before),
            waiting: tombstones.filter(|_| expired.is_none()),
        })
    }

    /// Whether these are still the planned segments. A repair replaces them with dirty ones; a trim is harmless.
    fn covers(&self, inputs: &[(Arc<Segment>, i64)]) -> bool {
        let mut planned = self.segments.iter();
        inputs.iter().all(|(input, _)| planned.any(|(segment, _)| Arc::ptr_eq(segment, input)))
    }
}

impl Store {
    /// The partitions of the topics that are compacted; none until [`Store::allow_rewrites`].
    #[must_use]
    pub fn compacted_partitions(&self) -> Vec<PartitionId> {
        let mut ids: Vec<_> =
            self.partitions.read().unwrap_or_else(PoisonError::into_inner).keys().copied().collect();
        ids.retain(|id| self.may_rewrite() && self.compaction(id.topic).is_some_and(|it| it.is_enabled));
        ids
    }

    /// Compacts a partition if due, up to `max_keys` distinct keys. Returns whether it did. Blocks.
    ///
    /// # Errors
    /// A file cannot be read or written, or `is_cancelled` has returned true: the partition is unchanged. Or a batch
    /// would be too long without its superseded records: the rest is compacted, and stays dirty.
    pub fn compact(
        self: &Arc<Self>,
        id: PartitionId,
        now_ms: i64,
        max_keys: usize,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<bool> {
        let begun = Instant::now();
        let settings = || self.compaction(id.topic).filter(|settings| settings.is_enabled);
        let plan =
            self.partition(id).zip(settings()).and_then(|(partition, it)| Plan::of(&partition, &it, now_ms));
        let Some(plan) = plan else { return Ok(false) };
        let (map, until) = self.map_keys(id, &plan, max_keys, is_cancelled)?;
        let last = plan.segments.partition_point(|(_, end)| *end < until).min(plan.segments.len() - 1);
        let mut rewrite = Rewrite::begin(self, id, &plan.segments[last].0)?;
        if !plan.covers(&rewrite.inputs) {
            return Ok(false);
        }
        // Without the last record of the partition, consumers would never reach its end.
        let pinned = rewrite.is_whole.then_some(rewrite.end - 1);
        let (mut is_filtered, mut has_tombstones, mut stale_from) = (true, false, None);
        for (segment, _) in rewrite.inputs.clone() {
            self.each_batch(id, &segment, rewrite.next, is_cancelled, |stored| {
                // A batch that was kept whole may hold a record that a later tombstone must hide.
                let (may_expire, mut superseded) = (is_filtered, None);
                let is_written_filtered = rewrite.push(stored, |record| {
                    // Earlier releases accepted records without a key, which nothing supersedes.
                    let Some(key) = record.key.filter(|_| Some(record.offset) != pinned) else { return true };
                    if map.offsets.get(&map.digest(key)).is_some_and(|last| *last > record.offset) {
                        superseded.get_or_insert(record.offset);
                        return false;
                    }
                    let is_tombstone = record.value.is_none() && may_expire && record.offset < until;
                    has_tombstones |= is_tombstone && record.offset >= plan.expired_before;
                    !is_tombstone || record.offset >= plan.expired_before
                })?;
                is_filtered &= is_written_filtered;
                // Every pass notices an unreadable batch. This one looks clean unless its keys are mapped again.
                if !is_written_filtered && records::read(stored, |_| true).is_ok() {
                    stale_from = stale_from.or(superseded);
                }
                Ok(true)
            })?;
        }
        if settings().is_none() {
            return Ok(false);
        }
        let ended_ms = now_ms.saturating_add(i64::try_from(begun.elapsed().as_millis()).unwrap_or(i64::MAX));
        let clean_until = stale_from.map_or(until, |offset| offset.min(until));
        let tombstones = plan.waiting.or_else(|| has_tombstones.then_some((clean_until, ended_ms)));
        rewrite.install(clean_until, tombstones)?;
        stale_from.map_or(Ok(true), |offset| {
            Err(io::Error::other(format!("the batch at offset {offset} is too long when it is recompressed")))
        })
    }

    /// Maps the dirty records, and returns the offset of the first that is not mapped.
    fn map_keys(
        &self,
        id: PartitionId,
        plan: &Plan,
        max_keys: usize,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<(OffsetMap, i64)> {
        let (mut map, mut until) = (OffsetMap::default(), plan.dirty.end);
        for (segment, end) in &plan.segments {
            if *end <= plan.dirty.start || segment.base >= until {
                continue;
            }
            self.each_batch(id, segment, plan.dirty.start, is_cancelled, |stored| {
                // The records of an unreadable batch supersede nothing.
                let _ = records::read(stored, |record| {
                    if map.offsets.len() >= max_keys {
                        until = until.min(record.offset);
                    }
                    if let Some(key) =
                        record.key.filter(|_| (plan.dirty.start..until).contains(&record.offset))
                    {
                        map.offsets.insert(map.digest(key), record.offset);
                    }
                    record.offset < until
                });
                Ok(until == plan.dirty.end)
            })?;
        }
        Ok((map, until))
    }

    /// Calls `each` for the batches of a segment from an offset on, until that returns false.
    fn each_batch(
        &self,
        id: PartitionId,
        segment: &Segment,
        mut offset: i64,
        is_cancelled: &dyn Fn() -> bool,
        mut each: impl FnMut(&Bytes) -> io::Result<bool>,
    ) -> io::Result<()> {
        let mut max_bytes = READ_BYTES;
        while !is_cancelled() {
            let mut found = segment.read(offset, max_bytes).inspect_err(|_| self.suspect(id))?;
            if found.first_bytes == 0 {
                return Ok(());
            }
            max_bytes = max_bytes.max(found.first_bytes);
            while let Some((batch, stored)) = next_batch(&mut found.batches) {
                if !each(&stored)? {
                    return Ok(());
                }
                offset = batch.end();
            }
        }
        Err(io::ErrorKind::Interrupted.into())
    }
}
