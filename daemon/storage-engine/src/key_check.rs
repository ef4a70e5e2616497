//! Checks that the keys of a block agree with its table's descriptor, index and filter.
//!
//! A checksum covers only what happens after it was computed. A key that changed before, in faulty memory, can hide
//! rows from every search. Scrubbing looks for that. So does a merge, which would otherwise drop those rows together
//! with the evidence. Reads do not pay for it.

use bytes::Bytes;

use crate::block::{Block, compare};
use crate::filter::Fingerprint;
use crate::index::Index;

/// What is wrong with a table.
type Problem = &'static str;

/// Fails unless a search leads each key of this block to its row. `ends` are the table's first and last key.
pub(crate) fn order(ends: [&[u8]; 2], index: &Index, number: usize, block: &Block) -> Result<(), Problem> {
    if !(0..block.rows()).map(|row| block.suffix(row)).is_sorted_by(|one, next| compare(one, next).is_lt()) {
        return Err("its keys are out of order");
    }
    let [first, last] = [0, block.rows() - 1].map(|row| [block.prefix(), block.suffix(row)].concat());
    if number == 0 && first != ends[0] || number + 1 == index.blocks() && last != ends[1] {
        return Err("its first or last key differs from the manifest");
    }
    // A binary search is monotonic, so this also covers the keys between them, and the order of the blocks.
    if index.find(&first) != number || index.find(&last) != number {
        return Err("its index misses a key");
    }
    Ok(())
}

/// Fails unless each key of this block passes the filter with these pages, if there are any.
pub(crate) fn filter(pages: &[Bytes], block: &Block) -> Result<(), Problem> {
    let mut key = block.prefix().to_vec();
    let passes = |row| {
        key.truncate(block.prefix().len());
        key.extend_from_slice(block.suffix(row));
        let key = Fingerprint::of(&key);
        key.is_in(&pages[key.page(pages.len())])
    };
    if pages.is_empty() || (0..block.rows()).all(passes) { Ok(()) } else { Err("its filter misses a key") }
}
