//! Gathers the rows of one keyspace in any order, and adds them to its tree as a run.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_mutants::mutant;

use crate::block::compare;
use crate::builder::Builder;
use crate::context::Context;
use crate::error::Result;
use crate::gaps::Gaps;
use crate::layout::{Run, Tree};
use crate::options::Schema;
use crate::scan::successor;

#[derive(Default, Debug)]
pub(crate) struct Rows {
    /// Each key, followed by its value.
    arena: Vec<u8>,
    slots: Vec<Slot>,
}

#[derive(Debug)]
struct Slot {
    key: Range<usize>,
    /// The end of the value; `None` for a tombstone.
    end: Option<usize>,
}

impl Rows {
    /// Adds a row, or a tombstone for `None`. The last one of a key counts.
    pub(crate) fn add(&mut self, key: &[u8], value: Option<&[u8]>) {
        let start = self.arena.len();
        self.arena.extend_from_slice(key);
        self.arena.extend_from_slice(value.unwrap_or_default());
        self.slots.push(Slot { key: start..start + key.len(), end: value.map(|_| self.arena.len()) });
    }

    /// The approximate memory.
    pub(crate) const fn bytes(&self) -> usize {
        self.arena.len() + self.slots.len() * size_of::<Slot>()
    }

    pub(crate) fn write(mut self, context: &Arc<Context>, schema: Schema, tree: &mut Tree) -> Result<()> {
        if self.slots.is_empty() {
            return Ok(());
        }
        self.sort();
        let mut builder = Builder::of_rows(context, schema);
        for slot in &self.slots {
            builder.add(self.key(slot), slot.end.map(|end| &self.arena[slot.key.end..end]))?;
        }
        tree.runs.push(Run::of(builder.finish(true)?));
        mutant!(GapOutlivesPut => (), else tree.gaps = Arc::new(self.narrow(&tree.gaps)));
        Ok(())
    }

    fn sort(&mut self) {
        let order =
            |one: &Slot, other: &Slot| compare(&self.arena[one.key.clone()], &self.arena[other.key.clone()]);
        if !self.slots.is_sorted_by(|one, next| order(one, next).is_lt()) {
            self.slots.reverse();
            self.slots.sort_by(order);
            self.slots.dedup_by(|one, other| order(one, other).is_eq());
        }
    }

    /// The parts of the gaps before the first of these rows that falls into them, and after the last.
    fn narrow(&self, gaps: &Gaps) -> Gaps {
        let position = |key: &[u8]| self.slots.partition_point(|slot| self.key(slot) < key);
        let narrowed = Gaps::default();
        for gap in gaps.all() {
            let mut puts =
                self.slots[position(&gap.start)..position(&gap.end)].iter().filter(|slot| slot.end.is_some());
            if let Some(first) = puts.next() {
                narrowed.add(gap.start..Bytes::copy_from_slice(self.key(first)));
                narrowed.add(successor(self.key(puts.next_back().unwrap_or(first)))..gap.end);
            } else {
                narrowed.add(gap);
            }
        }
        narrowed
    }

    fn key(&self, slot: &Slot) -> &[u8] {
        &self.arena[slot.key.clone()]
    }
}
