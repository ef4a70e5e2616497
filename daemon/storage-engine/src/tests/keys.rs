//! Tables whose keys are wrong behind valid checksums.

use std::collections::BTreeSet;
use std::ops::Range;

use super::*;
use crate::builder::Builder;
use crate::layout::{Layout, Run, Tree};
use crate::table::{Descriptor, Table};
use crate::{Access, Error, frame, merge};

const ROWS: u8 = 48;

/// The keys that have no tombstone.
const LIVE: [u8; 2] = [6, 39];

/// Tables with these keys of one byte. `value` gives the length of each value, or a tombstone.
fn run(fixture: &Fixture, keys: impl IntoIterator<Item = u8>, value: fn(u8) -> Option<usize>) -> Result<Run> {
    let mut builder = Builder::of_rows(&fixture.database.snapshot().context, SCHEMAS[PLAIN.0]);
    for key in keys {
        builder.add(&[key], value(key).map(|length| vec![key; length]).as_deref())?;
    }
    builder.finish(false).map(Run::of)
}

/// One table, mostly of tombstones.
fn table(fixture: &Fixture) -> Run {
    let run = run(fixture, 0..ROWS, |key| LIVE.contains(&key).then_some(0)).expect("they are in order");
    assert_eq!(run.tables.len(), 1);
    run
}

/// Changes a frame, and repairs its checksum.
fn change(fixture: &Fixture, table: &Table, place: Range<u32>, change: impl FnOnce(&mut [u8])) {
    let context = fixture.database.snapshot().context;
    let path = context.path(table.number);
    let name = path.to_str().expect("paths are text");
    let (mut content, seed) = (fixture.files.get(name), frame::seed(table.number, place.start));
    let place = place.start as usize..place.end as usize;
    let mut frame = frame::open(content[place.clone()].to_vec(), seed).expect("it is intact").to_vec();
    change(&mut frame);
    frame::seal(&mut frame, 0, seed);
    content[place].copy_from_slice(&frame);
    fixture.files.set(name, &content);
    context.open_files.remove(&table.number);
}

fn with_key(fixture: &Fixture, run: Run, old: u8, new: u8) -> Run {
    let table = run.table_of(&[old]).expect("it has the key");
    let index = table.index(Access::ONCE).expect("it is intact");
    change(fixture, table, index.frame(index.find(&[old])), |block| {
        let keys_at = frame::u32_at(block, block.len() - 12);
        *block[keys_at..].iter_mut().find(|key| **key == old).expect("it has the key") = new;
    });
    run
}

/// Each row with the key of each other row.
fn mistakes() -> impl Iterator<Item = (u8, u8)> {
    (0..ROWS).flat_map(|row| (0..ROWS).map(move |key| (row, key))).filter(|(row, key)| row != key)
}

fn problem(table: &Table) -> String {
    match table.verify() {
        Err(Error::Damaged { problem, .. }) => problem,
        other => panic!("{other:?} for {:?}", table.descriptor),
    }
}

#[test]
fn keys_that_are_out_of_order_are_not_written() {
    let fixture = Fixture::new(4 << 10);
    for (row, key) in mistakes().filter(|(row, key)| row.abs_diff(*key) < 3) {
        let written = run(&fixture, (0..ROWS).map(|own| if own == row { key } else { own }), |_| Some(60));
        assert!(matches!(written, Err(Error::Damaged { .. })), "key {key} in row {row}");
    }
    assert_eq!(fixture.files.names(), [""; 0]);
}

#[test]
fn a_scrub_finds_every_key_that_is_out_of_order() {
    for (file_bytes, has_one_block) in [(4 << 10, false), (8 << 20, true)] {
        let fixture = Fixture::new(file_bytes);
        let intact = table(&fixture).tables.remove(0);
        assert_eq!(intact.blocks == 1, has_one_block);
        intact.verify().expect("it is intact");
        let found = |(row, key)| problem(&with_key(&fixture, table(&fixture), row, key).tables[0]);
        assert!(mistakes().all(|mistake| !found(mistake).contains("checksum")));
        assert_eq!(found((2, 1)), "its keys are out of order");
    }
}

#[test]
fn a_scrub_finds_a_descriptor_an_index_or_a_filter_that_hides_a_key() {
    let fixture = Fixture::new(4 << 10);
    let intact = table(&fixture).tables.remove(0);
    for descriptor in [
        Descriptor { first: vec![1].into(), ..intact.descriptor.clone() },
        Descriptor { last: vec![ROWS - 2].into(), ..intact.descriptor.clone() },
    ] {
        let found = problem(&Table::listed(&fixture.database.snapshot().context, descriptor));
        assert_eq!(found, "its first or last key differs from the manifest");
    }
    for step in [-1, 1] {
        let table = table(&fixture).tables.remove(0);
        // Each separator has one byte.
        let move_second = |index: &mut [u8]| index[1] = index[1].wrapping_add_signed(step);
        change(&fixture, &table, table.index_at..table.length, move_second);
        assert_eq!(problem(&table), "its index misses a key");
    }
    change(&fixture, &intact, intact.filter_at..intact.index_at, |page| page.fill(0));
    assert_eq!(problem(&intact), "its filter misses a key");
}

/// A read may come before the scrub. A tombstone inside a gap must not lead it back to the live row after that gap.
#[test]
fn a_scan_over_tombstones_that_are_out_of_order_ends() {
    let fixture = Fixture::new(8 << 20);
    for (row, key) in mistakes() {
        for (direction, gap) in
            [(Direction::Ascending, 0..LIVE[0]), (Direction::Descending, LIVE[1] + 1..ROWS)]
        {
            let runs = vec![with_key(&fixture, table(&fixture), row, key)];
            let tree = Tree { runs, obsolete_bytes: 0, gaps: Arc::default() };
            tree.gaps.add(vec![gap.start].into()..vec![gap.end].into());
            let mut scan = Scan::new(&tree, ALL, direction);
            assert!((0..ROWS).any(|_| scan.next_row().expect("scan").is_none()), "{direction:?}");
        }
    }
}

/// The damage is either reported, or kept for the scrub in a table that the merge has not read.
#[test]
fn a_merge_of_keys_that_are_out_of_order_ends_and_drops_no_row() {
    let (fixture, mut outcomes) = (Fixture::new(4 << 10), BTreeSet::new());
    let context = fixture.database.snapshot().context;
    for (row, key) in mistakes() {
        let older = run(&fixture, (0..ROWS).map(|row| 2 * row), |_| Some(40)).expect("they are in order");
        let newer = run(&fixture, [1, 11, 21, 29, 35, 41], |_| Some(40)).expect("they are in order");
        let mut layout = Layout::empty(SCHEMAS.len());
        layout.trees[PLAIN.0].runs = vec![with_key(&fixture, older, 2 * row, 2 * key), newer];
        merge::begin(&mut layout.trees[PLAIN.0], 0);
        let end = (0..100).find_map(|_| match merge::step(&context, &mut layout, PLAIN.0, 0) {
            Ok(_) => (layout.trees[PLAIN.0].runs.len() == 1).then_some(Ok(())),
            Err(error) => Some(Err(error)),
        });
        outcomes.insert(match end {
            Some(Err(Error::Damaged { .. })) => "reported",
            Some(Ok(())) => {
                let rows: u32 = layout.tables().map(|table| table.rows).sum();
                assert_eq!(rows, u32::from(ROWS) + 6, "key {key} in row {row}");
                assert!(layout.tables().any(|table| table.verify().is_err()), "key {key} in row {row}");
                "kept"
            }
            other => panic!("{other:?} with key {key} in row {row}"),
        });
    }
    assert_eq!(outcomes, ["kept", "reported"].into());
}
