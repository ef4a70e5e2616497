//! The stream format of snappy-java: a header, and raw Snappy blocks that each begin with their length.

use std::io::{self, BufRead, Cursor, Read};

use super::error::Problem;
use super::format::{read_array, read_bytes};

pub(super) const MAGIC: [u8; 8] = *b"\x82SNAPPY\0";

/// The maximum size of a block, compressed or not. ZooKeeper's have 32 KiB.
const MAX_BLOCK_BYTES: usize = 1 << 20;

/// Decompresses a stream, one block at a time.
pub(super) struct SnappyReader<R> {
    input: R,
    block: Cursor<Vec<u8>>,
}

impl<R: BufRead> SnappyReader<R> {
    pub(super) fn new(mut input: R) -> Result<Self, Problem> {
        if read_array(&mut input)? != MAGIC {
            return Err(Problem::damaged("it is not a Snappy stream"));
        }
        let _writer_version = read_array::<4>(&mut input)?;
        match i32::from_be_bytes(read_array(&mut input)?) {
            1 => Ok(Self { input, block: Cursor::default() }),
            other => Err(Problem::Unknown { what: "Snappy version", number: other.into() }),
        }
    }

    fn next_block(&mut self) -> io::Result<Vec<u8>> {
        let invalid =
            || io::Error::new(io::ErrorKind::InvalidData, "a Snappy block is malformed or too long");
        let length = u32::from_be_bytes(read_array(&mut self.input)?) as usize;
        if length > MAX_BLOCK_BYTES {
            return Err(invalid());
        }
        let compressed = read_bytes(&mut self.input, length)?;
        if !snap::raw::decompress_len(&compressed).is_ok_and(|length| length <= MAX_BLOCK_BYTES) {
            return Err(invalid());
        }
        snap::raw::Decoder::new().decompress_vec(&compressed).map_err(|_| invalid())
    }
}

impl<R: BufRead> Read for SnappyReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.block.fill_buf()?.is_empty() && !self.input.fill_buf()?.is_empty() {
            self.block = Cursor::new(self.next_block()?);
        }
        self.block.read(buffer)
    }
}
