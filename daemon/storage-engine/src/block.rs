//! Blocks: sorted rows that are read together. Keys lie apart from values, so that a search touches few cache lines.
//!
//! | bytes | meaning |
//! |---|---|
//! | any | the values |
//! | any | the keys, without their common prefix |
//! | any | that prefix |
//! | 4 for each row | bits 0 to 15: offset of its value; 16 to 30: offset among the keys; 31: it is a tombstone |
//! | 3 × 4 | offset of the keys, offset of the prefix, number of rows |
//!
//! Only the last row takes a block beyond its nominal size, so the offsets of rows are small.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;

use crate::frame::{put_u32, u32_at};

/// The bytes of a row besides its key and value.
pub(crate) const ENTRY: usize = 4;

const TRAILER: usize = 12;
const TOMBSTONE: usize = 1 << 31;

/// The bytes of a row before any compression.
pub(crate) fn row_bytes(key: &[u8], value: Option<&[u8]>) -> u64 {
    (ENTRY + key.len() + value.map_or(0, <[u8]>::len)) as u64
}

/// Builds a block at the end of a buffer, so that values are copied once.
#[derive(Default, Debug)]
pub(crate) struct BlockBuilder {
    keys: Vec<u8>,
    /// The place of each key, and the entry without the key's offset.
    rows: Vec<(Range<usize>, usize)>,
    value_bytes: usize,
}

impl BlockBuilder {
    /// Adds a row, or a tombstone for `None`.
    pub(crate) fn add(&mut self, out: &mut Vec<u8>, key: &[u8], value: Option<&[u8]>) {
        let entry = self.value_bytes | if value.is_none() { TOMBSTONE } else { 0 };
        self.rows.push((self.keys.len()..self.keys.len() + key.len(), entry));
        self.keys.extend_from_slice(key);
        let value = value.unwrap_or_default();
        out.extend_from_slice(value);
        self.value_bytes += value.len();
    }

    pub(crate) const fn bytes(&self) -> u64 {
        (self.value_bytes + self.keys.len() + ENTRY * self.rows.len()) as u64
    }

    /// The first key and the last, unless the block is empty.
    pub(crate) fn ends(&self) -> Option<(&[u8], &[u8])> {
        Some((&self.keys[self.rows.first()?.0.clone()], &self.keys[self.rows.last()?.0.clone()]))
    }

    /// Completes the block, and returns where it begins.
    pub(crate) fn finish(&mut self, out: &mut Vec<u8>) -> usize {
        let start = out.len() - self.value_bytes;
        let shared = self.ends().map_or(0, |(first, last)| common_prefix(first, last));
        for (key, _) in &self.rows {
            out.extend_from_slice(&self.keys[key.start + shared..key.end]);
        }
        let prefix_at = out.len() - start;
        out.extend_from_slice(&self.keys[..shared]);
        for (row, (key, entry)) in self.rows.iter().enumerate() {
            put_u32(out, entry | (key.start - row * shared) << 16);
        }
        for number in [std::mem::take(&mut self.value_bytes), prefix_at, self.rows.len()] {
            put_u32(out, number);
        }
        self.keys.clear();
        self.rows.clear();
        start
    }
}

/// A block with at least one row.
#[derive(Default, Debug)]
pub(crate) struct Block {
    bytes: Bytes,
    keys_at: usize,
    prefix_at: usize,
    entries_at: usize,
    rows: usize,
}

impl Block {
    /// Whether all offsets are in bounds and in order.
    pub(crate) fn is_valid(bytes: &[u8]) -> bool {
        let Some(end) = bytes.len().checked_sub(TRAILER) else { return false };
        let [keys_at, prefix_at, rows] = [0, 4, 8].map(|at| u32_at(bytes, end + at));
        if rows == 0 || rows > end / ENTRY || keys_at > prefix_at || prefix_at > end - rows * ENTRY {
            return false;
        }
        let entries = bytes[end - rows * ENTRY..end].chunks_exact(ENTRY);
        let offsets = entries.map(|entry| split(u32_at(entry, 0))).chain([(keys_at, prefix_at - keys_at)]);
        offsets.is_sorted_by(|one, next| one.0 <= next.0 && one.1 <= next.1)
    }

    /// The bytes must be [valid](Self::is_valid).
    pub(crate) fn new(bytes: Bytes) -> Self {
        let end = bytes.len() - TRAILER;
        let [keys_at, prefix_at, rows] = [0, 4, 8].map(|at| u32_at(&bytes, end + at));
        Self { bytes, keys_at, prefix_at, entries_at: end - rows * ENTRY, rows }
    }

    pub(crate) const fn rows(&self) -> usize {
        self.rows
    }

    pub(crate) fn prefix(&self) -> &[u8] {
        &self.bytes[self.prefix_at..self.entries_at]
    }

    /// The key of a row, without the [prefix](Self::prefix).
    #[inline]
    pub(crate) fn suffix(&self, row: usize) -> &[u8] {
        &self.bytes[self.keys_at + self.offsets(row).1..self.keys_at + self.offsets(row + 1).1]
    }

    /// The value of a row; `None` for a tombstone.
    #[inline]
    pub(crate) fn value(&self, row: usize) -> Option<&[u8]> {
        (self.entry(row) & TOMBSTONE == 0).then(|| &self.bytes[self.offsets(row).0..self.offsets(row + 1).0])
    }

    /// The same in memory that the caller may keep. A small value is copied, so that it does not pin the block.
    pub(crate) fn owned_value(&self, row: usize) -> Option<Bytes> {
        let value = self.value(row)?;
        let is_most = value.len() >= self.bytes.len() / 8 * 7;
        Some(if is_most { self.bytes.slice_ref(value) } else { Bytes::copy_from_slice(value) })
    }

    /// The row of a key, or else the number of rows before it.
    pub(crate) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(suffix) = key.strip_prefix(self.prefix()) else {
            return Err(if key < self.prefix() { 0 } else { self.rows });
        };
        binary_search(self.rows, |row| compare(self.suffix(row), suffix))
    }

    #[inline]
    fn entry(&self, row: usize) -> usize {
        u32_at(&self.bytes, self.entries_at + row * ENTRY)
    }

    #[inline]
    fn offsets(&self, row: usize) -> (usize, usize) {
        if row == self.rows { (self.keys_at, self.prefix_at - self.keys_at) } else { split(self.entry(row)) }
    }
}

/// The offsets of a row's value and key.
const fn split(entry: usize) -> (usize, usize) {
    (entry & 0xffff, entry >> 16 & 0x7fff)
}

pub(crate) fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// Compares keys. Most differ within a few words, for which a call of `memcmp` costs more than the comparison.
#[inline]
pub(crate) fn compare(mut one: &[u8], mut other: &[u8]) -> Ordering {
    while let (Some((word, rest)), Some((other_word, other_rest))) =
        (one.split_first_chunk(), other.split_first_chunk())
    {
        if word != other_word {
            return u64::from_be_bytes(*word).cmp(&u64::from_be_bytes(*other_word));
        }
        (one, other) = (rest, other_rest);
    }
    one.iter().cmp(other)
}

/// [`slice::binary_search_by`] over positions.
pub(crate) fn binary_search(count: usize, probe: impl Fn(usize) -> Ordering) -> Result<usize, usize> {
    let (mut low, mut high) = (0, count);
    while low < high {
        let middle = low.midpoint(high);
        match probe(middle) {
            Ordering::Less => low = middle + 1,
            Ordering::Equal => return Ok(middle),
            Ordering::Greater => high = middle,
        }
    }
    Err(low)
}
