//! A disk that fails, and a process that dies at any operation.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use quorumkv_wal::{Batch, FaultHook, Log, Operation, Options, Record, SubmitError};

use crate::common::{entry, epoch, mark, open, sized_entry, small};

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "wal")
}

fn with(faults: FaultHook) -> Options {
    Options { faults: Some(faults), ..small() }
}

/// The last entry of a run.
const LAST: u64 = 240;

/// A run over several segments, some of which are reused, with a promise and trims, until it completes or the
/// disk fails. Returns the last index that was acknowledged.
fn run(directory: &Path, options: Options) -> u64 {
    let Ok((log, _)) = Log::open(directory, options, 0) else {
        return 0;
    };
    let (on_group, groups) = mpsc::sync_channel(1024);
    let on_durable = move |group: quorumkv_wal::DurableGroup<u64>| {
        // After a failure, the receiver is gone.
        let _ = on_group.send(group.tickets);
    };
    let mut writer = log.spawn(on_durable, |_| ()).expect("threads start");
    let mut acknowledged = 0;
    for first in (1..=LAST).step_by(5) {
        let mut records: Vec<Record> = (first..first + 5).map(|index| sized_entry(1, index, 270)).collect();
        records.insert(0, Record::Promise { epoch: epoch(3) });
        if writer.submit(Batch { records, ticket: first + 4 }).is_err() {
            break;
        }
        let Ok(tickets) = groups.recv() else {
            break;
        };
        acknowledged = tickets[0];
        if acknowledged % 40 == 0 {
            writer.trim(acknowledged - 20);
        }
    }
    acknowledged
}

#[test]
fn a_process_that_dies_at_any_operation_finds_all_it_had_acknowledged() {
    for fatal in 0.. {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let operations = AtomicU64::new(0);
        let died = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&died);
        // From the fatal operation on nothing reaches the disk anymore.
        let hook = move |_: Operation, _: &Path| {
            if operations.fetch_add(1, Ordering::SeqCst) < fatal {
                return Ok(());
            }
            flag.store(true, Ordering::SeqCst);
            Err(io::Error::other("the process is dead"))
        };
        let acknowledged = run(&path, with(Arc::new(hook)));

        let (mut running, recovered) = open(&path, small());
        assert!(
            recovered.last.index >= acknowledged,
            "operation {fatal}: {recovered:?}, {acknowledged} acknowledged"
        );
        if acknowledged >= 1 {
            assert_eq!(recovered.promise, Some(epoch(3)), "operation {fatal}");
        }
        assert!(recovered.base.index <= acknowledged.saturating_sub(20), "operation {fatal}: {recovered:?}");
        let entries = running.read_all().len() as u64;
        assert_eq!(entries, recovered.last.index - recovered.base.index, "operation {fatal}");
        running.append(vec![sized_entry(4, recovered.last.index + 1, 270)]);
        if !died.load(Ordering::SeqCst) {
            assert_eq!(acknowledged, LAST);
            assert!(fatal > 120, "there is more to fail than {fatal} operations");
            return;
        }
    }
}

#[test]
fn opening_removes_the_file_that_a_crash_left_behind() {
    let directory = tempfile::tempdir().unwrap();
    let spare = directory.path().join("spare.tmp");
    let (log, _) = Log::open(directory.path(), small(), 0).unwrap();
    drop(log);
    std::fs::write(&spare, "half a segment").unwrap();
    let _log = Log::open(directory.path(), small(), 0).unwrap();
    assert!(!spare.exists());
}

#[test]
fn opening_makes_the_names_durable_that_a_process_has_left() {
    let directory = tempfile::tempdir().unwrap();
    let (mut running, _) = open(directory.path(), small());
    running.append(vec![entry(1, 1)]);
    drop(running);
    // It is unknown whether the name of the last segment was made durable.
    let operations = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&operations);
    let hook = move |operation, _: &Path| {
        seen.lock().unwrap().push(operation);
        Ok(())
    };
    let log = Log::open(directory.path(), with(Arc::new(hook)), 0).unwrap();
    assert_eq!(operations.lock().unwrap().last(), Some(&Operation::SyncDirectory));
    drop(log);
}

/// Fails the sync (or write) number `nth` of a segment, and counts the later operations on segments.
fn failing(operation: Operation, nth: u64) -> (FaultHook, Arc<AtomicU64>) {
    let seen = AtomicU64::new(0);
    let after = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&after);
    let hook = move |found, path: &Path| {
        if !is_segment(path) {
            return Ok(());
        }
        if seen.load(Ordering::SeqCst) >= nth {
            count.fetch_add(1, Ordering::SeqCst);
        } else if found == operation && seen.fetch_add(1, Ordering::SeqCst) + 1 == nth {
            return Err(io::Error::from_raw_os_error(5));
        }
        Ok(())
    };
    (Arc::new(hook), after)
}

#[test]
fn a_failed_sync_or_write_ends_the_writer_and_nothing_is_retried() {
    for operation in [Operation::Sync, Operation::Write] {
        let directory = tempfile::tempdir().unwrap();
        let (hook, tried_after) = failing(operation, 3);
        let (mut running, _) = open(directory.path(), with(hook));
        running.append(vec![entry(1, 1)]);
        running.append(vec![entry(1, 2)]);
        running.submit(vec![entry(1, 3)]);
        let error = running.failures.recv().expect("the failure is reported");
        assert_eq!(error.source.raw_os_error(), Some(5));
        let result = running.writer.try_submit(Batch { records: vec![entry(1, 4)], ticket: 4 });
        assert!(matches!(result, Err(SubmitError::Closed)), "{result:?}");
        let result = running.writer.submit(Batch { records: vec![], ticket: 5 });
        assert!(matches!(result, Err(SubmitError::Closed)), "{result:?}");
        assert!(running.groups.recv().is_err(), "no ticket comes back after a failure");
        assert!(running.failures.recv().is_err(), "reported once");
        drop(running);
        assert_eq!(tried_after.load(Ordering::SeqCst), 0);

        let (_, recovered) = open(directory.path(), small());
        assert!(recovered.last >= mark(1, 2));
    }
}

#[test]
fn batches_that_wait_behind_a_failure_are_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let (at_gate, arrived) = mpsc::sync_channel(1024);
    let (open_gate, gate) = mpsc::sync_channel::<()>(1);
    let gate = Mutex::new(gate);
    let hook = move |operation, path: &Path| {
        if operation == Operation::Sync && is_segment(path) {
            at_gate.send(()).unwrap();
            gate.lock().unwrap().recv().unwrap();
            return Err(io::Error::other("no"));
        }
        Ok(())
    };
    let (mut running, _) = open(directory.path(), with(Arc::new(hook)));
    running.submit(vec![entry(1, 1)]);
    arrived.recv().unwrap();
    running.submit(vec![entry(1, 2)]);
    open_gate.send(()).unwrap();
    running.failures.recv().expect("the failure is reported");
    assert!(running.groups.recv().is_err());
}

#[test]
fn a_spare_that_could_not_be_made_is_retried_when_it_is_needed() {
    let directory = tempfile::tempdir().unwrap();
    let failures = AtomicU64::new(0);
    // The first segment is made when the log opens; then the helper fails once.
    let hook = move |operation, path: &Path| {
        let is_create = operation == Operation::Create && !is_segment(path);
        if is_create && failures.fetch_add(1, Ordering::SeqCst) == 1 {
            return Err(io::Error::from(io::ErrorKind::StorageFull));
        }
        Ok(())
    };
    let (mut running, _) = open(directory.path(), with(Arc::new(hook)));
    running.append((1..=100).map(|index| sized_entry(1, index, 270)).collect());
    assert_eq!(running.read_all().len(), 100);
}

#[test]
fn a_disk_that_stays_full_ends_the_writer_when_a_segment_is_needed() {
    let directory = tempfile::tempdir().unwrap();
    let made = AtomicU64::new(0);
    let hook = move |operation, _: &Path| match operation {
        Operation::Create if made.fetch_add(1, Ordering::SeqCst) > 0 => {
            Err(io::ErrorKind::StorageFull.into())
        }
        _ => Ok(()),
    };
    let (mut running, _) = open(directory.path(), with(Arc::new(hook)));
    running.submit((1..=100).map(|index| sized_entry(1, index, 270)).collect());
    let error = running.failures.recv().expect("the failure is reported");
    assert_eq!(error.source.kind(), io::ErrorKind::StorageFull);
    drop(running);
    // The records that were written before the segment was full still exist.
    let (_, recovered) = open(directory.path(), small());
    assert!((30..100).contains(&recovered.last.index));
}

#[test]
fn a_log_that_waits_for_space_continues_when_there_is_some_or_a_segment_is_trimmed() {
    for trims in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let is_full = Arc::new(AtomicBool::new(false));
        let full = Arc::clone(&is_full);
        let hook = move |operation, _: &Path| match operation {
            Operation::Create if full.load(Ordering::SeqCst) => Err(io::ErrorKind::StorageFull.into()),
            _ => Ok(()),
        };
        let options = Options { wait_for_space: true, ..with(Arc::new(hook)) };
        let (mut running, _) = open(directory.path(), options);
        let entries =
            |indexes: std::ops::RangeInclusive<u64>| indexes.map(|index| sized_entry(1, index, 270));
        running.append(entries(1..=100).collect());
        is_full.store(true, Ordering::SeqCst);
        let mut last = 100;
        while !running.writer.lacks_space() {
            running.submit(entries(last + 1..=last + 1).collect());
            last += 1;
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        running.submit(entries(last + 1..=last + 60).collect());
        if trims {
            running.writer.trim(101);
        } else {
            std::thread::sleep(std::time::Duration::from_millis(300));
            is_full.store(false, Ordering::SeqCst);
        }
        while running.reader.last().index < last + 60 {
            assert!(running.failures.try_recv().is_err());
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        // Closing the log does not wait forever.
        is_full.store(true, Ordering::SeqCst);
        running.submit(entries(last + 61..=last + 400).collect());
        running.writer.wait_no_longer();
        assert_eq!(running.failures.recv().unwrap().source.kind(), io::ErrorKind::StorageFull);
    }
}

#[test]
fn a_deferred_spare_that_does_not_fit_is_removed_and_made_when_there_is_space() {
    let directory = tempfile::tempdir().unwrap();
    let (is_full, spare) = (Arc::new(AtomicBool::new(false)), directory.path().join("spare.tmp"));
    let full = Arc::clone(&is_full);
    let hook = move |operation, path: &Path| {
        // The log opens with a spare of its own, which is written in the test's thread.
        let is_helper = std::thread::current().name() == Some("wal-housekeeper");
        let fails =
            operation == Operation::Write && !is_segment(path) && is_helper && full.load(Ordering::SeqCst);
        if fails { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    };
    let wait_for = |is_so: &dyn Fn() -> bool| {
        while !is_so() {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    };
    is_full.store(true, Ordering::SeqCst);
    let (mut running, _) = open(directory.path(), Options { wait_for_space: true, ..with(Arc::new(hook)) });
    wait_for(&|| running.writer.lacks_space());
    running.writer.defer_spare(true);
    wait_for(&|| !spare.exists());
    running.append(vec![sized_entry(1, 1, 270)]);
    assert!(!running.writer.is_blocked());
    is_full.store(false, Ordering::SeqCst);
    running.writer.defer_spare(false);
    wait_for(&|| !running.writer.lacks_space());
    assert!(spare.exists());
}

/// On a copy-on-write file system, a write into a preallocated segment can exceed a quota.
#[test]
fn a_log_that_waits_for_space_repeats_a_write_but_never_a_sync() {
    for refused in [Operation::Write, Operation::Sync] {
        let directory = tempfile::tempdir().unwrap();
        let is_full = Arc::new(AtomicBool::new(false));
        let full = Arc::clone(&is_full);
        let hook = move |operation, path: &Path| {
            let fails = operation == refused && is_segment(path) && full.load(Ordering::SeqCst);
            if fails { Err(io::ErrorKind::QuotaExceeded.into()) } else { Ok(()) }
        };
        let (mut running, _) =
            open(directory.path(), Options { wait_for_space: true, ..with(Arc::new(hook)) });
        is_full.store(true, Ordering::SeqCst);
        running.submit(vec![sized_entry(1, 1, 270)]);
        if refused == Operation::Sync {
            assert_eq!(running.failures.recv().unwrap().action, "sync");
            assert!(running.groups.recv().is_err(), "nothing is acknowledged");
            continue;
        }
        while !running.writer.lacks_space() {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        assert!(running.groups.try_recv().is_err(), "nothing is acknowledged yet");
        is_full.store(false, Ordering::SeqCst);
        running.groups.recv().expect("it is durable");
        assert_eq!((running.read_all().len(), running.writer.lacks_space()), (1, false));
    }
}

#[test]
fn a_failed_removal_leaves_no_gap_and_is_retried() {
    let directory = tempfile::tempdir().unwrap();
    let removals = AtomicU64::new(0);
    let hook = move |operation, path: &Path| {
        if operation == Operation::Remove && is_segment(path) && removals.fetch_add(1, Ordering::SeqCst) == 1
        {
            return Err(io::Error::other("no"));
        }
        Ok(())
    };
    let (mut running, _) = open(directory.path(), small());
    running.append((1..=200).map(|index| sized_entry(1, index, 270)).collect());
    drop(running);
    // Segments of another size than new ones are not reused, but removed.
    let (mut running, _) =
        open(directory.path(), Options { segment_bytes: 32 << 10, ..with(Arc::new(hook)) });
    running.writer.trim(150);
    drop(running);
    let (mut running, recovered) = open(directory.path(), small());
    assert!(recovered.base.index < 100, "{recovered:?}");
    let first = running.writer.trim(150);
    drop(running);
    let (_, recovered) = open(directory.path(), small());
    assert_eq!(recovered.base.index + 1, first);
}

#[test]
fn a_segment_that_cannot_be_reused_is_removed() {
    for operation in [Operation::Rename, Operation::SyncDirectory] {
        let directory = tempfile::tempdir().unwrap();
        let failed = Arc::new(AtomicBool::new(false));
        let armed = Arc::new(AtomicBool::new(false));
        let (fails, is_armed) = (Arc::clone(&failed), Arc::clone(&armed));
        let hook = move |found, _: &Path| {
            let is_due = is_armed.load(Ordering::SeqCst) && found == operation;
            if is_due && !fails.swap(true, Ordering::SeqCst) {
                return Err(io::Error::other("no"));
            }
            Ok(())
        };
        let mut log = Log::open(directory.path(), with(Arc::new(hook)), 0).unwrap().0.in_steps();
        log.write((1..=100).map(|index| sized_entry(1, index, 270)).collect()).unwrap();
        log.sync().unwrap();
        armed.store(true, Ordering::SeqCst);
        let first = log.trim(50);
        assert!(first > 30 && failed.load(Ordering::SeqCst), "{operation:?}");
        let names = std::fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().path());
        assert!(names.into_iter().all(|path| is_segment(&path)), "{operation:?}: nothing is left");
        drop(log);
        let (_, recovered) = open(directory.path(), small());
        assert_eq!((recovered.base.index + 1, recovered.last), (first, mark(1, 100)), "{operation:?}");
    }
}

#[test]
fn a_callback_that_panics_closes_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let (log, _) = Log::open(directory.path(), small(), 0).unwrap();
    let mut writer = log.spawn(|_| panic!("expected by the test"), |_| ()).unwrap();
    writer.submit(Batch { records: vec![entry(1, 1)], ticket: () }).unwrap();
    while writer.submit(Batch { records: vec![], ticket: () }).is_ok() {
        std::thread::yield_now();
    }
}

/// The number in the name of a segment, which its file keeps when it is to be reused.
fn number(path: &Path) -> String {
    let name = path.file_name().unwrap().to_string_lossy();
    name.split('.').next().unwrap().to_owned()
}

/// Checks the required order of operations.
#[derive(Default)]
struct Order {
    /// Files with bytes that are not synced.
    dirty: BTreeSet<PathBuf>,
    /// A rename whose directory is not synced.
    renamed: bool,
    /// The same, of segments that were trimmed: their numbers.
    retired: BTreeSet<String>,
    segments_made: u64,
    segments_used_again: u64,
}

impl Order {
    fn check(&mut self, operation: Operation, path: &Path) {
        match operation {
            Operation::Write => {
                let is_used = path.to_string_lossy().ends_with(".used.tmp");
                assert!(
                    !(is_used && self.retired.contains(&number(path))),
                    "a segment is used again that may get its name back"
                );
                self.segments_used_again += u64::from(is_used);
                assert!(
                    !(self.renamed && is_segment(path)),
                    "a record is written to a segment that a crash can unname"
                );
                self.dirty.insert(path.to_owned());
            }
            Operation::Sync => {
                self.dirty.remove(path);
            }
            Operation::Rename if is_segment(path) => {
                self.retired.insert(number(path));
            }
            Operation::Rename => {
                assert!(
                    self.dirty.is_empty(),
                    "a segment gets its name before all is durable: {:?}",
                    self.dirty
                );
                self.renamed = true;
                self.segments_made += 1;
            }
            Operation::SyncDirectory => {
                self.renamed = false;
                self.retired.clear();
            }
            Operation::Create | Operation::Remove => {}
        }
    }
}

#[test]
fn a_segment_gets_its_name_after_all_before_is_durable_and_its_records_after_that() {
    for sync in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        // A standard mutex: its poisoning fails the test if a check panics on a background thread.
        let order = Arc::new(Mutex::new(Order::default()));
        let checker = Arc::clone(&order);
        let hook = move |operation, path: &Path| {
            checker.lock().unwrap().check(operation, path);
            Ok(())
        };
        let (mut running, _) = open(directory.path(), Options { sync, ..with(Arc::new(hook)) });
        for first in (1..=300).step_by(20) {
            running.append((first..first + 20).map(|index| sized_entry(1, index, 270)).collect());
            running.writer.trim(first);
            if sync {
                let order = order.lock().unwrap();
                assert!(!order.dirty.iter().any(|path| is_segment(path)), "acknowledged but not synced");
            }
        }
        let order = order.lock().unwrap();
        assert!(order.segments_made >= 7 && order.segments_used_again > 0);
    }
}
