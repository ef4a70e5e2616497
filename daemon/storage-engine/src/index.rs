//! The index of a table's blocks.
//!
//! | bytes | meaning |
//! |---|---|
//! | any | a separator for each block: the shortest prefix of its first key that is above the block before |
//! | 2 × 4 for each block | the end of its separator, and the end of its frame in the table |
//! | 4 | the number of blocks |

use std::ops::Range;

use bytes::Bytes;

use crate::block::{binary_search, compare};
use crate::frame::{narrow, put_u32, u32_at};

const ENTRY: usize = 8;

#[derive(Default, Debug)]
pub(crate) struct IndexBuilder {
    separators: Vec<u8>,
    entries: Vec<u8>,
}

impl IndexBuilder {
    pub(crate) fn begin_block(&mut self, separator: &[u8]) {
        self.separators.extend_from_slice(separator);
        put_u32(&mut self.entries, self.separators.len());
    }

    pub(crate) fn end_block(&mut self, offset: usize) {
        put_u32(&mut self.entries, offset);
    }

    pub(crate) fn finish(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.separators);
        out.extend_from_slice(&self.entries);
        put_u32(out, self.entries.len() / ENTRY);
    }
}

/// An index of at least one block.
#[derive(Default, Debug)]
pub(crate) struct Index {
    bytes: Bytes,
    entries_at: usize,
    blocks: usize,
}

impl Index {
    /// Whether all separators are in bounds.
    pub(crate) fn is_valid(bytes: &[u8]) -> bool {
        let Some(end) = bytes.len().checked_sub(4) else { return false };
        let blocks = u32_at(bytes, end);
        (1..=end / ENTRY).contains(&blocks) && {
            let entries_at = end - blocks * ENTRY;
            bytes[entries_at..end]
                .chunks_exact(ENTRY)
                .map(|entry| u32_at(entry, 0))
                .chain([entries_at])
                .is_sorted()
        }
    }

    /// The bytes must be [valid](Self::is_valid).
    pub(crate) fn new(bytes: Bytes) -> Self {
        let end = bytes.len() - 4;
        let blocks = u32_at(&bytes, end);
        Self { bytes, entries_at: end - blocks * ENTRY, blocks }
    }

    pub(crate) const fn blocks(&self) -> usize {
        self.blocks
    }

    /// The only block that can have the key.
    pub(crate) fn find(&self, key: &[u8]) -> usize {
        binary_search(self.blocks, |block| compare(&self.bytes[self.range(block, 0)], key))
            .unwrap_or_else(|after| after.saturating_sub(1))
    }

    /// No key of this block is lower, and all keys of the blocks before it are.
    pub(crate) fn separator(&self, block: usize) -> &[u8] {
        &self.bytes[self.range(block, 0)]
    }

    /// The place of a block's frame in the table.
    pub(crate) fn frame(&self, block: usize) -> Range<u32> {
        let Range { start, end } = self.range(block, 4);
        narrow(start)..narrow(end)
    }

    #[inline]
    fn range(&self, block: usize, field: usize) -> Range<usize> {
        let end = |block| u32_at(&self.bytes, self.entries_at + block * ENTRY + field);
        block.checked_sub(1).map_or(0, end)..end(block)
    }
}
