//! Opens a directory: verifies every record, and distinguishes the end of the log from damage.

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorumkv_mutants::mutant;

use crate::append::End;
use crate::disk::{Disk, IoError};
use crate::files::LogFile;
use crate::format::{
    ALIGNMENT, BadHeader, Claim, LogId, RECORD_HEADER, SEAL, SEGMENT_HEADER, SegmentHeader, claim,
    decode_record, encode_seal,
};
use crate::index::{Index, Shared};
use crate::read_only::ReadOnlyFiles;
use crate::reader::Reader;
use crate::record::{Epoch, Mark};
use crate::segment::{Segment, install_spare, parse_name, prepare_spare, remove_spares, segment_path};
use crate::space::is_out_of_space;
use crate::tail::{InvalidRecord, Tail};

/// Limits the search for records after the end of a log. For each power of two in length, checksums cover at
/// most this many times the available bytes.
const SEARCH_EFFORT: usize = 16;

/// The minimum segment size: twice the header.
const MIN_SEGMENT_BYTES: u64 = 2 * SEGMENT_HEADER as u64;

/// The content of an opened log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The promise in force, if one was ever made.
    pub promise: Option<Epoch>,
    /// The mark before the first retained entry; [`Mark::ZERO`] if the log was never trimmed.
    pub base: Mark,
    /// The last entry, or the base if no entry is retained after it.
    pub last: Mark,
    /// The epochs of the retained entries, ascending, each with its first retained version.
    pub epochs: Vec<(Epoch, u64)>,
}

/// What remains of a log.
#[derive(Debug)]
pub struct Salvaged {
    /// Reads its entries.
    pub reader: Reader,
    /// The content of its segments.
    pub recovered: Recovered,
    /// The loss of later segments, if there were any.
    pub loss: Option<OpenError>,
}

/// How a log is damaged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The segment's header is not readable.
    #[error("the segment's header is damaged")]
    Header,
    /// The segment's header contradicts the segments before it or its name.
    #[error("the segment's header does not fit its position")]
    Misplaced,
    /// There is no valid record at a position that was durable.
    #[error("a record that was durable is damaged (the log continued at position {witness})")]
    Record {
        /// The absolute position of a record or segment that was written later.
        witness: u64,
    },
    /// The record is intact, but cannot follow those before it.
    #[error("an intact record does not follow the ones before it")]
    Contradiction(#[source] InvalidRecord),
    /// The log ends too early.
    #[error("the log ends at {last}, but is known to have reached {known_durable}")]
    TooShort {
        /// The last version recovered.
        last: u64,
        /// The version that the caller knows to have been durable.
        known_durable: u64,
    },
}

/// Why a log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Durable data is lost. Nothing was changed.
    #[error("the log is damaged in {} at offset {offset}", segment.display())]
    Damaged {
        /// The segment file.
        segment: PathBuf,
        /// The offset in the segment.
        offset: u64,
        /// The kind of damage.
        #[source]
        reason: Damage,
    },
    /// There is no log, although there must have been one.
    #[error("no log in {}, though it is known to have reached {known_durable}", directory.display())]
    Absent {
        /// The directory.
        directory: PathBuf,
        /// The version that the caller knows to have been durable.
        known_durable: NonZeroU64,
    },
    /// A segment is missing between others, or after a sealed one.
    #[error("segment {} is missing", segment.display())]
    Missing {
        /// The file that should exist.
        segment: PathBuf,
    },
    /// The segment belongs to another log.
    #[error("segment {} belongs to another log", segment.display())]
    Foreign {
        /// The segment file.
        segment: PathBuf,
    },
    /// A segment file does not have its original size.
    #[error("segment {} has {found} bytes instead of {expected}", segment.display())]
    Size {
        /// The segment file.
        segment: PathBuf,
        /// Its size.
        found: u64,
        /// The size that its header names, or that of the header.
        expected: u64,
    },
    /// The segment was written by another version of this software.
    #[error("segment {} has the unknown format {format}", segment.display())]
    Format {
        /// The segment file.
        segment: PathBuf,
        /// The format that the segment names.
        format: u32,
    },
    /// [`crate::Options::segment_bytes`] is too small.
    #[error("segments of {segment_bytes} bytes are too small; the minimum is {MIN_SEGMENT_BYTES}")]
    SegmentBytes {
        /// The configured size.
        segment_bytes: u64,
    },
    /// A file cannot be read or changed.
    #[error(transparent)]
    Io(#[from] IoError),
}

impl OpenError {
    /// Whether a part of the log itself is lost, so that only another copy can help.
    #[must_use]
    pub const fn is_loss(&self) -> bool {
        match self {
            Self::Damaged { .. }
            | Self::Absent { .. }
            | Self::Missing { .. }
            | Self::Foreign { .. }
            | Self::Size { .. } => true,
            Self::Format { .. } | Self::SegmentBytes { .. } | Self::Io(_) => false,
        }
    }
}

/// The parts of an open log.
pub(crate) struct OpenLog {
    pub(crate) shared: Shared,
    pub(crate) end: End,
    pub(crate) recovered: Recovered,
}

/// See [`crate::Log::open`].
pub(crate) fn open(
    disk: &Disk,
    directory: &Path,
    segment_bytes: u64,
    known_durable: u64,
) -> Result<OpenLog, OpenError> {
    if segment_bytes < MIN_SEGMENT_BYTES {
        return Err(OpenError::SegmentBytes { segment_bytes });
    }
    make_directory(disk, directory)?;
    let Some(replayed) = replay(disk, directory)? else {
        if let Some(known_durable) = NonZeroU64::new(known_durable) {
            return Err(OpenError::Absent { directory: directory.to_owned(), known_durable });
        }
        return create(disk, directory, segment_bytes);
    };
    let ReplayResult { index, log, end, rest, missing_seals, is_sealed } = replayed;
    refuse_if_sealed(directory, &index, is_sealed)?;
    let active = Arc::clone(index.active());
    let last = index.tail.last.version;
    if last < known_durable {
        return Err(damaged(
            &active.path,
            end.position - active.start,
            Damage::TooShort { last, known_durable },
        ));
    }

    // Nothing is changed before this point.
    // On a copy-on-write file system, clearing needs the space that the spares free.
    remove_spares(disk, directory)?;
    clear(disk, &active, end.position - active.start, rest)?;
    // An earlier process may have ended before the name of the last segment was durable.
    disk.sync_directory(directory)?;
    mutant!(SegmentNotSealed => (), else missing_seals.iter().try_for_each(|seal| seal.write(disk))?);
    let recovered = recovered(&index.tail);
    Ok(OpenLog { shared: Shared::new(log, index), end, recovered })
}

/// See [`crate::Log::salvage`].
pub(crate) fn salvage(directory: &Path) -> Result<Option<Salvaged>, OpenError> {
    let disk = Disk::new(Some(Arc::new(ReadOnlyFiles)), None);
    let Some(ReplayResult { index, log, is_sealed, .. }) = replay(&disk, directory)? else {
        return Ok(None);
    };
    let loss = refuse_if_sealed(directory, &index, is_sealed).err();
    let recovered = recovered(&index.tail);
    Ok(Some(Salvaged { reader: Reader::new(Arc::new(Shared::new(log, index))), recovered, loss }))
}

/// The content of the segments of a directory.
struct ReplayResult {
    index: Index,
    log: LogId,
    end: End,
    /// The number of bytes after the end up to the last one that is not zero.
    rest: usize,
    missing_seals: Vec<MissingSeal>,
    /// Whether the last segment is sealed, so that its successor is lost.
    is_sealed: bool,
}

fn refuse_if_sealed(directory: &Path, index: &Index, is_sealed: bool) -> Result<(), OpenError> {
    let missing = || OpenError::Missing { segment: segment_path(directory, index.active().sequence + 1) };
    if is_sealed { Err(missing()) } else { Ok(()) }
}

/// A seal that a segment before the last one lacks, after a crash during a roll or an upgrade.
struct MissingSeal {
    segment: Arc<Segment>,
    offset: u64,
    bytes: [u8; SEAL],
}

impl MissingSeal {
    fn write(&self, disk: &Disk) -> Result<(), IoError> {
        let Segment { file, path, .. } = &*self.segment;
        match disk.write(&**file, path, &self.bytes, self.offset).and_then(|()| disk.sync(&**file, path)) {
            // A full copy-on-write file system must not prevent the start that frees its space.
            Err(error) if is_out_of_space(&error.source) => Ok(()),
            result => result,
        }
    }
}

/// Replays the segments of a directory; `None` if there are none.
fn replay(disk: &Disk, directory: &Path) -> Result<Option<ReplayResult>, OpenError> {
    let Some(sequences) = list(disk, directory)? else { return Ok(None) };
    let mut replay = Replay::default();
    for sequence in sequences.clone() {
        replay.segment(disk, &segment_path(directory, sequence), sequence, sequence == *sequences.end())?;
    }
    let Replay { index, log, end, rest, missing_seals, is_sealed } = replay;
    let (index, log) = index.zip(log).expect("a segment was replayed");
    Ok(Some(ReplayResult { index, log, end, rest, missing_seals, is_sealed }))
}

fn recovered(tail: &Tail) -> Recovered {
    Recovered { promise: tail.promise, base: tail.base, last: tail.last, epochs: tail.runs() }
}

fn damaged(segment: &Path, offset: u64, reason: Damage) -> OpenError {
    OpenError::Damaged { segment: segment.to_owned(), offset, reason }
}

/// Creates the directory durably, if it does not exist.
fn make_directory(disk: &Disk, directory: &Path) -> Result<(), IoError> {
    if disk.files().names(directory).map_err(IoError::at("list", directory))?.is_some() {
        return Ok(());
    }
    disk.files().make_directory(directory).map_err(IoError::at("create directory", directory))?;
    match directory.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        Some(parent) => disk.sync_directory(parent),
        None => disk.sync_directory(Path::new(".")),
    }
}

/// The sequences of the segments in a directory, without a gap; `None` if there are none. Other files are
/// ignored.
fn list(disk: &Disk, directory: &Path) -> Result<Option<std::ops::RangeInclusive<u64>>, OpenError> {
    let unreadable = |error| IoError::at("list", directory)(error);
    let names = disk.files().names(directory).map_err(unreadable)?.unwrap_or_default();
    let mut sequences: Vec<u64> = names.iter().filter_map(|name| parse_name(name)).collect();
    sequences.sort_unstable();
    let (Some(first), Some(last)) = (sequences.first().copied(), sequences.last().copied()) else {
        return Ok(None);
    };
    match (first..=last).zip(&sequences).find(|(expected, found)| expected != *found) {
        Some((expected, _)) => Err(OpenError::Missing { segment: segment_path(directory, expected) }),
        None => Ok(Some(first..=last)),
    }
}

/// Creates a new log with its first segment.
fn create(disk: &Disk, directory: &Path, segment_bytes: u64) -> Result<OpenLog, OpenError> {
    let log = LogId::new(disk.files().entropy());
    let header = SegmentHeader {
        log,
        sequence: 1,
        start: 0,
        size: segment_bytes,
        previous: 0,
        promise: None,
        last: Mark::ZERO,
    };
    let spare = prepare_spare(disk, directory, segment_bytes, |_| true)?.expect("nothing cancels it");
    let segment = install_spare(disk, directory, spare, &header)?;
    let end = End { position: SEGMENT_HEADER as u64, previous: 0 };
    let mut index = Index::new(Tail::default());
    index.push_segment(Arc::new(segment), end.position);
    let recovered = recovered(&index.tail);
    Ok(OpenLog { shared: Shared::new(log, index), end, recovered })
}

/// Clears, durably, what a torn write may have left after the end. This happens before anything new is
/// written there. Otherwise old and new bytes together could form an old record, if the new write is torn as
/// well.
///
/// A crash during this is harmless: it is idempotent. If zeros complete a record, that record counts, since
/// its absence has not been reported yet.
fn clear(disk: &Disk, segment: &Segment, offset: u64, rest: usize) -> Result<(), IoError> {
    if mutant!(TornTailStays => true, PredecessorIgnored => true, else rest == 0) {
        return Ok(());
    }
    disk.write(&*segment.file, &segment.path, &vec![0; rest], offset)?;
    disk.sync(&*segment.file, &segment.path)
}

/// The state of a replay of the segments, oldest first.
#[derive(Default)]
struct Replay {
    index: Option<Index>,
    log: Option<LogId>,
    end: End,
    rest: usize,
    missing_seals: Vec<MissingSeal>,
    is_sealed: bool,
}

impl Replay {
    fn segment(&mut self, disk: &Disk, path: &Path, sequence: u64, is_last: bool) -> Result<(), OpenError> {
        let LoadedSegment { file, header, bytes } = load(disk, path, is_last)?;
        if *self.log.get_or_insert(header.log) != header.log {
            return Err(OpenError::Foreign { segment: path.to_owned() });
        }
        if header.sequence != sequence {
            return Err(damaged(path, 0, Damage::Misplaced));
        }
        self.check_transition(path, &header)?;
        let SegmentHeader { start, previous, promise, last, .. } = header;
        let segment = Arc::new(Segment::new(&header, path.to_owned(), file));
        let index = self.index.get_or_insert_with(|| Index::new(Tail::starting_at(promise, last)));
        self.end = End { position: start + SEGMENT_HEADER as u64, previous };
        index.push_segment(Arc::clone(&segment), self.end.position);
        self.records(path, &header, &bytes)?;
        let offset = self.end.position - start;
        let rest = &bytes[usize::try_from(offset).expect("within the segment")..];
        let seal = encode_seal(header.log, self.end.position, self.end.previous);
        self.is_sealed = rest.starts_with(&seal);
        if !is_last && !self.is_sealed && rest.len() >= SEAL {
            self.missing_seals.push(MissingSeal { segment, offset, bytes: seal });
        }
        // For every segment but the last, the header of the next one says where it ends.
        if is_last { self.check_end(path, &header, rest) } else { Ok(()) }
    }

    /// The segment must begin where the previous one ended. If that one lost records at its end, this check
    /// fails.
    fn check_transition(&self, path: &Path, header: &SegmentHeader) -> Result<(), OpenError> {
        let Some(index) = &self.index else {
            return Ok(());
        };
        let before = index.active();
        if header.start != before.limit() {
            return Err(damaged(path, 0, Damage::Misplaced));
        }
        if header.previous != self.end.previous {
            let offset = self.end.position - before.start;
            return Err(damaged(&before.path, offset, Damage::Record { witness: header.start }));
        }
        if (header.promise, header.last) != (index.tail.promise, index.tail.last) {
            return Err(damaged(path, 0, Damage::Misplaced));
        }
        Ok(())
    }

    /// Adds the records up to the first position without a valid one.
    fn records(&mut self, path: &Path, header: &SegmentHeader, bytes: &[u8]) -> Result<(), OpenError> {
        let index = self.index.as_mut().expect("set before");
        loop {
            let position = self.end.position;
            let offset = usize::try_from(position - header.start).expect("within the segment");
            let Some(found) = decode_record(&bytes[offset..], header.log, position) else {
                return Ok(());
            };
            if mutant!(PredecessorIgnored => false, else found.previous != self.end.previous) {
                return Ok(());
            }
            let contradiction = |reason| damaged(path, offset as u64, Damage::Contradiction(reason));
            index.tail.check(found.change).map_err(contradiction)?;
            let end = position + found.size as u64;
            index.apply(found.change, position, end);
            self.end = End { position: end, previous: found.checksum };
        }
    }

    /// The log may end here if no later record proves that this position was durable. Any bytes after it are
    /// the remains of a write that never became durable, or of a recycled segment.
    fn check_end(&mut self, path: &Path, header: &SegmentHeader, rest: &[u8]) -> Result<(), OpenError> {
        let position = self.end.position;
        let offset = position - header.start;
        match mutant!(DamageTakenForTorn => None, else find_witness(rest, header.log, position)) {
            Some(witness) => Err(damaged(path, offset, Damage::Record { witness })),
            None => {
                self.rest = used_length(rest);
                Ok(())
            }
        }
    }
}

/// A segment in memory.
struct LoadedSegment {
    file: Arc<dyn LogFile>,
    header: SegmentHeader,
    bytes: Vec<u8>,
}

/// Opens a segment, checks its size, and reads all of it.
///
/// After a crash of the process alone, the page cache may hold records that the disk does not have. They may
/// even be marked as clean, if their sync had failed. So the last segment is synced, dropped from the cache,
/// and read from the disk.
fn load(disk: &Disk, path: &Path, is_last: bool) -> Result<LoadedSegment, OpenError> {
    let file = disk.files().open(path).map_err(IoError::at("open", path))?;
    let bytes = file.read_all(is_last).map_err(IoError::at("read", path))?;
    let found = bytes.len() as u64;
    let wrong_size = |expected| OpenError::Size { segment: path.to_owned(), found, expected };
    let header = bytes.get(..SEGMENT_HEADER).ok_or_else(|| wrong_size(SEGMENT_HEADER as u64))?;
    let header = SegmentHeader::decode(header).map_err(|bad| match bad {
        BadHeader::Unreadable => damaged(path, 0, Damage::Header),
        BadHeader::Format(format) => OpenError::Format { segment: path.to_owned(), format },
    })?;
    if header.size != found {
        return Err(wrong_size(header.size));
    }
    Ok(LoadedSegment { file, header, bytes })
}

/// The length of `bytes` without the zeros at the end.
fn used_length(bytes: &[u8]) -> usize {
    const ZEROS: [u8; 4096] = [0; 4096];
    let zero_chunks = bytes.rchunks(ZEROS.len()).take_while(|chunk| **chunk == ZEROS[..chunk.len()]);
    let used = bytes.len() - zero_chunks.map(<[u8]>::len).sum::<usize>();
    bytes[..used].iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1)
}

/// Finds a valid record in `rest`, which starts at position `bad`, that was written when `bad` was already
/// durable. Returns its position.
///
/// A client can choose payloads that look like the beginnings of many long records. So checksumming false
/// records of similar length is limited to a small multiple of the available bytes. True witnesses come
/// early, before the old content of a recycled segment.
fn find_witness(rest: &[u8], log: LogId, bad: u64) -> Option<u64> {
    let mut effort = [rest.len().saturating_mul(SEARCH_EFFORT); usize::BITS as usize];
    (0..rest.len().saturating_sub(RECORD_HEADER - 1)).step_by(ALIGNMENT).find_map(|at| {
        let position = bad + at as u64;
        let Claim { synced, size } = claim(&rest[at..]);
        let effort = &mut effort[size.ilog2() as usize];
        if synced <= bad || synced > position || size > *effort || size > rest.len() - at {
            return None;
        }
        *effort -= size;
        decode_record(&rest[at..], log, position).map(|_| position)
    })
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
