use std::fs;

use tempfile::tempdir;

use super::*;
use crate::{MAX_KEY_LENGTH, OpenStateError};

/// Applies entries, and has them in the database.
fn apply_and_move(state: &State, entries: &[Entry]) {
    state.apply(entries).expect("apply");
    state.move_to_database().expect("move");
}

#[test]
fn a_new_state_is_empty() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    Model::at(0).check(&state);
    assert_eq!(state.persist().expect("persist"), EntryId::ZERO);
    assert_eq!(state.get(b"key").expect("get"), None);
    let bytes = state.disk_bytes().expect("disk usage");
    assert!(bytes < 4 << 20, "an empty state takes {bytes} bytes");
}

#[test]
fn applied_entries_are_there_and_survive_a_restart() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    for batch in entries(1..=1000).chunks(37) {
        state.apply(batch).expect("apply");
        Model::at(state.applied().index.get()).check(&state);
    }
    state.apply::<Entry>(&[]).expect("applying nothing is nothing");
    assert_eq!(state.persist().expect("persist"), id_at(1000));
    drop(state);
    let state = open(dir.path());
    Model::at(1000).check(&state);
    state.apply(&entries(1001..=1100)).expect("apply");
    Model::at(1100).check(&state);
}

/// Applied entries are moved into the database occasionally. Reads see them before that as well: values,
/// deletes and results.
#[test]
fn what_is_not_in_the_database_yet_is_read_like_the_rest() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    for version in 1..=300 {
        state.apply(&entries(version..=version)).expect("apply");
        if version % 13 == 0 {
            state.move_to_database().expect("move");
        }
        if version % 10 == 0 {
            let model = Model::at(version);
            for key in (0..200).map(|number| format!("key-{number:03}")) {
                assert_eq!(
                    state.get(key.as_bytes()).expect("get").as_ref(),
                    model.records.get(key.as_bytes())
                );
            }
        }
    }
    Model::at(300).check(&state);
    state.persist().expect("persist");
    drop(state);
    Model::at(300).check(&open(dir.path()));
}

/// The log is trimmed below the returned entry, so it must not be only in memory.
#[test]
fn what_was_made_durable_is_in_the_database() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    state.apply(&entries(1..=10)).expect("apply");
    assert_eq!(state.persist().expect("persist"), id_at(10));
    drop(state);
    Model::at(10).check(&open(dir.path()));
}

/// One key that is written repeatedly takes no memory, but the number of entries to replay is bounded.
#[test]
fn what_is_replaced_again_and_again_is_moved_in_the_end() {
    let dir = tempdir().expect("a directory");
    let path = dir.path().join("state");
    let state = open(&path);
    for version in 1..=1000 {
        let effects = vec![put("one", vec![b'v'; 100])];
        state.apply(&[write_entry(version, effects, Outcome::Applied)]).expect("apply");
    }
    let applied = state.store().stored().index.get();
    assert!((500..1000).contains(&applied), "{applied} of 1000 are in the database");
}

#[test]
fn a_copy_taken_at_any_moment_is_consistent() {
    let dir = tempdir().expect("a directory");
    let state = open(&dir.path().join("state"));
    for (round, batch) in entries(1..=300).chunks(50).enumerate() {
        let durable = state.persist().expect("persist");
        apply_and_move(&state, batch);
        let copied = dir.path().join(format!("copy-{round}"));
        copy(&dir.path().join("state"), &copied);
        let copied = open(&copied);
        assert!([durable, state.applied()].contains(&copied.applied()));
        Model::at(copied.applied().index.get()).check(&copied);
    }
}

#[test]
fn a_batch_that_was_written_in_part_is_not_there() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    state.apply(&entries(1..=20)).expect("apply");
    state.persist().expect("persist");
    let before = table_files(&state);
    state.gather(&[write_entry(21, vec![put("key", noise(20_000))], Outcome::Applied)]);
    state.move_ignoring_space().expect("move");
    let new = table_files(&state).into_iter().find(|table| !before.contains(table)).expect("a new table");
    let content = fs::read(&new).expect("read");
    drop(state);
    for cut in (0..content.len()).step_by(997).chain([content.len()]) {
        fs::write(&new, &content[..cut]).expect("write");
        Model::at(20).check(&open(dir.path()));
        assert!(!new.exists());
    }
}

#[test]
fn damage_to_what_was_synced_is_found() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    state.apply(&entries(1..=20)).expect("apply");
    state.persist().expect("persist");
    drop(state);
    let manifest = dir.path().join("state-1/MANIFEST");
    let good = fs::read(&manifest).expect("read");
    for at in (0..good.len()).step_by(7) {
        let mut changed = good.clone();
        changed[at] ^= 1;
        for damaged in [&changed, &good[..at]] {
            fs::write(&manifest, damaged).expect("write");
            for start in 1..=2 {
                let error = State::open(dir.path(), options()).expect_err("it is damaged");
                assert!(error.is_damage(), "byte {at}, start {start}: {error}");
            }
        }
    }
    fs::write(&manifest, good).expect("write");
    Model::at(20).check(&open(dir.path()));
}

#[test]
fn keys_and_values_may_be_as_large_as_the_limits() {
    let dir = tempdir().expect("a directory");
    let key = Bytes::from(vec![0xff; MAX_KEY_LENGTH]);
    let value = Bytes::from(Vec::from_iter((0..8 << 20).map(|i| (i % 251) as u8)));
    let expected = Some(Record::new(written_by(id_at(1)), value.clone()));
    let state = open(dir.path());
    state.apply(&[write_entry(1, vec![put(key.clone(), value)], Outcome::Applied)]).expect("apply");
    apply_and_move(&state, &[write_entry(2, vec![put("small", "")], Outcome::Applied)]);
    assert_eq!(state.get(&key).expect("get"), expected);
    state.persist().expect("persist");
    drop(state);
    let state = open(dir.path());
    assert_eq!(state.get(&key).expect("get"), expected);
    assert_eq!(state.get(b"small").expect("get"), Some(Record::new(written_by(id_at(2)), Bytes::new())));
    let page = state.view().expect("view").scan(&key, None, 10, 1).expect("scan");
    assert_eq!(page.items.into_iter().map(|(_, record)| record).next(), expected);
    // Further entries make merges copy the large key.
    for version in 3..=40 {
        let effects = vec![put(format!("filler-{version}"), vec![7; 1 << 20])];
        state.apply(&[write_entry(version, effects, Outcome::Applied)]).expect("apply");
    }
    assert_eq!(state.get(&key).expect("get"), expected);
    state.apply(&[write_entry(41, vec![delete(key.clone())], Outcome::Applied)]).expect("apply");
    assert_eq!(state.get(&key).expect("get"), None);
}

#[test]
fn keys_that_cannot_be_are_absent() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    let view = state.view().expect("view");
    for key in [Vec::new(), vec![1; MAX_KEY_LENGTH + 1]] {
        assert_eq!(state.get(&key).expect("get"), None);
        assert_eq!(view.get(&key).expect("get"), None);
    }
}

#[test]
#[should_panic(expected = "a key of 65536 bytes was let into the log")]
fn an_entry_with_a_key_that_cannot_be_is_a_bug() {
    let dir = tempdir().expect("a directory");
    let effects = vec![put(vec![1; MAX_KEY_LENGTH + 1], "")];
    drop(open(dir.path()).apply(&[write_entry(1, effects, Outcome::Applied)]));
}

#[test]
#[should_panic(expected = "does not follow")]
fn a_gap_is_a_bug() {
    let dir = tempdir().expect("a directory");
    drop(open(dir.path()).apply(&entries(2..=2)));
}

#[test]
fn a_state_in_use_is_refused() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    state.apply(&entries(1..=5)).expect("apply");
    assert!(matches!(State::open(dir.path(), options()), Err(OpenStateError::Locked)));
    state.apply(&entries(6..=10)).expect("the first is not disturbed");
    Model::at(10).check(&state);
}

#[test]
fn damage_to_the_directory_is_found() {
    let dir = tempdir().expect("a directory");
    drop(open(dir.path()));
    let current = dir.path().join("CURRENT");
    let good = fs::read_to_string(&current).expect("read");
    assert!(good.starts_with("quorumkv state format 7\n1\nchecksum "), "{good}");
    // Without a checksum, this bit would say that there is no database.
    fs::write(&current, good.replace("\n1\n", "\n0\n")).expect("write");
    fs::write(dir.path().join("state-1/kept"), "").expect("write");
    drop(open(dir.path()));
    assert!(dir.path().join("state-1/kept").exists());
    assert_eq!(fs::read_to_string(&current).expect("read"), good);
    for bad in [
        "",
        "quorumkv",
        "quorumkv state format 7\n",
        "quorumkv state format 7\nx\n",
        "quorumkv state format 7\n7\n",
    ] {
        fs::write(&current, bad).expect("write");
        assert!(matches!(State::open(dir.path(), options()), Err(OpenStateError::Damaged { .. })), "{bad:?}");
    }
    fs::write(&current, [0xff]).expect("write");
    assert!(matches!(State::open(dir.path(), options()), Err(OpenStateError::Damaged { .. })));
    fs::write(&current, "quorumkv state format 1\n1\n").expect("write");
    assert!(matches!(State::open(dir.path(), options()), Err(OpenStateError::Format { found: 1 })));
    fs::remove_file(&current).expect("remove");
    assert!(matches!(State::open(dir.path(), options()), Err(OpenStateError::Damaged { .. })));
    fs::write(&current, good).expect("write");
    Model::at(0).check(&open(dir.path()));
}

#[test]
fn a_first_start_that_was_interrupted_begins_again() {
    let dir = tempdir().expect("a directory");
    drop(open(dir.path()));
    fs::write(dir.path().join("CURRENT"), "quorumkv state format 7\n0\n").expect("write");
    fs::remove_file(dir.path().join("state-1/MANIFEST")).expect("remove");
    Model::at(0).check(&open(dir.path()));
}

#[test]
fn the_state_of_a_node_that_knows_no_members_yet_opens_again() {
    let dir = tempdir().expect("a directory");
    for _ in 0..2 {
        let state = State::open(dir.path(), options()).expect("opened");
        state.begin_with(&Configuration::UNKNOWN).expect("begin");
        assert_eq!(state.configuration(), Configuration::UNKNOWN);
        state.persist().expect("persist");
    }
    Model::at(0).check(&open(dir.path()));
}

#[test]
fn format_6_opens_in_place_and_is_marked_as_newer() {
    let dir = tempdir().expect("a directory");
    drop(open(dir.path()));
    let current = dir.path().join("CURRENT");
    fs::write(&current, "quorumkv state format 6\n1\n").expect("write");
    Model::at(0).check(&open(dir.path()));
    assert!(fs::read_to_string(&current).expect("read").starts_with("quorumkv state format 7\n1\nchecksum "));
}
