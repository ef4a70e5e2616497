//! Recovery after restarts, crashes and damage, and the schedule of snapshots.

use super::*;

#[test]
fn a_restart_recovers_all_durable_transactions() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    server.assert_holds(0);
    server.write_to(50);
    // A crash.
    drop(server);
    let mut server = open(dir.path());
    server.assert_holds(50);
    server.snapshot();
    server.write_to(120);
    server.storage.close();
    let server = open(dir.path());
    server.assert_holds(120);
}

#[test]
fn any_number_of_transactions_after_the_snapshot_is_replayed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    server.write_to(10);
    server.snapshot();
    for zxid in 11..30 {
        server.write_to(zxid);
        drop(server);
        server = open(dir.path());
        server.assert_holds(zxid);
    }
}

#[test]
fn a_graceful_stop_writes_queued_transactions() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    for zxid in 1..=5_000 {
        server.append(&[create(zxid)]);
    }
    let Server { storage, durable, .. } = server;
    // Nothing may wait for a receiver that is gone.
    drop(durable);
    storage.close();
    open(dir.path()).assert_holds(5_000);
}

#[test]
fn two_snapshots_are_retained_with_the_log_from_the_older_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    for zxid in [100, 200, 300, 400] {
        server.write_to(zxid);
        server.snapshot();
    }
    let expected = [300, 400].map(|zxid: i64| format!("snapshot.{zxid:016x}"));
    assert_eq!(snapshots(&dir), expected);
    let first = server.first();
    assert!((102..=301).contains(&first), "the log begins at {first}");
    drop(server);
    open(dir.path()).assert_holds(400);
}

#[test]
fn one_snapshot_alone_does_not_shorten_the_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    server.write_to(300);
    server.snapshot();
    assert_eq!(server.first(), 1);
    drop(server);
    flip_byte(&snapshot_file(&dir, 300), 1_000);
    open(dir.path()).assert_holds(300);
}

#[test]
fn a_crash_between_a_snapshot_and_its_trim_is_harmless() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    server.write_to(150);
    server.snapshot();
    server.write_to(310);
    // It is written, but was not reported yet.
    snapshot::write(&dir.path().join("snapshots"), &server.state, &Faults::default(), 0).expect("written");
    server.write_to(320);
    drop(server);
    let mut server = open(dir.path());
    server.assert_holds(320);
    server.write_to(400);
    server.snapshot();
    assert_eq!(snapshots(&dir), [310, 400].map(|zxid: i64| format!("snapshot.{zxid:016x}")));
}

#[test]
fn an_unfinished_snapshot_is_removed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    server.write_to(10);
    drop(server);
    let unfinished = dir.path().join("snapshots").join("snapshot.000000000000000a.new");
    fs::write(&unfinished, "half").expect("written");
    open(dir.path()).assert_holds(10);
    assert!(!unfinished.exists());
}

#[test]
fn a_damaged_newest_snapshot_loses_nothing_and_is_set_aside() {
    for damage in ["flipped", "header", "trailer", "cut", "empty"] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut server = open(dir.path());
        for zxid in [100, 200, 300] {
            server.write_to(zxid);
            server.snapshot();
        }
        server.write_to(310);
        drop(server);
        let newest = snapshot_file(&dir, 300);
        let bytes = fs::read(&newest).expect("read");
        match damage {
            "flipped" => flip_byte(&newest, bytes.len() / 2),
            "header" => flip_byte(&newest, 3),
            "trailer" => flip_byte(&newest, bytes.len() - 1),
            "cut" => fs::write(&newest, &bytes[..bytes.len() / 3]).expect("written"),
            _ => fs::write(&newest, "").expect("written"),
        }
        let mut server = open(dir.path());
        server.assert_holds(310);
        assert_eq!(snapshots(&dir), ["damaged.000000000000012c", "snapshot.00000000000000c8"], "{damage}");
        // The damaged one does not count as one of two, so the log must still reach back to the older one.
        server.write_to(400);
        server.snapshot();
        assert!(server.first() <= 201);
    }
}

#[test]
fn a_gap_between_snapshot_and_log_is_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    for zxid in [300, 600, 900] {
        server.write_to(zxid);
        server.snapshot();
    }
    let first = server.first();
    assert!(first > 1);
    drop(server);
    flip_byte(&snapshot_file(&dir, 600), 500);
    flip_byte(&snapshot_file(&dir, 900), 500);
    let error = refused(dir.path()).to_string();
    assert!(error.contains("there is no undamaged snapshot (damaged: 0x384, 0x258)"), "{error}");
    assert!(error.contains(&format!("begins at {first:#x}")), "{error}");
    // Nothing was renamed, so that the operator can inspect the directory.
    assert_eq!(snapshots(&dir), [600, 900].map(|zxid: i64| format!("snapshot.{zxid:016x}")));
}

#[test]
fn a_damaged_snapshot_still_proves_how_far_the_log_had_reached() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    server.write_to(50);
    server.snapshot();
    drop(server);
    let bytes = fs::read(snapshot_file(&dir, 50)).expect("read");
    flip_byte(&snapshot_file(&dir, 50), bytes.len() / 2);
    fs::remove_dir_all(dir.path().join("log")).expect("removed");
    // The server must not start empty after fifty transactions.
    assert!(matches!(refused(dir.path()), OpenError::Log(wal::OpenError::Absent { .. })));
    assert_eq!(snapshots(&dir), ["snapshot.0000000000000032"]);
}

#[test]
fn a_log_that_ends_before_the_snapshot_or_is_gone_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    server.write_to(100);
    server.snapshot();
    drop(server);
    let log = dir.path().join("log");
    fs::rename(&log, dir.path().join("lost+found")).expect("moved");
    assert!(matches!(refused(dir.path()), OpenError::Log(wal::OpenError::Absent { .. })));
}

#[test]
fn a_log_that_is_lost_before_the_first_snapshot_is_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    open(dir.path()).write_to(50);
    fs::remove_dir_all(dir.path().join("log")).expect("removed");
    let error = refused(dir.path()).to_string();
    assert!(error.contains("the log is missing") && error.contains("restore the data directory"), "{error}");
    assert!(error.contains("a member of an ensemble with an empty directory"), "{error}");
}

#[test]
fn a_torn_tail_of_the_log_is_discarded() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    server.write_to(20);
    drop(server);
    let segment = only_segment(&dir);
    let mut bytes = fs::read(&segment).expect("read");
    // The last record loses its end, as after a loss of power during the write.
    let end = bytes.iter().rposition(|&byte| byte != 0).expect("something was written");
    bytes[end - 40..].fill(0);
    fs::write(&segment, bytes).expect("written");
    let mut server = open(dir.path());
    server.assert_holds(19);
    server.write_to(30);
    drop(server);
    open(dir.path()).assert_holds(30);
}

fn only_segment(dir: &TempDir) -> PathBuf {
    let files = fs::read_dir(dir.path().join("log")).expect("listed");
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "wal");
    let segments: Vec<_> = files.map(|file| file.expect("a file").path()).filter(is_segment).collect();
    assert_eq!(segments.len(), 1);
    segments[0].clone()
}

#[test]
fn a_snapshot_of_another_format_is_refused_rather_than_skipped() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    server.write_to(10);
    server.snapshot();
    drop(server);
    let path = snapshot_file(&dir, 10);
    let mut bytes = fs::read(&path).expect("read");
    bytes[11] = 9;
    let end = bytes.len() - 4;
    let crc = crc32c::crc32c(&bytes[..end]).to_be_bytes();
    bytes[end..].copy_from_slice(&crc);
    fs::write(&path, bytes).expect("written");
    assert!(refused(dir.path()).to_string().contains("format 9"));
}

#[test]
fn a_snapshot_is_due_after_enough_transactions_or_bytes() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    server.write_to(20);
    let by_txns = Options { snapshot_txns: 10, ..small() };
    let by_bytes = Options { snapshot_bytes: 1_000, ..small() };
    let never = small();
    let begins = |server: &mut Server, options: &Options| {
        server.storage.snapshots.maybe_begin(&server.state, options, None);
        let before = server.storage.snapshots.retained().len();
        server.storage.snapshots.wait();
        server.storage.snapshots.retained().len() > before
    };
    assert!(!begins(&mut server, &never));
    assert!(begins(&mut server, &by_txns));
    assert!(!begins(&mut server, &by_txns), "nothing has happened since");
    // A few transactions are negligible compared with the tree.
    server.write_to(22);
    assert!(!begins(&mut server, &Options { snapshot_txns: 1, ..small() }));
    server.write_to(60);
    assert!(begins(&mut server, &by_bytes));
}

#[test]
fn a_failed_sync_is_never_reported_as_durable() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(open(dir.path()));
    let hook: wal::FaultHook = Arc::new(|operation, path| {
        let is_log = path.extension().is_some_and(|extension| extension == "wal");
        if is_log && operation == wal::Operation::Sync {
            Err(std::io::Error::other("injected failure"))
        } else {
            Ok(())
        }
    });
    let mut server = open_with(
        dir.path(),
        Options { faults: Faults { hook: Some(hook), ..Faults::default() }, ..small() },
    )
    .expect("opened");
    server.append(&[create(1)]);
    let reason = server.failures.recv().expect("told");
    assert!(reason.contains("the log cannot be written") && reason.contains("injected failure"), "{reason}");
    // Later transactions are accepted, and dropped.
    server.append(&[create(2)]);
    server.append(&[create(3)]);
    server.storage.close();
    assert_eq!(server.durable.try_recv().ok(), None);
}

#[test]
fn a_failed_snapshot_is_neither_fatal_nor_retried_at_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = open(dir.path());
    server.write_to(10);
    fs::remove_dir_all(dir.path().join("snapshots")).expect("removed");
    let eager = Options { snapshot_txns: 1, ..small() };
    server.storage.snapshots.maybe_begin(&server.state, &eager, None);
    assert_eq!(server.storage.snapshots.wait(), None);
    fs::create_dir(dir.path().join("snapshots")).expect("made");
    server.storage.snapshots.maybe_begin(&server.state, &eager, None);
    assert_eq!(server.storage.snapshots.wait(), None, "nothing was logged since");
    assert_eq!(snapshots(&dir), Vec::<String>::new());
    assert!(server.failures.try_recv().is_err(), "the failure is not fatal");
    // Nothing was trimmed for it.
    assert_eq!(server.first(), 1);
    server.write_to(20);
    server.storage.snapshots.maybe_begin(&server.state, &eager, None);
    server.storage.snapshots.wait();
    assert_eq!(snapshots(&dir).len(), 1, "the next one is made");
    server.assert_holds(20);
}
