//! A segment: one file of batches. It is open only during a read or write, so the limit on open files does
//! not bound the number of segments.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::SystemTime;

use bytes::Bytes;
use parking_lot::Mutex;
use quorumkv_files::await_descriptor;
use serde::{Deserialize, Serialize};

use super::retention::{self, milliseconds, now_ms};
use crate::core::settings::MAX_BATCH_BYTES;
use crate::wire::batch::{Batch, HEADER_BYTES, is_compacted};

/// The spacing of the sparse index, and the read size of a scan.
const INDEX_INTERVAL_BYTES: u64 = 64 << 10;

/// The read size of a verification.
const VERIFY_BYTES: usize = 1 << 20;

/// A segment's entry in a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SegmentMeta {
    /// The base offset, which is also its file name.
    pub base: i64,
    /// Its size.
    pub bytes: u64,
    /// The highest timestamp.
    pub newest_ms: i64,
    /// `None` if it holds the batches as they were produced. Checkpoints store this field separately.
    #[serde(skip)]
    pub rewritten: Option<RewriteInfo>,
}

/// The origin of a segment that compaction or a repair has written. It is never appended to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RewriteInfo {
    /// A random part of the file name, so that a name identifies the same bytes on every broker.
    pub generation: u64,
    /// Before this offset, the partition has one record of each key.
    pub clean_until: i64,
    /// The tombstones that expire next: those before this offset, which were compacted by this time.
    pub tombstones: Option<(i64, i64)>,
}

impl SegmentMeta {
    pub(super) fn name(&self) -> String {
        name(self.base, self.rewritten.map(|rewritten| rewritten.generation))
    }
}

/// The result of a read.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ReadResult {
    /// Whole batches with valid checksums. Empty if the first batch exceeds the requested size.
    pub batches: Bytes,
    /// The length of the first batch; 0 if there is none.
    pub first_bytes: usize,
    /// The bytes from the first batch on, whether they were read or not.
    pub available: u64,
}

/// The limits at which a partition begins a new segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Roll {
    pub(super) bytes: u64,
    pub(super) span_ms: i64,
}

/// The start of a batch: its expected base offset and its file position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Position {
    pub(super) offset: i64,
    pub(super) at: u64,
}

impl Position {
    /// Whether this batch belongs here. One that ends before its base would lead a reader in circles.
    const fn is_start_of(self, batch: &Batch) -> bool {
        batch.base == self.offset && batch.last_delta >= 0
    }

    fn after(self, batch: &Batch) -> Self {
        Self { offset: batch.end(), at: self.at + batch.bytes as u64 }
    }
}

/// A file of batches.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) base: i64,
    pub(super) rewritten: Option<RewriteInfo>,
    path: PathBuf,
    bytes: AtomicU64,
    /// The highest timestamp of its first batch, and of all batches.
    first_ms: i64,
    newest_ms: AtomicI64,
    /// When it was created and last appended to, by the clock of this broker.
    created_ms: i64,
    written_ms: AtomicI64,
    is_synced: AtomicBool,
    /// Whether the next batch begins a new segment, however small this one is.
    is_sealed: AtomicBool,
    /// Whether a read has failed since it was last examined for damage.
    is_suspect: AtomicBool,
    /// The sparse index, from base offsets to file positions.
    index: Mutex<BTreeMap<i64, u64>>,
}

pub(super) fn name(base: i64, generation: Option<u64>) -> String {
    match generation {
        None => format!("{base:020}.log"),
        Some(generation) => format!("{base:020}.{generation:016x}.log"),
    }
}

impl Segment {
    /// Begins a new file for this batch.
    pub(super) fn create(directory: &Path, first: &Batch) -> io::Result<Self> {
        let path = directory.join(name(first.base, None));
        await_descriptor(|| File::create(&path))?;
        let (meta, now) = (
            SegmentMeta { base: first.base, bytes: 0, newest_ms: i64::MIN, rewritten: None },
            SystemTime::now(),
        );
        Ok(Self::of(path, meta, first.newest_ms, now, now))
    }

    /// Opens a file, and truncates it to its checkpointed size. A missing or short file is marked as suspect.
    pub(super) fn open(directory: &Path, meta: SegmentMeta) -> io::Result<Self> {
        let path = directory.join(meta.name());
        let context = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        let mut options = OpenOptions::new();
        let file =
            options.read(true).write(true).create(true).truncate(false).open(&path).map_err(context)?;
        let metadata = file.metadata()?;
        // Retention may use the modification time, which even a truncation to the same length would update.
        if metadata.len() > meta.bytes {
            file.set_len(meta.bytes)?;
        }
        let mut header = [0; HEADER_BYTES];
        let first = file.read_exact_at(&mut header, 0).ok().and_then(|()| Batch::read(&header).ok());
        let written = metadata.modified()?;
        let created = metadata.created().unwrap_or(written);
        let segment = Self::of(path, meta, first.map_or(-1, |first| first.newest_ms), created, written);
        if metadata.len() < meta.bytes {
            segment.suspect();
            // An append would leave a hole, and the next start would consider the file complete.
            segment.seal();
        }
        Ok(segment)
    }

    /// A read-only view of a checkpoint's file.
    pub(super) fn view(path: PathBuf, meta: SegmentMeta) -> Self {
        Self::of(path, meta, -1, SystemTime::UNIX_EPOCH, SystemTime::UNIX_EPOCH)
    }

    fn of(path: PathBuf, meta: SegmentMeta, first_ms: i64, created: SystemTime, written: SystemTime) -> Self {
        Self {
            base: meta.base,
            rewritten: meta.rewritten,
            is_sealed: AtomicBool::new(meta.rewritten.is_some()),
            path,
            bytes: AtomicU64::new(meta.bytes),
            first_ms,
            newest_ms: AtomicI64::new(meta.newest_ms),
            created_ms: milliseconds(created),
            written_ms: AtomicI64::new(milliseconds(written)),
            is_synced: AtomicBool::new(true),
            is_suspect: AtomicBool::new(false),
            index: Mutex::default(),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn meta(&self) -> SegmentMeta {
        let (bytes, newest_ms) = (self.bytes(), self.newest_ms.load(Ordering::Relaxed));
        SegmentMeta { base: self.base, bytes, newest_ms, rewritten: self.rewritten }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Acquire)
    }

    /// When it was last appended to, by the clock of this broker.
    pub(super) fn written_ms(&self) -> i64 {
        self.written_ms.load(Ordering::Relaxed)
    }

    pub(super) fn retained_from_ms(&self) -> i64 {
        retention::age_origin_ms(self.meta().newest_ms, self.written_ms())
    }

    /// The time from which the age of its first batch counts.
    pub(super) fn oldest_ms(&self) -> i64 {
        retention::age_origin_ms(self.first_ms, self.created_ms)
    }

    pub(super) fn seal(&self) {
        self.is_sealed.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_sealed(&self) -> bool {
        self.is_sealed.load(Ordering::Relaxed)
    }

    /// Whether this batch requires a new segment.
    pub(super) fn is_full(&self, batch: &Batch, roll: Roll) -> bool {
        let span_ms = retention::span_ms(self.first_ms, self.created_ms, batch.newest_ms, now_ms());
        let is_full = self.bytes() + batch.bytes as u64 > roll.bytes || span_ms > roll.span_ms;
        self.is_sealed() || (self.bytes() > 0 && is_full)
    }

    /// Appends a batch. Only one task does.
    pub(super) fn append(&self, bytes: &Bytes, batch: &Batch) -> io::Result<()> {
        let at = self.bytes();
        self.writable()?.write_all_at(bytes, at)?;
        self.is_synced.store(false, Ordering::Release);
        self.newest_ms.fetch_max(batch.newest_ms, Ordering::Relaxed);
        self.written_ms.store(now_ms(), Ordering::Relaxed);
        self.bytes.store(at + bytes.len() as u64, Ordering::Release);
        let mut index = self.index.lock();
        if at >= index.last_key_value().map_or(0, |(_, at)| *at) + INDEX_INTERVAL_BYTES {
            index.insert(batch.base, at);
        }
        Ok(())
    }

    pub(super) fn is_synced(&self) -> bool {
        self.is_synced.load(Ordering::Acquire)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        if self.is_synced.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        let synced = self.writable().and_then(|file| file.sync_data());
        synced.inspect_err(|_| self.is_synced.store(false, Ordering::Release))
    }

    /// A missing file is recreated, and its lost content is treated as damage.
    fn writable(&self) -> io::Result<File> {
        await_descriptor(|| OpenOptions::new().write(true).create(true).truncate(false).open(&self.path))
    }

    /// Reads up to `max_bytes` of batches, from the one that contains `offset`.
    pub(super) fn read(&self, offset: i64, max_bytes: usize) -> io::Result<ReadResult> {
        self.reading(|file| {
            let mut found = None;
            self.scan(file, offset, |batch, position| {
                found = (batch.end() > offset).then_some((position, batch.bytes));
                found.is_none()
            })?;
            let Some((position, first_bytes)) = found else { return Ok(ReadResult::default()) };
            let mut found =
                ReadResult { batches: Bytes::new(), first_bytes, available: self.bytes() - position.at };
            if first_bytes <= max_bytes {
                found.batches = self.verified(file, position, max_bytes)?.0;
            }
            Ok(found)
        })
    }

    /// Reads the last batch that begins before `offset`, and those since the index entry before it.
    pub(super) fn read_before(&self, offset: i64) -> io::Result<Bytes> {
        self.reading(|file| {
            let mut found: Option<(Position, Position)> = None;
            self.scan(file, offset - 1, |batch, position| {
                let first = found.map(|(first, _)| first);
                let first = first.filter(|first| position.at < first.at + INDEX_INTERVAL_BYTES);
                found = Some((first.unwrap_or(position), position.after(batch)));
                batch.end() < offset
            })?;
            let Some((first, end)) = found else { return Ok(Bytes::new()) };
            let length = usize::try_from(end.at - first.at).unwrap_or(usize::MAX);
            let (batches, after) = self.verified(file, first, length)?;
            if after == end { Ok(batches) } else { Err(self.damaged(after)) }
        })
    }

    /// The first batch with a record at or after a time, or the one with the newest record.
    pub(super) fn batch_at(&self, time_ms: Option<i64>, start: i64) -> io::Result<Option<Bytes>> {
        self.reading(|file| {
            let mut found: Option<(Position, Batch)> = None;
            self.scan(file, start, |batch, position| {
                let is_it = match time_ms {
                    Some(time_ms) => batch.newest_ms >= time_ms,
                    None => found.is_none_or(|(_, newest)| batch.newest_ms > newest.newest_ms),
                };
                if is_it && batch.end() > start {
                    found = Some((position, *batch));
                }
                time_ms.is_none() || found.is_none()
            })?;
            found.map(|(position, batch)| Ok(self.verified(file, position, batch.bytes)?.0)).transpose()
        })
    }

    fn reading<T>(&self, read: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        let result = await_descriptor(|| File::open(&self.path)).and_then(|file| read(&file));
        result.inspect_err(|_| self.suspect())
    }

    /// Calls `each` for every batch from the last index entry at or before `offset`, until it returns false.
    fn scan(
        &self,
        file: &File,
        offset: i64,
        mut each: impl FnMut(&Batch, Position) -> bool,
    ) -> io::Result<()> {
        let entry =
            self.index.lock().range(..=offset).next_back().map(|(&offset, &at)| Position { offset, at });
        let mut position = entry.unwrap_or_else(|| self.start());
        let (end, mut begin, mut buffer) = (self.bytes(), position.at, Vec::new());
        let mut indexed = position.at;
        while position.at < end {
            let mut within = usize::try_from(position.at - begin).unwrap_or(usize::MAX);
            if buffer.len() < within.saturating_add(HEADER_BYTES) {
                (begin, within) = (position.at, 0);
                buffer = vec![0; usize::try_from(INDEX_INTERVAL_BYTES.min(end - begin)).unwrap_or_default()];
                file.read_exact_at(&mut buffer, begin)?;
            }
            let batch = self.header(&buffer[within..], position)?;
            if position.at >= indexed + INDEX_INTERVAL_BYTES {
                self.index.lock().insert(position.offset, position.at);
                indexed = position.at;
            }
            if !each(&batch, position) {
                return Ok(());
            }
            if position.after(&batch).at == end {
                // No next batch confirms where this one ends, and a wrong count would hide records.
                self.verified(file, position, batch.bytes)?;
            }
            position = position.after(&batch);
        }
        Ok(())
    }

    /// The header at a position. Its checksum covers neither its offset nor its length.
    fn header(&self, bytes: &[u8], position: Position) -> io::Result<Batch> {
        let fits = |batch: &Batch| {
            position.is_start_of(batch)
                && batch.bytes <= MAX_BATCH_BYTES
                && position.after(batch).at <= self.bytes()
        };
        Batch::read(bytes).ok().filter(fits).ok_or_else(|| self.damaged(position))
    }

    /// The valid batches within `max_bytes` of a position, and the position after them. Fails if there is
    /// none.
    fn verified(&self, file: &File, from: Position, max_bytes: usize) -> io::Result<(Bytes, Position)> {
        let mut bytes = vec![0; self.left(from).min(max_bytes)];
        file.read_exact_at(&mut bytes, from.at)?;
        let (length, next) = undamaged(&bytes, from, |_| true).ok_or_else(|| self.damaged(from))?;
        bytes.truncate(length);
        bytes.shrink_to_fit();
        Ok((bytes.into(), next))
    }

    fn left(&self, from: Position) -> usize {
        usize::try_from(self.bytes() - from.at).unwrap_or(usize::MAX)
    }

    fn damaged(&self, Position { at, .. }: Position) -> io::Error {
        let problem = format!("{} is damaged: no whole batch begins at byte {at}", self.path.display());
        io::Error::new(io::ErrorKind::InvalidData, problem)
    }

    pub(super) const fn start(&self) -> Position {
        Position { offset: self.base, at: 0 }
    }

    pub(super) fn suspect(&self) {
        self.is_suspect.store(true, Ordering::Relaxed);
    }

    /// Whether a read has failed since the last call.
    pub(super) fn take_suspicion(&self) -> bool {
        self.is_suspect.swap(false, Ordering::Relaxed)
    }

    /// Verifies the batches from a position up to at least byte `until`, and returns the position after them.
    /// The error has the position of the first unreadable batch.
    pub(super) fn verify(
        &self,
        mut position: Position,
        until: u64,
    ) -> Result<Position, (Position, io::Error)> {
        let step = |position: Position| {
            let (file, mut header) = (File::open(&self.path)?, [0; HEADER_BYTES]);
            file.read_exact_at(&mut header, position.at)?;
            self.verified(&file, position, self.header(&header, position)?.bytes.max(VERIFY_BYTES))
        };
        while position.at < until.min(self.bytes()) {
            position = step(position).map_err(|error| (position, error))?.1;
        }
        Ok(position)
    }

    /// Writes another broker's copy of the batches from a position on, durably, as far as it is undamaged and
    /// within this file. Returns the position after them.
    pub(super) fn overwrite(&self, position: Position, copy: &[u8]) -> io::Result<Position> {
        let copy = &copy[..self.left(position).min(copy.len())];
        let useless = || io::Error::new(io::ErrorKind::InvalidData, "the copy is missing or damaged too");
        let (length, next) = undamaged(copy, position, |batch| !is_compacted(batch)).ok_or_else(useless)?;
        let file = self.writable()?;
        file.write_all_at(&copy[..length], position.at)?;
        file.sync_data()?;
        Ok(next)
    }
}

/// The length of the prefix of complete, consecutive batches with valid checksums, and the position after it;
/// `None` if it is empty.
fn undamaged(
    bytes: &[u8],
    mut position: Position,
    fits: impl Fn(&[u8]) -> bool,
) -> Option<(usize, Position)> {
    let mut length = 0;
    while let Ok(batch) = Batch::read(&bytes[length..])
        && position.is_start_of(&batch)
        && bytes[length..].get(..batch.bytes).is_some_and(|whole| fits(whole) && Batch::verify(whole).is_ok())
    {
        (length, position) = (length + batch.bytes, position.after(&batch));
    }
    (length > 0).then_some((length, position))
}
