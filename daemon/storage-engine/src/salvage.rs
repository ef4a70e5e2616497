//! Reads around the damaged blocks of a keyspace, for an offline recovery.

use std::iter::Peekable;

use bytes::Bytes;

use crate::block::Block;
use crate::error::Result;
use crate::filter::Fingerprint;
use crate::layout::Run;
use crate::options::{Address, Keyspace};
use crate::scan::{Interval, successor};
use crate::snapshot::Snapshot;
use crate::table::{Access, Table};

/// A frame counts as lost after this many reads have failed.
const MAX_READS: usize = 3;

/// The readable part of a keyspace.
#[derive(Debug)]
pub struct Salvage<'a> {
    snapshot: &'a Snapshot,
    runs: &'a [Run],
    holes: Vec<Hole<'a>>,
}

/// A block that cannot be read, or a whole table if that is so of its index.
#[derive(Debug)]
struct Hole<'a> {
    run: usize,
    table: &'a Table,
    block: Option<usize>,
    /// Its keys are at least the first, and below the second.
    keys: (Bytes, Bytes),
}

/// A key, and its value unless it is deleted.
type Row = (Bytes, Option<Bytes>);

type Rows<'a> = Box<dyn Iterator<Item = Result<Row>> + 'a>;

impl<'a> Salvage<'a> {
    /// Reads all blocks of a keyspace, to find those that are lost.
    #[must_use]
    pub fn new(snapshot: &'a Snapshot, keyspace: Keyspace) -> Self {
        let (runs, mut holes) = (&snapshot.layout.trees[keyspace.0].runs, Vec::new());
        for (number, run) in runs.iter().enumerate() {
            for table in &run.tables {
                let mut add = |block, from: Bytes, to: Bytes| {
                    let keys = (from.max(table.first.clone()).max(run.from.clone()), to);
                    holes.push(Hole { run: number, table, block, keys });
                };
                let Ok(index) = retry(|| table.index(Access::ONCE)) else {
                    add(None, Bytes::new(), successor(&table.last));
                    continue;
                };
                let start = |block| Bytes::copy_from_slice(index.separator(block));
                for block in 0..index.blocks() {
                    if retry(|| table.block(&index, block, Access::ONCE)).is_err() {
                        let end = if block + 1 < index.blocks() {
                            start(block + 1)
                        } else {
                            successor(&table.last)
                        };
                        add(Some(block), start(block), end);
                    }
                }
            }
        }
        Self { snapshot, runs, holes }
    }

    /// The intervals in which rows are lost. They may overlap.
    pub fn holes(&self) -> impl Iterator<Item = &(Bytes, Bytes)> {
        self.holes.iter().map(|hole| &hole.keys).filter(|(from, to)| from < to)
    }

    /// Whether a lost block may have a row of this key.
    #[must_use]
    pub fn may_be_lost(&self, key: &[u8]) -> bool {
        self.may_be_lost_in(0, key)
    }

    /// The keys of an interval in order, each with its newest readable row, and whether no lost block can have a newer one.
    pub fn rows(&self, interval: &Interval) -> impl Iterator<Item = Result<(Bytes, Bytes, bool)>> {
        let mut runs: Vec<Peekable<Rows>> =
            self.runs.iter().map(|run| self.rows_of(run, interval.clone()).peekable()).collect();
        std::iter::from_fn(move || {
            loop {
                // An error sorts before all keys, and a newer run before an older one.
                let heads = runs.iter_mut().enumerate().rev();
                let heads = heads.filter_map(|(run, rows)| {
                    Some((run, rows.peek()?.as_ref().ok().map(|row| row.0.clone())))
                });
                let (newest, _) = heads.min_by(|one, other| one.1.cmp(&other.1))?;
                let (key, value) = match runs[newest].next()? {
                    Ok(row) => row,
                    Err(error) => return Some(Err(error)),
                };
                for rows in &mut runs {
                    rows.next_if(|row| row.as_ref().is_ok_and(|row| row.0 == key));
                }
                if let Some(value) = value {
                    let is_newest = !self.may_be_lost_in(newest + 1, &key);
                    return Some(Ok((key, value, is_newest)));
                }
            }
        })
    }

    /// A value of the value log.
    pub fn value(&self, address: Address) -> Result<Bytes> {
        retry(|| self.snapshot.value(address, Access::CACHED))
    }

    fn may_be_lost_in(&self, first_run: usize, key: &[u8]) -> bool {
        self.holes.iter().any(|Hole { run, table, keys: (from, to), .. }| {
            *run >= first_run
                && (&from[..]..&to[..]).contains(&key)
                && table.may_contain(Fingerprint::of(key), Access::CACHED).unwrap_or(true)
        })
    }

    fn is_lost(&self, table: &Table, block: Option<usize>) -> bool {
        self.holes.iter().any(|hole| hole.table.number == table.number && hole.block == block)
    }

    fn rows_of<'s>(&'s self, run: &'s Run, (from, to): Interval) -> Rows<'s> {
        let from = from.max(run.from.clone());
        let (tables, start) = (run.tables_from(&from).iter(), from.clone());
        let blocks = tables
            .filter(|table| !self.is_lost(table, None))
            .flat_map(move |table| self.blocks(table, &start));
        let rows = blocks.flat_map(|block| match block {
            Ok(block) => {
                let row =
                    |row| Ok(([block.prefix(), block.suffix(row)].concat().into(), block.owned_value(row)));
                (0..block.rows()).map(row).collect()
            }
            Err(error) => vec![Err(error)],
        });
        let rows = rows.skip_while(move |row: &Result<Row>| row.as_ref().is_ok_and(|row| row.0 < from));
        Box::new(rows.take_while(move |row| !matches!((row, &to), (Ok((key, _)), Some(to)) if key >= to)))
    }

    fn blocks<'s>(&'s self, table: &'s Table, from: &[u8]) -> Box<dyn Iterator<Item = Result<Block>> + 's> {
        match retry(|| table.index(Access::ONCE)) {
            Ok(index) => {
                let numbers =
                    (index.find(from)..index.blocks()).filter(|&block| !self.is_lost(table, Some(block)));
                Box::new(numbers.map(move |block| retry(|| table.block(&index, block, Access::ONCE))))
            }
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }
}

fn retry<T>(read: impl Fn() -> Result<T>) -> Result<T> {
    (1..MAX_READS).fold(read(), |result, _| result.or_else(|_| read()))
}
