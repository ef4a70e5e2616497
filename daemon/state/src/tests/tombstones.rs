//! Scans over many deleted keys.

use kvd_storage_engine::Direction;
use tempfile::tempdir;

use super::*;
use crate::format::DATA;

fn queue(number: u64) -> String {
    format!("queue/{number:08}")
}

/// Applies one entry with all of these effects, without maintenance, which would drop tombstones.
fn apply(state: &State, effects: Vec<Effect>) {
    let version = state.applied().index.get() + 1;
    state.gather(&[write_entry(version, effects, Outcome::Applied)]);
    state.persist().expect("persist");
}

/// The number of tombstones that a scan of all keys steps over.
pub(super) fn tombstones_passed(state: &State) -> u64 {
    let snapshot = state.store().database().snapshot();
    let mut rows = snapshot.scan(DATA, (Bytes::new(), None), Direction::Ascending);
    while rows.next_row().expect("read").is_some() {}
    rows.tombstones()
}

fn first(state: &State, prefix: &str) -> Option<Bytes> {
    let page = state.view().expect("view").scan(prefix.as_bytes(), None, 1, usize::MAX).expect("scan");
    page.items.into_iter().next().map(|(key, _)| key)
}

#[test]
fn the_first_key_of_a_queue_is_found_at_once_however_many_were_in_it() {
    const KEYS: u64 = 60_000;
    let dir = tempdir().expect("a directory");
    let state = State::open(dir.path(), Options::default()).expect("a new state");
    apply(&state, vec![put("queue/last", "x"), put("other", "x")]);
    for start in (0..KEYS).step_by(5000) {
        let numbers = start..start + 5000;
        apply(&state, numbers.clone().map(|number| put(queue(number), vec![b'x'; 100])).collect());
        apply(&state, numbers.map(|number| delete(queue(number))).collect());
        assert!((5000..5050).contains(&tombstones_passed(&state)), "only the new ones are walked through");
        assert!(tombstones_passed(&state) < 50);
    }
    assert_eq!(first(&state, "queue/").as_deref(), Some(&b"queue/last"[..]));

    apply(&state, vec![put(queue(7), "again")]);
    assert_eq!(first(&state, "queue/").as_deref(), Some(queue(7).as_bytes()));
    apply(&state, vec![delete(queue(7)), delete("queue/last")]);
    assert_eq!(first(&state, "queue/"), None);
}

#[test]
fn a_scan_that_was_slow_shows_where_to_look() {
    let dir = tempdir().expect("a directory");
    let state = State::open(dir.path(), Options::default()).expect("a new state");
    apply(&state, (0..100_000).map(|number| put(queue(number), "x")).collect());
    apply(&state, (0..100_000).map(|number| delete(queue(number))).collect());
    drop(state);
    // The earlier deletes are no longer known.
    let state = State::open(dir.path(), Options::default()).expect("the same state");
    assert_eq!(first(&state, "queue/"), None);
    assert!((1..50).contains(&tombstones_passed(&state)));
    settle(&state, Pace::Idle);
    assert_eq!(tombstones_passed(&state), 0, "a merge drops them");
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
