//! Estimates how much of some tables is garbage: tombstones, and rows that were replaced or deleted.
//!
//! To count that exactly, each write would have to look up what it replaces. Instead, blocks at evenly spread
//! offsets are read, and a few rows of each are looked up.

use std::fs::File;
use std::ops::Bound;

use fjall::{AbstractTree, Keyspace, SeqNo};
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};
use lsm_tree::{InternalValue, Result, Table};
use rand::seq::IndexedRandom;

/// The blocks to sample for the decision whether to compact, and for the size of one compaction's output.
const BLOCKS_PER_DECISION: u64 = 256;
const BLOCKS_PER_COMPACTION: u64 = 64;

/// The rows to look up in each sampled block.
const ROWS_PER_BLOCK: usize = 4;

/// The approximate bytes of a row in a block, besides its key and value.
const ROW_OVERHEAD: usize = 6;

/// The sizes of some tables, in bytes.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Estimate {
    /// All rows, as they are stored.
    pub(crate) total: u64,
    /// The rows that are still needed, as they are stored.
    pub(crate) live: u64,
    /// The same rows without compression.
    pub(crate) live_uncompressed: u64,
}

impl Estimate {
    /// What remains of these tables of the keyspace when they are compacted with all others.
    pub(crate) fn of_tables(keyspace: &Keyspace, tables: &[Table]) -> Result<Self> {
        Self::sample(tables, BLOCKS_PER_DECISION, |row| {
            let newest = keyspace.tree.get_internal_entry(&row.key.user_key, SeqNo::MAX)?;
            Ok(newest.is_some_and(|newest| newest.key.seqno == row.key.seqno))
        })
    }

    /// What remains when only these tables are merged. Tombstones remain unless that is `into_last_level`.
    pub(crate) fn of_merge(tables: &[Table], into_last_level: bool) -> Result<Self> {
        Self::sample(tables, BLOCKS_PER_COMPACTION, |row| {
            let key = &row.key.user_key;
            for table in tables.iter().filter(|table| table.metadata.key_range.contains_key(key)) {
                if newest_row(table, key)?.is_some_and(|other| other.key.seqno > row.key.seqno) {
                    return Ok(false);
                }
            }
            Ok(!(into_last_level && row.is_tombstone()))
        })
    }

    /// The bytes that compaction would free.
    pub(crate) const fn garbage(&self) -> u64 {
        self.total.saturating_sub(self.live)
    }

    fn sample(
        tables: &[Table],
        blocks: u64,
        is_live: impl Fn(&InternalValue) -> Result<bool>,
    ) -> Result<Self> {
        let total: u64 = tables.iter().map(|table| table.metadata.file_size).sum();
        let mut estimate = Self { total, ..Self::default() };
        let stride = total.div_ceil(blocks).max(1);
        // A random offset within each stride keeps a pattern in the keys from matching the samples.
        let offsets = (0..blocks).map(|number| number * stride + rand::random_range(0..stride));
        let (mut offsets, mut start) = (offsets.peekable(), 0);
        for table in tables {
            let (end, mut index) = (start + table.metadata.file_size, None);
            while let Some(offset) = offsets.next_if(|offset| *offset < end) {
                let index = match &index {
                    Some(index) => index,
                    None => index.insert(block_index(table)?),
                };
                let (rows, stored) = block_at(table, index, offset - start)?;
                let (mut sampled, mut live) = (0, 0);
                for row in rows.sample(&mut rand::rng(), ROWS_PER_BLOCK) {
                    sampled += row_bytes(row);
                    live += if is_live(row)? { row_bytes(row) } else { 0 };
                }
                let live = (stride * live).checked_div(sampled).unwrap_or(stride);
                let uncompressed = rows.iter().map(row_bytes).sum::<u64>().max(stored);
                estimate.live += live;
                estimate.live_uncompressed += live * uncompressed / stored.max(1);
            }
            start = end;
        }
        Ok(estimate)
    }
}

/// The newest version of a key in a table.
pub(crate) fn newest_row(table: &Table, key: &lsm_tree::UserKey) -> Result<Option<InternalValue>> {
    table.range(key.clone()..=key.clone()).next().transpose()
}

fn row_bytes(row: &InternalValue) -> u64 {
    (row.key.user_key.len() + row.value.len() + ROW_OVERHEAD) as u64
}

/// The data blocks of a table, in order.
fn block_index(table: &Table) -> Result<Vec<KeyedBlockHandle>> {
    let file = File::open(&*table.path)?;
    let read = |handle: BlockHandle| -> Result<Vec<KeyedBlockHandle>> {
        let block = IndexBlock::new(Block::from_file(&file, handle, table.metadata.index_block_compression)?);
        Ok(block.iter().map(|item| item.materialize(block.as_slice())).collect())
    };
    let top = read(table.regions.tli)?;
    if table.regions.index.is_none() {
        return Ok(top);
    }
    let partitions = top.into_iter().map(|partition| read(partition.into_inner()));
    Ok(partitions.collect::<Result<Vec<_>>>()?.concat())
}

/// The rows of the data block at an offset, and its size on disk.
fn block_at(table: &Table, index: &[KeyedBlockHandle], offset: u64) -> Result<(Vec<InternalValue>, u64)> {
    let (before, after) =
        index.split_at(index.partition_point(|block| *block.offset() <= offset).saturating_sub(1));
    let Some(block) = after.first() else { return Ok((Vec::new(), 0)) };
    let last = block.end_key().clone();
    let first = match before.last().map(KeyedBlockHandle::end_key) {
        Some(key) if *key == last => Bound::Included(last.clone()),
        Some(key) => Bound::Excluded(key.clone()),
        None => Bound::Unbounded,
    };
    Ok((table.range((first, Bound::Included(last))).collect::<Result<_>>()?, block.size().into()))
}
