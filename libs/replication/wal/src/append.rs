//! Appends to the log: encodes records, writes and syncs them, and rolls segments.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorumkv_mutants::mutant;

use crate::disk::{Disk, IoError};
use crate::files::{BLOCK, Blocks};
use crate::format::{
    RecordContext, SEAL, SEGMENT_HEADER, SegmentHeader, encode_record, encode_seal, record_size,
};
use crate::housekeeper::Housekeeper;
use crate::index::Shared;
use crate::record::{Change, Record};
use crate::segment::{Segment, install_spare};

/// A buffer that grew beyond this is released after a short group. A series of long groups reuses it, because
/// growing it again would cost a copy and page faults.
const MAX_RETAINED_BUFFER_BYTES: usize = 512 << 10;

/// Where a recovered log ends.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct End {
    /// Absolute position of the next record. Everything before it is durable.
    pub(crate) position: u64,
    /// Checksum of the last record.
    pub(crate) previous: u32,
}

/// Appends to the log. It must not be reused after an error, because the content of the disk is then unknown.
pub(crate) struct Appender {
    shared: Arc<Shared>,
    disk: Disk,
    directory: PathBuf,
    housekeeper: Arc<Housekeeper>,
    segment_bytes: u64,
    sync: bool,
    active: Arc<Segment>,
    /// Where the next record goes, after those in `buffer`.
    position: u64,
    previous: u32,
    /// Everything below this position is durable.
    synced: u64,
    /// Records that end at `position` and are not written yet.
    buffer: Vec<u8>,
    /// The bytes of the last, partial block before those records, once they are known.
    begun: Option<Vec<u8>>,
    blocks: Blocks,
    /// The records in `buffer`, with the absolute positions at which they end.
    buffered: Vec<(Change, u64)>,
}

impl Appender {
    pub(crate) fn new(
        shared: Arc<Shared>,
        disk: Disk,
        directory: PathBuf,
        housekeeper: Arc<Housekeeper>,
        segment_bytes: u64,
        sync: bool,
        end: End,
    ) -> Appender {
        let active = Arc::clone(shared.read().active());
        let End { position, previous } = end;
        housekeeper.set_filled(position - active.start);
        Appender {
            shared,
            disk,
            directory,
            housekeeper,
            segment_bytes,
            sync,
            active,
            position,
            previous,
            synced: position,
            buffer: Vec::new(),
            begun: None,
            blocks: Blocks::default(),
            buffered: Vec::new(),
        }
    }

    /// Adds a record to the next [`Appender::flush`].
    pub(crate) fn append(&mut self, record: &Record) -> Result<(), IoError> {
        let size = record_size(record.payload().len()) as u64;
        if self.position + size + SEAL as u64 > self.active.limit() {
            self.roll(size)?;
        }
        let context = RecordContext { position: self.position, previous: self.previous, synced: self.synced };
        self.previous = encode_record(&mut self.buffer, self.shared.log, context, record);
        self.position += size;
        self.buffered.push((record.change(), self.position));
        Ok(())
    }

    /// Writes the appended records in one write, and makes them visible to readers.
    pub(crate) fn flush(&mut self) -> Result<(), IoError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let mut start = self.position - self.buffer.len() as u64;
        self.write(start - self.active.start)?;
        let is_short = self.buffer.len() <= MAX_RETAINED_BUFFER_BYTES / 8;
        self.buffer.clear();
        if is_short {
            self.buffer.shrink_to(MAX_RETAINED_BUFFER_BYTES);
        }
        self.housekeeper.set_filled(self.position - self.active.start);
        let mut index = self.shared.write();
        for (change, end) in self.buffered.drain(..) {
            index.apply(change, start, end);
            start = end;
        }
        Ok(())
    }

    /// Writes the records at this offset of the active segment. Whole blocks are written: the bytes before
    /// the records are repeated, and zeros follow them.
    fn write(&mut self, offset: u64) -> Result<(), IoError> {
        let Segment { file, path, size, .. } = &*self.active;
        let before = usize::try_from(offset % BLOCK as u64).expect("less than a block");
        let begun = match self.begun.take() {
            Some(begun) => begun,
            None => {
                let mut begun = vec![0; before];
                let read = file.read_exact_at(&mut begun, offset - before as u64);
                read.map_err(IoError::at("read", path))?;
                begun
            }
        };
        let used = before + self.buffer.len();
        let whole = (size - offset).saturating_add(before as u64).min(used.next_multiple_of(BLOCK) as u64);
        let blocks = self.blocks.of(usize::try_from(whole).expect("it is in memory"));
        blocks[..before].copy_from_slice(&begun);
        blocks[before..used].copy_from_slice(&self.buffer);
        blocks[used..].fill(0);
        self.disk.write(&**file, path, blocks, offset - before as u64)?;
        let mut begun = begun;
        begun.clear();
        begun.extend_from_slice(&blocks[used - used % BLOCK..used]);
        self.begun = Some(begun);
        Ok(())
    }

    /// Syncs what was written, unless the log runs without syncs.
    pub(crate) fn sync(&mut self) -> Result<(), IoError> {
        if self.sync && self.synced < self.position {
            mutant!(LogNotSynced => (), else self.disk.sync(&*self.active.file, &self.active.path)?);
            self.synced = self.position;
        }
        Ok(())
    }

    /// The offset in the active segment below which everything is durable. All records from now on carry it.
    pub(crate) fn synced_offset(&self) -> u64 {
        self.synced.saturating_sub(self.active.start)
    }

    /// Rolls to a new segment if that was requested.
    pub(crate) fn roll_if_requested(&mut self) -> Result<(), IoError> {
        if self.shared.roll.swap(false, Ordering::Relaxed) { self.roll(0) } else { Ok(()) }
    }

    /// Rolls to a new segment. The old one is always synced first. So only the last segment can have a torn
    /// tail, and the header of the new one proves that everything before it was durable.
    /// It has room for a record of `record_bytes`.
    fn roll(&mut self, record_bytes: u64) -> Result<(), IoError> {
        self.flush()?;
        mutant!(FullSegmentNotSynced => (), else self.disk.sync(&*self.active.file, &self.active.path)?);
        let (mut spare, mut size) = (self.housekeeper.take_spare()?, self.segment_bytes);
        let needed = (SEGMENT_HEADER + SEAL) as u64 + record_bytes;
        if needed > size {
            size = needed.next_multiple_of(BLOCK as u64);
            spare = spare.enlarge(&self.disk, self.segment_bytes, size)?;
        }
        let (promise, last) = {
            let index = self.shared.read();
            (index.tail.promise, index.tail.last)
        };
        let header = SegmentHeader {
            log: self.shared.log,
            sequence: self.active.sequence + 1,
            start: self.active.limit(),
            size,
            previous: self.previous,
            promise,
            last,
        };
        let next = install_spare(&self.disk, &self.directory, spare, &header)?;
        mutant!(SegmentNotSealed => (), else self.seal()?);
        self.active = Arc::new(next);
        self.begun = Some(Vec::new());
        self.housekeeper.set_filled(0);
        self.housekeeper.prepare_next();
        self.position = header.start + SEGMENT_HEADER as u64;
        self.synced = self.position;
        self.shared.write().push_segment(Arc::clone(&self.active), self.position);
        tracing::debug!(segment = header.sequence, %last, "started a segment");
        Ok(())
    }

    /// Seals the active segment, whose successor is durable under its name.
    fn seal(&mut self) -> Result<(), IoError> {
        // An earlier release left no room. A damaged segment may refuse the write, and is about to be trimmed.
        let has_room = self.position + SEAL as u64 <= self.active.limit();
        if !has_room || self.active.is_damaged.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.buffer.extend_from_slice(&encode_seal(self.shared.log, self.position, self.previous));
        self.write(self.position - self.active.start)?;
        self.buffer.clear();
        self.disk.sync(&*self.active.file, &self.active.path)
    }
}
