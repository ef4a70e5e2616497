//! Splits the rows of a table into cells, by RFC 4180.
//!
//! Common CSV readers accept every input: a quote that is not closed swallows the following rows, and one that
//! is closed too early is dropped. This reader refuses both.

use std::io::{self, BufRead};

use quorumkv_records::error::malformed;

use super::text::{Text, is_line_end};

/// The maximum number of cells in a row, as in spreadsheets.
const MAX_CELLS: usize = 16_384;

const QUOTING: &str = "put quotes around the whole cell, and double each quote in it";

/// A row of a table.
pub(super) struct Row {
    /// The line in which it begins.
    pub(super) line: u64,
    pub(super) cells: Vec<Cell>,
    /// Whether a line end follows it.
    pub(super) is_terminated: bool,
}

/// A cell of a row.
pub(super) struct Cell {
    /// The content between the quotes, or else everything between the separators.
    pub(super) text: Vec<u8>,
    pub(super) is_quoted: bool,
    pub(super) padding: Padding,
}

/// The sides of a cell at which it has spaces outside of quotes.
#[derive(Clone, Copy, Default)]
pub(super) struct Padding {
    pub(super) before: bool,
    pub(super) after: bool,
}

impl Cell {
    pub(super) fn is_blank(&self) -> bool {
        self.text.is_empty() || (!self.is_quoted && self.text.trim_ascii().is_empty())
    }
}

/// The next row; `None` at the end. `is_padded` tells in which columns spaces may precede an opening quote.
pub(super) fn read(
    text: &mut Text<impl BufRead>,
    separator: u8,
    is_padded: impl Fn(usize) -> bool,
) -> io::Result<Option<Row>> {
    if text.peek()?.is_none() {
        return Ok(None);
    }
    let line = text.begin_record();
    let mut cells = Vec::new();
    while cells.len() < MAX_CELLS {
        cells.push(cell(text, separator, is_padded(cells.len()))?);
        let next = text.peek()?;
        if next != Some(separator) {
            text.skip_line_end()?;
            return Ok(Some(Row { line, cells, is_terminated: next.is_some() }));
        }
        text.skip_byte()?;
    }
    Err(malformed(line, format!("it has more than {MAX_CELLS} columns")))
}

/// Reads up to the next separator or line end.
fn cell(text: &mut Text<impl BufRead>, separator: u8, is_padded: bool) -> io::Result<Cell> {
    let ends_cell = |byte| byte == separator || is_line_end(byte);
    let ends_padding = |byte| byte != b' ' || byte == separator;
    let mut content = Vec::new();
    let first = text.take_until(ends_padding, &mut content)?;
    let before = !content.is_empty();
    if first != Some(b'"') || (before && !is_padded) {
        text.take_until(ends_cell, &mut content)?;
        let padding = Padding { before, after: content.ends_with(b" ") };
        return Ok(Cell { text: content, is_quoted: false, padding });
    }
    let opened = text.line();
    content.clear();
    text.skip_byte()?;
    loop {
        if text.take_until(|byte| byte == b'"', &mut content)?.is_none() {
            let problem = format!("a quote is not closed: the input is truncated, or else {QUOTING}");
            return Err(malformed(opened, problem));
        }
        text.skip_byte()?;
        if text.peek()? != Some(b'"') {
            break;
        }
        text.take_byte(&mut content)?;
    }
    let after = text.peek()? == Some(b' ');
    if text.skip_until(ends_padding)?.is_some_and(|byte| !ends_cell(byte)) {
        let place = if text.line() == opened { String::new() } else { format!(" in line {}", text.line()) };
        let problem =
            format!("a cell begins with a quote, and text follows its closing quote{place}: {QUOTING}");
        return Err(malformed(opened, problem));
    }
    Ok(Cell { text: content, is_quoted: true, padding: Padding { before, after } })
}
