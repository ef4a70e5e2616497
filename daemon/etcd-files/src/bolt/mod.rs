//! The file format of bbolt: B+ trees in pages, with little-endian numbers.
//!
//! Pages 0 and 1 each describe a transaction, and name its root: a tree whose values are the buckets. A node takes
//! one page or several consecutive ones. It has a header, one element for each key, and then the keys and values.

mod reader;
mod writer;

use bytes::{Buf, BufMut};

pub(crate) use reader::{Reader, Rows};
pub(crate) use writer::{Tree, Writer};

const MAGIC: u32 = 0xed0c_daed;
const FORMAT: u32 = 2;

/// The length of a node's header, of an element, and of a bucket's header.
const HEADER: usize = 16;

// The kinds of pages.
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREELIST: u16 = 0x10;

/// The page of the free list in the files that are written here.
const FREELIST_PAGE: u64 = 2;

/// The shape of a file, which its first pages state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Layout {
    page_bytes: u32,
    root: u64,
    pages: u64,
}

/// Whether a file that begins with these bytes claims to be a bbolt database.
#[must_use]
pub fn has_magic(head: &[u8]) -> bool {
    head.get(HEADER..HEADER + 4) == Some(&MAGIC.to_le_bytes())
}

impl Layout {
    /// The length of a meta page's content, whose last eight bytes are a checksum.
    const ENCODED_BYTES: usize = 64;

    /// The length of the database.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.pages.saturating_mul(self.page_bytes.into())
    }

    fn encode(&self, transaction: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(Self::ENCODED_BYTES);
        out.extend([MAGIC, FORMAT, self.page_bytes, 0].map(u32::to_le_bytes).as_flattened());
        out.extend(
            [self.root, 0, FREELIST_PAGE, self.pages, transaction].map(u64::to_le_bytes).as_flattened(),
        );
        out.put_u64_le(fnv1a(&out));
        out
    }

    /// The number of the transaction, and its layout.
    fn decode(content: &[u8; Self::ENCODED_BYTES]) -> Option<(u64, Self)> {
        let mut rest = &content[..];
        let [magic, format, page_bytes, _flags] = std::array::from_fn(|_| rest.get_u32_le());
        let [root, _sequence, _freelist, pages, transaction, checksum] =
            std::array::from_fn(|_| rest.get_u64_le());
        let is_valid = (magic, format) == (MAGIC, FORMAT)
            && checksum == fnv1a(&content[..Self::ENCODED_BYTES - 8])
            && page_bytes.is_power_of_two()
            && (512..=1 << 20).contains(&page_bytes);
        is_valid.then_some((transaction, Self { page_bytes, root, pages }))
    }
}

pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}
