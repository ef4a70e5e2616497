//! Seals: a log that has lost its newest segment is refused, and no crash during a roll looks like that loss.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use quorumkv_wal::{FaultHook, Log, OpenError, Operation, Options, records_end};

use crate::common::{HEADER, entries_in, segments, sized_entry, small};

const RECORD_HEADER: usize = 48;
const SEAL: usize = 16;

/// Writes and syncs two entries, the second of which needs a new segment. Returns whether that succeeded.
fn write_across_a_roll(directory: &Path, options: Options, first_bytes: usize) -> bool {
    let Ok((log, _)) = Log::open(directory, options, 0) else { return false };
    let mut log = log.in_steps();
    log.write(vec![sized_entry(1, 1, first_bytes), sized_entry(1, 2, 5000)]).is_ok() && log.sync().is_ok()
}

fn assert_loss_of_the_newest_is_noticed(directory: &Path) {
    let (newest, _) = segments(directory).pop_last().unwrap();
    fs::remove_file(&newest).unwrap();
    let result = Log::open(directory, small(), 0);
    assert!(matches!(&result, Err(OpenError::Missing { segment }) if *segment == newest), "{result:?}");
}

/// A log of two segments, as a release before 0.3.0 would have written it.
fn without_seals() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    assert!(write_across_a_roll(directory.path(), small(), 9000));
    let (path, mut bytes) = segments(directory.path()).pop_first().unwrap();
    let end = records_end(&bytes).unwrap();
    bytes[end..].fill(0);
    fs::write(path, bytes).unwrap();
    directory
}

#[test]
fn a_record_of_any_size_leaves_room_for_the_seal() {
    let fills_a_segment = usize::try_from(small().segment_bytes).unwrap() - HEADER - RECORD_HEADER;
    // A segment for a larger record grows by whole blocks.
    for full in [fills_a_segment, fills_a_segment + HEADER] {
        for bytes in (full - 2 * SEAL..=full).step_by(8) {
            let directory = tempfile::tempdir().unwrap();
            assert!(write_across_a_roll(directory.path(), small(), bytes));
            assert_loss_of_the_newest_is_noticed(directory.path());
        }
    }
}

#[test]
fn a_failure_at_any_step_of_a_roll_is_no_loss_and_the_next_start_writes_the_seal() {
    let mut interrupted_rolls = 0;
    for steps in 0.. {
        let directory = tempfile::tempdir().unwrap();
        let left = AtomicU32::new(steps);
        let faults: FaultHook = Arc::new(move |_, _| {
            let counted = left.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
            counted.map(drop).map_err(|_| io::Error::other("injected"))
        });
        if write_across_a_roll(directory.path(), Options { faults: Some(faults), ..small() }, 9000) {
            break;
        }
        let entries = entries_in(directory.path()).len();
        if segments(directory.path()).len() == 2 {
            interrupted_rolls += u32::from(entries == 1);
            assert_loss_of_the_newest_is_noticed(directory.path());
        }
    }
    assert!(interrupted_rolls >= 3, "at the name, and at the write and the sync of the seal");
}

#[test]
fn the_log_of_an_earlier_release_is_sealed_at_its_first_start() {
    let directory = without_seals();
    let before = segments(directory.path());
    Log::read_only(directory.path()).unwrap();
    assert!(segments(directory.path()) == before, "a reader has changed the log");
    assert_eq!(entries_in(directory.path()).len(), 2);
    assert_loss_of_the_newest_is_noticed(directory.path());
}

#[test]
fn a_full_disk_does_not_keep_a_log_without_seals_from_opening() {
    let directory = without_seals();
    let faults: FaultHook = Arc::new(|operation, _| match operation {
        Operation::Write => Err(io::ErrorKind::StorageFull.into()),
        _ => Ok(()),
    });
    let (_, recovered) = Log::open(directory.path(), Options { faults: Some(faults), ..small() }, 0).unwrap();
    assert_eq!(recovered.last.index, 2);
}

#[test]
fn the_seal_of_a_recycled_segment_means_nothing_in_its_next_use() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = Log::open(directory.path(), small(), 0).unwrap().0.in_steps();
    // Each entry fills a segment up to the same block boundary, so no write erases the old seal.
    for index in 1..=4 {
        log.write(vec![sized_entry(1, index, 2 * HEADER - RECORD_HEADER)]).unwrap();
        log.sync().unwrap();
        log.trim(index);
    }
    drop(log);
    let (_, bytes) = segments(directory.path()).pop_last().unwrap();
    assert!(bytes[records_end(&bytes).unwrap()..].starts_with(b"followed"));
    let (_, recovered) = Log::open(directory.path(), small(), 0).unwrap();
    assert_eq!(recovered.last.index, 4);
}
