//! The order of maintenance tasks, and the space that they ask for.

use super::*;
use crate::maintenance::{Task, plan};

const FILE_BYTES: u64 = 64 << 10;

/// Adds three runs whose keys interleave, which makes a merge due.
fn add_runs(fixture: &Fixture, rows: u32) {
    let random = &mut Rng::with_seed(1);
    for run in 0..3 {
        fixture.commit(&mut |edit| {
            (0..rows).for_each(|row| edit.put(PLAIN, &(3 * row + run).to_be_bytes(), &noise(random, 30)));
        });
    }
}

/// Adds a segment that is half garbage, which makes a cleaning due.
fn add_garbage(fixture: &Fixture) {
    let random = &mut Rng::with_seed(2);
    fixture.commit(&mut |edit| {
        let [released, _] = [(); 2].map(|()| edit.append(&noise(random, 10_000)).expect("append"));
        edit.release(released);
    });
}

fn tasks(fixture: &Fixture) -> Vec<Task> {
    plan(&fixture.database.snapshot().layout, &fixture.options, NO_GARBAGE)
}

fn stored_bytes(fixture: &Fixture) -> u64 {
    fixture.database.snapshot().usage().stored_bytes
}

#[test]
fn cleaning_follows_a_short_merge_and_precedes_a_long_one() {
    let [short, long] = [100, 3000].map(|rows| {
        let fixture = Fixture::new(FILE_BYTES);
        add_runs(&fixture, rows);
        add_garbage(&fixture);
        tasks(&fixture)
    });
    assert!(matches!(short[..], [Task::Merge { .. }, Task::Clean(_)]), "{short:?}");
    assert!(matches!(long[..], [Task::Clean(_), Task::Merge { .. }]), "{long:?}");
}

#[test]
fn cleaning_follows_a_long_merge_that_releases_expired_values() {
    let (fixture, random) = (Fixture::new(FILE_BYTES), &mut Rng::with_seed(1));
    add_garbage(&fixture);
    fixture.commit(&mut |edit| {
        for now in 0..10_000_u64 {
            put_value(edit, TIMED, &now.to_be_bytes(), &noise(random, 50));
        }
        edit.expire_before(5000);
    });
    let tasks = tasks(&fixture);
    assert!(
        matches!(tasks[..], [Task::Merge { tree, run: 0 }, Task::Clean(_)] if tree == TIMED.0),
        "{tasks:?}"
    );
}

#[test]
fn a_merge_asks_for_all_its_growth_before_it_begins() {
    let fixture = Fixture::new(FILE_BYTES);
    add_runs(&fixture, 3000);
    let (before, mut requests, mut peak) = (stored_bytes(&fixture), Vec::new(), 0);
    let mut has_space = |bytes| {
        requests.push(bytes);
        true
    };
    while fixture.database.maintain(HALF_GARBAGE, &mut has_space).expect("maintain") != Step::Done {
        peak = peak.max(stored_bytes(&fixture));
    }
    let (growth, table) = (peak - before, fixture.options.row_file_bytes());
    assert!(table < growth && growth <= requests[0], "it grew by {growth} after asking for {requests:?}");
    assert!(requests[0] < before / 4, "{requests:?} of {before}");
    assert!(requests[1..].iter().all(|&bytes| bytes <= table), "{requests:?}");
}

#[test]
fn a_task_that_does_not_fit_does_not_block_a_smaller_one() {
    let fixture = Fixture::new(FILE_BYTES);
    add_runs(&fixture, 300);
    add_garbage(&fixture);
    assert!(matches!(tasks(&fixture)[0], Task::Merge { .. }));
    while fixture.database.maintain(NO_GARBAGE, &mut |bytes| bytes < 12_000).expect("maintain")
        != Step::NoSpace
    {
        assert!(!tasks(&fixture).is_empty(), "the merge has run without space");
    }
    let usage = fixture.database.snapshot().usage();
    assert_eq!((usage.garbage_bytes, usage.runs), (0, 3));
}
