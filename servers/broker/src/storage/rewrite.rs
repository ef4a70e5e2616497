//! Replaces the oldest segments of a partition with new files, for compaction and for repairs.
//!
//! The new files have new names and are durable before they are installed. The old ones are removed after the
//! next checkpoint, so a crash leaves one whole set, and the next start removes the other.
//!
//! A rewrite always begins at the start of the partition and includes all segments of the rewrite before it.
//! Otherwise a record could outlive the tombstone of its key.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use parking_lot::MutexGuard;
use quorumkv_wal::FreeSpace;

use super::segment::{RewriteInfo, Segment, SegmentMeta};
use super::{Partition, Store};
use crate::core::log::PartitionId;
use crate::core::settings::{Compaction, MIN_SEGMENT_BYTES};
use crate::storage::records::{self, Record};
use crate::wire::batch::Batch;

/// The free space that a rewrite preserves, well above the 256 MiB that producers need.
const MIN_FREE: u64 = 384 << 20;

/// If a rewrite begins with less than this, producers are being refused already. It may then use the reserve
/// down to the second limit, so that compaction can free the disk.
const NEARLY_FULL: u64 = 288 << 20;
const MIN_FREE_WHEN_FULL: u64 = 128 << 20;

/// Free space is measured again after this many bytes.
const MEASURE_BYTES: usize = 8 << 20;

/// A rewrite in progress. Its files are removed if it is dropped before [`Rewrite::install`].
#[derive(Debug)]
pub(super) struct Rewrite {
    store: Arc<Store>,
    id: PartitionId,
    partition: Arc<Partition>,
    pub(super) settings: Compaction,
    /// The segments that it replaces, with their ends. There is at least one.
    pub(super) inputs: Vec<(Arc<Segment>, i64)>,
    /// Whether the inputs include the last segment.
    pub(super) is_whole: bool,
    /// The offset after the last record that was written, and after the inputs.
    pub(super) next: i64,
    pub(super) end: i64,
    generation: u64,
    outputs: Vec<SegmentMeta>,
    /// The last output while it is written, and the position of the input that its last batch replaces.
    open: Option<(BufWriter<File>, usize)>,
    unmeasured: usize,
    min_free: u64,
}

fn free_bytes(store: &Store) -> u64 {
    FreeSpace::of(store.root()).map_or(u64::MAX, FreeSpace::usable_bytes)
}

/// The space that a rewrite must leave free, if it begins with this much.
pub(super) const fn min_free(free: u64) -> u64 {
    if free < NEARLY_FULL { MIN_FREE_WHEN_FULL } else { MIN_FREE }
}

pub(super) fn superseded() -> io::Error {
    io::Error::new(io::ErrorKind::Interrupted, "the segments were removed or replaced meanwhile")
}

impl Store {
    /// Blocks rewrites from creating and installing files while a peer's checkpoint is installed.
    pub fn exclude_rewrites(&self) -> MutexGuard<'_, ()> {
        self.rewriting.lock()
    }
}

impl Rewrite {
    /// Starts a rewrite of all segments up to at least `last`.
    pub(super) fn begin(store: &Arc<Store>, id: PartitionId, last: &Arc<Segment>) -> io::Result<Self> {
        let (partition, settings) =
            store.partition(id).zip(store.compaction(id.topic)).ok_or_else(superseded)?;
        partition.seal(last);
        let mut inputs = partition.extents();
        let at = inputs.iter().position(|(segment, _)| Arc::ptr_eq(segment, last)).ok_or_else(superseded)?;
        let count = inputs.iter().take_while(|(segment, _)| segment.rewritten.is_some()).count().max(at + 1);
        let is_whole = count == inputs.len();
        inputs.truncate(count);
        Ok(Self {
            store: Arc::clone(store),
            id,
            settings,
            is_whole,
            next: partition.start(),
            end: inputs[count - 1].1,
            partition,
            inputs,
            generation: rand::random(),
            outputs: Vec::new(),
            open: None,
            unmeasured: MEASURE_BYTES,
            min_free: min_free(free_bytes(store)),
        })
    }

    /// Writes the records of the next batch that `keep` accepts. Returns false if the batch cannot be filtered,
    /// and was written whole.
    pub(super) fn push(
        &mut self,
        stored: &Bytes,
        mut keep: impl FnMut(&Record<'_>) -> bool,
    ) -> io::Result<bool> {
        let batch = Batch::read(stored).map_err(io::Error::other)?;
        if batch.end() <= self.next || batch.base >= self.end {
            return Ok(true);
        }
        let input = self.inputs.partition_point(|(_, end)| *end < batch.end()).min(self.inputs.len() - 1);
        let bytes = self.outputs.last().map_or(0, |output| output.bytes) + stored.len() as u64;
        let continues =
            self.open.as_ref().is_some_and(|(_, last)| *last == input || self.may_merge(*last, input))
                && bytes <= self.settings.segment_bytes.max(MIN_SEGMENT_BYTES)
                && i32::try_from(batch.end() - self.next).is_ok();
        // Within a segment, each batch begins where the one before it ends.
        let (base, end) = (if continues { self.next } else { self.next.max(batch.base) }, self.end);
        match records::retain(stored, base, |record| record.offset < end && keep(record)) {
            Ok(None) => Ok(true),
            Ok(Some(filtered)) => self.write(&filtered, input, continues).map(|()| true),
            Err(error) if batch.end() > end || (batch.base < self.next && !self.outputs.is_empty()) => {
                Err(io::Error::other(error))
            }
            Err(_) => self.write(stored, input, continues && batch.base == base).map(|()| false),
        }
    }

    /// The periods are fixed, so repeated merges cannot postpone a deletion indefinitely.
    fn may_merge(&self, one: usize, other: usize) -> bool {
        self.settings.merge_period_ms.is_none_or(|period_ms| {
            let period = |input: usize| self.inputs[input].0.retained_from_ms().div_euclid(period_ms);
            period(one) == period(other)
        })
    }

    fn write(&mut self, bytes: &Bytes, input: usize, continues: bool) -> io::Result<()> {
        let batch = Batch::read(bytes).map_err(io::Error::other)?;
        self.unmeasured += bytes.len();
        if self.unmeasured >= MEASURE_BYTES {
            self.unmeasured = 0;
            if free_bytes(&self.store) < self.min_free {
                return Err(io::Error::new(
                    io::ErrorKind::StorageFull,
                    "not enough free space for the new segments",
                ));
            }
        }
        if !continues {
            self.roll(batch.base)?;
        }
        let ((file, last), output) =
            self.open.as_mut().zip(self.outputs.last_mut()).expect("a segment is open");
        file.write_all(bytes)?;
        output.bytes += bytes.len() as u64;
        (*last, output.newest_ms, self.next) = (input, output.newest_ms.max(batch.newest_ms), batch.end());
        Ok(())
    }

    fn roll(&mut self, base: i64) -> io::Result<()> {
        self.close()?;
        let rewritten = Some(RewriteInfo { generation: self.generation, clean_until: 0, tombstones: None });
        let meta = SegmentMeta { base, bytes: 0, newest_ms: i64::MIN, rewritten };
        let file = self.exclusively(|| File::create_new(self.partition.directory().join(meta.name())))?;
        self.outputs.push(meta);
        self.open = Some((BufWriter::new(file), 0));
        Ok(())
    }

    fn close(&mut self) -> io::Result<()> {
        let Some((file, input)) = self.open.take() else { return Ok(()) };
        let file = file.into_inner()?;
        // Records without a plausible timestamp age by the modification time.
        let written = Duration::from_millis(self.inputs[input].0.written_ms().unsigned_abs());
        file.set_modified(SystemTime::UNIX_EPOCH + written)?;
        file.sync_all()
    }

    fn exclusively<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let _exclusive = self.store.exclude_rewrites();
        let is_current = self.store.partition(self.id).is_some_and(|it| Arc::ptr_eq(&it, &self.partition));
        if is_current { work() } else { Err(superseded()) }
    }

    /// Replaces the old segments with the new ones. See [`RewriteInfo`] for the arguments.
    pub(super) fn install(mut self, clean_until: i64, tombstones: Option<(i64, i64)>) -> io::Result<()> {
        if self.outputs.is_empty() {
            // An empty segment marks the checkpoints that follow as ones with rewritten segments.
            self.roll(self.inputs[0].0.base)?;
        }
        self.close()?;
        let directory = self.partition.directory();
        File::open(directory)?.sync_all()?;
        let rewritten = Some(RewriteInfo { generation: self.generation, clean_until, tombstones });
        self.exclusively(|| {
            let open = |meta: &SegmentMeta| {
                Segment::open(directory, SegmentMeta { rewritten, ..*meta }).map(Arc::new)
            };
            let segments = self.outputs.iter().map(open).collect::<io::Result<_>>()?;
            let (last, _) = &self.inputs[self.inputs.len() - 1];
            self.store.mark_obsolete(self.partition.replace(last, segments).ok_or_else(superseded)?);
            Ok(())
        })?;
        self.outputs.clear();
        Ok(())
    }
}

impl Drop for Rewrite {
    fn drop(&mut self) {
        if self.outputs.is_empty() {
            return;
        }
        let _exclusive = self.store.exclude_rewrites();
        for output in &self.outputs {
            // The next start removes what is left.
            let _ = fs::remove_file(self.partition.directory().join(output.name()));
        }
    }
}

/// Splits off the first batch, if it is complete.
pub(super) fn next_batch(batches: &mut Bytes) -> Option<(Batch, Bytes)> {
    let batch = Batch::read(batches).ok().filter(|batch| batch.bytes <= batches.len())?;
    Some((batch, batches.split_to(batch.bytes)))
}
