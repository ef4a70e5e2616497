//! Log compaction: only the last record of each key is kept, at its original offset.
//!
//! As in Kafka, each broker compacts its own files. [`crate::core::compaction`] has the rules.

use std::hash::RandomState;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;

use super::rewrite::{Rewrite, next_batch};
use super::segment::Segment;
use super::{Partition, READ_BYTES, Store};
use crate::core::compaction::{BatchOutcome, Extent, Pass, Plan, Progress};
use crate::core::log::PartitionId;
use crate::core::settings::Compaction;
use crate::storage::records;

/// Segments with their end offsets.
type Segments = Vec<(Arc<Segment>, i64)>;

fn extent((segment, end): &(Arc<Segment>, i64)) -> Extent {
    let (oldest_ms, newest_ms) = (segment.oldest_ms(), segment.retained_from_ms());
    Extent { end: *end, bytes: segment.bytes(), oldest_ms, newest_ms, is_active: false }
}

/// The work that is due in a partition, and the segments for which it was planned.
fn plan(partition: &Partition, settings: &Compaction, now_ms: i64) -> Option<(Plan, Segments)> {
    if let Some((active, _)) =
        partition.extents().last().filter(|last| extent(last).is_complete(settings, now_ms))
    {
        partition.seal(active);
    }
    let segments = partition.extents();
    let mut extents: Vec<_> = segments.iter().map(extent).collect();
    extents.last_mut()?.is_active = !segments.last()?.0.is_sealed();
    let previous = segments.first()?.0.rewritten;
    let progress = Progress {
        clean_until: previous.map_or(0, |it| it.clean_until).max(partition.start()),
        tombstones: previous.and_then(|it| it.tombstones),
    };
    Some((Plan::of(&extents, progress, settings, now_ms)?, segments))
}

/// Whether the inputs are still the planned segments. A repair replaces them with dirty ones; a trim is harmless.
fn covers(planned: &Segments, inputs: &Segments) -> bool {
    let mut planned = planned.iter();
    inputs.iter().all(|(input, _)| planned.any(|(segment, _)| Arc::ptr_eq(segment, input)))
}

impl Store {
    /// The partitions of the topics that are compacted.
    #[must_use]
    pub fn compacted_partitions(&self) -> Vec<PartitionId> {
        let mut ids: Vec<_> = self.partitions.read().keys().copied().collect();
        ids.retain(|id| self.compaction(id.topic).is_some_and(|it| it.is_enabled));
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
        let due =
            self.partition(id).zip(settings()).and_then(|(partition, it)| plan(&partition, &it, now_ms));
        let Some((plan, segments)) = due else { return Ok(false) };
        let mut pass = Pass::new(plan, max_keys, RandomState::new());
        self.map_keys(id, &segments, &mut pass, is_cancelled)?;
        let last = segments.partition_point(|(_, end)| *end < pass.dirty().end).min(segments.len() - 1);
        let mut rewrite = Rewrite::begin(self, id, &segments[last].0)?;
        if !covers(&segments, &rewrite.inputs) {
            return Ok(false);
        }
        let last_offset = rewrite.is_whole.then_some(rewrite.end - 1);
        for (segment, _) in rewrite.inputs.clone() {
            self.each_batch(id, &segment, rewrite.next, is_cancelled, |stored| {
                let is_filtered = rewrite.push(stored, |record| {
                    pass.keeps(record.offset, record.key, record.value.is_none(), last_offset)
                })?;
                pass.end_batch(if is_filtered {
                    BatchOutcome::Filtered
                } else if records::read(stored, |_| true).is_ok() {
                    BatchOutcome::TooLong
                } else {
                    BatchOutcome::Unreadable
                });
                Ok(true)
            })?;
        }
        if settings().is_none() {
            return Ok(false);
        }
        let ended_ms = now_ms.saturating_add(i64::try_from(begun.elapsed().as_millis()).unwrap_or(i64::MAX));
        let Progress { clean_until, tombstones } = pass.progress(ended_ms);
        rewrite.install(clean_until, tombstones)?;
        pass.stale_from().map_or(Ok(true), |offset| {
            Err(io::Error::other(format!("the batch at offset {offset} is too long when it is recompressed")))
        })
    }

    /// The first scan of a pass.
    fn map_keys(
        &self,
        id: PartitionId,
        segments: &Segments,
        pass: &mut Pass<RandomState>,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<()> {
        let planned = pass.dirty();
        for (segment, end) in segments {
            if *end <= planned.start || segment.base >= pass.dirty().end {
                continue;
            }
            self.each_batch(id, segment, planned.start, is_cancelled, |stored| {
                // The records of an unreadable batch supersede nothing.
                let _ = records::read(stored, |record| pass.map(record.offset, record.key));
                Ok(pass.dirty() == planned)
            })?;
        }
        Ok(())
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
