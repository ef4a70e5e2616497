//! One file of batches.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::wire::batch::{Batch, HEADER_BYTES};

/// The bytes between two marks.
const MARK_BYTES: u64 = 64 << 10;

/// The bytes that are read at once in search of batches.
const SCAN_BYTES: u64 = 256 << 10;

/// A file, as a checkpoint has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Kept {
    /// The offset of its first record, which is its name.
    pub base: i64,
    /// Its size.
    pub bytes: u64,
    /// The time of its newest record.
    pub newest_ms: i64,
}

/// A batch that stands at this place.
#[derive(Clone, Copy, Debug)]
struct Mark {
    base: i64,
    at: u64,
}

/// A file of batches.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) base: i64,
    path: PathBuf,
    file: File,
    bytes: AtomicU64,
    newest_ms: AtomicI64,
    is_synced: AtomicBool,
    /// Some batches with their places, once anybody has looked for one.
    marks: Mutex<Option<Vec<Mark>>>,
}

pub(super) fn name(base: i64) -> String {
    format!("{base:020}.log")
}

impl Segment {
    /// Begins a new file.
    pub(super) fn create(folder: &Path, base: i64) -> io::Result<Self> {
        let path = folder.join(name(base));
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path)?;
        Ok(Self::of(path, file, Kept { base, bytes: 0, newest_ms: i64::MIN }, false))
    }

    /// Opens a file, and removes what a checkpoint does not have.
    pub(super) fn open(folder: &Path, kept: Kept) -> io::Result<Self> {
        let path = folder.join(name(kept.base));
        let context = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        let file = OpenOptions::new().read(true).write(true).open(&path).map_err(context)?;
        let bytes = file.metadata()?.len();
        if bytes < kept.bytes {
            let problem = format!("{} has {bytes} bytes, and had {}", path.display(), kept.bytes);
            return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
        }
        file.set_len(kept.bytes)?;
        Ok(Self::of(path, file, kept, true))
    }

    fn of(path: PathBuf, file: File, kept: Kept, is_synced: bool) -> Self {
        Self {
            base: kept.base,
            path,
            file,
            bytes: AtomicU64::new(kept.bytes),
            newest_ms: AtomicI64::new(kept.newest_ms),
            is_synced: AtomicBool::new(is_synced),
            marks: Mutex::default(),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn kept(&self) -> Kept {
        let (bytes, newest_ms) = (self.bytes(), self.newest_ms.load(Ordering::Relaxed));
        Kept { base: self.base, bytes, newest_ms }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Acquire)
    }

    /// Appends a batch. Only one task does.
    pub(super) fn append(&self, bytes: &Bytes, batch: &Batch) -> io::Result<()> {
        let at = self.bytes();
        self.file.write_all_at(bytes, at)?;
        self.is_synced.store(false, Ordering::Release);
        self.newest_ms.fetch_max(batch.newest_ms, Ordering::Relaxed);
        if let Some(marks) = &mut *self.marks.lock().unwrap_or_else(PoisonError::into_inner) {
            mark(marks, batch.base, at);
        }
        self.bytes.store(at + bytes.len() as u64, Ordering::Release);
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        if self.is_synced.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        self.file.sync_data().inspect_err(|_| self.is_synced.store(false, Ordering::Release))
    }

    /// Calls `each` for every batch from this place on, until that returns false.
    fn scan(&self, mut at: u64, mut each: impl FnMut(&Batch, u64) -> bool) -> io::Result<()> {
        let end = self.bytes();
        let mut buffer = Vec::new();
        let mut begin = at;
        while at < end {
            let mut within = usize::try_from(at - begin).unwrap_or(usize::MAX);
            if buffer.len() < within.saturating_add(HEADER_BYTES) {
                (begin, within) = (at, 0);
                buffer = vec![0; usize::try_from(SCAN_BYTES.min(end - at)).unwrap_or_default()];
                self.file.read_exact_at(&mut buffer, at)?;
            }
            let batch = Batch::read(&buffer[within..]).map_err(|_| self.damaged(at))?;
            if !each(&batch, at) {
                return Ok(());
            }
            at += batch.bytes as u64;
        }
        Ok(())
    }

    fn damaged(&self, at: u64) -> io::Error {
        let problem = format!("{} is damaged: no whole batch begins at byte {at}", self.path.display());
        io::Error::new(io::ErrorKind::InvalidData, problem)
    }

    /// A place at or before the batch with this offset.
    fn near(&self, offset: i64) -> io::Result<u64> {
        let mut marks = self.marks.lock().unwrap_or_else(PoisonError::into_inner);
        if marks.is_none() {
            let mut found = Vec::new();
            self.scan(0, |batch, at| {
                mark(&mut found, batch.base, at);
                true
            })?;
            *marks = Some(found);
        }
        let marks = marks.as_deref().unwrap_or_default();
        let after = marks.partition_point(|mark| mark.base <= offset);
        Ok(after.checked_sub(1).map_or(0, |index| marks[index].at))
    }

    /// Batches from the one with this offset on.
    pub(super) fn read(&self, offset: i64, max_bytes: usize) -> io::Result<Bytes> {
        let mut found = None;
        self.scan(self.near(offset)?, |batch, at| {
            found = (batch.end() > offset).then_some((at, batch.bytes));
            found.is_none()
        })?;
        let Some((at, first)) = found else { return Ok(Bytes::new()) };
        let left = usize::try_from(self.bytes() - at).unwrap_or(usize::MAX);
        let mut bytes = vec![0; max_bytes.max(first).min(left)];
        self.file.read_exact_at(&mut bytes, at)?;
        bytes.truncate(whole(&bytes));
        Ok(bytes.into())
    }

    /// The first batch with a record at or after a time, or the one with the newest record.
    pub(super) fn batch_at(&self, time_ms: Option<i64>, start: i64) -> io::Result<Option<Bytes>> {
        let mut found: Option<(u64, usize, i64)> = None;
        self.scan(self.near(start)?, |batch, at| {
            let is_it = match time_ms {
                Some(time_ms) => batch.newest_ms >= time_ms,
                None => found.is_none_or(|(_, _, newest_ms)| batch.newest_ms > newest_ms),
            };
            if is_it && batch.end() > start {
                found = Some((at, batch.bytes, batch.newest_ms));
            }
            time_ms.is_none() || found.is_none()
        })?;
        let Some((at, length, _)) = found else { return Ok(None) };
        if length as u64 > self.bytes() - at {
            return Err(self.damaged(at));
        }
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, at)?;
        Ok(Some(bytes.into()))
    }
}

fn mark(marks: &mut Vec<Mark>, base: i64, at: u64) {
    if marks.last().is_none_or(|last| at >= last.at + MARK_BYTES) {
        marks.push(Mark { base, at });
    }
}

/// The length of the whole batches at the beginning.
fn whole(bytes: &[u8]) -> usize {
    let mut end = 0;
    while let Ok(batch) = Batch::read(&bytes[end..])
        && end + batch.bytes <= bytes.len()
    {
        end += batch.bytes;
    }
    end
}
