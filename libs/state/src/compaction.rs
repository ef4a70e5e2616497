//! Compacts a keyspace into its last level, in steps that each need little space.
//!
//! A deleted row frees its space when its tombstone is merged with it. fjall merges by the sizes of levels,
//! and tombstones are small, so they may wait forever. Its major compaction needs space for all live rows,
//! and stops all flushes meanwhile. Here, the top level is pushed down a few tables at a time. A table that
//! overlaps too much of the next level is first split.
//!
//! Other crates cannot implement a compaction strategy for lsm-tree, so its own strategies are steered.
//! [`Leveled`] with a threshold of 0 finds every level too large. It then chooses the deepest level that has a
//! non-empty one directly below, or else level 0, and takes the fewest tables that it can. Levels are moved,
//! which writes no table and keeps their order, so that this is the wanted one.

use std::sync::Arc;

use fjall::{AbstractTree, Keyspace};
use lsm_tree::compaction::{Choice, CompactionStrategy, Input, Leveled, MoveDown, PullDown};
use lsm_tree::{KeyRange, Table, UserKey};

use crate::disk_space::DiskSpace;
use crate::garbage::{Estimate, newest_row};
use crate::store::{Store, TABLE_BYTES};

/// The space for manifests and other small files, which any flush or compaction needs.
pub(crate) const MANIFEST_BYTES: u64 = 1 << 20;

/// The last level. Only a merge into it drops tombstones.
const LAST: u8 = 6;

/// The maximum number of bytes that a step should write. No memtable is flushed during a step.
const MAX_STEP_BYTES: u64 = 4 * TABLE_BYTES;

/// The maximum number of parts into which a table is split.
const MAX_SPLITS: u64 = 16;

/// A table up to this size is split only if it overlaps several tables.
const SMALL_TABLE_BYTES: u64 = 2 << 20;

/// lsm-tree compresses tables from this level on, counted without empty levels.
const FIRST_COMPRESSED_LEVEL: u8 = 2;

/// The result of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    /// Another step may follow.
    Progress,
    /// Nothing is left to compact.
    Done,
    /// The disk has no space for the next step.
    NoSpace,
}

/// The tables of a keyspace at one moment.
pub(crate) struct Levels(Vec<Vec<Table>>);

impl Levels {
    pub(crate) fn of(keyspace: &Keyspace) -> Self {
        let version = keyspace.tree.current_version();
        Self(
            version
                .iter_levels()
                .map(|level| level.iter().flat_map(|run| run.iter()).cloned().collect())
                .collect(),
        )
    }

    /// The tables that compacting the keyspace would rewrite, if it also had rows in `unflushed`.
    pub(crate) fn affected(&self, unflushed: Option<KeyRange>) -> Vec<Table> {
        let upper = || (0..LAST).flat_map(|level| self.level(level));
        let ranges: Vec<KeyRange> = upper().map(|table| range(table).clone()).chain(unflushed).collect();
        let is_affected = |table: &&Table| {
            has_many_tombstones(table)
                || ranges.iter().any(|other| other.overlaps_with_key_range(range(table)))
        };
        upper().chain(self.level(LAST).iter().filter(is_affected)).cloned().collect()
    }

    fn level(&self, level: u8) -> &[Table] {
        &self.0[usize::from(level)]
    }

    /// The non-empty levels between the first and the last one.
    fn middle(&self) -> Vec<u8> {
        (1..LAST).filter(|level| !self.level(*level).is_empty()).collect()
    }

    fn inputs(&self, input: &Input) -> Vec<Table> {
        self.0.iter().flatten().filter(|table| input.table_ids.contains(&table.id())).cloned().collect()
    }
}

/// The size of the tables that fjall's worker would merge next in this keyspace.
pub(crate) fn pending_bytes(keyspace: &Keyspace) -> u64 {
    match preview(keyspace, &*keyspace.config.compaction_strategy) {
        Choice::Merge(input) => Levels::of(keyspace).inputs(&input).iter().map(size).sum(),
        Choice::DoNothing | Choice::Move(_) | Choice::Drop(_) => 0,
    }
}

/// Runs the compaction that fjall's worker would run next in this keyspace. The worker need not be paused.
pub(crate) fn compact_next(store: &Store, keyspace: &Keyspace, space: &DiskSpace) -> fjall::Result<Step> {
    let strategy = &keyspace.config.compaction_strategy;
    if matches!(preview(keyspace, &**strategy), Choice::DoNothing) {
        return Ok(Step::Done);
    }
    if !space.has(pending_bytes(keyspace) + MANIFEST_BYTES) {
        return Ok(Step::NoSpace);
    }
    let before = keyspace.tree.current_version().id();
    keyspace.tree.compact(strategy.clone(), store.watermark())?;
    // Nothing was done if the worker is compacting the same tables.
    Ok(if keyspace.tree.current_version().id() == before { Step::Done } else { Step::Progress })
}

/// Compacts one keyspace. Nobody else may flush or compact it while this exists: moving a level past one that
/// was filled meanwhile would hide newer rows behind older ones.
pub(crate) struct Compactor<'a> {
    store: &'a Store,
    keyspace: &'a Keyspace,
    space: &'a DiskSpace,
    _no_flush: std::sync::MutexGuard<'a, ()>,
}

impl<'a> Compactor<'a> {
    /// The caller has [paused the worker](Store::pause_worker).
    pub(crate) fn new(store: &'a Store, keyspace: &'a Keyspace, space: &'a DiskSpace) -> Self {
        Self { store, keyspace, space, _no_flush: keyspace.tree.get_flush_lock() }
    }

    /// Does one step. Level 0 waits for the others unless this `is_first`, so that a stream of new tables
    /// does not keep old ones from reaching the last level.
    pub(crate) fn step(&self, is_first: bool) -> fjall::Result<Step> {
        let Some(_claim) = self.space.claim(MANIFEST_BYTES) else { return Ok(Step::NoSpace) };
        let levels = self.levels();
        let middle = levels.middle();
        if !levels.level(0).is_empty() && (is_first || middle.is_empty()) {
            let step = self.lower_level_0()?;
            if step == Step::Progress || middle.is_empty() {
                return Ok(step);
            }
        }
        match middle[..] {
            [] => self.revisit_tombstones(&levels),
            // `Leveled` would move it too, but a debug build of it asserts that the next level has a run.
            [only] if levels.level(LAST).is_empty() => self.run(MoveDown(only, LAST)),
            [_] => self.push(&[LAST - 1], LAST),
            [_, _] => self.push(&[1, 2], 2),
            [_, _, _] => self.push(&[1, 2, 4], 2),
            [top, next, ..] => self.merge(PullDown(top, next), u64::MAX),
        }
    }

    /// Moves the levels to where fjall keeps them: directly above the last one.
    pub(crate) fn pack(&self) -> fjall::Result<()> {
        let Some(_claim) = self.space.claim(MANIFEST_BYTES) else { return Ok(()) };
        let count = self.levels().middle().len();
        self.arrange(&[1, 2, 3, 4, 5][5 - count..])
    }

    /// Turns level 0 into a new level above the others.
    fn lower_level_0(&self) -> fjall::Result<Step> {
        self.pack()?;
        let top = self.levels().middle().first().copied().unwrap_or(LAST);
        if top == 1 {
            return self.merge(PullDown(0, 1), u64::MAX);
        }
        if self.keyspace.tree.l0_run_count() > 1 {
            return self.merge(PullDown(0, top - 1), u64::MAX);
        }
        self.run(MoveDown(0, top - 1))
    }

    /// Pushes a part of the top level into the level `next`, with the middle levels at `layout`.
    fn push(&self, layout: &[u8], next: u8) -> fjall::Result<Step> {
        self.arrange(layout)?;
        if self.merge(eager(TABLE_BYTES), MAX_STEP_BYTES)? == Step::Progress {
            return Ok(Step::Progress);
        }
        let (levels, top) = (self.levels(), layout[0]);
        // The remedies below pass through level 0.
        if !levels.level(0).is_empty() {
            return self.lower_level_0();
        }
        let (upper, lower) = (levels.level(top), levels.level(next));
        let chosen = match preview(self.keyspace, &eager(TABLE_BYTES)) {
            Choice::Merge(input) => Some(input.table_ids),
            Choice::DoNothing | Choice::Move(_) | Choice::Drop(_) => None,
        };
        // `Leveled` takes only tables that lie within the range of the next level. A copy of a row widens it.
        if let (None, Some((table, key))) = (&chosen, protruding(upper, lower)) {
            self.copy_to_level_0(table, key)?;
            return self.run(MoveDown(0, next));
        }
        let is_chosen = |table: &&Table| chosen.as_ref().is_none_or(|ids| ids.contains(&table.id()));
        if let Some(table) = upper.iter().filter(is_chosen).find(|table| is_worth_splitting(table, lower))
            && layout.len() <= 2
        {
            let table = table.clone();
            drop(levels);
            if self.split(table, &[1, 3][..layout.len()])? {
                return Ok(Step::Progress);
            }
            self.arrange(layout)?;
        }
        match chosen {
            Some(_) => self.merge(eager(TABLE_BYTES), u64::MAX),
            None if next == LAST => Ok(Step::Done),
            None => self.merge(PullDown(top, next), u64::MAX),
        }
    }

    /// Splits a table of the top level, by merging a copy of one of its rows into it. In `layout`, no middle
    /// level is directly above another. Returns whether there are more tables than before.
    fn split(&self, table: Table, layout: &[u8]) -> fjall::Result<bool> {
        let estimate = Estimate::of_merge(std::slice::from_ref(&table), false)?;
        let Some(_claim) = self.space.claim(with_margin(estimate.live_uncompressed, &estimate)) else {
            return Ok(false);
        };
        let before = self.keyspace.table_count();
        let chunks = self.space.spare_inodes().clamp(2, MAX_SPLITS);
        self.arrange(layout)?;
        self.copy_to_level_0(&table, range(&table).min())?;
        drop(table);
        self.run(eager(estimate.live_uncompressed / chunks + 1))?;
        Ok(self.keyspace.table_count() > before)
    }

    /// A table that overlaps nothing reaches the last level without a merge, and so with its tombstones. A
    /// copy of one of its rows has it merged by the next steps.
    fn revisit_tombstones(&self, levels: &Levels) -> fjall::Result<Step> {
        let watermark = self.store.watermark();
        let is_due = |table: &&Table| has_many_tombstones(table) && table.get_highest_seqno() < watermark;
        let Some(table) = levels.level(LAST).iter().find(is_due) else { return Ok(Step::Done) };
        self.copy_to_level_0(table, range(table).min())?;
        self.run(MoveDown(0, LAST - 1))
    }

    /// Adds a table with one row of `table`. No table above that one may have the key. The copy keeps its
    /// sequence number, so no reader can tell the difference.
    fn copy_to_level_0(&self, table: &Table, key: &UserKey) -> fjall::Result<()> {
        let tree = &self.keyspace.tree;
        if let Some((tables, _)) = tree.flush_to_tables(newest_row(table, key)?.into_iter().map(Ok))? {
            tree.register_tables(&tables, None, None, &[], self.store.watermark())?;
        }
        Ok(())
    }

    /// Runs a strategy if it has work whose output fits on the disk, and has at most `max_bytes`.
    fn merge(&self, strategy: impl CompactionStrategy + 'static, max_bytes: u64) -> fjall::Result<Step> {
        let input = match preview(self.keyspace, &strategy) {
            Choice::Merge(input) => input,
            Choice::Move(_) => return self.run(strategy),
            Choice::DoNothing | Choice::Drop(_) => return Ok(Step::Done),
        };
        let estimate = Estimate::of_merge(&self.levels().inputs(&input), input.dest_level == LAST)?;
        let is_compressed = input.canonical_level >= FIRST_COMPRESSED_LEVEL;
        let bytes = if is_compressed { estimate.live } else { estimate.live_uncompressed };
        if bytes > max_bytes {
            return Ok(Step::NoSpace);
        }
        let Some(_claim) = self.space.claim(with_margin(bytes, &estimate)) else { return Ok(Step::NoSpace) };
        self.run(strategy)
    }

    /// Moves the middle levels to these numbers, which ascend.
    fn arrange(&self, layout: &[u8]) -> fjall::Result<()> {
        let middle = self.levels().middle();
        assert_eq!(middle.len(), layout.len(), "each level needs a place");
        let moves = || middle.iter().copied().zip(layout.iter().copied());
        // In this order, no level passes another.
        let (up, down) = (moves().filter(|(from, to)| to < from), moves().filter(|(from, to)| to > from));
        for (from, to) in up.chain(down.rev()) {
            self.run(MoveDown(from, to))?;
        }
        Ok(())
    }

    fn run(&self, strategy: impl CompactionStrategy + 'static) -> fjall::Result<Step> {
        self.keyspace.tree.compact(Arc::new(strategy), self.store.watermark())?;
        self.store.drop_old_versions()?;
        Ok(Step::Progress)
    }

    fn levels(&self) -> Levels {
        Levels::of(self.keyspace)
    }
}

/// The strategy for which every level is too large. It writes tables of `table_bytes`.
fn eager(table_bytes: u64) -> Leveled {
    Leveled::default().with_l0_threshold(0).with_table_target_size(table_bytes)
}

/// What a strategy would do while no other compaction runs.
#[expect(clippy::default_trait_access, reason = "lsm-tree does not export the type")]
fn preview(keyspace: &Keyspace, strategy: &dyn CompactionStrategy) -> Choice {
    strategy.choose(&keyspace.tree.current_version(), keyspace.tree.tree_config(), &Default::default())
}

/// The space to claim for rows of so many bytes: with index and filter, and for the error of the estimate.
const fn with_margin(bytes: u64, estimate: &Estimate) -> u64 {
    bytes + bytes / 4 + estimate.total / 32 + MANIFEST_BYTES
}

/// The first or last key of a level, with its table, if it lies outside the range of the level `lower`.
fn protruding<'a>(upper: &'a [Table], lower: &[Table]) -> Option<(&'a Table, &'a UserKey)> {
    let (first, last) = (upper.first()?, upper.last()?);
    if range(first).min() < range(lower.first()?).min() {
        return Some((first, range(first).min()));
    }
    (range(last).max() > range(lower.last()?).max()).then(|| (last, range(last).max()))
}

/// Whether parts of the table could be merged into the level `lower` in smaller steps.
fn is_worth_splitting(table: &Table, lower: &[Table]) -> bool {
    let overlapped = lower.iter().filter(|other| range(other).overlaps_with_key_range(range(table))).count();
    table.metadata.data_block_count > 1 && (overlapped > 1 || size(table) > SMALL_TABLE_BYTES)
}

fn has_many_tombstones(table: &Table) -> bool {
    table.tombstone_count() * 4 > table.metadata.item_count
}

fn range(table: &Table) -> &KeyRange {
    &table.metadata.key_range
}

fn size(table: &Table) -> u64 {
    table.metadata.file_size
}
