use std::fs;
use std::path::Path;

use kvd_data_dir::{DataDir, Membership};
use kvd_state::Options;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::mutation::{Body, Entry, KeyMeta, Mutation};
use quorumkv_protocol::{ClusterId, EntryId, Epoch, NodeId};

use super::*;

const KEYS: usize = 2000;

fn key(number: usize) -> Bytes {
    format!("key{number:04}").into()
}

/// A value for the value log that does not compress.
fn value(number: usize) -> Bytes {
    let mut state = number as u64 + 1;
    let mut next = || {
        state = state.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        state.to_le_bytes()
    };
    (0..16).flat_map(|_| next()).collect()
}

/// A node without a log, whose state has all keys and then `later` entries that change nothing. One bit is flipped at
/// this share of its table of rows, and of its table of values.
fn survivor(path: &Path, later: u64, rows_at: Option<usize>, values_at: Option<usize>) -> Survivor {
    let mut data_dir = DataDir::open(path).unwrap();
    let members = vec![Member { node: data_dir.identity().node, address: "n:1".to_owned() }];
    data_dir
        .join(Membership { cluster: ClusterId::new(1), configuration: Configuration::first(members) })
        .unwrap();
    let state = State::open(&data_dir.state(), Options::default()).unwrap();
    let entry = |index, effects| Entry {
        id: EntryId::new(Epoch::new(1, NodeId::new(1)), LogIndex::new(index)),
        body: Body::Write(Mutation { effects, ..Mutation::default() }).into(),
    };
    let put = |number| Effect::Put { key: key(number), value: value(number), meta: KeyMeta::default() };
    state.apply(&[entry(1, (0..KEYS).map(put).collect())]).unwrap();
    (0..later).for_each(|index| state.apply(&[entry(2 + index, std::iter::empty().collect())]).unwrap());
    state.persist().unwrap();
    drop((state, data_dir));
    damage(path, rows_at, values_at);
    Survivor::open(path, path).unwrap()
}

fn damage(path: &Path, rows_at: Option<usize>, values_at: Option<usize>) {
    let files = fs::read_dir(path.join("state/state-1")).unwrap().map(|file| file.unwrap().path());
    let mut tables: Vec<_> = files.filter(|file| file.extension().is_some_and(|it| it == "table")).collect();
    tables.sort_by_key(|table| table.metadata().unwrap().len());
    assert_eq!(tables.len(), 2);
    for (table, percent) in tables.iter().zip([rows_at, values_at]) {
        let mut bytes = fs::read(table).unwrap();
        if let Some(at) = percent.map(|percent| bytes.len() * percent / 100) {
            bytes[at] ^= 1;
        }
        fs::write(table, bytes).unwrap();
    }
}

/// Recovers from the first survivor, checks that exactly the listed keys are missing, and returns their number.
fn recover(survivors: &[Survivor]) -> usize {
    let (salvage, to) = (Salvage::plan(&survivors[0], survivors).unwrap(), tempfile::tempdir().unwrap());
    let state = State::open(to.path(), Options::default()).unwrap();
    salvage.copy(&survivors[0], &state).unwrap();
    let is_missing = |&number: &usize| {
        let (found, key) = (state.get(&key(number)).unwrap(), key(number));
        let is_listed = salvage.keys.contains_key(&key)
            || salvage.ranges.iter().any(|(from, to)| (from..to).contains(&&key));
        assert_eq!(found.map(|record| record.value), (!is_listed).then(|| value(number)), "{key:?}");
        is_listed
    };
    let missing = (0..KEYS).filter(is_missing).count();
    assert_eq!(salvage.is_complete(), missing == 0);
    missing
}

#[test]
fn a_bad_block_costs_only_its_keys_and_another_state_supplies_them() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let survivors = [(0, 10, 50), (1, 70, 20), (2, 10, 90)]
        .map(|(dir, rows, values)| survivor(dirs[dir].path(), 0, Some(rows), Some(values)));
    assert!((1..KEYS / 3).contains(&recover(&survivors[..1])));
    assert_eq!(recover(&survivors), 0);
}

#[test]
fn without_the_entries_in_between_another_state_supplies_only_values_of_the_same_write() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut pair = [survivor(dirs[0].path(), 1, None, Some(50)), survivor(dirs[1].path(), 0, None, None)];
    assert_eq!(recover(&pair), 0);
    pair[0] = survivor(dirs[2].path(), 1, Some(10), None);
    assert!(recover(&pair) > 0);
}

#[test]
fn a_state_with_an_empty_mark_is_not_trusted_but_can_be_salvaged() {
    let dir = tempfile::tempdir().unwrap();
    assert!(survivor(dir.path(), 0, Some(10), None).is_trusted);
    fs::write(dir.path().join("state/state-1.damaged"), "").unwrap();
    let marked = Survivor::open(dir.path(), dir.path()).unwrap();
    assert!(marked.has_bad_blocks && marked.check_trusted().is_err());
    assert!((1..KEYS / 3).contains(&recover(&[marked])));
}

#[test]
fn a_block_that_fails_after_the_plan_fails_the_copy() {
    let (dir, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let best = survivor(dir.path(), 0, Some(10), None);
    let salvage = Salvage::plan(&best, &[]).unwrap();
    damage(dir.path(), Some(70), None);
    let state = State::open(to.path(), Options::default()).unwrap();
    assert!(salvage.copy(&best, &state).is_err());
}

#[test]
fn the_mark_of_a_state_counts_for_its_substitute() {
    let (dir, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    drop(survivor(dir.path(), 0, None, None));
    let is_trusted = || Survivor::substitute(dir.path(), scratch.path(), &[]).unwrap().is_trusted;
    assert!(is_trusted());
    fs::write(dir.path().join("state/state-1.damaged"), "").unwrap();
    assert!(!is_trusted());
}
