//! The state on a disk that loses power, or has no space.

use quorumkv_disks::faulty::{Disk, Loss};
use tempfile::{TempDir, tempdir};

use super::*;
use crate::{Cause, PersistError, RestoreError, SnapshotSource, Staging};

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
    for version in state.applied().index.get() + 1..=last {
        let value = noise(100 << 10);
        state
            .apply(&[write_entry(version, vec![put(key(version), value)], Outcome::Applied)])
            .expect("apply");
    }
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn tables_from_after_the_last_checkpoint_do_not_show_after_a_power_loss() {
    let (_dir, disk) = disk();
    let state = open(disk.path());
    put_until(&state, 30);
    state.persist().expect("persist");
    for version in 31..=60 {
        state.gather(&[write_entry(version, vec![put(key(version), noise(100 << 10))], Outcome::Applied)]);
        state.move_ignoring_space().expect("move");
    }
    disk.power_off();
    drop(state);
    disk.power_on(Loss::All);

    let state = open(disk.path());
    let applied = state.applied().index.get();
    assert_eq!(applied, 30);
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
    // The database hears of it when it writes, and not before.
    disk.leave_free(0);
    put_until(&state, 80);
    let delete_all = |versions: std::ops::RangeInclusive<u64>| {
        for number in versions {
            let version = state.applied().index.get() + 1;
            let effects = vec![delete(key(number))];
            state.apply(&[write_entry(version, effects, Outcome::Applied)]).expect("apply");
        }
    };
    let check = |first: u64| {
        assert_eq!(
            state.get(key(first).as_bytes()).expect("get").map(|record| record.id),
            Some(written_by(id_at(first)))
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
    assert_eq!(state.persist().expect("there is space"), state.applied());
    check(21);
    delete_all(21..=40);
    state.persist().expect("persist");
    drop(state);
    let state = open(disk.path());
    assert_eq!(state.applied().index.get(), 120);
    let page = state.view().expect("view").scan(b"key-", None, 1000, usize::MAX).expect("scan");
    assert_eq!(page.items.len(), 40);
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn a_move_that_failed_for_lack_of_space_keeps_its_entries_and_is_repeated() {
    let (_dir, disk) = disk();
    let state = open(disk.path());
    put_until(&state, 20);
    state.persist().expect("persist");
    disk.leave_free(0);
    // As if there had been space a moment ago.
    state.store().move_upto(state.applied().index).expect("nothing to do");
    put_until(&state, 21);
    state.apply(&entries(22..=22)).expect("apply");
    let failed = state.store().move_upto(state.applied().index).expect_err("there is no space");
    assert_eq!(failed.cause(), Cause::NoSpace, "{failed}");
    assert!(state.get(key(21).as_bytes()).expect("get").is_some());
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

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn a_checkpoint_that_failed_for_lack_of_space_is_repeated() {
    let (_dir, disk) = disk();
    let state = open(disk.path());
    state.gather(&entries(1..=10));
    state.move_ignoring_space().expect("move");
    disk.leave_free(0);
    assert!(matches!(state.persist(), Err(PersistError::NoSpace)));
    disk.heal();
    assert_eq!(state.persist().expect("there is space"), id_at(10));
    drop(state);
    assert_eq!(open(disk.path()).applied(), id_at(10));
}
