//! Recovery of segments that the writer would never make.

use std::fs;
use std::path::PathBuf;

use super::*;
use crate::format::{RecordContext, encode_record};
use crate::record::Record;
use crate::tail::InvalidRecord;

pub(super) const SIZE: u64 = MIN_SEGMENT_BYTES;
const EPOCH: Epoch = Epoch { counter: 2, node: 1 };

pub(super) fn header() -> SegmentHeader {
    SegmentHeader {
        log: LogId::new(7),
        sequence: 1,
        start: 0,
        size: SIZE,
        previous: 0,
        promise: None,
        last: Mark::ZERO,
    }
}

/// A directory with one segment of these records. `chain` makes each record's link from that of the one
/// before.
pub(super) fn segment(
    header: &SegmentHeader,
    records: &[Record],
    chain: impl Fn(u32) -> u32,
) -> (tempfile::TempDir, PathBuf) {
    let mut bytes = header.encode();
    let mut previous = header.previous;
    for record in records {
        let position = header.start + bytes.len() as u64;
        let context = RecordContext { position, previous: chain(previous), synced: header.start };
        previous = encode_record(&mut bytes, header.log, context, record);
    }
    bytes.resize(usize::try_from(SIZE).unwrap(), 0);
    let directory = tempfile::tempdir().unwrap();
    let path = segment_path(directory.path(), header.sequence);
    fs::write(&path, bytes).unwrap();
    (directory, path)
}

pub(super) fn entry(index: u64) -> Record {
    Record::Entry { mark: Mark { epoch: EPOCH, index }, payload: "x".into() }
}

fn open_in(directory: &tempfile::TempDir) -> Result<Recovered, OpenError> {
    open(&Disk::default(), directory.path(), SIZE, 0).map(|opened| opened.recovered)
}

#[test]
fn an_intact_record_that_cannot_follow_is_damage_and_not_a_torn_tail() {
    let (directory, path) = segment(&header(), &[entry(1), entry(3)], |previous| previous);
    let before = fs::read(&path).unwrap();
    let mark = Mark { epoch: EPOCH, index: 3 };
    let expected = Damage::Contradiction(InvalidRecord::Gap { mark, last: 1 });
    let result = open_in(&directory);
    let Err(OpenError::Damaged { offset, reason, .. }) = result else {
        panic!("not damaged: {result:?}");
    };
    assert_eq!((offset, reason), (SEGMENT_HEADER as u64 + 56, expected));
    assert_eq!(fs::read(&path).unwrap(), before);
}

#[test]
fn an_intact_record_with_another_predecessor_is_not_taken() {
    let (directory, _) =
        segment(&header(), &[entry(1), entry(2)], |previous| previous ^ u32::from(previous != 0));
    let recovered = open_in(&directory).unwrap();
    assert_eq!(recovered.last, Mark { epoch: EPOCH, index: 1 });
}

#[test]
fn a_segment_of_the_format_before_is_read_and_one_of_another_is_named() {
    let (directory, path) = segment(&header(), &[entry(1)], |previous| previous);
    let mut bytes = fs::read(&path).unwrap();
    let mut open_as = |format| {
        bytes[8] = format;
        let checksum = crc32c::crc32c(&bytes[..SEGMENT_HEADER - 4]);
        bytes[SEGMENT_HEADER - 4..SEGMENT_HEADER].copy_from_slice(&checksum.to_le_bytes());
        fs::write(&path, &bytes).unwrap();
        open_in(&directory)
    };
    assert_eq!(open_as(1).unwrap().last, Mark { epoch: EPOCH, index: 1 });
    for unknown in [0, 3, 9] {
        let result = open_as(unknown);
        let named = matches!(result, Err(OpenError::Format { format, .. }) if format == u32::from(unknown));
        assert!(named, "{result:?}");
    }
}

#[test]
fn a_log_whose_first_segments_were_trimmed_starts_from_its_header() {
    let base = Mark { epoch: EPOCH, index: 40 };
    let header = SegmentHeader {
        sequence: 5,
        start: 1 << 30,
        previous: 0xabcd,
        promise: Some(EPOCH),
        last: base,
        ..header()
    };
    let (directory, _) = segment(&header, &[entry(41)], |previous| previous);
    let recovered = open_in(&directory).unwrap();
    let last = Mark { epoch: EPOCH, index: 41 };
    let expected = Recovered { promise: Some(EPOCH), base, last, epochs: vec![(EPOCH, 41)] };
    assert_eq!(recovered, expected);
}
