//! History and leases: against the model of all versions, and the space that they take.

use fastrand::Rng;
use kvd_storage_engine::{Allowance, Direction, Step};
use quorumkv_protocol::Rejection;
use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::mutation::Control;
use quorumkv_protocol::range::{Order, Projection, Span};
use tempfile::tempdir;

use super::damage::digests;
use super::tombstones::tombstones_passed;
use super::versions::{Versions, entry_of, scanned};
use super::*;
use crate::format::{ATTACHED, CHANGES, DATA, META, PAST};
use crate::{Cause, Scrub, Scrubbed, SnapshotSource, Staging, View};

/// Ends the grace period of the compacted history, and frees its space.
fn prune(state: &State) {
    let store = state.store();
    store.expire_before(store.stored_mark()).expect("expire");
    settle(state, Pace::Idle);
}

/// Rewrites every table with garbage, even while readers keep the old ones.
fn collect_all_garbage(state: &State) {
    let step = || state.store().database().maintain(Allowance { percent: 0, bytes: 0 }, &mut |_| true);
    assert!((0..10_000).any(|_| step().expect("maintain") == Step::Done), "maintenance never ends");
}

/// Opens a state in which a short log causes merges and cleaning.
fn open_with_small_files(dir: &Path, cache_bytes: u64) -> State {
    open_with(dir, Options { cache_bytes, file_bytes: 16 << 10, ..options() })
}

pub(super) fn restore(from: &State, to: &State) {
    let source = SnapshotSource::open(from).expect("a source");
    let mut staging = Staging::begin(to, source.identity()).expect("begin");
    while let Some(position) = staging.position() {
        staging.write(&source.chunk(&position.cursor, 3000).expect("a chunk")).expect("write");
    }
    staging.install().expect("install");
}

pub(super) fn next_entry(state: &State, effects: Vec<Effect>, controls: Vec<Control>) -> Version {
    let entry = entry_of(state.applied().index.get() + 1, effects, controls);
    state.apply(&[entry]).expect("apply");
    state.version()
}

/// Turns history on or off, or compacts all of it.
pub(super) fn start_history(state: &State, is_on: bool) {
    let (history, compacted) = (is_on.then(Retention::default), state.applied().index.next().as_version());
    next_entry(
        state,
        Vec::new(),
        vec![Control::Settings(ClusterSettings { protocol: 4, history, compacted })],
    );
    // Without maintenance, no grace period begins.
    state.persist().expect("persist");
}

/// One state removes dead rows and is disturbed, one keeps them, and one is restored from that.
fn run_model((seed, cache_bytes): (u64, u64)) {
    let open = |dir: &Path| open_with_small_files(dir, cache_bytes);
    let (dir, random) = (tempdir().expect("a directory"), &mut Rng::with_seed(seed));
    let model = Versions::random(1500, random);
    let [mut state, lazy, restored] = ["state", "lazy", "restored"].map(|name| open(&dir.path().join(name)));
    let mut readers = Vec::new();
    while !model.between(state.applied().index, LogIndex::new(u64::MAX)).is_empty() {
        let upto = LogIndex::new(state.applied().index.get() + random.u64(1..20));
        let missing = |state: &State| model.between(state.applied().index, upto);
        match random.u8(..50) {
            0 => {
                readers.clear();
                drop(state);
                state = open(&dir.path().join("state"));
            }
            1 => {
                readers.clear();
                state.store().seal_batch();
                state.gather(missing(&state));
                if random.bool() {
                    state.store().seal_batch();
                }
                model.check_state(&state, random);
                // As after a move that has found no space.
                state.store().write_recent().unseal();
            }
            2..12 => drop(state.move_to_database().expect("move")),
            12..18 => prune(&state),
            18..22 => collect_all_garbage(&state),
            22..34 => readers.push(state.reader()),
            34..40 => readers.clear(),
            40..44 => state.store().seal_batch(),
            44..46 if state.seal() => {
                let sealed = state.applied().index;
                state.gather(missing(&state));
                model.check(&state.view_at(sealed).expect("move").expect("it was sealed"), random);
            }
            _ => {}
        }
        state.gather(missing(&state));
        for other in [&lazy, &restored] {
            other.apply(missing(other)).expect("apply");
        }
        readers.iter().for_each(|reader| model.check(reader, random));
        if random.u8(..40) == 0 {
            restore(&lazy, &restored);
        }
        [&state, &lazy, &restored].into_iter().for_each(|state| model.check_state(state, random));
        if random.u8(..10) == 0 {
            let [pruned, lazy, restored] = [&state, &lazy, &restored].map(|state| digests(state, 3000));
            assert!(pruned == lazy && restored == lazy, "the digests differ at {upto}");
        }
    }
    assert_eq!(Scrub::new(&state).step(u64::MAX).expect("scrub"), Scrubbed::Intact);
}

#[test]
fn every_version_reads_as_in_the_model_and_all_nodes_agree() {
    // A move finds none, some or all of the rows that it replaces in the cache.
    (1..).zip([0, 32 << 10, 32 << 20]).for_each(run_model);
}

#[test]
fn readers_are_consistent_while_entries_are_applied_moved_and_pruned() {
    let (dir, random) = (tempdir().expect("a directory"), &mut Rng::with_seed(4));
    let (model, state) = (Versions::random(4000, random), open_with_small_files(dir.path(), 1 << 20));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for entries in model.log.chunks(7) {
                state.apply(entries).expect("apply");
                prune(&state);
            }
        });
        while !writer.is_finished() {
            model.check(&state.reader(), random);
        }
    });
    model.check_state(&state, random);
}

#[test]
fn a_state_without_settings_has_only_the_rows_of_format_3() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    state.apply(&entries(1..=300)).expect("apply");
    state.persist().expect("persist");
    let snapshot = state.store().database().snapshot();
    for (keyspace, first_bytes) in [(PAST, ""), (CHANGES, ""), (ATTACHED, ""), (META, "chr")] {
        let mut rows = snapshot.scan(keyspace, (Bytes::new(), None), Direction::Ascending);
        while let Some((key, _)) = rows.next_row().expect("read") {
            assert!(first_bytes.as_bytes().contains(&key[0]), "{key:?} in {keyspace:?}");
        }
    }
}

#[test]
fn a_reader_moves_nothing_and_pins_values_only_while_it_lives() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    let write = || next_entry(&state, vec![put("key", noise(100))], Vec::new());
    let first = write();
    let (reader, bytes) = (state.reader(), state.store().buffered_bytes());
    write();
    assert_eq!(scanned(&reader, &Span::ALL, Order::Ascending, Projection::Keys)[0].version, first);
    let with_pinned = state.store().buffered_bytes();
    assert!(with_pinned > bytes && state.store().stored() == EntryId::ZERO);
    drop(reader);
    drop(state.reader());
    write();
    assert_eq!(state.store().buffered_bytes(), with_pinned);
}

#[test]
fn a_malformed_row_that_is_to_be_replaced_counts_as_damage() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    start_history(&state, true);
    let mut edit = state.store().database().edit();
    edit.put(DATA, b"key", b"no row");
    state.store().database().commit(edit).expect("commit");
    next_entry(&state, vec![put("key", "value")], Vec::new());
    assert_eq!(state.move_to_database().expect_err("it is malformed").cause(), Cause::Damage);
    assert!(state.view().expect_err("it needs the same move").is_damage());
}

#[test]
fn a_replaced_large_value_is_kept_until_it_is_compacted() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    start_history(&state, true);
    let values = Vec::from_iter((0..8).map(|_| noise(1 << 20)));
    let written = values.iter().map(|value| next_entry(&state, vec![put("key", value.clone())], Vec::new()));
    let first = Vec::from_iter(written)[0];
    let mebibytes = || state.disk_bytes().expect("the size") >> 20;
    assert_eq!(mebibytes(), 8, "no value is copied for the history");
    collect_all_garbage(&state);
    let old = |view: Result<View, _>| view.map(|view| view.get(b"key").expect("get").expect("present").value);
    assert_eq!(old(state.reader().at(first)).as_ref(), Ok(&values[0]));

    start_history(&state, true);
    let compacted = Err(Rejection::Compacted { oldest: state.version() });
    state.clean().expect("the grace period begins");
    assert_eq!(old(state.reader().at(first)), compacted);
    assert_eq!(old(state.reader().before(first.next())).as_ref(), Ok(&values[0]));
    prune(&state);
    assert_eq!(old(state.reader().before(first.next())), compacted);
    assert_eq!(mebibytes(), 1);
}

#[test]
fn the_size_of_the_history_is_known_everywhere_and_freed_when_it_is_turned_off() {
    for large_value_bytes in [300, usize::MAX] {
        let open = |dir: &Path| open_with(dir, Options { large_value_bytes, ..options() });
        let dir = tempdir().expect("a directory");
        let state = open(&dir.path().join("state"));
        start_history(&state, true);
        for number in 0..2000 {
            next_entry(&state, vec![put(format!("key-{}", number % 10), noise(4000))], Vec::new());
        }
        state.persist().expect("persist");
        drop(state);
        let [state, restored] = ["state", "restored"].map(|name| open(&dir.path().join(name)));
        restore(&state, &restored);
        for state in [&state, &restored] {
            assert!((8_000_000..8_200_000).contains(&state.history_bytes()), "{}", state.history_bytes());
            assert!((1500..1550).contains(&state.history_start_within(2_000_000).get()));
            assert_eq!(state.history_start_within(9_000_000), Version::new(1));
        }

        assert!(state.disk_bytes().expect("the size") > 7_000_000);
        start_history(&state, false);
        assert_eq!(state.history_bytes(), 0);
        prune(&state);
        assert!(state.disk_bytes().expect("the size") < 1 << 20, "{:?}", state.store().usage());
    }
}

#[test]
fn gaps_hide_no_keys_in_either_order_or_at_old_versions() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    start_history(&state, true);
    let key = |number: usize| Bytes::from(format!("{number:04}"));
    let full = next_entry(&state, (0..3000).map(|number| put(key(number), "v")).collect(), Vec::new());
    let deleted = (0..3000).filter(|number| number % 1000 != 500);
    state.gather(&[entry_of(
        full.get() + 1,
        deleted.map(|number| delete(key(number))).collect(),
        Vec::new(),
    )]);
    state.persist().expect("persist");
    assert_eq!(tombstones_passed(&state), 2997);
    assert!(tombstones_passed(&state) < 100, "the gaps are known");
    next_entry(&state, vec![put(key(700), "buffered")], Vec::new());

    let (now, span) = (state.reader(), Span::range(key(100), key(2700)));
    let then = now.at(full).expect("it is kept");
    for (view, mut expected) in [(now, vec![500, 700, 1500, 2500]), (then, Vec::from_iter(100..2700))] {
        for order in [Order::Ascending, Order::Descending] {
            let found = scanned(&view, &span, order, Projection::Keys).into_iter().map(|item| item.key);
            assert!(found.eq(expected.iter().copied().map(key)), "{order:?} {view:?}");
            expected.reverse();
        }
    }
}

#[test]
fn the_last_change_is_the_same_in_memory_on_disk_after_a_restart_and_in_a_snapshot() {
    let dir = tempdir().expect("a directory");
    let [state, restored] = ["state", "restored"].map(|name| open(&dir.path().join(name)));
    start_history(&state, true);
    for effects in [vec![], vec![put("a", "1")], vec![], vec![delete("a")], vec![], vec![]] {
        next_entry(&state, effects, Vec::new());
    }
    let check =
        |state: &State| assert_eq!((state.version().get(), state.position().last_change.get()), (7, 5));
    check(&state);
    state.persist().expect("persist");
    check(&state);
    drop(state);
    let state = open(&dir.path().join("state"));
    check(&state);
    restore(&state, &restored);
    check(&restored);

    for compacted in [5, 7].map(Version::new) {
        next_entry(
            &state,
            Vec::new(),
            vec![Control::Settings(ClusterSettings { compacted, ..state.settings() })],
        );
        restore(&state, &restored);
        prune(&state);
        assert_eq!([&state, &restored].map(|state| state.position().last_change), [compacted; 2]);
    }
}

#[test]
fn elections_leave_a_new_state_at_the_first_version_also_after_a_restart_and_in_a_snapshot() {
    let dir = tempdir().expect("a directory");
    let [state, restored] = ["state", "restored"].map(|name| open(&dir.path().join(name)));
    let opening = |index| Entry { id: id_at(index), body: Body::Open.into() };
    state.apply(&[1, 2, 3].map(opening)).expect("apply");
    state.persist().expect("persist");
    drop(state);
    let state = open(&dir.path().join("state"));
    restore(&state, &restored);
    assert_eq!([state.version(), restored.version()], [Version::FIRST; 2]);

    // A leader of the earlier release gives each entry a version.
    start_history(&state, true);
    state.apply(&[opening(5)]).expect("apply");
    restore(&state, &restored);
    assert_eq!([state.version(), restored.version()], [Version::new(5); 2]);
}
