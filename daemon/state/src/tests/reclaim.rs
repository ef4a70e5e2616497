//! Deleted and replaced rows free their space, in small steps and without harm to the others.

use std::time::Duration;

use kvd_storage_engine::{Access, Backlog, Step};
use tempfile::{TempDir, tempdir};

use super::*;
use crate::format::DATA;
use crate::reclaim::is_checkpoint_due;

/// A state with the sizes of a real node, and the keys that it must have.
struct Bench {
    state: State,
    expected: BTreeMap<Bytes, Bytes>,
    dir: TempDir,
}

fn key(number: u32) -> Bytes {
    format!("key-{number:07}").into()
}

impl Bench {
    fn new() -> Self {
        let dir = tempdir().expect("a directory");
        Self {
            state: State::open(dir.path(), Options::default()).expect("open"),
            expected: BTreeMap::new(),
            dir,
        }
    }

    fn restart(self) -> Self {
        let Self { state, expected, dir } = self;
        state.persist().expect("persist");
        drop(state);
        Self { state: State::open(dir.path(), Options::default()).expect("open"), expected, dir }
    }

    /// Puts a value of this length under each key, or deletes the keys. No maintenance follows.
    fn write(&mut self, numbers: impl IntoIterator<Item = u32>, length: Option<usize>) {
        self.write_with(numbers, || length.map(noise));
    }

    fn write_with(&mut self, numbers: impl IntoIterator<Item = u32>, value: impl Fn() -> Option<Bytes>) {
        let effect = |number| match value() {
            Some(value) => {
                self.expected.insert(key(number), value.clone());
                put(key(number), value)
            }
            None => {
                self.expected.remove(&key(number));
                delete(key(number))
            }
        };
        let effects: Vec<Effect> = numbers.into_iter().map(effect).collect();
        for effects in effects.chunks(200) {
            let version = self.state.applied().index.get() + 1;
            self.state.gather(&[write_entry(version, effects.to_vec(), Outcome::Applied)]);
        }
        self.state.persist().expect("persist");
    }

    fn reclaim(&self) {
        settle(&self.state, Pace::Idle);
    }

    fn bytes(&self) -> u64 {
        self.state.disk_bytes().expect("the size")
    }

    fn check(&self, keys: u32) {
        let page = self.state.view().expect("view").scan(b"", None, usize::MAX, usize::MAX).expect("scan");
        let found = page.items.iter().map(|(key, record)| (key, &record.value));
        assert!(
            found.eq(&self.expected),
            "a scan finds {} of {} keys",
            page.items.len(),
            self.expected.len()
        );
        let store = self.state.store();
        for key in (0..keys).step_by(1 + keys as usize / 2001 * 2).map(key) {
            // The cache of rows would hide tables in the wrong order.
            let stored = store.database().snapshot().get(DATA, &key, Access::CACHED, |_| ()).expect("get");
            assert_eq!(stored.is_some(), self.expected.contains_key(&key), "{key:?}");
            let value = self.state.get(&key).expect("get").map(|record| record.value);
            assert!(value.as_ref() == self.expected.get(&key), "{key:?}");
        }
    }
}

#[test]
fn deleting_or_replacing_a_part_frees_its_space_for_values_of_any_size() {
    for (bytes, keys) in [(47, 100_000), (48, 100_000), (400, 30_000), (8192, 2000), (1 << 20, 20)] {
        let mut bench = Bench::new();
        let live = |bench: &Bench| bench.expected.values().map(|value| value.len() as u64 + 60).sum::<u64>();
        let is_freed = |bench: &Bench, what| {
            bench.reclaim();
            let (left, live) = (bench.bytes(), live(bench));
            assert!(left < live + live / 8 + (5 << 20), "{what} of {bytes} bytes: {left} bytes for {live}");
        };
        bench.write(0..keys, Some(bytes));
        bench.write((0..keys).step_by(2), None);
        is_freed(&bench, "every second value");
        bench.write(0..keys, Some(bytes));
        bench.write(0..keys / 2, Some(1));
        let mut bench = bench.restart();
        is_freed(&bench, "replaced values");
        bench.check(keys);
        bench.write(0..keys, None);
        is_freed(&bench, "all values");
        bench.restart().check(keys);
    }
}

#[test]
fn a_file_with_many_small_compressed_values_is_freed() {
    let mut bench = Bench::new();
    bench.write_with(0..6000, || Some([&noise(1500)[..], &[0; 8000]].concat().into()));
    assert!((9_000_000..10_000_000).contains(&bench.bytes()), "{}", bench.bytes());
    bench.write(1..6000, None);
    bench.reclaim();
    assert!(bench.bytes() < 2 << 20, "{} bytes are left", bench.bytes());
    settle(&bench.state, Pace::Full);
    assert!(bench.state.store().usage().garbage_bytes < 10_000);
    bench.check(6000);
}

#[test]
fn a_few_deletes_rewrite_no_table() {
    let mut bench = Bench::new();
    bench.write(0..4000, Some(4000));
    bench.reclaim();
    let before = table_files(&bench.state);
    bench.write((0..4000).step_by(100), None);
    bench.reclaim();
    assert_eq!(table_files(&bench.state), before);
}

#[test]
fn a_view_keeps_what_it_shows_and_the_space_is_freed_after_it() {
    let mut bench = Bench::new();
    bench.write(0..2000, Some(4000));
    let view = bench.state.view().expect("view");
    bench.write(0..2000, None);
    bench.reclaim();
    assert_eq!(view.scan(b"", None, usize::MAX, usize::MAX).expect("scan").items.len(), 2000);
    drop(view);
    bench.reclaim();
    assert!(bench.bytes() < 1 << 20, "{} bytes are left", bench.bytes());
}

/// Each run overlaps the older ones, and reaches beyond them at both ends.
#[test]
fn many_runs_are_merged_without_another_write_and_each_step_keeps_all_rows() {
    let dir = tempdir().expect("a directory");
    let state = open_with(dir.path(), Options::default().with_file_bytes(8 << 10));
    let mut bench = Bench { state, expected: BTreeMap::new(), dir };
    for (margin, stride) in (0..12).rev().zip((1..=4).cycle()) {
        bench.write((margin * 20..600 - margin * 20).step_by(stride), (margin % 2 == 1).then_some(200));
    }
    assert!(bench.state.store().usage().runs >= 12);
    while bench.state.shared.maintain(&bench.state.store(), Pace::Idle).expect("a step") != Step::Done {
        bench.check(600);
    }
    assert!(bench.state.store().usage().runs < 8, "{:?}", bench.state.store().usage());
    bench.restart().check(600);
}

#[test]
fn a_checkpoint_is_due_when_time_or_tables_pay_for_its_manifest() {
    let is_due = |backlog, milliseconds| {
        is_checkpoint_due(backlog, Duration::from_millis(milliseconds), &Options::default())
    };
    assert!(!is_due(Backlog::default(), u64::MAX), "an idle node writes nothing");
    let dirty = |manifest_bytes| Backlog { is_dirty: true, manifest_bytes, ..Backlog::default() };
    for (manifest_bytes, delay) in [(0, 500), (48 << 10, 2000), (1 << 30, 30_000)] {
        assert_eq!([delay - 1, delay].map(|time| is_due(dirty(manifest_bytes), time)), [false, true]);
    }
    for (written, retired, expected) in [(31, 0, false), (32, 0, true), (0, 32, true), (16, 16, true)] {
        let backlog =
            Backlog { written_bytes: written << 20, retired_bytes: retired << 20, ..dirty(48 << 10) };
        assert_eq!(is_due(backlog, 0), expected, "{backlog:?}");
    }
    assert!(is_checkpoint_due(dirty(0), Duration::MAX, &Options::default()));
}
