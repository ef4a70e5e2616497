//! Damage at every byte: a torn tail does not count as records, and other damage is refused.

use std::fs::{self, OpenOptions};

use quorumkv_wal::{Damage, Entry, Log, Mark, OpenError, Record};

use crate::common::{
    HEADER, Image, as_entry, entries_in, entry, epoch, mark, open, segments, sized_entry, small, start,
};

/// Six records, each synced before the next is written.
fn six() -> Image {
    Image::of((1..=6).map(|index| vec![entry(1, index)]).collect())
}

fn damage(result: Result<(Log, quorumkv_wal::Recovered), OpenError>) -> (u64, Damage) {
    match result {
        Err(OpenError::Damaged { offset, reason, .. }) => (offset, reason),
        other => panic!("not damaged: {other:?}"),
    }
}

#[test]
fn zeroed_from_any_byte_on_the_log_is_the_exact_prefix_and_continues() {
    let image = six();
    for from in image.ends[2]..=image.ends[6] {
        let mut bytes = image.bytes.clone();
        bytes[from..].fill(0);
        let intact =
            image.ends.iter().skip(1).take_while(|end| bytes[..**end] == image.bytes[..**end]).count();
        image.write(&bytes);

        let (log, recovered) = image.open(0).expect("a torn end is no error");
        assert_eq!(recovered.last, mark(1, intact as u64), "zeroed from byte {from}");
        let mut running = start(log);
        running.append(vec![entry(2, intact as u64 + 1)]);
        drop(running);
        let (_, recovered) = image.open(0).expect("the log reopens");
        assert_eq!(recovered.last, mark(2, intact as u64 + 1));
    }
}

#[test]
fn any_byte_of_the_last_record_flipped_ends_the_log_before_it() {
    let image = six();
    for at in image.ends[5]..image.ends[6] {
        let mut bytes = image.bytes.clone();
        bytes[at] ^= 0x55;
        image.write(&bytes);
        let (_, recovered) = image.open(5).expect("a torn end");
        assert_eq!(recovered.last, mark(1, 5), "byte {at}");
        let mut expected = image.bytes.clone();
        expected[image.ends[5]..].fill(0);
        assert_eq!(fs::read(&image.path).unwrap(), expected, "the end is zero again");
    }
}

#[test]
fn any_byte_flipped_before_a_later_synced_record_is_damage_and_nothing_is_touched() {
    let image = six();
    let spare = image.directory.path().join("spare.tmp");
    fs::write(&spare, "left over").unwrap();
    for at in HEADER..image.ends[5] {
        let mut bytes = image.bytes.clone();
        bytes[at] ^= 0x55;
        image.write(&bytes);
        let (offset, reason) = damage(image.open(0));
        let record = image.ends.iter().rposition(|end| *end <= at).unwrap();
        assert_eq!(offset, image.ends[record] as u64, "byte {at}");
        // The first record written when the bad one was durable; its synced position lies above the bad
        // one's.
        assert_eq!(reason, Damage::Record { witness: image.ends[record + 1] as u64 }, "byte {at}");
        assert!(fs::read(&image.path).unwrap() == bytes, "byte {at}: the file is untouched");
        assert_eq!(fs::read(&spare).unwrap(), b"left over");
    }
}

#[test]
fn any_byte_of_the_header_flipped_is_damage() {
    let image = six();
    for at in 0..HEADER {
        let mut bytes = image.bytes.clone();
        bytes[at] ^= 0x55;
        image.write(&bytes);
        assert_eq!(damage(image.open(0)), (0, Damage::Header), "byte {at}");
    }
}

#[test]
fn a_log_that_ends_below_what_is_known_durable_is_damaged() {
    let image = six();
    let mut bytes = image.bytes.clone();
    bytes[image.ends[5] + 8..].fill(0);
    image.write(&bytes);
    assert_eq!(damage(image.open(6)), (image.ends[5] as u64, Damage::TooShort { last: 5, known_durable: 6 }));
    assert!(fs::read(&image.path).unwrap() == bytes, "the file is untouched");
    let (_, recovered) = image.open(5).expect("torn, and above what is known");
    assert_eq!(recovered.last, mark(1, 5));
    assert_eq!(damage(image.open(6)), (image.ends[5] as u64, Damage::TooShort { last: 5, known_durable: 6 }));
}

#[test]
fn an_empty_directory_is_a_fresh_log_unless_something_is_known() {
    let directory = tempfile::tempdir().unwrap();
    let missing = directory.path().join("a/b");
    let result = Log::open(&missing, small(), 1);
    assert!(matches!(result, Err(OpenError::Absent { .. })), "{result:?}");
    let (_, recovered) = Log::open(&missing, small(), 0).unwrap();
    assert_eq!((recovered.last, recovered.epochs), (Mark::ZERO, vec![]));
}

#[test]
fn a_record_in_a_wrong_place_is_seen() {
    let records = (1..=6).map(|index| vec![sized_entry(1, index, 24)]).collect();
    let image = Image::of(records);
    let ends = &image.ends;
    let size = ends[1] - ends[0];
    assert!(ends.windows(2).all(|pair| pair[1] - pair[0] == size), "records of one size");
    for (from, to) in [(0, 2), (2, 0), (5, 1), (3, 4)] {
        let mut bytes = image.bytes.clone();
        bytes.copy_within(ends[from]..ends[from] + size, ends[to]);
        image.write(&bytes);
        assert_eq!(damage(image.open(0)).0, ends[to] as u64, "record {from} copied over {to}");
    }
    // After the end it is the rest of some write that never was acknowledged.
    let mut bytes = image.bytes.clone();
    bytes.copy_within(ends[1]..ends[2], ends[6]);
    image.write(&bytes);
    let (_, recovered) = image.open(6).unwrap();
    assert_eq!(recovered.last, mark(1, 6));
}

#[test]
fn good_records_after_a_bad_one_of_the_same_batch_are_a_torn_tail() {
    let batch: Vec<Record> = (3..=8).map(|index| entry(1, index)).collect();
    let image = Image::of(vec![vec![entry(1, 1)], vec![entry(1, 2)], batch]);
    let start_of_batch = image.ends[2];
    for at in start_of_batch..start_of_batch + 64 {
        let mut bytes = image.bytes.clone();
        bytes[at] ^= 0x01;
        image.write(&bytes);
        let (_, recovered) = image.open(2).expect("torn");
        assert_eq!(recovered.last, mark(1, 2), "byte {at}");
    }
}

#[test]
fn a_payload_that_looks_like_a_record_is_none() {
    // The payload is a real record of this log with a high synced position, copied from a later place.
    let image = six();
    let forged = image.bytes[image.ends[5]..image.ends[6]].to_vec();
    let mut bytes = image.bytes.clone();
    bytes[image.ends[1]..].fill(0);
    image.write(&bytes);
    let mut running = start(image.open(0).unwrap().0);
    let payload = Record::Entry { mark: mark(1, 3), payload: forged.into() };
    running.append(vec![entry(1, 2), payload]);
    drop(running);
    let mut bytes = fs::read(&image.path).unwrap();
    bytes[image.ends[1]] ^= 1;
    image.write(&bytes);
    let (_, recovered) = image.open(0).expect("the batch is torn, whatever it holds");
    assert_eq!(recovered.last, mark(1, 1));
}

/// Takes each `unit` bytes from one of two images at random.
fn mix(random: &mut fastrand::Rng, unit: usize, old: &[u8], new: &[u8]) -> Vec<u8> {
    let parts = old.chunks(unit).zip(new.chunks(unit));
    parts.flat_map(|(old, new)| if random.bool() { old } else { new }).copied().collect()
}

/// The disk may write any unit as one: sectors, or the lines of persistent memory, or less.
#[test]
fn any_part_of_an_unsynced_group_is_a_torn_tail_and_so_is_a_crash_while_it_is_cleared() {
    let mut random = fastrand::Rng::with_seed(1);
    let batch: Vec<Record> = (4..=30).map(|index| sized_entry(1, index, random.usize(1..700))).collect();
    let image = Image::of(vec![vec![entry(1, 1)], vec![entry(1, 2), entry(1, 3)], batch.clone()]);
    let mut old = image.bytes.clone();
    old[image.ends[2]..].fill(0);
    for round in 0..400 {
        let unit = [512, 64, 8][round % 3];
        let open = |known| image.open(known).unwrap_or_else(|error| panic!("round {round}: {error:?}"));
        let torn = mix(&mut random, unit, &old, &image.bytes);
        image.write(&torn);
        let (log, recovered) = open(3);
        assert!((3..=30).contains(&recovered.last.index));
        let survived = log.reader().read(4, u64::MAX).unwrap();
        assert!(
            survived.iter().eq(batch.iter().map(as_entry).collect::<Vec<_>>().iter().take(survived.len()))
        );
        drop(log);

        let cleared = fs::read(&image.path).unwrap();
        image.write(&mix(&mut random, unit, &torn, &cleared));
        let (log, again) = open(3);
        assert_eq!(again.last, recovered.last, "round {round}");
        assert_eq!(fs::read(&image.path).unwrap(), cleared, "round {round}");

        // The new records replace others of the same length that did not survive, and are torn as well.
        let mut running = start(log);
        let next: Vec<Record> = batch[survived.len()..].iter().map(again_in_epoch_two).collect();
        running.append(next.clone());
        drop(running);
        let torn = mix(&mut random, unit, &cleared, &fs::read(&image.path).unwrap());
        image.write(&torn);
        let (log, _) = open(recovered.last.index);
        let found = log.reader().read(recovered.last.index + 1, u64::MAX).unwrap();
        let expected: Vec<Entry> = next.iter().map(as_entry).take(found.len()).collect();
        assert_eq!(found, expected, "round {round}: nothing of the first comes back");
    }
}

#[test]
fn what_follows_a_torn_record_does_not_follow_the_one_that_takes_its_place() {
    // Blocks are written whole, so only records at the start of a block can remain behind new ones.
    let before = vec![vec![entry(1, 1)], vec![entry(1, 2)]];
    let rest_of_block = HEADER - Image::of(before.clone()).ends[2] % HEADER - 48;
    let first = sized_entry(1, 3, rest_of_block);
    let image = Image::of([before, vec![vec![first.clone(), entry(1, 4)]]].concat());
    let mut torn = image.bytes.clone();
    torn[image.ends[2]..2 * HEADER].fill(0);
    image.write(&torn);
    let (log, recovered) = image.open(2).unwrap();
    assert_eq!(recovered.last, mark(1, 2));
    let mut running = start(log);
    running.append(vec![again_in_epoch_two(&first)]);
    drop(running);
    // Even if it had not been cleared.
    let mut bytes = fs::read(&image.path).unwrap();
    assert!(bytes[2 * HEADER..].iter().all(|byte| *byte == 0));
    bytes[2 * HEADER..].copy_from_slice(&torn[2 * HEADER..]);
    image.write(&bytes);
    let (_, recovered) = image.open(3).unwrap();
    assert_eq!(recovered.last, mark(2, 3));
}

/// The same entry of a later epoch.
fn again_in_epoch_two(record: &Record) -> Record {
    let Entry { mark, payload } = as_entry(record);
    Record::Entry { mark: Mark { epoch: epoch(2), ..mark }, payload }
}

/// A log over several segments, closed.
fn several_segments() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let (mut running, _) = open(directory.path(), small());
    running.append((1..=120).map(|index| sized_entry(1, index, 270)).collect());
    running.append(vec![Record::Promise { epoch: epoch(2) }]);
    drop(running);
    assert_eq!(segments(directory.path()).len(), 4);
    directory
}

#[test]
fn a_sealed_segment_misses_nothing() {
    let directory = several_segments();
    let segments = segments(directory.path());
    let (path, original) = segments.iter().nth(1).unwrap();
    let used = quorumkv_wal::records_end(original).unwrap();
    let last_record = used - 320;
    // Its last record zeroed, cut in the middle, flipped.
    let tampered: [fn(&mut [u8], usize); 3] = [
        |bytes, last_record| bytes[last_record..].fill(0),
        |bytes, last_record| bytes[last_record + 100..].fill(0),
        |bytes, last_record| bytes[last_record + 60] ^= 1,
    ];
    for tamper in tampered {
        let mut bytes = original.clone();
        tamper(&mut bytes, last_record);
        fs::write(path, &bytes).unwrap();
        let result = Log::open(directory.path(), small(), 0);
        let Err(OpenError::Damaged { segment, offset, reason: Damage::Record { .. } }) = result else {
            panic!("not damaged: {result:?}");
        };
        assert_eq!(&segment, path);
        assert_eq!(usize::try_from(offset).unwrap(), last_record);
        assert_eq!(fs::read(path).unwrap(), bytes);
    }
    // The bytes after its end do not matter.
    let mut bytes = original.clone();
    bytes[used..].fill(1);
    fs::write(path, bytes).unwrap();
    assert_eq!(entries_in(directory.path()).len(), 120);
}

#[test]
fn missing_foreign_misplaced_and_missized_segments_are_named() {
    let directory = several_segments();
    let other = several_segments();
    let open = || Log::open(directory.path(), small(), 0);
    let all = segments(directory.path());
    let paths: Vec<_> = all.keys().collect();
    let restore = |at: usize| fs::write(paths[at], &all[paths[at]]).unwrap();

    fs::remove_file(paths[1]).unwrap();
    assert!(matches!(open(), Err(OpenError::Missing { segment }) if &segment == paths[1]));

    fs::copy(segments(other.path()).keys().nth(1).unwrap(), paths[1]).unwrap();
    assert!(matches!(open(), Err(OpenError::Foreign { segment }) if &segment == paths[1]));

    fs::copy(paths[2], paths[1]).unwrap();
    let result = open();
    assert!(
        matches!(&result, Err(OpenError::Damaged { segment, reason: Damage::Misplaced, .. }) if segment == paths[1])
    );
    restore(1);

    for at in [1, 3] {
        for size in [0, 100, 5000, (16 << 10) + 1] {
            OpenOptions::new().write(true).open(paths[at]).unwrap().set_len(size).unwrap();
            let result = open();
            assert!(
                matches!(&result, Err(OpenError::Size { segment, found, .. }) if segment == paths[at] && *found == size)
            );
            restore(at);
        }
    }

    fs::remove_file(paths[2]).unwrap();
    fs::create_dir(paths[2]).unwrap();
    assert!(matches!(open(), Err(OpenError::Io(error)) if &error.path == paths[2]));
    fs::remove_dir(paths[2]).unwrap();
    restore(2);

    for newest in paths[1..].iter().rev() {
        fs::remove_file(newest).unwrap();
        assert!(matches!(open(), Err(OpenError::Missing { segment }) if &segment == *newest));
        let read = Log::read_only(directory.path());
        assert!(matches!(read, Err(OpenError::Missing { segment }) if &segment == *newest));
    }
}

#[test]
fn segments_keep_their_size_and_too_small_ones_are_refused() {
    let directory = several_segments();
    let larger = quorumkv_wal::Options { segment_bytes: 64 << 10, ..small() };
    let (mut running, recovered) = open(directory.path(), larger);
    assert_eq!(recovered.last, mark(1, 120));
    running.append((121..=300).map(|index| sized_entry(1, index, 270)).collect());
    drop(running);
    assert_eq!(entries_in(directory.path()).len(), 300);
    let result = Log::open(directory.path(), quorumkv_wal::Options { segment_bytes: 8191, ..small() }, 0);
    assert!(matches!(result, Err(OpenError::SegmentBytes { segment_bytes: 8191 })));
}

#[test]
fn a_record_damaged_under_a_running_log_is_an_error_for_its_reader() {
    let image = six();
    let (log, _) = image.open(6).unwrap();
    let mut bytes = image.bytes.clone();
    bytes[image.ends[3] + 50] ^= 1;
    image.write(&bytes);
    let reader = log.reader();
    assert_eq!(reader.read(1, 200).unwrap().len(), 2);
    let error = reader.read(1, u64::MAX).unwrap_err();
    assert!(matches!(error, quorumkv_wal::ReadError::Damaged { index: 4, .. }), "{error:?}");
}

#[test]
fn what_was_recovered_is_durable_and_its_loss_is_damage() {
    let image = Image::of(vec![vec![entry(1, 1), entry(1, 2), entry(1, 3)]]);
    let mut running = start(image.open(0).unwrap().0);
    running.append(vec![entry(1, 4)]);
    drop(running);
    let bytes = fs::read(&image.path).unwrap();
    for at in [image.ends[0], image.ends[1] - 10] {
        let mut bytes = bytes.clone();
        bytes[at] ^= 1;
        image.write(&bytes);
        let (_, reason) = damage(image.open(0));
        assert_eq!(reason, Damage::Record { witness: image.ends[1] as u64 });
    }
}
