//! Reads etcd's write-ahead log.
//!
//! The log is only appended to: an entry replaces the earlier ones from its index on. A first pass finds these places,
//! so that later passes can skip the replaced entries without holding any.
//!
//! A record is torn if the file ends within it, or if one of its sectors has only zeros. A lost block, or a
//! wrong length, looks the same. So the log may end with such a record only if no other follows it.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;

use crate::error::{Defect, FileError, damaged, in_file};
use crate::raft::{Entry, HardState, Identity, Record, SnapshotMark};

// The kinds of records.
const IDENTITY: i64 = 1;
pub(crate) const ENTRY: i64 = 2;
pub(crate) const HARD_STATE: i64 = 3;
pub(crate) const CHECKSUM: i64 = 4;
const SNAPSHOT: i64 = 5;

/// The unit that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;

/// Twice the largest request that kvd can hold.
const MAX_RECORD_BYTES: usize = 128 << 20;

/// The bytes that are searched for records at once.
const SEARCH_BYTES: usize = 64 << 10;

/// A log whose checksums have matched.
#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) identity: Identity,
    /// The term and the index of the last entry.
    pub(crate) last: (u64, u64),
    /// The term and the index of each committed snapshot, oldest first.
    pub(crate) snapshots: Vec<(u64, u64)>,
    /// Whether unused space follows the last record, so that the file was not cut.
    pub(crate) has_clean_end: bool,
    /// The ordinal and the index of the entries that replace others. Both ascend.
    replacements: Vec<(u64, u64)>,
    segments: Vec<PathBuf>,
}

/// The result of a read from a segment.
enum Frame {
    Record(Record),
    /// The file ends, or its preallocated zeros begin.
    End,
    /// The record was written only in part.
    Torn,
}

/// The files of a log, in order. A folder that is absent has none.
pub(crate) fn segments(directory: &Path) -> Result<Vec<PathBuf>, FileError> {
    let entries = match directory.read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(in_file(directory))?,
    };
    let is_number = |text: &str| text.len() == 16 && u64::from_str_radix(text, 16).is_ok();
    let is_segment = |path: &PathBuf| {
        let numbers = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".wal")?.split_once('-'));
        numbers.is_some_and(|(sequence, index)| is_number(sequence) && is_number(index))
    };
    let mut paths: Vec<_> = entries.iter().map(std::fs::DirEntry::path).filter(is_segment).collect();
    paths.sort();
    Ok(paths)
}

impl Log {
    pub(crate) fn open(segments: Vec<PathBuf>) -> Result<Self, FileError> {
        let (mut log, mut commit, mut ordinal) = (Self::default(), 0, 0);
        let mut add = |Record { kind, data, .. }| {
            match kind {
                IDENTITY => log.identity = Identity::decode(data)?,
                HARD_STATE => commit = HardState::decode(data)?.commit,
                SNAPSHOT => {
                    log.snapshots.push(SnapshotMark::decode(data).map(|mark| (mark.term, mark.index))?);
                }
                ENTRY => {
                    let Entry { term, index, .. } = Entry::decode(data)?;
                    ordinal += 1;
                    if index <= log.last.1 {
                        while log.replacements.pop_if(|(_, earlier)| *earlier >= index).is_some() {}
                        log.replacements.push((ordinal, index));
                    }
                    log.last = (term, index);
                }
                CHECKSUM => {}
                _ => return Err(damaged(format!("a record has the unknown type {kind}"))),
            }
            Ok(())
        };
        let end = each_record(&segments, |path, record| add(record).map_err(in_file(path)))?;
        let last = segments.last().expect("there is a segment");
        let has_clean_end = check_end(last, end).map_err(in_file(last))?;
        log.snapshots.retain(|&(_, index)| index <= commit);
        log.snapshots.sort_unstable();
        Ok(Self { has_clean_end, segments, ..log })
    }

    /// Visits the entries that follow a snapshot, each with its file.
    pub(crate) fn entries<E: From<FileError>>(
        &self,
        (term, after): (u64, u64),
        mut visit: impl FnMut(&Path, Entry) -> Result<(), E>,
    ) -> Result<(), E> {
        let (mut replacements, mut ordinal, mut last) = (self.replacements.iter().peekable(), 0, after);
        each_record(&self.segments, |path, record| {
            if record.kind != ENTRY {
                return Ok(());
            }
            let entry = Entry::decode(record.data).map_err(in_file(path))?;
            ordinal += 1;
            replacements.next_if(|(at, _)| *at == ordinal);
            // A leader's snapshot replaces the entries of earlier terms, also those beyond its index.
            let is_replaced =
                entry.term < term || replacements.peek().is_some_and(|(_, from)| entry.index >= *from);
            if is_replaced || entry.index <= after {
                return Ok(());
            }
            if entry.index - 1 != last {
                return Err(damaged(format!("the entries between {last} and {} are missing", entry.index))
                    .of(path)
                    .into());
            }
            last = entry.index;
            visit(path, entry)
        })
        .map(drop)
    }
}

/// Returns the offset after the last record of the last segment.
fn each_record<E: From<FileError>>(
    segments: &[PathBuf],
    mut visit: impl FnMut(&Path, Record) -> Result<(), E>,
) -> Result<u64, E> {
    let (mut checksum, mut end) = (None, 0);
    for path in segments {
        let (mut file, mut offset) =
            (BufReader::with_capacity(256 << 10, File::open(path).map_err(in_file(path))?), 0);
        end = loop {
            match read_frame(&mut file, &mut offset, checksum).map_err(in_file(path))? {
                Frame::Record(record) => {
                    checksum = Some(record.checksum);
                    visit(path, record)?;
                }
                // A segment gets its name after its first records.
                _ if offset == 0 => return Err(damaged("it has no records").of(path).into()),
                Frame::Torn if Some(path) != segments.last() => {
                    return Err(damaged(format!("the record at byte {offset} is incomplete"))
                        .of(path)
                        .into());
                }
                Frame::Torn | Frame::End => break offset as u64,
            }
        };
    }
    Ok(end)
}

/// Fails if a record follows the place at which the log seems to end. Returns whether unused space follows,
/// and nothing else.
fn check_end(path: &Path, end: u64) -> Result<bool, Defect> {
    let (file, zeros) = (File::open(path)?, vec![0; SEARCH_BYTES]);
    let (length, mut block) = (file.metadata()?.len(), zeros.clone());
    let mut is_unused = length >= end + 8;
    for start in (end..length).step_by(SEARCH_BYTES) {
        let block = &mut block[..usize::try_from(length - start).unwrap_or(usize::MAX).min(SEARCH_BYTES)];
        file.read_exact_at(block, start)?;
        if *block == zeros[..block.len()] {
            continue;
        }
        is_unused = false;
        for (at, head) in (start..).step_by(8).zip(block.as_chunks::<8>().0).filter(|(at, _)| *at > end) {
            if let Some((bytes, _)) = frame_size(*head)
                && at + 8 + bytes as u64 <= length
                && begins_record(&file, at + 8, bytes)?
            {
                let what =
                    format!("the record at byte {end} is invalid, although another follows at byte {at}");
                return Err(damaged(what));
            }
        }
    }
    Ok(is_unused)
}

/// Whether the fields at an offset are those of a record with this length. Its checksum needs the record
/// before it.
fn begins_record(file: &File, offset: u64, length: usize) -> io::Result<bool> {
    let mut start = [0; 16];
    let start = &mut start[..length.min(16)];
    file.read_exact_at(start, offset)?;
    let [0x08, 1..=5, 0x10, rest @ ..] = &*start else { return Ok(false) };
    let Some(checksum_end) = rest.iter().position(|byte| *byte < 0x80) else { return Ok(false) };
    let [0x1a, rest @ ..] = &rest[checksum_end + 1..] else { return Ok(false) };
    let mut rest = rest;
    let data = prost::decode_length_delimiter(&mut rest).ok();
    Ok(data == Some(length - (start.len() - rest.len())))
}

/// The lengths of a record and of its padding to a multiple of eight, if these bytes can precede one.
fn frame_size(mut head: [u8; 8]) -> Option<(usize, usize)> {
    let padding = usize::from(std::mem::take(&mut head[7]) & 7);
    let length = usize::try_from(u64::from_le_bytes(head)).ok()?;
    ((1..=MAX_RECORD_BYTES).contains(&length) && (length + padding).is_multiple_of(8))
        .then_some((length, padding))
}

/// `previous` is the checksum of the record before, if that is still there.
fn read_frame(file: &mut impl Read, offset: &mut usize, previous: Option<u32>) -> Result<Frame, Defect> {
    let mut head = [0; 8];
    match file.read_exact(&mut head) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(Frame::End),
        read => read?,
    }
    if head == [0; 8] {
        return Ok(Frame::End);
    }
    let invalid =
        || damaged(format!("the record at byte {offset} is invalid, or does not follow the one before"));
    let (length, padding) = frame_size(head).ok_or_else(invalid)?;
    let mut body = Vec::with_capacity((length + padding).min(1 << 20));
    if file.take((length + padding) as u64).read_to_end(&mut body)? < length + padding {
        return Ok(Frame::Torn);
    }
    let (body, start) = (Bytes::from(body), *offset + head.len());
    let follows = |record: &Record| match previous {
        Some(previous) => crc32c::crc32c_append(previous, &record.data) == record.checksum,
        None => record.kind == CHECKSUM,
    };
    if let Some(record) = Record::decode(body.slice(..length)).ok().filter(follows) {
        *offset = start + body.len();
        return Ok(Frame::Record(record));
    }
    let (first, rest) = body.split_at(body.len().min(SECTOR_BYTES - start % SECTOR_BYTES));
    let is_unwritten = |sector: &[u8]| sector.iter().all(|&byte| byte == 0);
    if is_unwritten(first) || rest.chunks(SECTOR_BYTES).any(is_unwritten) {
        Ok(Frame::Torn)
    } else {
        Err(invalid())
    }
}
