//! Large values, which are in files of their own.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;

use tempfile::tempdir;

use super::*;
use crate::{Scrub, Scrubbed};

const VALUE_BYTES: usize = 200 << 10;

fn value_at(version: u64) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    fastrand::Rng::with_seed(version).fill(&mut value);
    value
}

/// Puts a value with each entry, under one of so many keys.
fn put_until(state: &State, last: u64, keys: u64) {
    for version in state.applied().index.get() + 1..=last {
        let effects = vec![put(format!("key-{}", version % keys), value_at(version))];
        state.apply(&[write_entry(version, effects, Outcome::Applied)]).expect("apply");
    }
}

/// Every key has the value of its last entry.
fn check(state: &State, keys: u64) {
    let last = state.applied().index.get();
    let view = state.view().expect("view");
    for version in last.saturating_sub(keys) + 1..=last {
        let key = format!("key-{}", version % keys);
        let expected = Record::new(written_by(id_at(version)), value_at(version).into());
        assert_eq!(state.get(key.as_bytes()).expect("get"), Some(expected.clone()), "{key}");
        assert_eq!(view.get(key.as_bytes()).expect("get"), Some(expected), "{key}");
    }
    let page = view.scan(b"key-", None, usize::MAX, usize::MAX).expect("scan");
    assert_eq!(page.items.len() as u64, keys.min(last));
}

fn bytes(state: &State) -> u64 {
    state.disk_bytes().expect("the size")
}

#[test]
fn replaced_values_do_not_fill_the_disk_and_views_keep_what_they_show() {
    const KEYS: u64 = 100;
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    put_until(&state, KEYS, KEYS);
    let before = state.view().expect("view");
    put_until(&state, 3000, KEYS);
    let in_use = KEYS * VALUE_BYTES as u64;
    assert!(bytes(&state) < 2 * in_use + (64 << 20), "{} MiB", bytes(&state) >> 20);
    for version in 1..=KEYS {
        let key = format!("key-{}", version % KEYS);
        let record = before.get(key.as_bytes()).expect("get").expect("it was there");
        assert_eq!(record, Record::new(written_by(id_at(version)), value_at(version).into()));
    }
    drop(before);
    check(&state, KEYS);
    state.persist().expect("persist");
    drop(state);
    let state = open(dir.path());
    check(&state, KEYS);
    put_until(&state, 3100, KEYS);
    check(&state, KEYS);
}

#[test]
fn the_space_of_deleted_values_is_freed_while_nothing_else_happens() {
    const KEYS: u64 = 600;
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    put_until(&state, KEYS, KEYS);
    let full = bytes(&state);
    let effects = (0..KEYS).map(|key| delete(format!("key-{key}"))).collect();
    state.apply(&[write_entry(KEYS + 1, effects, Outcome::Applied)]).expect("apply");
    for _ in 0..20 {
        state.move_to_database().expect("move");
    }
    let left = bytes(&state);
    assert!(left <= 64 << 20 && left < full / 2, "{} of {} MiB are left", left >> 20, full >> 20);
}

#[test]
fn values_longer_than_what_is_copied_at_a_time_are_copied_too() {
    const LONG: usize = 6 << 20;
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    let mut random = fastrand::Rng::with_seed(1);
    let mut value = || Bytes::from_iter(std::iter::repeat_with(|| random.u8(..)).take(LONG));
    let kept = value();
    for version in 1..=40 {
        // Each file has one value that stays.
        let (key, value) = match version % 6 {
            1 => (format!("kept-{version}"), kept.clone()),
            _ => ("replaced".to_owned(), value()),
        };
        state.apply(&[write_entry(version, vec![put(key, value)], Outcome::Applied)]).expect("apply");
    }
    for _ in 0..60 {
        state.move_to_database().expect("move");
    }
    let left = bytes(&state);
    assert!(left < 9 * LONG as u64 + (40 << 20), "{} MiB are left", left >> 20);
    for version in (1..=40).step_by(6) {
        let record = state.get(format!("kept-{version}").as_bytes()).expect("get").expect("it is there");
        assert!(record.value == kept, "{version}");
    }
}

#[test]
fn any_changed_byte_is_found_and_a_missing_file_as_well() {
    const KEYS: u64 = 5;
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    put_until(&state, KEYS, KEYS);
    state.persist().expect("persist");
    let file = table_files(&state).remove(0);
    let mut scrub = Scrub::new(&state);
    let mut pass = || {
        let mut steps = std::iter::repeat_with(|| scrub.step(100_000).expect("it can be read"));
        steps.find(|step| *step != Scrubbed::Continues).expect("it ends")
    };
    assert_eq!(pass(), Scrubbed::Intact);
    let open_file = OpenOptions::new().read(true).write(true).open(&file).expect("it is there");
    for offset in (0..open_file.metadata().expect("its length").len()).step_by(19_991) {
        let mut byte = [0];
        open_file.read_exact_at(&mut byte, offset).expect("read");
        open_file.write_all_at(&[!byte[0]], offset).expect("write");
        assert!(matches!(pass(), Scrubbed::Damaged(_)), "{offset}");
        open_file.write_all_at(&byte, offset).expect("write");
        assert_eq!(pass(), Scrubbed::Intact);
    }
    drop((state, scrub));
    fs::remove_file(&file).expect("removed");
    let error = State::open(dir.path(), options()).expect_err("a file is missing");
    assert!(error.is_damage(), "{error}");
}

mod on_fuse {
    use quorumkv_disks::faulty::{Disk, Loss};

    use super::*;
    use crate::PersistError;

    #[test]
    #[ignore = "needs root: scripts/test mounts"]
    fn a_full_disk_loses_no_value() {
        const KEYS: u64 = 60;
        let dir = tempdir().expect("a directory");
        let disk = Disk::mount(&dir.path().join("disk")).expect("a disk: that needs root and /dev/fuse");
        let state = open(disk.path());
        put_until(&state, 50, KEYS);
        state.persist().expect("persist");
        for last in [80, 110] {
            disk.leave_free(0);
            put_until(&state, last, KEYS);
            check(&state, KEYS);
            assert!(matches!(state.persist(), Err(PersistError::NoSpace)));
            disk.heal();
            state.persist().expect("persist");
            check(&state, KEYS);
        }
        drop(state);
        let state = open(disk.path());
        assert_eq!(state.applied().index.get(), 110);
        check(&state, KEYS);
    }

    #[test]
    #[ignore = "needs root: scripts/test mounts"]
    fn what_a_power_loss_leaves_is_intact() {
        const KEYS: u64 = 40;
        let dir = tempdir().expect("a directory");
        let disk = Disk::mount(&dir.path().join("disk")).expect("a disk: that needs root and /dev/fuse");
        let mut last = 0;
        for loss in [Loss::All, Loss::Some(1), Loss::Some(2), Loss::All, Loss::Some(3)] {
            let state = open(disk.path());
            put_until(&state, last + 700, KEYS);
            disk.power_off();
            drop(state);
            disk.power_on(loss);
            let state = open(disk.path());
            last = state.applied().index.get();
            check(&state, KEYS);
            assert_eq!(state.find_damage().expect("it can be read"), None);
        }
        assert!(last > 0, "some of it was durable");
    }
}
