//! The state on a disk that loses power, or has no space.

use std::mem::ManuallyDrop;
use std::time::{Duration, Instant};

use fjall::{AbstractTree, PersistMode};
use quorumkv_disks::faulty::{Disk, Loss};
use tempfile::{TempDir, tempdir};

use super::{open_with_tables_only as open, *};
use crate::{BackgroundThreads, PersistError, RestoreError, SnapshotSource, Staging};

/// A disk, and the directory that it is mounted in.
fn disk() -> (TempDir, Disk) {
    let dir = tempdir().expect("a directory");
    let disk = Disk::mount(&dir.path().join("disk")).expect("a disk: that needs root and /dev/fuse");
    (dir, disk)
}

fn key(version: u64) -> String {
    format!("key-{version:04}")
}

/// Puts a new key of a hundred kilobytes with each entry.
fn put_until(state: &State, last: u64) {
    for version in state.applied().version.get() + 1..=last {
        let value = vec![fastrand::u8(..); 100 << 10];
        state
            .apply(&[write_entry(version, vec![put(key(version), value)], Outcome::Applied)])
            .expect("apply");
    }
}

fn wait_for(what: &str, mut is_so: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_so() {
        assert!(started.elapsed() < Duration::from_secs(60), "{what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// fjall syncs its journal, and then moves all memtables that are sealed by then. Here the second is sealed
/// between the two.
#[test]
#[ignore = "needs root: scripts/test mounts"]
fn no_table_is_on_the_disk_before_its_part_of_the_journal() {
    let (_dir, disk) = disk();
    let state = open(disk.path());
    state.persist().expect("persist");
    let store = state.store();
    let moving = store.data().tree.get_flush_lock();
    put_until(&state, 30);
    state.move_to_database().expect("move");
    wait_for("a memtable is sealed", || store.data().tree.sealed_memtable_count() > 0);
    // Long enough for the journal to be synced on the way to the first table.
    std::thread::sleep(Duration::from_millis(300));
    put_until(&state, 60);
    state.move_to_database().expect("move");
    // The next sync takes so long that power is lost before it ends, except for the sync of the table.
    let before = disk.syncs().1;
    disk.slow_syncs(Duration::from_millis(100));
    drop(moving);
    wait_for("a table is written", || store.data().tree.sealed_memtable_count() == 0);
    disk.power_off();
    assert!(disk.syncs().1 > before);
    drop((store, state));
    disk.power_on(Loss::All);

    let state = open(disk.path());
    let applied = state.applied().version.get();
    let view = state.view().expect("view");
    for version in 1..=60 {
        let is_there = view.get(key(version).as_bytes()).expect("get").is_some();
        assert_eq!(is_there, version <= applied, "{version} in a state after {applied}");
    }
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn a_full_disk_stops_neither_reads_nor_deletes_and_is_forgotten_when_it_has_space() {
    let (_dir, disk) = disk();
    let state = open(disk.path());
    put_until(&state, 50);
    state.persist().expect("persist");
    // A flush that the full disk interrupts would fail the database, and with it the sync below.
    wait_for("fjall's worker is idle", || {
        let store = state.store();
        store.most_sealed_memtables()
            + store.data().tree.l0_run_count()
            + store.database().active_compactions()
            == 0
    });
    // The database hears of it when it writes, and not before.
    disk.leave_free(0);
    put_until(&state, 80);
    let delete_all = |versions: std::ops::RangeInclusive<u64>| {
        for number in versions {
            let version = state.applied().version.get() + 1;
            let effects = vec![delete(key(number))];
            state.apply(&[write_entry(version, effects, Outcome::Applied)]).expect("apply");
        }
    };
    let check = |first: u64| {
        assert_eq!(
            state.get(key(first).as_bytes()).expect("get").map(|record| record.id),
            Some(id_at(first))
        );
        assert_eq!(state.get(key(first - 1).as_bytes()).expect("get"), None);
        let page = state.view().expect("view").scan(b"key-", None, 1000, usize::MAX).expect("scan");
        let found: Vec<Bytes> = page.items.into_iter().map(|(key, _)| key).collect();
        assert_eq!(found, (first..=80).map(key).collect::<Vec<_>>());
    };
    delete_all(1..=20);
    check(21);
    assert!(matches!(state.persist(), Err(PersistError::NoSpace)));
    assert_eq!(state.persist_stored().expect("it needs no space"), id_at(50));
    assert!(state.view().expect("view").digest(b"", 1000).is_err(), "it is not compared");
    state.maintain_disk_space();

    disk.heal();
    wait_for("the state can be written again", || match state.persist() {
        Ok(upto) => upto == state.applied(),
        Err(PersistError::NoSpace) => false,
        Err(error) => panic!("{error}"),
    });
    check(21);
    delete_all(21..=40);
    state.persist().expect("persist");
    drop(state);
    let state = open(disk.path());
    assert_eq!(state.applied().version.get(), 120);
    let page = state.view().expect("view").scan(b"key-", None, 1000, usize::MAX).expect("scan");
    assert_eq!(page.items.len(), 40);
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn a_database_that_failed_for_lack_of_space_is_reopened() {
    let (_dir, disk) = disk();
    let state = open(disk.path());
    put_until(&state, 20);
    state.persist().expect("persist");
    disk.leave_free(0);
    // As if there had been space a moment ago.
    state.store().move_upto(state.applied().version).expect("nothing to do");
    put_until(&state, 21);
    state.apply(&entries(22..=22)).expect("apply");
    let failed = state.store().move_upto(state.applied().version).expect_err("there is no space");
    assert!(state.shared.space.explains(&failed), "{failed}");
    assert!(state.view().expect("view").has_recent());
    disk.heal();
    state.move_to_database().expect("move");
    assert!(!state.view().expect("view").has_recent());
    state.persist().expect("persist");
    drop(state);
    assert_eq!(open(disk.path()).applied(), id_at(22));
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn a_snapshot_needs_space_and_leaves_nothing_behind_without() {
    let (dir, disk) = disk();
    let source_state = open(&dir.path().join("source"));
    put_until(&source_state, 20);
    let source = SnapshotSource::open(&source_state).expect("a source");
    let state = open(disk.path());
    let chunk = source.chunk(b"", 1 << 20).expect("a chunk");
    let mut staging = Staging::begin(&state, source.identity()).expect("there is space");
    disk.leave_free(20 << 20);
    assert!(matches!(staging.write(&chunk), Err(RestoreError::NoSpace)));
    drop(staging);
    assert!(matches!(Staging::begin(&state, source.identity()), Err(RestoreError::NoSpace)));
    disk.heal();
    let mut staging = Staging::begin(&state, source.identity()).expect("there is space");
    staging.write(&chunk).expect("there is space");
    while let Some(position) = staging.position() {
        staging.write(&source.chunk(&position.cursor, 1 << 20).expect("a chunk")).expect("there is space");
    }
    staging.install().expect("install");
    assert_eq!(state.applied(), id_at(20));
}

/// The database's own thread has ended for lack of space, and the commit waits for its work.
#[test]
#[ignore = "needs root: scripts/test mounts"]
fn a_commit_that_waits_for_space_continues_when_there_is_some() {
    let (_dir, disk) = disk();
    let state = open(disk.path());
    state.persist().expect("persist");
    let store = state.store();
    let moving = store.data().tree.get_flush_lock();
    let mut last = 0;
    while store.data().tree.sealed_memtable_count() < 4 {
        last += 1;
        put_until(&state, last);
    }
    // Our commits wait before they begin. This one is as if the last memtable had been sealed just after that.
    let mut batch = store.database().batch();
    batch.insert(store.data(), key(last + 1), "value");
    let writer = std::thread::spawn(move || batch.commit().expect("commit"));
    wait_for("the commit waits", || store.data().contains_key(key(last + 1)).expect("get"));
    // If this test fails, its threads wait forever, and nothing should wait for them.
    let background = ManuallyDrop::new(
        BackgroundThreads::start(state.clone(), |reason| panic!("{reason}")).expect("threads"),
    );
    // Long enough for one round of maintenance.
    std::thread::sleep(Duration::from_millis(200));
    disk.leave_free(0);
    drop(moving);
    wait_for("the database fails", || store.database().persist(PersistMode::Buffer).is_err());
    drop(store);
    wait_for("it is seen that there is no space", || state.shared.space.was_short());
    assert!(!writer.is_finished());

    disk.heal();
    wait_for("the commit continues", || writer.is_finished());
    writer.join().expect("it is applied");
    drop(ManuallyDrop::into_inner(background));
}

/// The database's own thread ends for lack of space while entries wait for its work.
#[test]
#[ignore = "needs root: scripts/test mounts"]
fn entries_that_wait_for_a_flush_stay_in_memory_when_it_fails() {
    let (_dir, disk) = disk();
    let state = open(disk.path());
    let store = state.store();
    let flushing = store.data().tree.get_flush_lock();
    let mut last = 0;
    while store.data().tree.sealed_memtable_count() < 4 {
        last += 1;
        put_until(&state, last);
    }
    let writer = state.clone();
    let writer = std::thread::spawn(move || put_until(&writer, last + 1));
    wait_for("the entry is applied", || state.applied() == id_at(last + 1));
    disk.leave_free(0);
    state.maintain_disk_space();
    drop(flushing);
    drop(store);
    wait_for("the commit gives up", || writer.is_finished());
    writer.join().expect("it is applied");
    assert!(state.get(key(last + 1).as_bytes()).expect("get").is_some());
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn a_state_is_made_durable_after_its_database_failed_when_it_had_everything() {
    let (_dir, disk) = disk();
    let state = open(disk.path());
    put_until(&state, 10);
    state.persist().expect("persist");
    let store = state.store();
    disk.leave_free(0);
    store.data().rotate_memtable().expect("a memtable is sealed");
    wait_for("the database fails", || store.database().persist(PersistMode::Buffer).is_err());
    drop(store);
    assert!(matches!(state.persist(), Err(PersistError::NoSpace)));
    disk.heal();
    assert_eq!(state.persist().expect("there is space"), id_at(10));
    drop(state);
    assert_eq!(open(disk.path()).applied(), id_at(10));
}
