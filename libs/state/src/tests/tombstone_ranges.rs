use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use tempfile::tempdir;

use super::*;

fn queue(number: u64) -> String {
    format!("queue/{number:08}")
}

/// Applies one entry with all of these effects.
fn apply(state: &State, effects: Vec<Effect>) {
    let version = state.applied().version.get() + 1;
    state.apply(&[write_entry(version, effects, Outcome::Applied)]).expect("apply");
}

fn find_tombstone_ranges(state: &State) {
    state.find_tombstone_ranges(&AtomicBool::new(false)).expect("search");
}

fn first(state: &State, prefix: &str) -> Option<Bytes> {
    let page = state.view().expect("view").scan(prefix.as_bytes(), None, 1, usize::MAX).expect("scan");
    page.items.into_iter().next().map(|(key, _)| key)
}

/// The shortest of several times to find the first key, because other processes may keep the machine busy.
fn time_to_first(state: &State, prefix: &str) -> Duration {
    let once = || {
        let started = Instant::now();
        first(state, prefix);
        started.elapsed()
    };
    (0..7).map(|_| once()).min().expect("there are some")
}

#[test]
fn the_first_key_of_a_queue_is_found_at_once_however_many_were_in_it() {
    const KEYS: u64 = 60_000;
    let dir = tempdir().expect("a directory");
    let state = State::open(dir.path(), Options::default()).expect("a new state");
    apply(&state, vec![put("queue/last", "x"), put("other", "x")]);
    let before = time_to_first(&state, "queue/");
    for numbers in [0..KEYS / 2, KEYS / 2..KEYS] {
        apply(&state, numbers.clone().map(|number| put(queue(number), vec![b'x'; 100])).collect());
        // Results of puts and deletes that come together are never seen by the database.
        state.move_to_database().expect("move");
        apply(&state, numbers.map(|number| delete(queue(number))).collect());
        state.move_to_database().expect("move");
        find_tombstone_ranges(&state);
    }
    assert_eq!(first(&state, "queue/").as_deref(), Some(&b"queue/last"[..]));
    let after = time_to_first(&state, "queue/");
    assert!(
        after < before * 10 + Duration::from_millis(1),
        "{before:?} with one key, {after:?} with what is left of {KEYS}"
    );

    apply(&state, vec![put(queue(7), "again")]);
    assert_eq!(first(&state, "queue/").as_deref(), Some(queue(7).as_bytes()));
    apply(&state, vec![delete(queue(7)), delete("queue/last")]);
    assert_eq!(first(&state, "queue/"), None);
}

#[test]
fn a_search_ends_when_it_is_told_to() {
    let dir = tempdir().expect("a directory");
    let state = State::open(dir.path(), Options::default()).expect("a new state");
    for stop in [true, false] {
        apply(&state, (0..2000).map(|number| put(queue(number), "x")).collect());
        state.move_to_database().expect("move");
        apply(&state, (0..2000).map(|number| delete(queue(number))).collect());
        state.move_to_database().expect("move");
        state.find_tombstone_ranges(&AtomicBool::new(stop)).expect("search");
        assert_eq!(state.store().tombstone_ranges().known().is_empty(), stop);
    }
}

#[test]
fn a_scan_that_was_slow_shows_where_to_look() {
    let dir = tempdir().expect("a directory");
    let state = State::open(dir.path(), Options::default()).expect("a new state");
    apply(&state, (0..100_000).map(|number| put(queue(number), "x")).collect());
    state.move_to_database().expect("move");
    apply(&state, (0..100_000).map(|number| delete(queue(number))).collect());
    state.move_to_database().expect("move");
    drop(state);
    // The earlier deletes are no longer known.
    let state = State::open(dir.path(), Options::default()).expect("the same state");
    find_tombstone_ranges(&state);
    let slow = time_to_first(&state, "queue/");
    find_tombstone_ranges(&state);
    let quick = time_to_first(&state, "queue/");
    assert!(quick * 10 < slow, "{slow:?} at first, {quick:?} later");
}

#[test]
fn scans_see_every_key_whatever_was_deleted_before() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    let mut random = fastrand::Rng::with_seed(11);
    let mut expected = BTreeMap::new();
    for round in 0..60 {
        let first = random.u64(..4000);
        let numbers = first..first + random.u64(1..1500);
        let effects: Vec<Effect> = if random.u8(..3) > 0 {
            expected.retain(|number, _| !numbers.contains(number));
            numbers.map(|number| delete(queue(number))).collect()
        } else {
            let some: Vec<u64> = numbers.filter(|_| random.u8(..8) == 0).collect();
            expected.extend(some.iter().map(|number| (*number, queue(*number))));
            some.iter().map(|number| put(queue(*number), "x")).collect()
        };
        apply(&state, effects);
        if random.bool() {
            state.move_to_database().expect("move");
            find_tombstone_ranges(&state);
        }
        let (prefix, after) = (format!("queue/0000{}", random.u8(..4)), queue(random.u64(..4000)));
        let view = state.view().expect("view");
        for (prefix, after) in [("queue/", None), (&prefix, None), ("queue/", Some(after))] {
            let page =
                view.scan(prefix.as_bytes(), after.as_ref().map(String::as_bytes), usize::MAX, usize::MAX);
            let found: Vec<Bytes> = page.expect("scan").items.into_iter().map(|(key, _)| key).collect();
            let is_asked =
                |key: &&String| key.starts_with(prefix) && after.as_ref().is_none_or(|after| *key > after);
            let expected: Vec<&String> = expected.values().filter(is_asked).collect();
            assert_eq!(found, expected, "round {round}, {prefix} after {after:?}");
        }
    }
}
