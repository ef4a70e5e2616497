//! Checks that the keys of a table agree with its descriptor, index and filter.
//!
//! A checksum covers only what happens after it was computed. A key that changed before, in faulty memory, can hide
//! rows from every search. Reads do not pay for this check; scrubbing does.

use bytes::Bytes;

use crate::block::{Block, compare};
use crate::filter::Fingerprint;
use crate::index::Index;
use crate::table::Descriptor;

/// Takes all blocks of a table, in order.
#[derive(Debug)]
pub(crate) struct KeyCheck<'a> {
    table: &'a Descriptor,
    index: &'a Index,
    filter_pages: Vec<Bytes>,
    key: Vec<u8>,
}

impl<'a> KeyCheck<'a> {
    pub(crate) const fn new(table: &'a Descriptor, index: &'a Index, filter_pages: Vec<Bytes>) -> Self {
        Self { table, index, filter_pages, key: Vec::new() }
    }

    /// Checks the next block. The error says what is wrong with the table.
    pub(crate) fn block(&mut self, number: usize, block: &Block) -> Result<(), &'static str> {
        let previous = std::mem::replace(&mut self.key, block.prefix().to_vec());
        for row in 0..block.rows() {
            self.key.truncate(block.prefix().len());
            self.key.extend_from_slice(block.suffix(row));
            let (is_first, is_last) = (row == 0, row + 1 == block.rows());
            let ascends = match row.checked_sub(1) {
                Some(before) => compare(block.suffix(before), block.suffix(row)).is_lt(),
                None => number == 0 || previous < self.key,
            };
            if !ascends {
                return Err("its keys are out of order");
            }
            if is_first && number == 0 && self.key != self.table.first
                || is_last && number + 1 == self.index.blocks() && self.key != self.table.last
            {
                return Err("its first or last key differs from the manifest");
            }
            // A binary search that leads both ends of a block there does so for the keys between them.
            if (is_first || is_last) && self.index.find(&self.key) != number {
                return Err("its index misses a key");
            }
            if !self.passes_filter() {
                return Err("its filter misses a key");
            }
        }
        Ok(())
    }

    fn passes_filter(&self) -> bool {
        self.filter_pages.is_empty() || {
            let key = Fingerprint::of(&self.key);
            key.is_in(&self.filter_pages[key.page(self.filter_pages.len())])
        }
    }
}
