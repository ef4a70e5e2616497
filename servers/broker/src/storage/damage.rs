//! Finds the damage in a segment that could not be read, and replaces it with another broker's copy.
//!
//! All brokers store the same bytes for a batch, so a copy can overwrite the damaged batch in place. That
//! does not hold after compaction, which is local: then the partition is copied from its start.

use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::rewrite::{Rewrite, next_batch, superseded};
use super::segment::{Position, Segment, SegmentMeta};
use super::{Store, file_name};
use crate::core::log::PartitionId;
use crate::wire::batch::{Batch, HEADER_BYTES, is_compacted};

/// Maximum number of files whose verification resumes from chunk to chunk. It exceeds the number of brokers.
const MAX_CURSORS: usize = 32;

/// A copy that ends so close to `delete.retention.ms` counts as having taken longer.
const RETENTION_MARGIN: Duration = Duration::from_secs(60);

/// A segment with a failed read, and the position up to which it is verified.
#[derive(Debug)]
pub struct SuspectSegment {
    /// Its partition.
    pub partition: PartitionId,
    segment: Arc<Segment>,
    sound_until: Position,
}

/// A copy of another broker's records that is to replace the oldest segments.
///
/// If it takes longer than `delete.retention.ms`, the source may remove a tombstone after the record that it
/// hides was copied. The records are then fetched a second time, and must be the same.
#[derive(Debug)]
pub struct Replacement {
    rewrite: Rewrite,
    start: i64,
    next: i64,
    begun: Instant,
    /// The digest of this pass's batch headers, which include the checksums.
    digest: DefaultHasher,
    /// The digest of the first pass, during the second.
    expected: Option<u64>,
}

impl Replacement {
    /// The offset to fetch; `None` when the copy is complete.
    #[must_use]
    pub fn next_offset(&self) -> Option<i64> {
        (self.next < self.rewrite.end).then_some(self.next)
    }

    /// Writes the batches that were fetched. Blocks.
    ///
    /// # Errors
    /// The copy is empty or damaged, or cannot be written.
    pub fn push(&mut self, mut copy: Bytes) -> io::Result<()> {
        let before = self.next;
        while let Some((batch, stored)) = next_batch(&mut copy).filter(|_| self.next < self.rewrite.end) {
            Batch::verify(&stored).map_err(io::Error::other)?;
            if self.expected.is_none() {
                self.rewrite.push(&stored, |_| true)?;
            }
            self.digest.write(&stored[..HEADER_BYTES]);
            self.next = self.next.max(batch.end());
        }
        if self.next == before {
            return Err(io::Error::other(format!("it has no record at offset {before}")));
        }
        let retention = Duration::from_millis(self.rewrite.settings.tombstone_ms.unsigned_abs());
        let is_slow = self.begun.elapsed() + RETENTION_MARGIN >= retention;
        if self.next_offset().is_none() && self.expected.is_none() && is_slow {
            (self.expected, self.next) = (Some(std::mem::take(&mut self.digest).finish()), self.start);
        }
        Ok(())
    }

    /// Installs the complete copy. Blocks.
    ///
    /// # Errors
    /// It cannot be written, or the segments were replaced meanwhile, here or at the source.
    pub fn install(self) -> io::Result<()> {
        if self.expected.is_some_and(|expected| expected != self.digest.finish()) {
            return Err(io::Error::other("it compacted the partition during the copy"));
        }
        self.rewrite.install(self.start, None)
    }
}

impl Store {
    /// The segments with a failed read since the last call.
    #[must_use]
    pub fn take_suspects(&self) -> Vec<SuspectSegment> {
        let failed = std::mem::take(&mut *self.failed.lock());
        let suspects = failed.into_iter().flat_map(|partition| {
            let suspects = self.segments(partition).into_iter().filter(|segment| segment.take_suspicion());
            suspects.map(move |segment| SuspectSegment { partition, sound_until: segment.start(), segment })
        });
        suspects.collect()
    }

    /// Verifies these bytes of a checkpoint's file before they are sent to another broker. Blocks.
    ///
    /// # Errors
    /// The file is damaged, there or earlier. [`Store::take_suspects`] names it, unless it was replaced.
    pub(crate) fn verify(&self, id: PartitionId, meta: SegmentMeta, bytes: Range<u64>) -> io::Result<()> {
        let file = Segment::view(self.root.join(file_name(id, &meta)), meta);
        let cursors = || self.verified.lock();
        let known = cursors().iter().find(|(path, _)| path == file.path()).map(|(_, position)| *position);
        let from = known.filter(|_| bytes.start > 0).unwrap_or_else(|| file.start());
        let position = file.verify(from, bytes.end).map_err(|(_, error)| {
            self.suspect_file(id, file.path());
            io::Error::new(io::ErrorKind::InvalidData, error)
        })?;
        let mut cursors = cursors();
        cursors.retain(|(path, _)| path != file.path());
        cursors.push_front((file.path().to_owned(), position));
        cursors.truncate(MAX_CURSORS);
        Ok(())
    }

    /// Records a failed read of a partition.
    pub(super) fn suspect(&self, id: PartitionId) {
        self.failed.lock().insert(id);
    }

    /// Records a failed read of the segment that has this file now, if any.
    pub(super) fn suspect_file(&self, id: PartitionId, path: &Path) {
        self.segments(id)
            .iter()
            .filter(|segment| segment.path() == path)
            .for_each(|segment| segment.suspect());
        self.suspect(id);
    }

    fn segments(&self, id: PartitionId) -> Vec<Arc<Segment>> {
        self.partition(id).map(|partition| partition.segments()).unwrap_or_default()
    }
}

impl SuspectSegment {
    /// Its file.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.segment.path()
    }

    /// The offset of the next batch that cannot be read, and the reason. Blocks.
    ///
    /// A segment that was removed or replaced has none. If a successor has its file, that one becomes suspect.
    pub fn next_damage(&mut self, store: &Store) -> Option<(i64, io::Error)> {
        let (position, error) = self.segment.verify(self.sound_until, u64::MAX).err()?;
        if self.while_current(store, || ()).is_none() {
            self.retry(store);
            return None;
        }
        self.sound_until = position;
        Some((position.offset, error))
    }

    /// Does the work, unless the segment was removed or replaced. No checkpoint is installed meanwhile.
    fn while_current<T>(&self, store: &Store, work: impl FnOnce() -> T) -> Option<T> {
        let _exclusive = store.exclude_rewrites();
        store.segments(self.partition).iter().any(|segment| Arc::ptr_eq(segment, &self.segment)).then(work)
    }

    /// Whether the damage cannot be overwritten with this copy: either broker has compacted the batch, or it
    /// is before the start of the partition, where no broker serves it.
    #[must_use]
    pub fn needs_replacement(&self, store: &Store, copy: &[u8]) -> bool {
        let offset = self.sound_until.offset;
        let is_deleted = store.partition(self.partition).is_some_and(|partition| offset < partition.start());
        self.segment.rewritten.is_some()
            || is_deleted
            || Batch::read(copy).is_ok_and(|batch| batch.base != offset || is_compacted(copy))
    }

    /// Begins to replace the partition up to the end of this segment.
    ///
    /// # Errors
    /// The segment is gone.
    pub fn replacement(&self, store: &Arc<Store>) -> io::Result<Replacement> {
        let rewrite = Rewrite::begin(store, self.partition, &self.segment)?;
        let (start, digest) = (rewrite.next, DefaultHasher::new());
        Ok(Replacement { rewrite, start, next: start, begun: Instant::now(), digest, expected: None })
    }

    /// Schedules a retry of a failed repair without waiting for another read: until it succeeds, the file
    /// cannot be sent to a lagging broker.
    pub fn retry(&self, store: &Store) {
        store.suspect_file(self.partition, self.path());
    }

    /// Replaces the batches from the offset of [`SuspectSegment::next_damage`] on. Blocks.
    ///
    /// # Errors
    /// The copy does not begin with that batch undamaged, it cannot be written, or the segment is gone.
    pub fn repair(&mut self, store: &Store, copy: &[u8]) -> io::Result<()> {
        let written = self.while_current(store, || self.segment.overwrite(self.sound_until, copy));
        self.sound_until = written.ok_or_else(superseded)??;
        Ok(())
    }
}
