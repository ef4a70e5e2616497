//! Flushes and reclamation on a file system without a free byte or inode.

use quorumkv_disks::volume::Volume;

use super::*;
use crate::reserve::{RELEASE_BYTES, RESERVED_INODES};

const VALUES: u64 = 64;
const VALUES_PER_FILE: u64 = 8;
const VALUE_BYTES: usize = 1000 << 10;

/// A state with so many parts of a reserve, in which every second value is deleted and none is reclaimed.
fn half_deleted(volume: &Volume, reserved_parts: u64) -> State {
    let options = Options { reserve_bytes: reserved_parts * RELEASE_BYTES, ..Options::default() };
    let state = State::open(&volume.path().join("state"), options).expect("open");
    state.maintain_disk_space();
    let mut value = vec![0; VALUE_BYTES];
    fastrand::fill(&mut value);
    let puts = (0..VALUES).map(|number| put(format!("key-{number:02}"), value.clone()));
    let deletes = (0..VALUES).step_by(2).map(|number| delete(format!("key-{number:02}")));
    for (version, effect) in (1..).zip(puts.chain(deletes)) {
        state.gather(&[write_entry(version, vec![effect], Outcome::Applied)]);
        if version % VALUES_PER_FILE == 0 {
            state.persist().expect("persist");
        }
    }
    assert_eq!(table_files(&state).len() as u64, VALUES / VALUES_PER_FILE);
    state
}

/// The log has the deleted values too, so it is asked for space while the disk counts as full. A put ends that, unless
/// cleaning is blocked.
fn assert_only_deletes_need_log_space(state: &State) {
    assert!(state.needs_log_space());
    state.gather(&[write_entry(state.applied().index.get() + 1, vec![put("key", "")], Outcome::Applied)]);
    state.persist().expect("persist");
    reclaim(state);
    assert!(!state.needs_log_space());
}

/// Reclaims what it can, as a node with a full disk would. Returns how many values the files still have space for.
fn reclaim(state: &State) -> u64 {
    assert!(state.disk_status(u64::MAX).expect("measure").shortage.is_some());
    while state.clean().expect("clean") {}
    state.disk_bytes().expect("the size") / VALUE_BYTES as u64
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn the_rest_of_the_reserve_is_used_after_its_first_part_was_lost() {
    let volume = Volume::tmpfs("size=200m").expect("a volume: that needs root");
    let state = half_deleted(&volume, 4);
    volume.take_all_bytes().expect("fill");
    state.share_reserve();
    volume.take_all_bytes().expect("fill");
    assert_eq!(reclaim(&state), VALUES / 2, "{}", volume.usage());
    assert_only_deletes_need_log_space(&state);
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn the_log_is_asked_for_space_until_the_live_values_are_copied() {
    let volume = Volume::tmpfs("size=200m").expect("a volume: that needs root");
    let (state, log) = (half_deleted(&volume, 0), volume.path().join("log"));
    fs::write(&log, vec![1; 48 << 20]).expect("write");
    volume.take_all_bytes().expect("fill");
    assert_eq!(reclaim(&state), VALUES);
    assert!(state.needs_log_space());
    fs::remove_file(log).expect("remove");
    assert_eq!(reclaim(&state), VALUES / 2, "{}", volume.usage());
    assert_only_deletes_need_log_space(&state);
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn the_log_is_asked_for_space_while_a_delete_cannot_be_stored() {
    let volume = Volume::tmpfs("size=200m").expect("a volume: that needs root");
    let state = half_deleted(&volume, 0);
    volume.take_all_bytes().expect("fill");
    assert!(state.disk_status(1).expect("measure").shortage.is_some() && !state.needs_log_space());
    let version = state.applied().index.get() + 1;
    state.apply(&[write_entry(version, vec![delete("key-01")], Outcome::Applied)]).expect("apply");
    assert!(state.persist().is_err() && state.needs_log_space());
    fs::remove_file(volume.path().join("other")).expect("remove");
    state.persist().expect("persist");
    assert!(!state.needs_log_space());
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn a_file_with_one_live_value_is_emptied_in_less_space_than_a_whole_step() {
    let volume = Volume::tmpfs("size=200m").expect("a volume: that needs root");
    let (state, spare) = (half_deleted(&volume, 0), volume.path().join("spare"));
    // One value is left in each file.
    let deletes = (0..VALUES)
        .filter(|number| number % VALUES_PER_FILE != 1)
        .map(|number| delete(format!("key-{number:02}")));
    let version = state.applied().index.get() + 1;
    state.apply(&[write_entry(version, deletes.collect(), Outcome::Applied)]).expect("apply");
    state.persist().expect("persist");
    fs::write(&spare, vec![1; 9 << 19]).expect("write");
    volume.take_all_bytes().expect("fill");
    fs::remove_file(spare).expect("remove");
    assert_eq!(reclaim(&state), VALUES / VALUES_PER_FILE, "{}", volume.usage());
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn a_flush_of_many_tables_gets_further_inodes_from_the_reserve() {
    let volume = Volume::tmpfs("size=200m,nr_inodes=100").expect("a volume: that needs root");
    let options = Options { reserve_bytes: RELEASE_BYTES, file_bytes: 64 << 10, ..Options::default() };
    let state = State::open(&volume.path().join("state"), options).expect("open");
    state.maintain_disk_space();
    assert!((0..100).any(|number| fs::File::create(volume.path().join(number.to_string())).is_err()));
    // Each value fills a segment.
    let puts = (0..12).map(|number| put(format!("key-{number:02}"), noise(64 << 10)));
    state.gather(&[write_entry(1, puts.collect(), Outcome::Applied)]);
    assert!((0..RESERVED_INODES).any(|_| state.persist().is_ok()), "{}", volume.usage());
    assert!(table_files(&state).len() >= 12);
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn rows_with_inline_values_are_merged_in_less_space_than_they_take() {
    const KEYS: u64 = 50_000;
    let volume = Volume::tmpfs("size=200m").expect("a volume: that needs root");
    let options = Options { reserve_bytes: RELEASE_BYTES, ..Options::default() };
    let state = State::open(&volume.path().join("state"), options).expect("open");
    state.maintain_disk_space();
    // Long keys, so that few rows exceed the reserve.
    let keys = Vec::from_iter((0..KEYS).map(|_| noise(1000)));
    let puts = keys.iter().map(|key| put(key.clone(), "inline"));
    let effects = Vec::from_iter(puts.chain(keys.iter().step_by(2).cloned().map(delete)));
    for (version, effects) in (1..).zip(effects.chunks(12_500)) {
        state.gather(&[write_entry(version, effects.to_vec(), Outcome::Applied)]);
        state.persist().expect("persist");
    }
    assert!(state.disk_bytes().expect("the size") > KEYS * 1000);
    volume.take_all_bytes().expect("fill");
    reclaim(&state);
    let bytes = state.disk_bytes().expect("the size");
    assert!((RELEASE_BYTES..KEYS / 2 * 1400).contains(&bytes), "{bytes} bytes are left: {}", volume.usage());
    assert!(state.get(&keys[0]).expect("get").is_none() && state.get(&keys[1]).expect("get").is_some());
}
