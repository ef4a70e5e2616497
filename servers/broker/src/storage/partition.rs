//! The segments of one partition.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

use super::cleanup;
use super::segment::{ReadResult, Roll, Segment, SegmentMeta};
use crate::wire::batch::Batch;

/// A partition's records.
#[derive(Debug)]
pub struct Partition {
    directory: PathBuf,
    /// Oldest first. The last is the active segment.
    segments: RwLock<Vec<Arc<Segment>>>,
    /// The log start and end offsets. They change only while `segments` is locked.
    start: AtomicI64,
    end: AtomicI64,
}

impl Partition {
    /// Opens these files, and removes all other segments.
    pub(super) fn open(directory: PathBuf, meta: Vec<SegmentMeta>, offsets: Range<i64>) -> io::Result<Self> {
        fs::create_dir_all(&directory)?;
        let opened = meta.into_iter().map(|meta| Segment::open(&directory, meta).map(Arc::new));
        let segments = opened.collect::<io::Result<Vec<_>>>()?;
        let known: BTreeSet<&Path> = segments.iter().map(|segment| segment.path()).collect();
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            if cleanup::is_segment(&path) && !known.contains(path.as_path()) {
                fs::remove_file(path)?;
            }
        }
        Ok(Self {
            directory,
            segments: RwLock::new(segments),
            start: offsets.start.into(),
            end: offsets.end.into(),
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn start(&self) -> i64 {
        self.start.load(Ordering::Relaxed)
    }

    /// Its segments, each with the offset at which the next one begins.
    pub(super) fn extents(&self) -> Vec<(Arc<Segment>, i64)> {
        let segments = self.segments.read();
        let ends =
            segments.iter().skip(1).map(|segment| segment.base).chain([self.end.load(Ordering::Relaxed)]);
        segments.iter().cloned().zip(ends).collect()
    }

    /// Closes a segment to appends. No append is in progress when this returns.
    pub(super) fn seal(&self, segment: &Segment) {
        let _segments = self.segments.write();
        segment.seal();
    }

    /// Replaces the segments up to `last`, and returns their files; `None` if that one is gone.
    pub(super) fn replace(&self, last: &Arc<Segment>, new: Vec<Arc<Segment>>) -> Option<Vec<PathBuf>> {
        let mut segments = self.segments.write();
        let at = segments.iter().position(|segment| Arc::ptr_eq(segment, last))?;
        Some(segments.splice(..=at, new).map(|segment| segment.path().to_owned()).collect())
    }

    pub(super) fn segments(&self) -> Vec<Arc<Segment>> {
        self.segments.read().clone()
    }

    /// The size of its files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.segments().iter().map(|segment| segment.bytes()).sum()
    }

    /// The highest timestamp.
    #[must_use]
    pub fn newest_ms(&self) -> Option<i64> {
        self.segments().iter().map(|segment| segment.meta().newest_ms).max()
    }

    /// Appends a batch, rolling a new segment if the active one is full. A batch that is already there is skipped.
    pub(super) fn append(&self, bytes: &Bytes, batch: &Batch, roll: Roll) -> io::Result<()> {
        if batch.base < self.end.load(Ordering::Relaxed) {
            return Ok(());
        }
        let append = |segment: &Segment| {
            segment.append(bytes, batch).map(|()| self.end.store(batch.end(), Ordering::Relaxed))
        };
        let segments = self.segments.read();
        if let Some(last) = segments.last().filter(|last| !last.is_full(batch, roll)) {
            return append(last);
        }
        drop(segments);
        let new = Arc::new(Segment::create(&self.directory, batch)?);
        let mut segments = self.segments.write();
        append(&new)?;
        segments.push(new);
        Ok(())
    }

    /// Drops the segments that end at or before `start`, and returns their files. The last segment ends at
    /// `end`.
    pub(super) fn trim(&self, start: i64, end: i64) -> Vec<PathBuf> {
        let mut segments = self.segments.write();
        let ends = segments.iter().skip(1).map(|segment| segment.base).chain([end]);
        self.start.fetch_max(start.min(end), Ordering::Relaxed);
        let obsolete = ends.take_while(|end| *end <= start).count().min(segments.len());
        segments.drain(..obsolete).map(|segment| segment.path().to_owned()).collect()
    }

    /// The start offset that retention permits, given the bytes to keep and the oldest time to keep. The
    /// partition ends at `end`.
    pub(super) fn retention_start(&self, min_bytes: Option<u64>, oldest_ms: i64, end: i64) -> Option<i64> {
        let segments = self.segments();
        let mut left: u64 = segments.iter().map(|segment| segment.bytes()).sum();
        let ends = segments.iter().skip(1).map(|segment| segment.base).chain([end]);
        let mut begin = None;
        for (segment, end) in segments.iter().zip(ends) {
            let (bytes, newest_ms) = (segment.bytes(), segment.retained_from_ms());
            let is_too_much = min_bytes.is_some_and(|min_bytes| left - bytes >= min_bytes && left > bytes);
            if bytes > 0 && newest_ms >= oldest_ms && !is_too_much {
                break;
            }
            left -= bytes;
            begin = Some(end);
        }
        begin
    }

    pub(super) fn read(&self, offset: i64, max_bytes: usize) -> io::Result<ReadResult> {
        let segments = self.segments();
        let after = segments.partition_point(|segment| segment.base <= offset);
        let mut later = segments[after.saturating_sub(1)..].iter();
        while let Some(segment) = later.next() {
            let mut found = segment.read(offset, max_bytes)?;
            if found.first_bytes > 0 {
                found.available += later.map(|segment| segment.bytes()).sum::<u64>();
                return Ok(found);
            }
        }
        Ok(ReadResult::default())
    }

    pub(super) fn read_before(&self, offset: i64) -> io::Result<Bytes> {
        let segments = self.segments();
        let mut earlier = segments.iter().rev().filter(|segment| segment.base < offset);
        let segment = earlier.find(|segment| segment.bytes() > 0);
        segment.map_or(Ok(Bytes::new()), |segment| segment.read_before(offset))
    }

    pub(super) fn batch_at(&self, time_ms: Option<i64>, start: i64) -> io::Result<Option<Bytes>> {
        let segments = self.segments();
        let after = segments.partition_point(|segment| segment.base <= start);
        let candidates = &segments[after.saturating_sub(1)..];
        match time_ms {
            Some(time_ms) => {
                for segment in candidates.iter().filter(|segment| segment.meta().newest_ms >= time_ms) {
                    if let Some(found) = segment.batch_at(Some(time_ms), start)? {
                        return Ok(Some(found));
                    }
                }
                Ok(None)
            }
            None => {
                let newest = candidates.iter().filter(|segment| segment.bytes() > 0);
                let newest = newest.max_by_key(|segment| segment.meta().newest_ms);
                newest.map_or(Ok(None), |segment| segment.batch_at(None, start))
            }
        }
    }
}
