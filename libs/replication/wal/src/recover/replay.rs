//! Reads a directory: verifies every record, and distinguishes the end of the log from damage.

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use quorumkv_mutants::mutant;

use super::error::{Damage, OpenError, damaged};
use crate::append::End;
use crate::disk::{Disk, IoError};
use crate::files::LogFile;
use crate::format::{
    ALIGNMENT, BadHeader, Claim, LogId, RECORD_HEADER, SEAL, SEGMENT_HEADER, SegmentHeader, claim,
    decode_record, encode_seal,
};
use crate::index::Index;
use crate::segment::{Segment, parse_name, segment_path};
use crate::tail::Tail;

/// Limits the search for records after the end of a log. For each power of two in length, checksums cover at
/// most this many times the available bytes.
const SEARCH_EFFORT: usize = 16;

/// The most replays that find different defects.
const MAX_REPLAYS: usize = 3;

/// The kind of error for reads of the same bytes that disagree.
const UNSTABLE: io::ErrorKind = io::ErrorKind::Interrupted;

/// The content of the segments of a directory.
pub(super) struct ReplayResult {
    pub(super) index: Index,
    pub(super) log: LogId,
    pub(super) end: End,
    /// The number of bytes after the end up to the last one that is not zero.
    pub(super) rest: usize,
    pub(super) missing_seals: Vec<MissingSeal>,
    /// Whether the last segment is sealed, so that its successor is lost.
    pub(super) is_sealed: bool,
}

/// A seal that a segment before the last one lacks, after a crash during a roll or an upgrade.
pub(super) struct MissingSeal {
    pub(super) segment: Arc<Segment>,
    pub(super) offset: u64,
    pub(super) bytes: [u8; SEAL],
}

/// Replays the segments of a directory; `None` if there are none.
///
/// One bad read must not cost the log, so a defect counts only if two replays find it.
pub(super) fn replay(disk: &Disk, directory: &Path) -> Result<Option<ReplayResult>, OpenError> {
    let mut defects = Vec::new();
    while defects.len() < MAX_REPLAYS {
        match replay_once(disk, directory, !defects.is_empty()) {
            Err(OpenError::Io(error)) if error.source.kind() != UNSTABLE => return Err(error.into()),
            Err(error) if !defects.contains(&error.to_string()) => defects.push(error.to_string()),
            result => return result,
        }
    }
    Err(unstable(directory))
}

fn unstable(path: &Path) -> OpenError {
    IoError::at("read", path)(io::Error::new(UNSTABLE, "each read returns other bytes")).into()
}

fn replay_once(disk: &Disk, directory: &Path, is_repeated: bool) -> Result<Option<ReplayResult>, OpenError> {
    let Some(sequences) = list(disk, directory)? else { return Ok(None) };
    let mut replay = Replay { is_repeated, ..Replay::default() };
    for sequence in sequences.clone() {
        replay.segment(disk, &segment_path(directory, sequence), sequence, sequence == *sequences.end())?;
    }
    let Replay { index, log, end, rest, missing_seals, is_sealed, .. } = replay;
    let (index, log) = index.zip(log).expect("a segment was replayed");
    Ok(Some(ReplayResult { index, log, end, rest, missing_seals, is_sealed }))
}

/// The sequences of the segments in a directory, without a gap; `None` if there are none. Other files are
/// ignored.
fn list(disk: &Disk, directory: &Path) -> Result<Option<RangeInclusive<u64>>, OpenError> {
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

/// The state of a replay of the segments, oldest first.
#[derive(Default)]
struct Replay {
    index: Option<Index>,
    log: Option<LogId>,
    end: End,
    rest: usize,
    missing_seals: Vec<MissingSeal>,
    is_sealed: bool,
    /// Whether an earlier replay has found a defect, which the page cache may repeat.
    is_repeated: bool,
}

impl Replay {
    fn segment(&mut self, disk: &Disk, path: &Path, sequence: u64, is_last: bool) -> Result<(), OpenError> {
        let LoadedSegment { file, header, bytes } = load(disk, path, is_last || self.is_repeated)?;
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
            self.missing_seals.push(MissingSeal { segment: Arc::clone(&segment), offset, bytes: seal });
        }
        // For every segment but the last, the header of the next one says where it ends.
        if !is_last {
            return Ok(());
        }
        self.check_end(path, &header, rest)?;
        // A bad read of the last records looks like a torn write, and they would be cleared.
        if self.rest > 0 && segment.file.read_all(true).map_err(IoError::at("read", path))? != bytes {
            return Err(unstable(path));
        }
        Ok(())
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
fn load(disk: &Disk, path: &Path, from_medium: bool) -> Result<LoadedSegment, OpenError> {
    let file = disk.files().open(path).map_err(IoError::at("open", path))?;
    let bytes = file.read_all(from_medium).map_err(IoError::at("read", path))?;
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
mod tests {
    use super::*;
    use crate::format::{RecordContext, encode_record};
    use crate::record::{Epoch, Mark, Record};

    #[test]
    fn a_search_for_witnesses_ends_soon_whatever_it_meets_and_finds_those_that_are_there() {
        let (bad, log) = (1 << 20, LogId::new(7));
        let mut rest = vec![0; 1 << 20];
        for at in (4096..rest.len() - RECORD_HEADER).step_by(RECORD_HEADER) {
            let record = &mut rest[at..at + RECORD_HEADER];
            let length = u32::try_from((1 << 20) - at - RECORD_HEADER).unwrap();
            record[4..8].copy_from_slice(&length.to_le_bytes());
            record[12] = 1;
            record[40..48].copy_from_slice(&(bad + 8_u64).to_le_bytes());
        }
        let mut put = |at: usize, length: usize| {
            let mut record = Vec::new();
            let context = RecordContext { position: bad + at as u64, previous: 0, synced: bad + 48 };
            let payload = vec![0; length].into();
            encode_record(
                &mut record,
                log,
                context,
                &Record::Entry { mark: Mark { epoch: Epoch { counter: 2, node: 1 }, index: 3 }, payload },
            );
            rest[at..at + record.len()].copy_from_slice(&record);
            find_witness(&rest, log, bad)
        };
        assert_eq!(put(700 << 10, 300 << 10), None, "as long as many that are none: given up before");
        assert_eq!(put((1 << 20) - 64, 1), Some(bad + (1 << 20) - 64), "shorter");
        assert_eq!(put(64, 300 << 10), Some(bad + 64), "before them");
    }
}
