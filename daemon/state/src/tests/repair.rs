//! Bad reads pass, a bad block costs only its own keys, and damaged states complete each other.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use quorumkv_protocol::LeaseId;
use quorumkv_protocol::mutation::KeyMeta;
use rustix::io::Errno;
use tempfile::tempdir;

use super::damage::{digests, flip};
use super::history::{next_entry, start_history};
use super::intercepted::open_intercepted;
use super::*;
use crate::{Cause, Progress, Remains, Staging, View};

const KEYS: usize = 300;

/// Without a cache, every read goes to the disk.
fn uncached() -> Options {
    Options { cache_bytes: 0, file_bytes: 16 << 10, recent_bytes: 1 << 20, ..options() }
}

fn key(number: usize) -> String {
    format!("key-{number:03}")
}

/// Even keys have their values in their rows, and odd ones in the value log. Neither is compressed.
fn value(number: usize) -> Vec<u8> {
    let mut value = vec![0; if number.is_multiple_of(2) { 16 } else { 400 }];
    fastrand::Rng::with_seed(number as u64).fill(&mut value);
    value
}

/// A state with history, in which a lease has all keys.
fn filled(dir: &Path) -> State {
    let state = open_with(dir, uncached());
    start_history(&state, true);
    let meta = KeyMeta { lease: Some(LeaseId::new(7)), ..KeyMeta::default() };
    let puts =
        (0..KEYS).map(|number| Effect::Put { key: key(number).into(), value: value(number).into(), meta });
    next_entry(&state, puts.collect(), Vec::new());
    state.persist().expect("persist");
    state
}

/// The table that has the value of a key, and its offset.
fn place(state: &State, number: usize) -> (PathBuf, u64) {
    let wanted = value(number);
    let find = |path: PathBuf| {
        let at = fs::read(&path).expect("a table").windows(wanted.len()).position(|bytes| bytes == wanted)?;
        Some((path, at as u64))
    };
    table_files(state).into_iter().find_map(find).expect("a table has the value")
}

fn spoil(state: &State, number: usize) {
    let (path, at) = place(state, number);
    flip(&path, at);
}

fn failing_keys(state: &State) -> Vec<usize> {
    Vec::from_iter((0..KEYS).filter(|&number| state.get(key(number).as_bytes()).is_err()))
}

#[test]
fn a_read_that_is_wrong_once_is_repeated() {
    let dir = tempdir().expect("a directory");
    let (path, at) = place(&filled(dir.path()), 101);
    let flips = Arc::new(AtomicU32::new(0));
    let left = Arc::clone(&flips);
    // Each of the next reads of the table finds the byte changed, or changed back.
    let state = open_intercepted(dir.path(), uncached(), move |operation, read| {
        let take = || left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        if operation == "read" && read == path && take().is_ok() {
            flip(&path, at);
        }
        Ok(())
    });
    let state = state.expect("open");
    flips.store(2, Ordering::Relaxed);
    assert_eq!(state.find_damage().expect("it can be read"), None);
    assert_eq!(flips.load(Ordering::Relaxed), 0);
}

#[test]
fn a_flush_that_cannot_read_succeeds_when_the_disk_works_again() {
    let dir = tempdir().expect("a directory");
    drop(filled(dir.path()));
    let is_failing = Arc::new(AtomicBool::new(false));
    let fails = Arc::clone(&is_failing);
    let state = open_intercepted(dir.path(), uncached(), move |operation, _| {
        if operation == "read" && fails.load(Ordering::Relaxed) { Err(Errno::IO.into()) } else { Ok(()) }
    });
    let state = state.expect("open");
    state.tolerate_damage();
    next_entry(&state, vec![put(key(100), "new")], Vec::new());
    is_failing.store(true, Ordering::Relaxed);
    assert_eq!(state.persist().expect_err("it needs the old row").cause(), Cause::Unreadable);
    assert!(state.faults().is_unreadable && state.verify_unreadable().is_err());
    is_failing.store(false, Ordering::Relaxed);
    state.verify_unreadable().expect("it can be read");
    assert!(!state.faults().is_unreadable);
    state.persist().expect("persist");
    assert_eq!(digests(&state, usize::MAX).len(), 1, "no row is lost");
}

#[test]
fn a_bad_block_fails_its_own_keys_by_name_and_maintenance_goes_around_it() {
    for number in [100, 101] {
        let dir = tempdir().expect("a directory");
        let state = filled(dir.path());
        spoil(&state, number);
        let error = state.get(key(number).as_bytes()).expect_err("it is damaged");
        assert!(error.is_damage() && error.to_string().contains(&key(number)), "{error}");
        let lost = failing_keys(&state);
        assert!(lost.len() < KEYS / 4, "{lost:?}");
        start_history(&state, false);
        for _ in 0..10 {
            let others = (0..KEYS).filter(|number| !lost.contains(number));
            next_entry(&state, others.map(|number| put(key(number), noise(350))).collect(), Vec::new());
            state.persist().expect("persist");
            settle(&state, Pace::Full);
        }
        assert_eq!(failing_keys(&state), lost);
        assert!(state.store().usage().runs < 8, "{:?}", state.store().usage());
    }
}

#[test]
fn a_damaged_index_fails_no_key() {
    let dir = tempdir().expect("a directory");
    let state = filled(dir.path());
    for path in table_files(&state) {
        flip(&path, fs::metadata(&path).expect("a table").len() - 1);
    }
    assert_eq!(failing_keys(&state), [0_usize; 0]);
    assert!(state.find_damage().expect("it can be read").is_some());
}

#[test]
fn a_flush_replaces_damaged_rows_and_leaves_a_hole_in_the_history() {
    let dir = tempdir().expect("a directory");
    let state = filled(dir.path());
    let (before, lost) = (state.version(), [key(100), key(101)]);
    spoil(&state, 100);
    assert!(failing_keys(&state).contains(&101), "the two rows share a block");
    next_entry(&state, vec![put(key(100), "new"), delete(key(101))], Vec::new());
    assert_eq!(state.persist().expect_err("it needs the old rows").cause(), Cause::Damage);
    state.tolerate_damage();
    state.persist().expect("persist");
    assert_eq!(state.get(lost[0].as_bytes()).expect("get").expect("it is there").value, "new");
    assert_eq!(state.get(lost[1].as_bytes()).expect("get"), None);
    let (view, mut attached) = (state.reader(), 0);
    for key in &lost {
        assert!(view.at(before).expect("history").get(key.as_bytes()).is_err(), "{key} was there");
    }
    let count = |_| {
        attached += 1;
        ControlFlow::Continue(())
    };
    view.attached(LeaseId::new(7), None, &mut { count }).expect("the keys of the lease");
    assert_eq!(attached, KEYS - 2);
}

#[test]
fn states_that_are_damaged_in_different_keys_rebuild_each_other() {
    let dirs = [(); 3].map(|()| tempdir().expect("a directory"));
    let [one, other, intact] = [0, 1, 2].map(|node| filled(dirs[node].path()));
    for (state, numbers) in [(&one, [0, 151]), (&other, [75, 298])] {
        numbers.into_iter().for_each(|number| spoil(state, number));
    }
    let views = [&one, &other].map(|state| state.view().expect("a view"));
    let mut copy = Staging::begin(&one, one.applied()).expect("begin");
    while let Some(position) = copy.position() {
        let read = |view: &View| view.readable_chunk(&position.cursor, 3000).ok();
        copy.write(&views.iter().find_map(read).expect("one of them has the rows")).expect("write");
    }
    let later = [versions::entry_of(one.applied().index.get() + 1, vec![delete(key(0))], Vec::new())];
    one.gather(&later);
    intact.gather(&later);
    copy.apply(&later).expect("apply");
    copy.seal_as_copy().expect("seal");
    one.mark_damaged(one.database()).expect("noted");
    copy.install().expect("install");
    assert_eq!(digests(&one, 3000), digests(&intact, 3000));
    drop((one, views));
    let one = open_with(dirs[0].path(), uncached());
    assert_eq!((digests(&one, 3000), one.is_marked_damaged()), (digests(&intact, 3000), false));
}

/// Replaces a state with a copy that has the rows of `lender` where it can, and otherwise lacks the values.
fn rebuild(state: &State, lender: &State) {
    let views = [state, lender].map(|state| state.view().expect("a view"));
    let mut copy = Staging::begin(state, state.applied()).expect("begin");
    while let Some(position) = copy.position() {
        let progress = match views.iter().find_map(|view| view.readable_chunk(&position.cursor, 3000).ok()) {
            Some(chunk) => copy.write(&chunk).expect("write"),
            None => copy.write_lost(&views[0].lost_value(&position.cursor).expect("its row is intact")),
        };
        assert_ne!(progress, Progress::Ignored);
    }
    copy.seal_as_copy().expect("seal");
    copy.install().expect("install");
}

#[test]
fn a_value_without_a_good_copy_keeps_no_other_from_being_rebuilt() {
    let dirs = [(); 3].map(|()| tempdir().expect("a directory"));
    let [one, other, intact] = [0, 1, 2].map(|node| filled(dirs[node].path()));
    spoil(&one, 151);
    spoil(&other, 151);
    let lost = failing_keys(&one);
    spoil(&one, 31);
    spoil(&one, 271);
    rebuild(&one, &other);
    drop(one);
    let one = open_with(dirs[0].path(), uncached());
    assert_eq!(failing_keys(&one), lost);
    assert!(Remains::of(&one).has_lost_values().expect("its rows are intact"));
    let error = one.get(key(151).as_bytes()).expect_err("it is lost");
    assert!(error.is_damage() && error.to_string().contains(&key(151)), "{error}");

    // The row moves into the history, where a member that returns can still heal it.
    for state in [&one, &other, &intact] {
        next_entry(state, vec![put(key(151), "new")], Vec::new());
        state.persist().expect("persist");
    }
    rebuild(&one, &other);
    rebuild(&one, &intact);
    assert_eq!(digests(&one, 3000), digests(&intact, 3000));
}

#[test]
fn a_lost_value_is_not_released() {
    let dir = tempdir().expect("a directory");
    let state = filled(dir.path());
    spoil(&state, 151);
    let lost = failing_keys(&state);
    rebuild(&state, &state);
    start_history(&state, false);
    next_entry(&state, lost.into_iter().map(|number| delete(key(number))).collect(), Vec::new());
    state.persist().expect("persist");
    settle(&state, Pace::Full);
    assert_eq!((failing_keys(&state), state.faults().is_inconsistent), (Vec::new(), false));
}

#[cfg(debug_assertions)]
#[test]
fn the_deliberate_bugs_are_found() {
    use quorumkv_mutants::{Mutant, switch_for_this_thread};

    let tests: [(Mutant, fn()); 3] = [
        (Mutant::FirstBadReadIsDamage, a_read_that_is_wrong_once_is_repeated),
        (Mutant::LostRowTakenForAbsent, a_flush_replaces_damaged_rows_and_leaves_a_hole_in_the_history),
        (
            Mutant::DamagedTableMaintained,
            a_bad_block_fails_its_own_keys_by_name_and_maintenance_goes_around_it,
        ),
    ];
    for (mutant, test) in tests {
        switch_for_this_thread(Some(mutant));
        let result = std::panic::catch_unwind(test);
        switch_for_this_thread(None);
        assert!(result.is_err(), "{mutant:?} survives");
    }
}
