//! Checks that the keys of a block agree with its table's descriptor, index and filter.
//!
//! A checksum covers only what happens after it was computed. A key that changed before, in faulty memory, can hide
//! rows from every search. Scrubbing looks for that. So does a merge, which would otherwise drop those rows together
//! with the evidence. Reads do not pay for it.

use bytes::Bytes;

use crate::block::{Block, compare};
use crate::error::Result;
use crate::filter::Fingerprint;
use crate::index::Index;
use crate::table::Table;

/// Fails unless a search leads each key of this block to its row.
pub(crate) fn order(table: &Table, index: &Index, number: usize, block: &Block) -> Result<()> {
    if !(0..block.rows()).map(|row| block.suffix(row)).is_sorted_by(|one, next| compare(one, next).is_lt()) {
        return Err(table.damaged("its keys are out of order"));
    }
    let [first, last] = [0, block.rows() - 1].map(|row| [block.prefix(), block.suffix(row)].concat());
    if number == 0 && first != table.first || number + 1 == index.blocks() && last != table.last {
        return Err(table.damaged("its first or last key differs from the manifest"));
    }
    // A binary search is monotonic, so this also covers the keys between them, and the order of the blocks.
    if index.find(&first) != number || index.find(&last) != number {
        return Err(table.damaged("its index misses a key"));
    }
    Ok(())
}

/// Fails unless each key of this block passes the filter with these pages, if there are any.
pub(crate) fn filter(table: &Table, pages: &[Bytes], block: &Block) -> Result<()> {
    let mut key = block.prefix().to_vec();
    let passes = |row| {
        key.truncate(block.prefix().len());
        key.extend_from_slice(block.suffix(row));
        let key = Fingerprint::of(&key);
        key.is_in(&pages[key.page(pages.len())])
    };
    if pages.is_empty() || (0..block.rows()).all(passes) {
        Ok(())
    } else {
        Err(table.damaged("its filter misses a key"))
    }
}
