//! Reads the records of one of ZooKeeper's transaction logs.
//!
//! After the header, each record is an Adler-32 in 8 bytes, a length, the transaction, and the byte `B`.
//! ZooKeeper extends the file with zeros ahead of its writes. So a write that a kill has torn ends in zeros,
//! whereas a file that ends within a record was cut afterwards, and may have lost acknowledged writes.
//! The exception is a record that is longer than the zeros ahead of it.

use std::io::{self, BufRead};

use adler2::{Adler32, adler32_slice};

use super::error::Problem;
use super::format::{self, MAX_RECORD_BYTES, bounded};
use crate::wire::jute::Decoder;

pub(super) const MAGIC: [u8; 4] = *b"ZKLG";
pub(super) const END_OF_RECORD: u8 = b'B';

/// The length of a record's checksum and length.
const PREFIX_BYTES: usize = 12;

/// ZooKeeper keeps at least this many zeros ahead of a record, less its prefix.
const MIN_PADDING_BYTES: usize = 4096 - PREFIX_BYTES;

/// The next part of a log.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Record {
    /// An intact transaction.
    Txn(Vec<u8>),
    /// The end: only zeros follow.
    Padding,
    /// The end: an unfinished write, which was never acknowledged.
    Torn,
    /// The end of the file, without padding. ZooKeeper leaves that when it discards uncommitted transactions.
    Cut,
}

pub(super) struct LogReader<R> {
    input: R,
    /// The position of the next record.
    offset: usize,
}

impl<R: BufRead> LogReader<R> {
    pub(super) fn new(mut input: R) -> Result<Self, Problem> {
        let header = format::read_array(&mut input)?;
        format::check_header(&header, MAGIC)?;
        if input.fill_buf()?.is_empty() {
            // ZooKeeper creates a log only for a record.
            return Err(Problem::Truncated);
        }
        Ok(Self { input, offset: header.len() })
    }

    pub(super) fn record(&mut self) -> Result<Record, Problem> {
        let prefix = format::read_at_most(&mut self.input, PREFIX_BYTES)?;
        if prefix.len() < PREFIX_BYTES {
            return if is_zero(&prefix) { Ok(Record::Cut) } else { Err(Problem::Truncated) };
        }
        if is_zero(&prefix) {
            return if self.only_zeros_remain()? { Ok(Record::Padding) } else { Err(self.damaged()) };
        }
        let mut prefix = Decoder::new(&prefix);
        let checksum = u32::try_from(prefix.long()?).map_err(|_| self.damaged())?;
        let length = bounded("the length of a transaction", prefix.int()?, MAX_RECORD_BYTES)?;
        let txn = format::read_at_most(&mut self.input, length)?;
        if self.input.fill_buf()?.is_empty() {
            // Prefix, transaction and last byte of a long record are three writes.
            let is_torn =
                txn.len() >= MIN_PADDING_BYTES && (is_zero(&txn) || adler32_slice(&txn) == checksum);
            return if is_torn { Ok(Record::Torn) } else { Err(Problem::Truncated) };
        }
        match format::read_array(&mut self.input)? {
            [END_OF_RECORD] if adler32_slice(&txn) == checksum => {
                self.offset += PREFIX_BYTES + length + 1;
                Ok(Record::Txn(txn))
            }
            [0] if !hides_records(&txn, checksum) && self.only_zeros_remain()? => Ok(Record::Torn),
            _ => Err(self.damaged()),
        }
    }

    fn only_zeros_remain(&mut self) -> io::Result<bool> {
        loop {
            let bytes = self.input.fill_buf()?;
            let length = bytes.len();
            if length == 0 || !is_zero(bytes) {
                return Ok(length == 0);
            }
            self.input.consume(length);
        }
    }

    fn damaged(&self) -> Problem {
        Problem::Damaged(format!("the record at byte {} does not match its checksum", self.offset))
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: &[u8] = &[0; 4096];
    bytes.chunks(ZEROS.len()).all(|chunk| ZEROS.starts_with(chunk))
}

/// Whether a complete record ends within these bytes. No checksum covers a length, and a damaged one that
/// reaches into the padding would otherwise pass for a torn write.
fn hides_records(bytes: &[u8], checksum: u32) -> bool {
    let mut running = Adler32::new();
    let ended = bytes.split_inclusive(|byte| *byte == END_OF_RECORD);
    ended.filter_map(|part| part.strip_suffix(&[END_OF_RECORD])).any(|part| {
        running.write_slice(part);
        let is_complete = running.checksum() == checksum;
        running.write_slice(&[END_OF_RECORD]);
        is_complete
    })
}
