//! What writes, lookups and scans cost, in bytes, files and steps.

use super::*;
use crate::Access;
use crate::filter::Fingerprint;

#[test]
fn merges_rewrite_no_keys_that_arrive_in_order() {
    let fixture = Fixture::new(64 << 10);
    for batch in 0..100_u32 {
        let keys = batch * 300..(batch + 1) * 300;
        fixture
            .commit(&mut |edit| keys.clone().for_each(|key| edit.put(PLAIN, &key.to_be_bytes(), &[1; 30])));
        fixture.settle(HALF_GARBAGE);
    }
    let snapshot = fixture.database.snapshot();
    assert_eq!(fixture.database.backlog().written_bytes, snapshot.usage().stored_bytes);
    assert!(snapshot.usage().runs <= 8, "{:?}", snapshot.usage());
    assert_eq!(rows(&mut snapshot.scan(PLAIN, ALL, Direction::Ascending)).expect("scan").len(), 30_000);
}

#[test]
fn filters_pass_all_keys_and_about_one_absent_key_in_a_hundred() {
    for (keys, pages) in [(1000_u32, 1), (3300, 2), (100_000, 31)] {
        let fixture = Fixture::new(8 << 20);
        fixture.commit(&mut |edit| (0..keys).for_each(|key| edit.put(PLAIN, &key.to_be_bytes(), &[])));
        let snapshot = fixture.database.snapshot();
        let table = snapshot.layout.tables().next().expect("a table");
        let passes =
            |key: u32| table.may_contain(Fingerprint::of(&key.to_be_bytes()), Access::CACHED).expect("read");
        assert_eq!(table.filter_pages, pages);
        assert!((0..keys).all(passes));
        let passed = (keys..keys + 50_000).filter(|&key| passes(key)).count();
        assert!(passed < 650, "{passed} of 50,000 pass a filter of {keys} keys");
    }
}

#[test]
fn a_trickle_of_writes_leaves_few_runs_few_files_and_a_small_manifest() {
    let (fixture, random) = (Fixture::new(8 << 20), &mut Rng::with_seed(1));
    for now in 0..10_000_u64 {
        fixture.commit(&mut |edit| {
            put_value(edit, PLAIN, &noise(random, 16), &noise(random, 256));
            edit.put(TIMED, &now.to_be_bytes(), b"key");
        });
        fixture.settle(HALF_GARBAGE);
        fixture.database.checkpoint().expect("checkpoint");
        let (runs, files) = (fixture.database.snapshot().usage().runs, fixture.files.names().len());
        let manifest = fixture.database.backlog().manifest_bytes;
        assert!(runs <= 12 && files <= 40 && manifest <= 20 << 10, "{now}: {runs}, {files}, {manifest}");
    }
}

#[test]
fn random_overwrites_take_a_bounded_multiple_of_their_size_in_writes_and_space() {
    const KEYS: usize = 20_000;
    const PUT_BYTES: u64 = 8 + 256;
    let (fixture, random) = (Fixture::new(128 << 10), &mut Rng::with_seed(1));
    let (mut addresses, mut written, mut peak) = (vec![None; KEYS], 0, 0);
    for _ in 0..300 {
        fixture.commit(&mut |edit| {
            for _ in 0..450 {
                let number = random.usize(..KEYS);
                let key = (number as u64).to_be_bytes();
                if let Some(old) =
                    addresses[number].replace(put_value(edit, PLAIN, &key, &noise(random, 256)))
                {
                    edit.release(old);
                    edit.count_replaced(PLAIN, &key, 12);
                }
                written += PUT_BYTES;
            }
        });
        fixture.settle(HALF_GARBAGE);
        peak = peak.max(fixture.database.snapshot().usage().stored_bytes);
    }
    let writes = fixture.database.backlog().written_bytes * 100 / written;
    let space = peak * 100 / (KEYS as u64 * PUT_BYTES);
    println!("writes: {writes}%, space: {space}%");
    assert!(writes <= 200 && space <= 200);
    assert_eq!(fixture.database.snapshot().usage().values, addresses.iter().flatten().count() as u64);
}

#[test]
fn only_one_scan_walks_through_the_deleted_head_of_a_queue() {
    for (direction, flip) in [(Direction::Ascending, 0), (Direction::Descending, u32::MAX)] {
        let (fixture, key) = (Fixture::new(64 << 10), |number: u32| (number ^ flip).to_be_bytes());
        fixture.commit(&mut |edit| (0..=5000).for_each(|number| edit.put(PLAIN, &key(number), &[])));
        for head in (100..=5000).step_by(100) {
            fixture
                .commit(&mut |edit| (head - 100..head).for_each(|number| edit.delete(PLAIN, &key(number))));
            let snapshot = fixture.database.snapshot();
            let mut scan = snapshot.scan(PLAIN, ALL, direction);
            assert_eq!(scan.next_row().expect("scan").expect("a row").0, key(head));
            assert!((100..=132).contains(&scan.tombstones()), "{} steps to {head}", scan.tombstones());
        }
    }
}
