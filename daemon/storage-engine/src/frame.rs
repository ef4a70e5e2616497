//! Frames, of which all files consist. Numbers are little-endian here and in all other formats.
//!
//! | bytes | meaning |
//! |---|---|
//! | any | the payload, plain or as an LZ4 block |
//! | 4 | the length of the plain payload if it is compressed, or else zero |
//! | 4 | CRC32C of the above, seeded with the frame's [place](seed), so that a misdirected write is found |

use bytes::Bytes;

pub(crate) const TRAILER: usize = 8;

/// LZ4 expands no input by more.
const MAX_EXPANSION: usize = 255;

/// The most bytes that are written plain before compression is tried again.
const MAX_BACKOFF_BYTES: usize = 256 << 10;

/// Of a payload above four times this size, a part is compressed first.
const PROBE_BYTES: usize = 4 << 10;

/// The seed for the frame at an offset of a table. The manifest counts as table 0.
pub(crate) fn seed(table: u64, offset: u32) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&table.to_le_bytes()), &offset.to_le_bytes())
}

/// Makes a plain frame of the bytes from `start` on.
pub(crate) fn seal(out: &mut Vec<u8>, start: usize, seed: u32) {
    append_trailer(out, start, 0, seed);
}

fn append_trailer(out: &mut Vec<u8>, start: usize, plain_length: usize, seed: u32) {
    put_u32(out, plain_length);
    let checksum = crc32c::crc32c_append(seed, &out[start..]);
    out.extend(checksum.to_le_bytes());
}

/// Compresses frames if that saves an eighth, and backs off while it does not.
#[derive(Default, Debug)]
pub(crate) struct Compressor {
    scratch: Vec<u8>,
    /// The bytes since the last success, and those to skip before the next attempt.
    incompressible: usize,
    backoff: usize,
}

impl Compressor {
    /// Makes a frame of the bytes from `start` on.
    pub(crate) fn seal(&mut self, out: &mut Vec<u8>, start: usize, seed: u32) {
        let plain_length = out.len() - start;
        let Some(length) = self.attempt(&out[start..]) else { return seal(out, start, seed) };
        out.truncate(start);
        out.extend_from_slice(&self.scratch[..length]);
        append_trailer(out, start, plain_length, seed);
    }

    fn attempt(&mut self, plain: &[u8]) -> Option<usize> {
        self.incompressible += plain.len();
        self.backoff = self.backoff.saturating_sub(plain.len());
        if self.backoff > 0 {
            return None;
        }
        self.backoff = (self.incompressible / 4).min(MAX_BACKOFF_BYTES);
        if plain.len() > 4 * PROBE_BYTES {
            self.compress(&plain[plain.len() / 2..][..PROBE_BYTES])?;
        }
        let length = self.compress(plain)?;
        (self.incompressible, self.backoff) = (0, 0);
        Some(length)
    }

    fn compress(&mut self, plain: &[u8]) -> Option<usize> {
        self.scratch.resize(lz4_flex::block::get_maximum_output_size(plain.len()), 0);
        let length = lz4_flex::block::compress_into(plain, &mut self.scratch).ok()?;
        (length < plain.len() / 8 * 7).then_some(length)
    }
}

/// The payload of a frame; `None` if that is damaged.
pub(crate) fn open(mut frame: Vec<u8>, seed: u32) -> Option<Bytes> {
    let length = frame.len().checked_sub(TRAILER)?;
    let (checked, checksum) = frame.split_last_chunk()?;
    if crc32c::crc32c_append(seed, checked) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let plain_length = u32_at(&frame, length);
    frame.truncate(length);
    match plain_length {
        0 => Some(frame.into()),
        _ if plain_length / MAX_EXPANSION > length => None,
        _ => {
            let plain = lz4_flex::block::decompress(&frame, plain_length).ok()?;
            (plain.len() == plain_length).then(|| plain.into())
        }
    }
}

/// A length or an offset within a table.
pub(crate) fn narrow(number: usize) -> u32 {
    u32::try_from(number).expect("a table is below 4 GiB")
}

pub(crate) fn put_u32(out: &mut Vec<u8>, number: usize) {
    out.extend(narrow(number).to_le_bytes());
}

#[inline]
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes")) as usize
}
