//! Merges runs, one table at a time.
//!
//! The output of a merge is a run that precedes its inputs. It has the keys below some position, and they have those
//! from there on. So the layout after each step is an ordinary one: it can be read and checkpointed, consumed tables
//! are freed at once, and a restart continues the merge.

use std::sync::Arc;

use bytes::Bytes;
use quorumkv_mutants::mutant;

use crate::block::{compare, row_bytes};
use crate::builder::Builder;
use crate::context::Context;
use crate::cursor::{Cursor, Walk};
use crate::error::Result;
use crate::layout::{self, Layout, Run, Tree};
use crate::options::Address;
use crate::scan::successor;
use crate::table::Table;
use crate::values;

/// A step ends after dropping this many tables' worth of rows, even if it has written little.
const MAX_DROPPED_TABLES: u64 = 4;

/// Begins to merge the runs from this one on.
pub(crate) fn begin(tree: &mut Tree, first: usize) {
    tree.runs.insert(first, Run { inputs: tree.runs.len() - first, ..Run::of(Vec::new()) });
    if first == 0 {
        tree.obsolete_bytes = 0;
    }
}

/// Does one step of the merge into a run. Returns the bytes that it read.
pub(crate) fn step(context: &Arc<Context>, layout: &mut Layout, tree: usize, output: usize) -> Result<u64> {
    let runs = &layout.trees[tree].runs;
    let inputs = output + 1..output + 1 + runs[output].inputs;
    let is_bottom = mutant!(TombstoneDroppedEarly => true, else output == 0);
    let merge = Merge { context, layout, tree, inputs: &runs[inputs.clone()], is_bottom };
    let part = merge.next_part(runs[output].tables.is_empty())?;

    let Tree { runs, obsolete_bytes, .. } = &mut layout.trees[tree];
    runs[output].tables.extend(part.tables);
    if let Some(position) = &part.position {
        for run in &mut runs[inputs.clone()] {
            (run.tables, run.from) = (run.tables_from(position).to_vec(), position.clone());
        }
    }
    if part.position.is_none() || runs[inputs.clone()].iter().all(|run| run.tables.is_empty()) {
        runs.drain(inputs);
        runs[output].inputs = 0;
        runs.extract_if(output..=output, |run| run.tables.is_empty()).for_each(drop);
    }
    // What a merge of all runs frees was written off when it began.
    if output > 0 {
        let released: u64 = part.released.iter().map(|address| u64::from(address.length)).sum();
        *obsolete_bytes = obsolete_bytes.saturating_sub(part.dropped_bytes + released);
    }
    mutant!(ExpiredValueKept => (), else values::release(context, layout, part.released)?);
    Ok(part.copied_bytes + part.dropped_bytes)
}

struct Merge<'a> {
    context: &'a Arc<Context>,
    layout: &'a Layout,
    tree: usize,
    inputs: &'a [Run],
    /// Whether there is no older run, in which a tombstone could shadow a row.
    is_bottom: bool,
}

/// The result of a step.
#[derive(Default)]
struct Part {
    tables: Vec<Arc<Table>>,
    /// Where the next step begins; `None` after the last row.
    position: Option<Bytes>,
    copied_bytes: u64,
    dropped_bytes: u64,
    released: Vec<Address>,
}

impl Merge<'_> {
    fn next_part(&self, is_first: bool) -> Result<Part> {
        let mut tables = Vec::from_iter(
            self.inputs.iter().flat_map(|run| run.tables.iter().map(move |table| (run, table))),
        );
        tables.sort_by_key(|&(_, table)| &table.first);
        // Keys that are written in order, as by a restore, make tables that overlap nothing.
        let reused = tables.iter().take_while(|(run, table)| self.can_reuse(run, table));
        let reused = Vec::from_iter(reused.map(|&(_, table)| Arc::clone(table)));
        if let Some(last) = reused.last() {
            return Ok(Part { position: Some(successor(&last.last)), tables: reused, ..Part::default() });
        }
        let end = tables.iter().find(|(run, table)| self.can_reuse(run, table));
        self.rewrite(end.map(|(_, table)| &*table.first), is_first)
    }

    /// Whether rewriting a table would change nothing but its size, and that is good enough.
    fn can_reuse(&self, run: &Run, table: &Table) -> bool {
        let overlaps = |other: &Run| {
            other
                .tables_from(&table.first)
                .first()
                .is_some_and(|other| other.number != table.number && other.first <= table.last)
        };
        table.row_bytes >= self.context.options.row_file_bytes() / 4
            && table.first >= run.from
            && !(self.is_bottom && table.tombstones > 0)
            && table.times.is_none_or(|(earliest, _)| earliest >= self.layout.mark)
            && self.tree != self.layout.garbage()
            && !self.inputs.iter().any(overlaps)
    }

    /// Writes at most one table, with rows before `end`.
    fn rewrite(&self, end: Option<&[u8]>, is_first: bool) -> Result<Part> {
        let schema = layout::schema(&self.context.options, self.tree);
        let max_dropped = MAX_DROPPED_TABLES * self.context.options.row_file_bytes();
        let (mut builder, mut part) = (Builder::of_rows(self.context, schema), Part::default());
        let mut cursor = Cursor::seek(self.inputs, &[], None, Walk::ALL)?;
        while let Some((key, value)) = cursor.row() {
            if builder.is_full_for(key, value)
                || part.dropped_bytes > max_dropped
                || end.is_some_and(|end| compare(key, end).is_ge())
            {
                part.position = Some(Bytes::copy_from_slice(key));
                break;
            }
            let expired = schema.expiry.filter(|expiry| (expiry.time)(key) < self.layout.mark);
            let is_stale = self.tree == self.layout.garbage() && values::is_stale(self.layout, key);
            if expired.is_some() || is_stale || (self.is_bottom && value.is_none()) {
                part.released.extend(expired.and_then(|expiry| (expiry.address)(value?)));
                part.dropped_bytes += row_bytes(key, value);
            } else {
                builder.add(key, value)?;
                part.copied_bytes += row_bytes(key, value);
            }
            cursor.advance()?;
        }
        part.dropped_bytes += cursor.shadowed_bytes;
        part.tables = builder.finish(is_first && part.position.is_none())?;
        Ok(part)
    }
}
