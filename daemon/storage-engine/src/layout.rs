//! The tables of which a database consists at one moment. A change makes a new layout, so readers take no locks.
//!
//! The types are generic over the table, because the manifest has the same structure with descriptors.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::block::compare;
use crate::gaps::Gaps;
use crate::options::{Options, Schema};
use crate::table::Table;

/// The engine's own keyspace, which lists the [released values](crate::values).
pub(crate) const GARBAGE: Schema = Schema { has_filter: false, fanout: 8, expiry: None };

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Layout<T = Arc<Table>> {
    /// The caller's keyspaces, and then that of the garbage.
    pub(crate) trees: Vec<Tree<T>>,
    /// The value log, in the order of ordinals.
    pub(crate) segments: Vec<Segment<T>>,
    pub(crate) next_ordinal: u64,
    /// Rows before this time have expired.
    pub(crate) mark: u64,
    /// The caller's description of the content.
    pub(crate) note: Bytes,
}

/// The rows of one keyspace.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Tree<T = Arc<Table>> {
    /// Oldest first. A row shadows those of its key in older runs.
    pub(crate) runs: Vec<Run<T>>,
    /// An estimate of the bytes that a merge of all runs would free, including released values.
    pub(crate) obsolete_bytes: u64,
    #[serde(skip)]
    pub(crate) gaps: Arc<Gaps>,
}

/// Tables with disjoint ranges of keys, in order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Run<T = Arc<Table>> {
    pub(crate) tables: Vec<T>,
    /// Rows before this key do not count, because a merge has consumed them.
    pub(crate) from: Bytes,
    /// The number of runs after this one that are being merged into it.
    pub(crate) inputs: usize,
}

/// A table of values, whose keys are their ordinals in big-endian.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Segment<T = Arc<Table>> {
    pub(crate) table: T,
    /// The number of its released values, and their size as rows.
    pub(crate) released: u32,
    pub(crate) released_bytes: u64,
    /// The size of the rows that list them.
    pub(crate) list_bytes: u64,
}

/// The schema of a tree.
pub(crate) fn schema(options: &Options, tree: usize) -> Schema {
    options.keyspaces.get(tree).copied().unwrap_or(GARBAGE)
}

impl<T> Layout<T> {
    pub(crate) fn empty(keyspaces: usize) -> Self {
        let tree = |_| Tree { runs: Vec::new(), obsolete_bytes: 0, gaps: Arc::default() };
        Self {
            trees: (0..=keyspaces).map(tree).collect(),
            segments: Vec::new(),
            next_ordinal: 0,
            mark: 0,
            note: Bytes::new(),
        }
    }

    pub(crate) fn tables(&self) -> impl Iterator<Item = &T> {
        self.trees.iter().flat_map(Tree::tables).chain(self.segments.iter().map(|segment| &segment.table))
    }

    /// The index of the garbage among the trees.
    pub(crate) const fn garbage(&self) -> usize {
        self.trees.len() - 1
    }

    pub(crate) fn map<U>(&self, convert: impl Fn(&T) -> U) -> Layout<U> {
        let run = |run: &Run<T>| Run {
            tables: run.tables.iter().map(&convert).collect(),
            from: run.from.clone(),
            inputs: run.inputs,
        };
        let tree = |tree: &Tree<T>| Tree {
            runs: tree.runs.iter().map(run).collect(),
            obsolete_bytes: tree.obsolete_bytes,
            gaps: Arc::default(),
        };
        let segment = |&Segment { ref table, released, released_bytes, list_bytes }| Segment {
            table: convert(table),
            released,
            released_bytes,
            list_bytes,
        };
        Layout {
            trees: self.trees.iter().map(tree).collect(),
            segments: self.segments.iter().map(segment).collect(),
            next_ordinal: self.next_ordinal,
            mark: self.mark,
            note: self.note.clone(),
        }
    }
}

impl Layout {
    /// The index of the only segment that can have a value.
    pub(crate) fn segment_of(&self, ordinal: u64) -> Option<usize> {
        let key = ordinal.to_be_bytes();
        let index = self.segments.partition_point(|segment| compare(&segment.table.last, &key).is_lt());
        compare(&self.segments.get(index)?.table.first, &key).is_le().then_some(index)
    }
}

impl<T> Tree<T> {
    pub(crate) fn tables(&self) -> impl Iterator<Item = &T> {
        self.runs.iter().flat_map(|run| &run.tables)
    }
}

impl Run {
    pub(crate) const fn of(tables: Vec<Arc<Table>>) -> Self {
        Self { tables, from: Bytes::new(), inputs: 0 }
    }

    pub(crate) fn row_bytes(&self) -> u64 {
        self.tables.iter().map(|table| table.row_bytes).sum()
    }

    /// The tables that end at this key or after it.
    pub(crate) fn tables_from(&self, key: &[u8]) -> &[Arc<Table>] {
        &self.tables[self.tables.partition_point(|table| compare(&table.last, key).is_lt())..]
    }

    /// The only table that can have a key.
    pub(crate) fn table_of(&self, key: &[u8]) -> Option<&Table> {
        let table = self.tables_from(key).first()?;
        (compare(&table.first, key).is_le() && compare(&self.from, key).is_le()).then_some(table)
    }
}

impl Segment {
    pub(crate) const fn of(table: Arc<Table>) -> Self {
        Self { table, released: 0, released_bytes: 0, list_bytes: 0 }
    }

    /// The size of its live values as rows.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.table.row_bytes.saturating_sub(self.released_bytes)
    }

    /// The bytes of its file that cleaning would free, if all values compress alike.
    pub(crate) fn garbage_bytes(&self) -> u64 {
        u64::from(self.table.length) * (self.table.row_bytes - self.live_bytes()) / self.table.row_bytes
    }
}
