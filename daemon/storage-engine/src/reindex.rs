//! Derives a table's index from its blocks, so that damage to the index costs no row.

use bytes::Bytes;

use crate::block::{Block, common_prefix};
use crate::frame::{self, TRAILER, narrow};
use crate::index::IndexBuilder;

/// The index of the blocks of a table, which are all of `content`. `None` if one of them is damaged too.
pub(crate) fn index_of(table: u64, content: &[u8]) -> Option<Bytes> {
    let (mut index, mut start, mut last) = (IndexBuilder::default(), 0, Vec::new());
    while start < content.len() {
        let (block, length) = first_block(&content[start..], frame::seed(table, narrow(start)))?;
        let key = |row| [block.prefix(), block.suffix(row)].concat();
        let first = key(0);
        index.begin_block(&first[..first.len().min(common_prefix(&last, &first) + 1)]);
        (start, last) = (start + length, key(block.rows() - 1));
        index.end_block(start);
    }
    let mut out = Vec::new();
    index.finish(&mut out);
    (start > 0).then(|| out.into())
}

/// The first block, and the length of its frame. A frame ends where four bytes are the checksum of all before them.
fn first_block(bytes: &[u8], seed: u32) -> Option<(Block, usize)> {
    let mut checksum = seed;
    bytes.windows(4).enumerate().find_map(|(at, next)| {
        let (is_end, length) = (*next == checksum.to_le_bytes(), at + 4);
        checksum = crc32c::crc32c_append(checksum, &next[..1]);
        let payload =
            (is_end && length >= TRAILER).then(|| frame::open(bytes[..length].to_vec(), seed))??;
        Block::is_valid(&payload).then(|| (Block::new(payload), length))
    })
}
