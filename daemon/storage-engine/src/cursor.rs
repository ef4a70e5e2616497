//! Steps through the rows of one run, and of several runs at once. Tombstones are rows here.

use std::cmp::Ordering;
use std::sync::Arc;

use crate::block::{Block, compare, row_bytes};
use crate::error::Result;
use crate::index::Index;
use crate::layout::Run;
use crate::table::{Access, Table};

/// The order of a scan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// From the lowest key.
    Ascending,
    /// From the highest key.
    Descending,
}

/// How cursors read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Walk {
    pub(crate) direction: Direction,
    pub(crate) access: Access,
    /// Tables whose rows are all before this time are skipped.
    pub(crate) since: u64,
    /// Whether each block gets a [check of its keys](Table::check_order).
    pub(crate) checks_keys: bool,
}

impl Walk {
    /// The walk of a merge.
    pub(crate) const ALL: Self =
        Self { direction: Direction::Ascending, access: Access::ONCE, since: 0, checks_keys: true };

    /// The position at which a sequence is entered.
    const fn first(self, count: usize) -> usize {
        match self.direction {
            Direction::Ascending => 0,
            Direction::Descending => count - 1,
        }
    }

    fn next(self, position: usize, count: usize) -> Option<usize> {
        match self.direction {
            Direction::Ascending => Some(position + 1).filter(|&next| next < count),
            Direction::Descending => position.checked_sub(1),
        }
    }

    fn take_table<'a>(self, tables: &mut &'a [Arc<Table>]) -> Option<&'a Table> {
        let mut tables = std::iter::from_fn(|| match self.direction {
            Direction::Ascending => tables.split_off_first(),
            Direction::Descending => tables.split_off_last(),
        });
        tables.find(|table| table.times.is_none_or(|(_, latest)| latest >= self.since)).map(Arc::as_ref)
    }

    fn block(self, table: &Table, index: &Index, number: usize) -> Result<Block> {
        let block = table.block(index, number, self.access)?;
        if self.checks_keys {
            table.check_order(index, number, &block)?;
        }
        Ok(block)
    }
}

/// A row of one run.
#[derive(Debug)]
struct RunCursor<'a> {
    walk: Walk,
    /// See [`Run::from`].
    floor: &'a [u8],
    /// The tables that are still to come.
    rest: &'a [Arc<Table>],
    table: &'a Table,
    index: Index,
    block_number: usize,
    block: Block,
    row: usize,
    key: Vec<u8>,
}

impl<'a> RunCursor<'a> {
    /// The first row of a walk through an interval. It may be beyond the interval's far end.
    fn seek(run: &'a Run, from: &[u8], to: Option<&[u8]>, walk: Walk) -> Result<Option<Self>> {
        let from = from.max(&run.from);
        let rest = run.tables_from(from);
        let mut rest = &rest[..rest.partition_point(|table| to.is_none_or(|to| *table.first < *to))];
        let Some(table) = walk.take_table(&mut rest) else { return Ok(None) };
        let start = if walk.direction == Direction::Ascending { Some(from) } else { to };
        let index = table.index(walk.access)?;
        let block_number = start.map_or(index.blocks() - 1, |start| index.find(start));
        let block = walk.block(table, &index, block_number)?;
        let before = start.map_or(block.rows(), |start| block.search(start).unwrap_or_else(|before| before));
        let row = match walk.direction {
            Direction::Ascending => Some(before).filter(|&row| row < block.rows()),
            Direction::Descending => before.checked_sub(1),
        };
        let key = block.prefix().to_vec();
        let mut cursor =
            Self { walk, floor: &run.from, rest, table, index, block_number, block, row: 0, key };
        Ok(cursor.go_to(row)?.then_some(cursor))
    }

    /// Returns `false` at the end.
    fn advance(&mut self) -> Result<bool> {
        self.go_to(self.walk.next(self.row, self.block.rows()))
    }

    /// Goes to a row of this block, or else into the next block.
    fn go_to(&mut self, row: Option<usize>) -> Result<bool> {
        self.row = match row {
            Some(row) => row,
            None if self.next_block()? => self.walk.first(self.block.rows()),
            None => return Ok(false),
        };
        self.key.truncate(self.block.prefix().len());
        self.key.extend_from_slice(self.block.suffix(self.row));
        Ok(self.walk.direction == Direction::Ascending || *self.key >= *self.floor)
    }

    fn next_block(&mut self) -> Result<bool> {
        if let Some(next) = self.walk.next(self.block_number, self.index.blocks()) {
            self.block_number = next;
        } else {
            let Some(table) = self.walk.take_table(&mut self.rest) else { return Ok(false) };
            (self.table, self.index) = (table, table.index(self.walk.access)?);
            self.block_number = self.walk.first(self.index.blocks());
        }
        self.block = self.walk.block(self.table, &self.index, self.block_number)?;
        self.block.prefix().clone_into(&mut self.key);
        Ok(true)
    }

    fn row(&self) -> (&[u8], Option<&[u8]>) {
        (&self.key, self.block.value(self.row))
    }
}

/// The newest row of one key in several runs. It must be dropped after an error.
#[derive(Debug)]
pub(crate) struct Cursor<'a> {
    direction: Direction,
    /// Newest first.
    runs: Vec<RunCursor<'a>>,
    /// The runs that have rows left, by key and then by age.
    queue: Vec<usize>,
    /// The size of the older rows that were passed.
    pub(crate) shadowed_bytes: u64,
}

impl<'a> Cursor<'a> {
    /// The first key of a walk through an interval. The caller stops at the interval's far end.
    pub(crate) fn seek(runs: &'a [Run], from: &[u8], to: Option<&[u8]>, walk: Walk) -> Result<Self> {
        let runs = runs.iter().rev().filter_map(|run| RunCursor::seek(run, from, to, walk).transpose());
        let runs = runs.collect::<Result<Vec<_>>>()?;
        let mut cursor =
            Self { direction: walk.direction, queue: (0..runs.len()).collect(), runs, shadowed_bytes: 0 };
        (0..cursor.queue.len()).rev().for_each(|position| cursor.sift(position));
        Ok(cursor)
    }

    /// The key with its value, which is `None` for a tombstone.
    pub(crate) fn row(&self) -> Option<(&[u8], Option<&[u8]>)> {
        self.queue.first().map(|&run| self.runs[run].row())
    }

    /// Goes to the next key. There must be a [row](Self::row).
    pub(crate) fn advance(&mut self) -> Result<()> {
        while let [newest, older, ..] = self.queue[..]
            && compare(&self.runs[newest].key, &self.runs[older].key).is_eq()
        {
            let (key, value) = self.runs[older].row();
            self.shadowed_bytes += row_bytes(key, value);
            self.advance_run(1)?;
        }
        self.advance_run(0)
    }

    fn advance_run(&mut self, position: usize) -> Result<()> {
        if self.runs[self.queue[position]].advance()? {
            self.sift(position);
        } else {
            self.queue.remove(position);
        }
        Ok(())
    }

    /// Moves a run back to its place in the queue. There are few runs, and the largest mostly stays in front.
    fn sift(&mut self, mut position: usize) {
        while let [one, next, ..] = self.queue[position..]
            && self.order(one, next).is_gt()
        {
            self.queue.swap(position, position + 1);
            position += 1;
        }
    }

    fn order(&self, one: usize, other: usize) -> Ordering {
        let keys = compare(&self.runs[one].key, &self.runs[other].key);
        (if self.direction == Direction::Ascending { keys } else { keys.reverse() }).then(one.cmp(&other))
    }
}
