//! Tables whose keys are wrong behind valid checksums.

use super::*;
use crate::builder::Builder;
use crate::layout::{Layout, Run, Tree};
use crate::table::{Descriptor, Table};
use crate::{Access, Error, frame, merge};

const ROWS: u8 = 48;

/// The keys that have no tombstone.
const LIVE: [u8; 2] = [6, 39];

/// A table with these keys, in this order.
fn table(fixture: &Fixture, keys: impl Iterator<Item = u8>) -> Arc<Table> {
    let mut builder = Builder::of_rows(&fixture.database.snapshot().context, SCHEMAS[PLAIN.0]);
    keys.for_each(|key| builder.add(&[key], LIVE.contains(&key).then_some(b"")).expect("add"));
    let [table] = builder.finish(false).expect("finish").try_into().expect("one table");
    table
}

/// For each row and each key but its own, a table with that key in that row.
fn disordered(fixture: &Fixture) -> impl Iterator<Item = Arc<Table>> {
    let changes = (0..ROWS).flat_map(|row| (0..ROWS).map(move |key| (row, key)));
    changes
        .filter(|(row, key)| row != key)
        .map(|(row, key)| table(fixture, (0..ROWS).map(|own| if own == row { key } else { own })))
}

fn problem(table: &Table) -> String {
    match table.verify() {
        Err(Error::Damaged { problem, .. }) => problem,
        other => panic!("{other:?} for {:?}", table.descriptor),
    }
}

#[test]
fn a_scrub_finds_every_key_that_is_out_of_order() {
    for (file_bytes, has_one_block) in [(4 << 10, false), (8 << 20, true)] {
        let fixture = Fixture::new(file_bytes);
        let intact = table(&fixture, 0..ROWS);
        assert_eq!(intact.blocks == 1, has_one_block);
        intact.verify().expect("it is intact");
        disordered(&fixture).for_each(|table| drop(problem(&table)));
        assert_eq!(problem(&table(&fixture, [1, 3, 2, 4].into_iter())), "its keys are out of order");
    }
}

#[test]
fn a_scrub_finds_a_descriptor_an_index_or_a_filter_that_hides_a_key() {
    let fixture = Fixture::new(4 << 10);
    let (context, intact) = (fixture.database.snapshot().context, table(&fixture, 0..ROWS));
    for descriptor in [
        Descriptor { first: vec![1].into(), ..intact.descriptor.clone() },
        Descriptor { last: vec![ROWS - 2].into(), ..intact.descriptor.clone() },
    ] {
        let found = problem(&Table::listed(&context, descriptor));
        assert_eq!(found, "its first or last key differs from the manifest");
    }

    let path = context.path(intact.number);
    let name = path.to_str().expect("paths are text");
    let content = fixture.files.get(name);
    let changed = |start: u32, end: u32, change: &dyn Fn(&mut [u8])| {
        let (seed, place) = (frame::seed(intact.number, start), start as usize..end as usize);
        let mut frame = frame::open(content[place.clone()].to_vec(), seed).expect("it is intact").to_vec();
        change(&mut frame);
        frame::seal(&mut frame, 0, seed);
        fixture.files.set(name, &[&content[..place.start], &frame, &content[place.end..]].concat());
        problem(&intact)
    };
    assert!(intact.index(Access::ONCE).expect("it is intact").blocks() > 1);
    // Each separator has one byte.
    for step in [-1, 1] {
        let move_second = |index: &mut [u8]| index[1] = index[1].wrapping_add_signed(step);
        assert_eq!(changed(intact.index_at, intact.length, &move_second), "its index misses a key");
    }
    assert_eq!(changed(intact.filter_at, intact.index_at, &|page| page.fill(0)), "its filter misses a key");
}

/// A read may come before the scrub. A tombstone inside a gap must not lead it back to the live row after that gap.
#[test]
fn a_scan_over_tombstones_that_are_out_of_order_ends() {
    for table in disordered(&Fixture::new(8 << 20)) {
        for (direction, gap) in
            [(Direction::Ascending, 0..LIVE[0]), (Direction::Descending, LIVE[1] + 1..ROWS)]
        {
            let runs = vec![Run::of(vec![Arc::clone(&table)])];
            let tree = Tree { runs, obsolete_bytes: 0, gaps: Arc::default() };
            tree.gaps.add(vec![gap.start].into()..vec![gap.end].into());
            let mut scan = Scan::new(&tree, ALL, direction);
            assert!((0..ROWS).any(|_| scan.next_row().expect("scan").is_none()), "{direction:?}");
        }
    }
}

#[test]
fn a_merge_of_keys_that_are_out_of_order_ends_or_reports_damage() {
    let (context, mut refused) = (Fixture::new(4 << 10).database.snapshot().context, 0);
    let run = |keys: &mut dyn Iterator<Item = u8>| {
        let mut builder = Builder::of_rows(&context, SCHEMAS[PLAIN.0]);
        keys.for_each(|key| builder.add(&[key], Some(&[key; 130])).expect("add"));
        Run::of(builder.finish(false).expect("finish"))
    };
    for (row, key) in (0..24).flat_map(|row| (0..24).map(move |key| (row, key))) {
        let mut layout = Layout::empty(SCHEMAS.len());
        let older = run(&mut (0..24).map(|own| 2 * if own == row { key } else { own }));
        layout.trees[PLAIN.0].runs = vec![older, run(&mut [1, 21, 47].into_iter())];
        merge::begin(&mut layout.trees[PLAIN.0], 0);
        let end = (0..100).find_map(|_| match merge::step(&context, &mut layout, PLAIN.0, 0) {
            Ok(_) => (layout.trees[PLAIN.0].runs.len() == 1).then_some(Ok(())),
            Err(error) => Some(Err(error)),
        });
        match end {
            Some(Ok(())) => {}
            Some(Err(Error::Damaged { .. })) if row != key => refused += 1,
            other => panic!("{other:?} with key {key} in row {row}"),
        }
    }
    assert!(refused > 0, "no merge went backwards");
}
