//! Random edits, maintenance and restarts, against maps.

use std::collections::BTreeMap;

use super::*;
use crate::{Access, Snapshot};

#[derive(Clone, Default)]
struct Model {
    plain: BTreeMap<Bytes, Bytes>,
    /// The values of the rows that have not expired.
    timed: BTreeMap<Bytes, Bytes>,
    mark: u64,
    now: u64,
}

/// Which of the rare situations a run has reached.
#[derive(Default, PartialEq, Debug)]
struct Reached {
    nested_merge: bool,
    reopened_merge: bool,
    gap: bool,
}

fn queued(number: u16) -> Bytes {
    format!("queue/{number:04}").into()
}

fn any_key(random: &mut Rng) -> Bytes {
    match random.u16(..1000) {
        0 => [&vec![b'a'; 70_000][..], &[random.u8(..3)]].concat().into(),
        1..300 => (0..random.usize(..5)).map(|_| [0, b'a', 0xff][random.usize(..3)]).collect(),
        _ => queued(random.u16(..1000)),
    }
}

fn any_value(random: &mut Rng) -> Bytes {
    let length = if random.u16(..1000) == 0 { random.usize(..300_000) } else { random.usize(..100) };
    if random.bool() { noise(random, length) } else { vec![random.u8(..); length].into() }
}

impl Model {
    fn set(&mut self, edit: &mut Edit, key: &Bytes, value: Option<Bytes>) {
        if let Some(old) = self.plain.remove(key) {
            edit.count_replaced(PLAIN, key, old.len());
        }
        let Some(value) = value else { return edit.delete(PLAIN, key) };
        edit.put(PLAIN, key, &value);
        self.plain.insert(key.clone(), value);
    }

    fn change(&mut self, edit: &mut Edit, random: &mut Rng) {
        let (kind, first, most) = (random.u8(..12), random.u16(..900), if random.bool() { 3 } else { 100 });
        if kind == 0 {
            return self.expire(edit, random.u64(self.mark..=self.now));
        }
        for number in first..first + random.u16(..most) {
            match kind {
                1..3 => self.set(edit, &queued(number), None),
                3..5 => self.set(edit, &queued(number), Some(any_value(random))),
                5..8 => self.set(edit, &any_key(random), (random.u8(..4) > 0).then(|| any_value(random))),
                _ => {
                    let key = [&[random.u8(..4)][..], &self.now.to_be_bytes()].concat();
                    let value = any_value(random);
                    put_value(edit, TIMED, &key, &value);
                    self.timed.insert(key.into(), value);
                    self.now += 1;
                }
            }
        }
    }

    fn expire(&mut self, edit: &mut Edit, mark: u64) {
        edit.expire_before(mark);
        self.timed.retain(|key, _| time(key) >= mark);
        self.mark = mark;
    }

    fn check(&self, snapshot: &Snapshot, random: &mut Rng) {
        let mut numbers = snapshot.table_numbers();
        numbers.start = random.u64(..=numbers.end);
        snapshot.verify_next(&mut numbers).expect("a scrub finds no damage");
        for _ in 0..8 {
            let key = any_key(random);
            let found = snapshot.get(PLAIN, &key, Access::CACHED, Bytes::copy_from_slice).expect("get");
            assert!(found.as_ref() == self.plain.get(&key), "the row of {key:?}");
        }
        let direction = if random.bool() { Direction::Ascending } else { Direction::Descending };
        let scan = |keyspace, interval, since| {
            let mut rows =
                rows(&mut snapshot.scan(keyspace, interval, direction).since(since)).expect("scan");
            if direction == Direction::Descending {
                rows.reverse();
            }
            rows
        };
        let (from, to) = (any_key(random), random.bool().then(|| any_key(random)));
        let expected =
            self.plain.iter().filter(|(key, _)| **key >= from && to.as_ref().is_none_or(|to| *key < to));
        let found = scan(PLAIN, (from.clone(), to.clone()), 0);
        assert!(found.iter().map(|(key, value)| (key, value)).eq(expected), "{direction:?} {from:?} {to:?}");

        assert_eq!(snapshot.mark(), self.mark);
        assert_eq!(snapshot.usage().values, scan(TIMED, ALL, 0).len() as u64, "each value has one row");
        let since = random.u64(self.mark..=self.now);
        let mut expected = self.timed.iter().filter(|(key, _)| time(key) >= since);
        for (key, row) in scan(TIMED, ALL, since) {
            let value = snapshot.value(address(&row).expect("an address"), Access::CACHED).expect("a value");
            assert!(time(&key) < since || expected.next() == Some((&key, &value)), "the value of {key:?}");
        }
        assert!(expected.next().is_none(), "a row has expired early");
    }
}

fn unfinished_merges(database: &Database) -> usize {
    database.snapshot().layout.trees[PLAIN.0].runs.iter().filter(|run| run.inputs > 0).count()
}

fn run(seed: u64, file_bytes: u64, reached: &mut Reached) {
    println!("seed {seed}, files of {file_bytes} bytes");
    let (mut fixture, random) = (Fixture::new(file_bytes), &mut Rng::with_seed(seed));
    let (mut model, mut durable, mut held) = (Model::default(), Model::default(), None);
    fixture.database.checkpoint().expect("checkpoint");
    for _ in 0..600 {
        let allowance = if random.u8(..8) == 0 { NO_GARBAGE } else { HALF_GARBAGE };
        match random.u8(..50) {
            0 => fixture.settle(allowance),
            1 => {
                (held, model, fixture.database) = (None, durable.clone(), fixture.open().expect("open"));
                reached.reopened_merge |= unfinished_merges(&fixture.database) > 0;
            }
            2 => model.clone().change(&mut fixture.database.edit(), random),
            3..6 => {
                if let Some((model, snapshot)) = held.replace((model.clone(), fixture.database.snapshot())) {
                    model.check(&snapshot, random);
                }
            }
            6..10 => {
                fixture.database.checkpoint().expect("checkpoint");
                durable.clone_from(&model);
            }
            10..30 => (0..random.u8(1..8)).for_each(|_| _ = fixture.step(allowance)),
            _ => fixture.commit(&mut |edit| model.change(edit, random)),
        }
        let snapshot = fixture.database.snapshot();
        model.check(&snapshot, random);
        reached.nested_merge |= unfinished_merges(&fixture.database) > 1;
        reached.gap |= !snapshot.layout.trees[PLAIN.0].gaps.all().is_empty();
    }
    drop(held);
    fixture.settle(NO_GARBAGE);
    assert_eq!(fixture.database.snapshot().usage().values, model.timed.len() as u64);
    fixture.commit(&mut |edit| {
        model.plain.clone().keys().for_each(|key| model.set(edit, key, None));
        model.expire(edit, model.now);
    });
    fixture.settle(NO_GARBAGE);
    fixture.database.checkpoint().expect("checkpoint");
    assert_eq!(fixture.database.snapshot().usage().stored_bytes, 0, "an empty database keeps tables");
    assert_eq!(fixture.files.names(), ["MANIFEST"]);
}

#[test]
fn every_snapshot_reads_as_the_model_and_all_space_is_freed() {
    let mut reached = Reached::default();
    for (seed, kib) in (0..15).zip([1, 4, 16, 128, 8192].into_iter().cycle()) {
        run(seed, kib << 10, &mut reached);
    }
    assert_eq!(reached, Reached { nested_merge: true, reopened_merge: true, gap: true });
}
