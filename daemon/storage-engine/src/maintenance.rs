//! Decides which runs to merge and which segments to clean. It goes around the tables in which damage was found.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use crate::context::Context;
use crate::error::Result;
use crate::layout::{self, Layout, Run, Segment, Tree};
use crate::merge;
use crate::options::Options;
use crate::values;

/// How many small segments of one size are joined.
const SEGMENT_FANOUT: u64 = 8;

/// How much garbage is tolerated. Obsolete rows get a third of it, and released values the rest.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    /// A share of the database, garbage included.
    pub percent: u64,
    /// The least allowance.
    pub bytes: u64,
}

impl Allowance {
    fn of(self, total: u64) -> u64 {
        (total * self.percent / 100).max(self.bytes)
    }
}

/// The result of one step of maintenance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// It has processed so many bytes. There may be more to do.
    Worked(u64),
    /// Nothing is due.
    Done,
    /// Nothing that is due fits on the disk.
    NoSpace,
}

#[derive(Debug)]
pub(crate) enum Task {
    /// Continues the merge into this run, or begins one of the runs from this one on.
    Merge {
        tree: usize,
        run: usize,
    },
    Clean(Range<usize>),
}

impl Task {
    /// About the most that it writes.
    pub(crate) fn space(&self, layout: &Layout, options: &Options) -> u64 {
        match self {
            Self::Merge { tree, run } => merge_space(&layout.trees[*tree], *run, layout.mark, options),
            Self::Clean(segments) => {
                let live = |segment: &Segment| u64::from(segment.table.length) - segment.garbage_bytes();
                layout.segments[segments.clone()].iter().map(live).sum()
            }
        }
    }

    /// Returns the bytes that it processed.
    pub(crate) fn run(self, context: &Arc<Context>, layout: &mut Layout) -> Result<u64> {
        match self {
            Self::Merge { tree, run } => {
                if layout.trees[tree].runs[run].inputs == 0 {
                    merge::begin(&mut layout.trees[tree], run);
                }
                merge::step(context, layout, tree, run)
            }
            Self::Clean(segments) => values::clean(context, layout, segments),
        }
    }
}

/// A step writes one table. But an input is freed only after its last row, so a merge grows by up to a table for each
/// run, and does not begin unless that fits.
fn merge_space(tree: &Tree, first: usize, mark: u64, options: &Options) -> u64 {
    let sizes = tree.runs[first..].iter().map(Run::row_bytes);
    let (total, table) = (sizes.clone().sum::<u64>(), options.row_file_bytes());
    if tree.runs[first].inputs > 0 {
        return total.min(table);
    }
    let dropped = if first == 0 { obsolete_bytes(tree, mark) } else { 0 };
    let growth = table + sizes.map(|size| size.min(table)).sum::<u64>();
    growth.min(total.saturating_sub(dropped)).max(total.min(table))
}

/// The tasks that are due, the most urgent first.
pub(crate) fn plan(layout: &Layout, options: &Options, allowance: Allowance) -> Vec<Task> {
    let mut merges = Vec::from_iter(
        (0..layout.trees.len()).filter_map(|tree| Some((tree, due_merge(layout, options, tree)?))),
    );
    // Short merges come first, so that a long one does not let the runs of other keyspaces pile up.
    let size = |&(tree, run): &(usize, usize)| {
        layout.trees[tree].runs[run..].iter().map(Run::row_bytes).sum::<u64>()
    };
    merges.sort_by_cached_key(size);
    merges.extend(due_sweep(layout, allowance).map(|tree| (tree, 0)));
    // Cleaning frees space sooner than a long merge. But it would copy the values that expired rows are about to release.
    let (urgent, long): (Vec<_>, Vec<_>) = merges.into_iter().partition(|merge| {
        size(merge) <= options.file_bytes
            || (merge.1 == 0 && expired_bytes(&layout.trees[merge.0], layout.mark) > 0)
    });
    let cleanings = [due_cleaning(layout, options, allowance), due_join(layout, options)];
    let merges = |merges: Vec<_>| merges.into_iter().map(|(tree, run)| Task::Merge { tree, run });
    merges(urgent).chain(cleanings.into_iter().flatten().map(Task::Clean)).chain(merges(long)).collect()
}

/// Size-tiered merging. The runs that arrive during a merge are merged among themselves before it continues.
fn due_merge(layout: &Layout, options: &Options, tree: usize) -> Option<usize> {
    let runs = &layout.trees[tree].runs;
    let unfinished = runs.iter().rposition(|run| run.inputs > 0);
    let floor = undamaged_from(runs);
    let free = unfinished.map_or(0, |output| output + 1 + runs[output].inputs).max(floor);
    let first =
        outweighed(runs[free..].iter().map(Run::row_bytes), layout::schema(options, tree).fanout, options);
    first.map(|first| free + first).or(unfinished.filter(|&output| output >= floor))
}

/// The first run after all damaged ones. Only consecutive runs can be merged, so the older ones stay as they are.
fn undamaged_from(runs: &[Run]) -> usize {
    runs.iter().rposition(|run| run.tables.iter().any(|table| table.is_avoided())).map_or(0, |run| run + 1)
}

/// The first of some sizes that is due to be merged with all later ones.
fn outweighed(
    sizes: impl DoubleEndedIterator<Item = u64> + ExactSizeIterator,
    fanout: u64,
    options: &Options,
) -> Option<usize> {
    let (mut later, mut first) = (0, None);
    for (index, size) in sizes.enumerate().rev() {
        // Tiny tables are cheap to merge, and would add many tiers.
        let factor = if size < 8 * options.embedded_bytes() { 1 } else { fanout - 1 };
        let is_embedded = |size| size <= options.embedded_bytes();
        if later > 0 && (later >= size * factor / 8 * 7 || (is_embedded(size) && is_embedded(later))) {
            first = Some(index);
        }
        later += size;
    }
    first
}

/// The tree with the most obsolete bytes, if all together have too many.
fn due_sweep(layout: &Layout, allowance: Allowance) -> Option<usize> {
    let is_ready = |tree: &Tree| {
        !tree.runs.is_empty()
            && tree.runs.iter().all(|run| run.inputs == 0)
            && undamaged_from(&tree.runs) == 0
    };
    let trees = layout.trees.iter().enumerate().filter(|(_, tree)| is_ready(tree));
    let trees = Vec::from_iter(trees.map(|(index, tree)| (obsolete_bytes(tree, layout.mark), index)));
    let total = layout.tables().map(|table| table.row_bytes).sum();
    let is_due = trees.iter().map(|(bytes, _)| bytes).sum::<u64>() > allowance.of(total) / 3;
    trees.into_iter().max().filter(|_| is_due).map(|(_, index)| index)
}

fn obsolete_bytes(tree: &Tree, mark: u64) -> u64 {
    tree.obsolete_bytes.max(expired_bytes(tree, mark))
}

/// The size of the expired rows, if the times in each table are spread evenly.
fn expired_bytes(tree: &Tree, mark: u64) -> u64 {
    let expired = tree.tables().filter_map(|table| {
        let (earliest, latest) = table.times?;
        let span = u128::from(latest - earliest) + 1;
        let passed = u128::from(mark.saturating_sub(earliest)).min(span);
        u64::try_from((u128::from(table.row_bytes) * passed).div_ceil(span)).ok()
    });
    expired.sum()
}

/// The segment with the largest share of garbage and its small neighbours, if all together have too much.
fn due_cleaning(layout: &Layout, options: &Options, allowance: Allowance) -> Option<Range<usize>> {
    let (segments, total) = (&layout.segments, layout.tables().map(|table| u64::from(table.length)).sum());
    let candidates = || segments.iter().enumerate().filter(|(_, segment)| values::can_clean(layout, segment));
    if candidates().map(|(_, segment)| segment.garbage_bytes()).sum::<u64>() <= allowance.of(total) / 3 * 2 {
        return None;
    }
    let share = |segment: &Segment| (segment.garbage_bytes() << 32) / u64::from(segment.table.length);
    let (worst, _) = candidates().min_by_key(|(_, segment)| Reverse(share(segment)))?;
    let mut room = (options.file_bytes / 4).min(segments[worst].released_bytes);
    let mut fits = |segment: &&Segment| {
        is_joinable(layout, segment, options)
            && room.checked_sub(segment.live_bytes()).inspect(|&left| room = left).is_some()
    };
    let before = segments[..worst].iter().rev().take_while(&mut fits).count();
    Some(worst - before..worst + 1 + segments[worst + 1..].iter().take_while(fits).count())
}

/// Consecutive small segments that are worth joining, as slow writes leave them.
fn due_join(layout: &Layout, options: &Options) -> Option<Range<usize>> {
    let (segments, mut start) = (&layout.segments, 0);
    for small in segments.split(|segment| !is_joinable(layout, segment, options)) {
        if let Some(first) = outweighed(small.iter().map(Segment::live_bytes), SEGMENT_FANOUT, options) {
            let mut bytes = 0;
            let fits = |segment: &&Segment| {
                bytes += segment.live_bytes();
                bytes <= options.file_bytes
            };
            return Some(start + first..start + first + small[first..].iter().take_while(fits).count());
        }
        start += small.len() + 1;
    }
    // Otherwise the manifest would keep it for good.
    let is_stranded =
        |segment: &Segment| segment.table.embedded.is_some() && values::can_clean(layout, segment);
    let stranded = segments.split_last()?.1.iter().position(is_stranded)?;
    Some(stranded..stranded + 1)
}

/// Whether a segment is small, and can be cleaned.
fn is_joinable(layout: &Layout, segment: &Segment, options: &Options) -> bool {
    segment.table.row_bytes < options.file_bytes / 8 && values::can_clean(layout, segment)
}
