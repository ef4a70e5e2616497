//! Deleted and replaced rows free their space, in small steps and without harm to the others.

use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use fjall::AbstractTree;
use lsm_tree::compaction::{MoveDown, PullDown};
use tempfile::{TempDir, tempdir};

use super::*;
use crate::compaction::{Compactor, Step};
use crate::reclaim::Pass;
use crate::{Reclaimer, fjall_journal, scrub};

/// A state with the sizes of a real node, and the keys that it must have.
struct Bench {
    state: State,
    expected: BTreeMap<Bytes, Bytes>,
    dir: TempDir,
}

fn key(number: u32) -> Bytes {
    format!("key-{number:07}").into()
}

fn noise(bytes: usize) -> Bytes {
    let mut value = vec![0; bytes];
    fastrand::fill(&mut value);
    value.into()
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

    /// Puts a value under each key, or deletes the keys.
    fn write(&mut self, numbers: impl IntoIterator<Item = u32>, value: Option<&Bytes>) {
        let effect = |number| match value {
            Some(value) => {
                self.expected.insert(key(number), value.clone());
                put(key(number), value.clone())
            }
            None => {
                self.expected.remove(&key(number));
                delete(key(number))
            }
        };
        let effects: Vec<Effect> = numbers.into_iter().map(effect).collect();
        for effects in effects.chunks(200) {
            let version = self.state.applied().version.get() + 1;
            self.state.apply(&[write_entry(version, effects.to_vec(), Outcome::Applied)]).expect("apply");
        }
        self.state.move_to_database().expect("move");
    }

    /// Writes the keys into a new table of this level, behind the back of fjall's worker.
    fn write_level(&mut self, level: u8, numbers: impl IntoIterator<Item = u32>, value: Option<&Bytes>) {
        self.write(numbers, value);
        let store = self.state.store();
        assert!(store.flush(store.data(), &self.state.shared.space).expect("flush"));
        store.data().tree.compact(std::sync::Arc::new(MoveDown(0, level)), 0).expect("move");
    }

    fn reclaim(&self) {
        while self.state.clean().expect("clean") {}
        let (mut reclaimer, started) = (Reclaimer::new(&self.state), Instant::now());
        while reclaimer.pass(&AtomicBool::new(false)).expect("pass") != Pass::Done {
            assert!(started.elapsed() < Duration::from_secs(120), "it never ends");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// The bytes of all files but the journals.
    fn bytes(&self) -> u64 {
        let journals = fjall_journal::disk_bytes(self.state.store().directory().path()).expect("journals");
        self.state.disk_bytes().expect("the size") - journals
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
            let stored = store.data().get(&key).expect("get");
            assert_eq!(stored.is_some(), self.expected.contains_key(&key), "{key:?}");
            let value = self.state.get(&key).expect("get").map(|record| record.value);
            assert!(value.as_ref() == self.expected.get(&key), "{key:?}");
        }
    }
}

#[test]
fn deleting_or_replacing_a_part_frees_its_space_for_values_of_any_size() {
    for (bytes, keys) in [(400, 30_000), (8191, 2000), (8192, 2000), (1 << 20, 20)] {
        let mut bench = Bench::new();
        let live = |bench: &Bench| bench.expected.values().map(|value| value.len() as u64 + 60).sum::<u64>();
        let is_freed = |bench: &Bench, what| {
            bench.reclaim();
            let (left, live) = (bench.bytes(), live(bench));
            assert!(left < live + live / 8 + (5 << 20), "{what} of {bytes} bytes: {left} bytes for {live}");
        };
        bench.write(0..keys, Some(&noise(bytes)));
        bench.write((0..keys).step_by(2), None);
        is_freed(&bench, "every second value");
        bench.write(0..keys, Some(&noise(bytes)));
        bench.write(0..keys / 2, Some(&noise(1)));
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
    let value: Bytes = [&noise(1500)[..], &[0; 8000]].concat().into();
    bench.write(0..6000, Some(&value));
    bench.write(1..6000, None);
    bench.reclaim();
    assert!(bench.state.store().values().files().bytes() < 10_000);
    bench.check(6000);
}

#[test]
fn a_few_deletes_rewrite_no_table() {
    let mut bench = Bench::new();
    bench.write(0..4000, Some(&noise(4000)));
    bench.reclaim();
    let tables = |bench: &Bench| {
        Vec::from_iter(scrub::tables(&bench.state.store()).into_iter().map(|table| table.path))
    };
    // The worker may still be flushing.
    bench.state.store().data().rotate_memtable_and_wait().expect("flush");
    bench.reclaim();
    let before = tables(&bench);
    bench.write((0..4000).step_by(100), None);
    bench.reclaim();
    assert_eq!(tables(&bench), before);
}

#[test]
fn a_view_keeps_what_it_shows_and_the_space_is_freed_after_it() {
    let mut bench = Bench::new();
    bench.write(0..2000, Some(&noise(4000)));
    let view = bench.state.view().expect("view");
    bench.write(0..2000, None);
    let pass = Reclaimer::new(&bench.state).pass(&AtomicBool::new(false)).expect("pass");
    assert_eq!(pass, Pass::Blocked);
    assert_eq!(view.scan(b"", None, usize::MAX, usize::MAX).expect("scan").items.len(), 2000);
    drop(view);
    bench.reclaim();
    assert!(bench.bytes() < 1 << 20, "{} bytes are left", bench.bytes());
}

/// Each level overlaps those below it, and reaches beyond them at both ends.
#[test]
fn any_number_of_levels_is_compacted_into_the_last_one_and_each_step_keeps_all_rows() {
    for top in (0..=5_u8).rev() {
        let mut bench = Bench::new();
        for level in (top..=6).rev() {
            let (margin, stride) = (u32::from(level) * 20, 7 - usize::from(level));
            let value = (level % 2 == 0).then(|| noise(200));
            bench.write_level(level.max(1), (margin..600 - margin).step_by(stride), value.as_ref());
            if level == 1 && top == 0 {
                bench.write((0..600).step_by(11), None);
                break;
            }
        }
        let (store, space) = (bench.state.store(), &bench.state.shared.space);
        assert!(store.flush(store.data(), space).expect("flush"));
        let paused = std::iter::repeat_with(|| store.pause_worker().expect("pause")).flatten().next();
        let compactor = Compactor::new(&store, store.data(), space);
        let mut is_first = true;
        while compactor.step(std::mem::take(&mut is_first)).expect("step") == Step::Progress {
            bench.check(600);
        }
        drop((compactor, paused));
        let tree = &store.data().tree;
        assert_eq!(tree.level_table_count(6), Some(tree.table_count()), "from level {top}");
        drop(store);
        bench.restart().check(600);
    }
}

#[test]
fn journals_are_emptied_only_with_all_their_rows_in_tables() {
    let mut bench = Bench::new();
    bench.write(0..1000, Some(&noise(1000)));
    bench.write(0..500, None);
    // The last level drops the tombstones, so a journal that came back in part would show.
    let store = bench.state.store();
    assert!(store.flush(store.data(), &bench.state.shared.space).expect("flush"));
    store.data().tree.compact(std::sync::Arc::new(PullDown(0, 6)), 0).expect("compact");
    drop(store);
    bench.write(900..1100, Some(&noise(10)));
    assert!(bench.state.shared.reopen_flushed().expect("reopen"));
    assert_eq!(fjall_journal::disk_bytes(bench.state.store().directory().path()).expect("journals"), 0);
    bench.write(0..10, Some(&noise(10)));
    bench.check(1100);
    bench.restart().check(1100);
}

/// fjall's worker would wait for another flush, and fjall would stop all commits at 30 runs.
#[test]
fn a_crowded_level_0_is_compacted_without_another_write() {
    let mut bench = Bench::new();
    let store = bench.state.store();
    for _ in 0..12 {
        bench.write(0..100, Some(&noise(50)));
        assert!(store.flush(store.data(), &bench.state.shared.space).expect("flush"));
    }
    assert_eq!(store.data().tree.l0_run_count(), 12);
    Reclaimer::new(&bench.state).run(&AtomicBool::new(false)).expect("run");
    assert_eq!(store.data().tree.l0_run_count(), 0);
    bench.check(100);
}

#[test]
fn a_level_is_moved_into_an_empty_last_level() {
    let mut bench = Bench::new();
    bench.write_level(5, 0..100, Some(&noise(100)));
    let store = bench.state.store();
    let compactor = Compactor::new(&store, store.data(), &bench.state.shared.space);
    assert_eq!(compactor.step(true).expect("a step"), Step::Progress);
    assert_eq!(store.data().tree.level_table_count(6), Some(1));
    assert_eq!(compactor.step(false).expect("a step"), Step::Done);
}
