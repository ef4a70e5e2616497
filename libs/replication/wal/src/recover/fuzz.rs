//! Logs with every kind of disk damage: recovered records were written, and no durable record is lost
//! silently.

mod disk;
mod image;

use std::sync::Arc;

use quorumkv_fuzzing::{Case, fuzz};

use super::{OpenError, OpenLog, Recovered};
use crate::format::{SEGMENT_HEADER, SegmentHeader, encode_seal};
use crate::reader::Reader;
use crate::record::Record;
use crate::verify::records_end;
use disk::{Disk, open};
use image::{Image, SEGMENT};

/// The unit that a disk writes atomically.
const SECTOR: usize = 512;

/// Takes numbers from the front of a script; zeros when it has ended.
struct Script<'a>(&'a [u8]);

impl Script<'_> {
    fn byte(&mut self) -> u8 {
        let Some((byte, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *byte
    }

    /// Below `limit`, which is not above 65536.
    fn below(&mut self, limit: usize) -> usize {
        (usize::from(self.byte()) | usize::from(self.byte()) << 8) % limit
    }
}

/// A place in the image, usually within the written part: segment and offset.
fn somewhere(script: &mut Script<'_>, image: &Image) -> (usize, usize) {
    if script.byte().is_multiple_of(4) {
        return (script.below(image.segments.len()), script.below(SEGMENT));
    }
    let written = &image.records[script.below(image.records.len())];
    let length = image.bytes(written).len();
    let position = usize::try_from(written.position).expect("small") + script.below(length);
    (position / SEGMENT, position % SEGMENT)
}

/// The image with a seal in each segment but the last.
fn sealed(mut image: Image) -> Image {
    for at in 1..image.segments.len() {
        let next = SegmentHeader::decode(&image.segments[at][..SEGMENT_HEADER]).expect("a good header");
        let bytes = &mut image.segments[at - 1];
        let end = records_end(bytes).expect("a good header");
        let seal = encode_seal(image.log, ((at - 1) * SEGMENT + end) as u64, next.previous);
        bytes[end..][..seal.len()].copy_from_slice(&seal);
    }
    image
}

/// One disk fault or operator error.
fn damage(script: &mut Script<'_>, image: &Image, other: &Image, segments: &mut Vec<(u64, Vec<u8>)>) {
    let what = script.byte() % 16;
    let (segment, offset) = somewhere(script, image);
    let (from_segment, from) = somewhere(script, image);
    let sector = |offset: usize| offset / SECTOR * SECTOR..offset / SECTOR * SECTOR + SECTOR;
    let Some(at) = segments.iter().position(|(sequence, _)| *sequence == segment as u64 + 1) else { return };
    let bytes = &mut segments[at].1;
    if offset >= bytes.len() || bytes.len() < SEGMENT {
        return;
    }
    match what {
        0..=2 => bytes[offset] ^= 1 << (from % 8),
        3 | 4 => bytes[offset] = script.byte(),
        5 => bytes[sector(offset)].fill(0),
        6 => bytes[offset..].fill(0),
        // A block that was written to the wrong place, of this log and of another, at the same place or not.
        7 => bytes[sector(offset)].copy_from_slice(&image.segments[from_segment][sector(from)]),
        8 => bytes[sector(offset)].copy_from_slice(&other.segments[segment][sector(offset)]),
        9 => bytes[sector(offset)].copy_from_slice(&other.segments[from_segment][sector(from)]),
        // A record in another's context.
        10 => {
            let (to, from) = (offset / 8 * 8, from / 8 * 8);
            let length = (8 * script.below(64)).min(SEGMENT - to.max(from));
            let part = image.segments[from_segment][from..from + length].to_vec();
            bytes[to..to + length].copy_from_slice(&part);
        }
        11 => bytes.truncate(offset),
        12 => drop(segments.remove(at)),
        13 => bytes.copy_from_slice(&image.segments[from_segment]),
        14 => bytes.copy_from_slice(&other.segments[from_segment]),
        _ => bytes[sector(offset)].iter_mut().for_each(|byte| *byte = script.byte()),
    }
}

/// The recovered records are the written ones, from the first segment that is there up to the end of some
/// record. Returns how many records that is, counted from the first of the image.
fn check_written(image: &Image, segments: &[(u64, Vec<u8>)], opened: &OpenLog) -> usize {
    let end = opened.end.position;
    let first = usize::try_from(segments[0].0).expect("small") - 1;
    let last = first + segments.len() - 1;
    let upto = image.records.partition_point(|written| written.end <= end);
    let here = image.records.partition_point(|written| written.position < (first * SEGMENT) as u64);
    let tail = match image.records[..upto].last() {
        Some(written) if written.position >= (last * SEGMENT) as u64 => {
            assert_eq!(written.end, end, "the log ends where no record does");
            &written.tails[first]
        }
        // Nothing of the last segment but its header.
        _ => &image.starts[last][first],
    };
    assert_eq!(&opened.shared.read().tail, tail, "the log does not come to what was written");
    for written in &image.records[here.min(upto)..upto] {
        let found = Image::same_place(written, segments).expect("its segment was read");
        assert!(found == image.bytes(written), "a record was taken that was not written: {written:?}");
    }
    upto
}

/// No intact record after the recovered end proves that something there was durable: that would be silent
/// data loss.
fn check_nothing_lost(image: &Image, segments: &[(u64, Vec<u8>)], end: u64) {
    let last_start = (segments.last().expect("there is one").0 - 1) * SEGMENT as u64;
    assert!(end >= last_start, "a later segment is there, so all before it was durable");
    for written in image.records.iter().filter(|written| written.position >= end) {
        let is_intact = Image::same_place(written, segments) == Some(image.bytes(written));
        assert!(
            !is_intact || written.synced <= end,
            "{written:?} was written after more than {end} was durable"
        );
    }
}

/// The bytes after the end are zero now, and nothing else has changed: opened again, the log is the same.
fn check_cleared(disk: &Disk, segments: &[(u64, Vec<u8>)], opened: &OpenLog) {
    let (sequence, before) = segments.last().expect("there is one");
    let mut expected = before.clone();
    let start = (sequence - 1) * SEGMENT as u64;
    expected[usize::try_from(opened.end.position - start).expect("small")..].fill(0);
    assert!(disk.last() == expected, "more or less was changed than cleared");
    if expected != *before {
        let again = open(disk).expect("a log that was cleared is good");
        assert_eq!(again.recovered, opened.recovered);
        assert_eq!(again.end.position, opened.end.position);
    }
}

/// Every entry can be read, and is the newest that was written with its index; and verification finds no
/// damage.
fn check_readers(image: &Image, upto: usize, opened: OpenLog) {
    let Recovered { base, last, .. } = opened.recovered;
    let reader = Reader::new(Arc::new(opened.shared));
    let entries = reader.read(base.index + 1, u64::MAX).expect("what was recovered can be read");
    assert_eq!(entries.len() as u64, last.index - base.index);
    for (index, entry) in (base.index + 1..).zip(entries) {
        let newest = image.records[..upto].iter().rev().find_map(|written| match &written.record {
            Record::Entry { mark, payload } if mark.index == index => Some((*mark, payload)),
            _ => None,
        });
        assert_eq!(newest, Some((entry.mark, &entry.payload)));
    }
    let mut after = 0;
    while let Some(sequence) = reader.verify_after(after).expect("what was recovered is not damaged") {
        after = sequence;
    }
}

/// Returns how many records of the image were recovered. A copy that is nothing but another log, as a whole,
/// is recovered as that.
fn check(images: [&Image; 2], segments: &[(u64, Vec<u8>)], with_readers: bool) -> Result<usize, OpenError> {
    let disk = Disk::holding(segments);
    let opened = open(&disk)?;
    let image =
        images.into_iter().find(|image| image.log == opened.shared.log).expect("a log that was written");
    let upto = check_written(image, segments, &opened);
    check_nothing_lost(image, segments, opened.end.position);
    check_cleared(&disk, segments, &opened);
    if with_readers {
        check_readers(image, upto, opened);
    }
    Ok(upto)
}

/// The flavour says how many faults there are, which segments were trimmed and whether all is read, and the
/// case which faults.
#[test]
fn damaged_log() {
    let (image, other) = (sealed(Image::new(1, 3)), Image::new(2, 3));
    let sample = |what: u8| vec![what, 1, 5, 0, 9, 0, 1, 40, 0, 12, 0, what, 0, 1, 0, 33, 1, 30, 0, 4, 1];
    fuzz!((0..16).map(sample).collect(), move |case: &mut Case| {
        let mut segments = image.numbered();
        let mut script = Script(&case.bytes);
        for _ in 0..=case.flavour % 4 {
            damage(&mut script, &image, &other, &mut segments);
        }
        let trimmed = [0, 1, 1, 2][usize::from(case.flavour / 4 % 4)];
        segments.retain(|(sequence, _)| *sequence > trimmed);
        if segments.is_empty() {
            return;
        }
        let is_gap = segments.windows(2).any(|pair| pair[1].0 != pair[0].0 + 1);
        let result = check([&image, &other], &segments, case.flavour < 16);
        assert!(result.is_err() || !is_gap, "a segment is missing");
        let ends_with_a_seal = segments.last().is_some_and(|(_, last)| image.segments[..2].contains(last));
        assert!(result.is_err() || !ends_with_a_seal, "the newest segment is missing");
    });
}

/// Power fails while a group is being written: of what is not durable, sectors reach the disk or not, or are
/// garbage. That is never reported as damage, and loses nothing durable. Where nothing was written, there are
/// zeros, or records of a segment that the file was before.
#[test]
fn torn_log() {
    let image = Image::new(1, 2);
    let sample = |record: u8| vec![record, 0, 0b1010_1010, 1, 2, 3, 0, 0xff];
    fuzz!((0..80).map(sample).collect(), move |case: &mut Case| {
        let mut script = Script(&case.bytes);
        let last = &image.records[script.below(image.records.len())];
        let durable = last.synced;
        // Those before the last segment are as they were.
        let number = usize::try_from(last.position).expect("small") / SEGMENT;
        let (start, mut segments) =
            (number * SEGMENT, vec![(number as u64 + 1, image.segments[number].clone())]);
        let [durable_here, end_here] =
            [durable, last.end].map(|position| usize::try_from(position).expect("small") - start);
        let bytes = &mut segments.last_mut().expect("there is one").1;
        let zeros = vec![0; SEGMENT];
        let before = if case.flavour / 2 % 2 == 1 { &image.segments[1 - number] } else { &zeros };
        bytes[end_here..].copy_from_slice(&before[end_here..]);
        let (mut from, garbage) = (durable_here, case.flavour % 2 == 1);
        while from < end_here {
            let upto = (from / SECTOR + 1) * SECTOR;
            match script.byte() % 3 {
                0 => {}
                // Only the seed is chosen: libFuzzer would otherwise forge a record, with its checksum.
                1 if garbage => fastrand::Rng::with_seed(script.byte().into()).fill(&mut bytes[from..upto]),
                _ => bytes[from..upto].copy_from_slice(&before[from..upto]),
            }
            from = upto;
        }
        let upto = check([&image, &image], &segments, case.flavour < 16).expect("a torn tail is not damage");
        let durable = image.records.partition_point(|written| written.end <= durable);
        assert!(upto >= durable, "{upto} records of {durable} that were durable");
    });
}
