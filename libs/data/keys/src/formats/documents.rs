//! JSON that is not one record a line: arrays, and objects over several lines. Records are read one by one, so
//! that memory does not grow with the file.

use std::io::{self, BufRead};
use std::ops::ControlFlow::{self, Break, Continue};

use quorumkv_protocol::Limit;
use quorumkv_records::error::{check_size, malformed};
use quorumkv_records::lines::{self, Record};

use super::Records;
use super::consul::Array;
use super::text::{Text, is_line_end};

/// A stream of JSON documents, each a record or an array of records.
pub(super) struct Documents<R> {
    json: Json<R>,
    is_in_array: bool,
    array: Array,
    /// It follows the records of the array that were read before it.
    failure: Option<io::Error>,
}

impl<R: BufRead> Documents<R> {
    pub(super) fn new(input: R) -> Self {
        Self { json: Json::new(input), is_in_array: false, array: Array::default(), failure: None }
    }

    /// Reads one record or one piece of punctuation.
    fn advance(&mut self) -> io::Result<ControlFlow<Option<Record>>> {
        match self.json.peek()? {
            None if self.is_in_array => return Err(self.json.truncated("the `]` of its records")),
            None => return Ok(Break(None)),
            Some(b',') if self.is_in_array => {}
            Some(b']') if self.is_in_array => {
                self.is_in_array = false;
                self.array.decide()?;
            }
            Some(b'[') if !self.is_in_array => (self.is_in_array, self.array) = (true, Array::default()),
            Some(_) => {
                let (line, value) = self.json.value()?;
                let record = lines::parse_object(&value).map_err(|problem| malformed(line, problem))?;
                check_size(&record, line, Limit::ValueBytes)?;
                if !self.is_in_array {
                    return Ok(Break(Some(record)));
                }
                return self.array.push(line, record, &value).map(Continue);
            }
        }
        self.json.skip_byte().map(Continue)
    }
}

impl<R: BufRead> Records for Documents<R> {
    fn next(&mut self) -> io::Result<Option<Record>> {
        loop {
            if let Some(record) = self.array.pop() {
                return record.map(Some);
            }
            match self.failure.take().map_or_else(|| Ok(self.advance()), Err)? {
                Ok(Break(record)) => return Ok(record),
                Ok(Continue(())) => {}
                Err(error) => {
                    self.array.decide()?;
                    self.failure = Some(error);
                }
            }
        }
    }
}

/// Splits a stream of JSON into punctuation and values, which others parse.
pub(super) struct Json<R> {
    text: Text<R>,
}

impl<R: BufRead> Json<R> {
    pub(super) const fn new(input: R) -> Self {
        Self { text: Text::new(input) }
    }

    pub(super) const fn line(&self) -> u64 {
        self.text.line()
    }

    /// The next non-whitespace byte, without consuming it.
    pub(super) fn peek(&mut self) -> io::Result<Option<u8>> {
        self.text.skip_until(|byte| !byte.is_ascii_whitespace())
    }

    /// Consumes the peeked byte.
    pub(super) fn skip_byte(&mut self) -> io::Result<()> {
        self.text.skip_byte()
    }

    /// The error for an input that ends before `what`.
    pub(super) fn truncated(&self, what: &str) -> io::Error {
        malformed(self.line(), format!("the input is truncated: it ends before {what}"))
    }

    /// The line and the text of the next value, which has at least one byte.
    pub(super) fn value(&mut self) -> io::Result<(u64, Vec<u8>)> {
        let first = self.peek()?.ok_or_else(|| self.truncated("a value"))?;
        let (line, mut value) = (self.text.begin_record(), Vec::new());
        if !b"{[\"".contains(&first) {
            self.text.take_byte(&mut value)?;
            self.text.take_until(|byte| b",]}".contains(&byte) || is_line_end(byte), &mut value)?;
            return Ok((line, value));
        }
        let unclosed =
            || malformed(line, "the JSON that begins here is truncated, or lacks a quote or a bracket");
        let mut depth = 0_u64;
        loop {
            let is_structure = |byte| matches!(byte, b'{' | b'}' | b'[' | b']' | b'"');
            let byte = self.text.take_until(is_structure, &mut value)?.ok_or_else(unclosed)?;
            self.text.take_byte(&mut value)?;
            match byte {
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                _ if self.rest_of_string(&mut value)? => {}
                _ => return Err(unclosed()),
            }
            if depth == 0 {
                return Ok((line, value));
            }
        }
    }

    /// Consumes a string after its opening quote. Returns false if it is not closed on its line.
    fn rest_of_string(&mut self, value: &mut Vec<u8>) -> io::Result<bool> {
        loop {
            match self.text.take_until(|byte| matches!(byte, b'"' | b'\\') || is_line_end(byte), value)? {
                Some(b'"') => return self.text.take_byte(value).map(|()| true),
                Some(b'\\') => {
                    self.text.take_byte(value)?;
                    self.text.take_byte(value)?;
                }
                Some(_) | None => return Ok(false),
            }
        }
    }
}
