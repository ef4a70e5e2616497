//! Blocked Bloom filters, in pages so that a lookup reads no more than a block's worth.
//!
//! A page has lines of 64 bytes. Of a key's XXH3-128, bits 96 to 127 select the page and bits 64 to 95 the line, both
//! by multiplication. The lowest six groups of nine bits select the bits in that line.

const LINE: usize = 64;
const MAX_LINES: usize = 64;
const PROBES: usize = 6;

/// This lets about one absent key in a hundred pass.
const BITS_PER_KEY: usize = 10;

/// The hash of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fingerprint(u128);

impl Fingerprint {
    pub(crate) fn of(key: &[u8]) -> Self {
        Self(xxhash_rust::xxh3::xxh3_128(key))
    }

    pub(crate) const fn page(self, pages: usize) -> usize {
        self.select(96, pages)
    }

    /// Whether the key may be in its page, which must be [valid](is_valid).
    pub(crate) fn is_in(self, page: &[u8]) -> bool {
        self.bits(page.len()).all(|(byte, mask)| page[byte] & mask != 0)
    }

    fn bits(self, page_bytes: usize) -> impl Iterator<Item = (usize, u8)> {
        let line = self.select(64, page_bytes / LINE) * LINE;
        (0..PROBES).map(move |probe| {
            let bit = (self.0 >> (9 * probe) & 0x1ff) as usize;
            (line + bit / 8, 1 << (bit % 8))
        })
    }

    const fn select(self, shift: u32, count: usize) -> usize {
        (((self.0 >> shift & 0xffff_ffff) * count as u128) >> 32) as usize
    }
}

pub(crate) const fn is_valid(page: &[u8]) -> bool {
    !page.is_empty() && page.len().is_multiple_of(LINE)
}

/// Pages of equal size for these keys.
pub(crate) fn build(keys: &[Fingerprint]) -> Vec<Vec<u8>> {
    let lines = (keys.len() * BITS_PER_KEY).div_ceil(8 * LINE);
    let count = lines.div_ceil(MAX_LINES);
    let mut pages = vec![vec![0; lines.div_ceil(count.max(1)) * LINE]; count];
    for key in keys {
        let page = &mut pages[key.page(count)];
        key.bits(page.len()).for_each(|(byte, mask)| page[byte] |= mask);
    }
    pages
}
