//! Reads text in chunks, counts its lines, and bounds the length of a record.

use std::io::{self, BufRead};

use quorumkv_records::error::{located, malformed};
use quorumkv_records::lines::MAX_RECORD;

/// Text whose lines end with LF, CRLF or CR.
pub(super) struct Text<R> {
    input: R,
    position: Position,
    /// The line in which the current record begins.
    record_line: u64,
    /// The bytes that were consumed for the current record.
    record_bytes: u64,
}

struct Position {
    /// The line of the next byte, counted from 1.
    line: u64,
    is_after_cr: bool,
}

impl<R: BufRead> Text<R> {
    pub(super) const fn new(input: R) -> Self {
        Self { input, position: Position { line: 1, is_after_cr: false }, record_line: 1, record_bytes: 0 }
    }

    /// The line of the next byte.
    pub(super) const fn line(&self) -> u64 {
        self.position.line
    }

    /// Begins a record, which may take up to [`MAX_RECORD`] bytes. Returns its line.
    pub(super) const fn begin_record(&mut self) -> u64 {
        (self.record_line, self.record_bytes) = (self.position.line, 0);
        self.record_line
    }

    /// The next byte, without consuming it.
    pub(super) fn peek(&mut self) -> io::Result<Option<u8>> {
        self.skip_until(|_| true)
    }

    /// Consumes the peeked byte.
    pub(super) fn skip_byte(&mut self) -> io::Result<()> {
        if let Some(byte) = self.peek()? {
            self.position.advance(&[byte]);
            self.input.consume(1);
        }
        Ok(())
    }

    /// Consumes the peeked line ending.
    pub(super) fn skip_line_end(&mut self) -> io::Result<()> {
        self.skip_byte()?;
        if self.position.is_after_cr && self.peek()? == Some(b'\n') {
            self.skip_byte()?;
        }
        Ok(())
    }

    /// Drops bytes up to the first one for which `stop` holds, and returns that one; `None` at the end.
    pub(super) fn skip_until(&mut self, stop: impl Fn(u8) -> bool) -> io::Result<Option<u8>> {
        self.scan(stop, None)
    }

    /// Like [`Self::skip_until`], and appends the bytes to a part of the current record.
    pub(super) fn take_until(
        &mut self,
        stop: impl Fn(u8) -> bool,
        into: &mut Vec<u8>,
    ) -> io::Result<Option<u8>> {
        self.scan(stop, Some(into))
    }

    /// Appends the byte that was peeked at to a part of the current record.
    pub(super) fn take_byte(&mut self, into: &mut Vec<u8>) -> io::Result<()> {
        let byte = self.peek()?;
        charge(&mut self.record_bytes, 1, self.record_line)?;
        into.extend(byte);
        self.skip_byte()
    }

    fn scan(&mut self, stop: impl Fn(u8) -> bool, mut into: Option<&mut Vec<u8>>) -> io::Result<Option<u8>> {
        loop {
            let buffer = match self.input.fill_buf() {
                Ok(buffer) => buffer,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(located(error, self.position.line)),
            };
            let length = buffer.iter().position(|&byte| stop(byte)).unwrap_or(buffer.len());
            let (next, is_end) = (buffer.get(length).copied(), buffer.is_empty());
            if let Some(into) = &mut into {
                charge(&mut self.record_bytes, length, self.record_line)?;
                into.extend_from_slice(&buffer[..length]);
            }
            self.position.advance(&buffer[..length]);
            self.input.consume(length);
            if next.is_some() || is_end {
                return Ok(next);
            }
        }
    }
}

/// Whether a byte ends a line.
pub(super) const fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

fn charge(record_bytes: &mut u64, more: usize, line: u64) -> io::Result<()> {
    *record_bytes += more as u64;
    if *record_bytes > MAX_RECORD {
        let problem = format!(
            "the record that begins here is longer than {MAX_RECORD} bytes: is a quote or a bracket not closed?"
        );
        return Err(malformed(line, problem));
    }
    Ok(())
}

impl Position {
    fn advance(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.line += u64::from(byte == b'\r' || (byte == b'\n' && !self.is_after_cr));
            self.is_after_cr = byte == b'\r';
        }
    }
}
