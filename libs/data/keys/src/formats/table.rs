//! Tables: a header that names the columns, and a record in each row.

use std::io::{self, BufRead};

use bytes::Bytes;
use quorumkv_protocol::Limit;
use quorumkv_records::error::{check_size, malformed};
use quorumkv_records::lines::Record;
use quorumkv_records::text::from_base64;

use super::header::Header;
use super::rows::{self, Cell, Row};
use super::text::{Text, is_line_end};
use super::{Records, Warn};

/// A table with a column for the key and one for the value.
pub(super) struct Table<R> {
    text: Text<R>,
    header: Header,
    reported: Vec<Ambiguity>,
    is_first_row: bool,
    warn: Warn,
}

/// Valid input that may not mean what its author intended. Each kind is reported at its first line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ambiguity {
    SpacesRemoved,
    SpacesKept,
    RowsInQuotes,
    RepeatedHeader,
    Unterminated,
    Escapes,
    QuotesRemoved,
}

impl Ambiguity {
    const fn message(self) -> &'static str {
        match self {
            Self::SpacesRemoved => {
                "spaces around cells are removed, because the header has them too; quotes keep them"
            }
            Self::SpacesKept => {
                "spaces around a cell are imported as part of it, because the header has none"
            }
            Self::RowsInQuotes => {
                "a quoted cell spans lines that look like rows, and is imported as one cell"
            }
            Self::RepeatedHeader => "a row repeats the header, and is imported as a record",
            Self::Unterminated => {
                "the last row has no line end; if the input was cut short, its last cell is incomplete"
            }
            Self::Escapes => {
                "backslash escapes such as \\t, \\n and \\N are imported literally; \
                 if they stand for other characters or NULL, export the table as CSV"
            }
            Self::QuotesRemoved => {
                "the quotes around a cell are removed; if they are part of it, export the table as CSV"
            }
        }
    }
}

impl<R: BufRead> Table<R> {
    /// Reads the header.
    pub(super) fn open(input: R, warn: Warn) -> io::Result<Self> {
        let mut text = Text::new(input);
        let header = Header::read(&mut text, &warn)?;
        Ok(Self { text, header, reported: Vec::new(), is_first_row: true, warn })
    }

    fn record(&mut self, mut row: Row) -> io::Result<Record> {
        self.check_columns(&row)?;
        let (key, value) = (self.header.key, self.header.value);
        if self.header.is_repeated_by(&row.cells) {
            self.report(row.line, Ambiguity::RepeatedHeader);
        }
        if self.has_rows(&row.cells[key]) || self.has_rows(&row.cells[value]) {
            self.report(row.line, Ambiguity::RowsInQuotes);
        }
        if !row.is_terminated && row.cells.last().is_some_and(|last| !last.is_quoted) {
            self.report(row.line, Ambiguity::Unterminated);
        }
        if self.header.separator == b'\t' {
            self.check_dialect(&row, key);
            self.check_dialect(&row, value);
        }
        let record = Record::new(self.content(&mut row, key)?, self.content(&mut row, value)?);
        if record.key.is_empty() {
            return Err(malformed(row.line, "the key is empty"));
        }
        check_size(&record, row.line, Limit::ValueBytes)?;
        Ok(record)
    }

    /// A row has a cell for each column with a name, and all its other cells are blank.
    fn check_columns(&self, row: &Row) -> io::Result<()> {
        let columns = &self.header.columns;
        let is_named = |index: usize| columns.get(index).is_some_and(|column| !column.name.is_empty());
        if let Some(missing) = (row.cells.len()..columns.len()).find(|&index| is_named(index)) {
            let problem = format!(
                "the column `{}` is missing: the row is truncated, or its separator is not {:?}",
                columns[missing].name,
                char::from(self.header.separator)
            );
            return Err(malformed(row.line, problem));
        }
        if let Some(surplus) =
            (0..row.cells.len()).find(|&index| !is_named(index) && !row.cells[index].is_blank())
        {
            let problem = format!(
                "column {} has text, and no name in the header: put quotes around what contains the separator",
                surplus + 1
            );
            return Err(malformed(row.line, problem));
        }
        Ok(())
    }

    /// Spreadsheets quote tab-separated cells as in CSV. Databases and `jq` escape with backslashes, and
    /// their quotes are data. The file does not identify its dialect.
    fn check_dialect(&mut self, row: &Row, index: usize) {
        let cell = &row.cells[index];
        if cell.text.windows(2).any(|pair| pair[0] == b'\\' && b"\\0NZbfnrtv\t".contains(&pair[1])) {
            self.report(row.line, Ambiguity::Escapes);
        }
        let needs_quotes = || cell.text.iter().any(|byte| b"\t\r\n\"".contains(byte));
        if cell.is_quoted && !self.header.columns[index].is_quoted && !needs_quotes() {
            self.report(row.line, Ambiguity::QuotesRemoved);
        }
    }

    /// Whether a cell may be several rows between two stray quotes.
    fn has_rows(&self, cell: &Cell) -> bool {
        let lines = cell.text.split(|&byte| is_line_end(byte)).filter(|line| !line.trim_ascii().is_empty());
        let (all, rows) = lines.fold((0, 0), |(all, rows), line| {
            (all + 1, rows + usize::from(line.contains(&self.header.separator)))
        });
        // One quote is in the middle of its row, so one line is missing the separator.
        all > 1 && rows + 1 >= all
    }

    /// Extracts the key or the value from a row.
    fn content(&mut self, row: &mut Row, index: usize) -> io::Result<Bytes> {
        let (column, cell) = (&self.header.columns[index], &mut row.cells[index]);
        let Ok(text) = String::from_utf8(std::mem::take(&mut cell.text)) else {
            let problem = "it is not UTF-8: save the file as UTF-8, or convert it: \
                           iconv -f WINDOWS-1252 -t UTF-8 FILE | kvctl import -";
            return Err(malformed(row.line, problem));
        };
        if column.is_base64() {
            return from_base64(text.trim())
                .map_err(|error| malformed(row.line, format!("{} is not base64: {error}", column.name)));
        }
        if cell.is_quoted || !(cell.padding.before || cell.padding.after) {
            return Ok(text.into());
        }
        let trimmed = if column.padding.before { text.trim_start_matches(' ') } else { &text };
        let trimmed = if column.padding.after { trimmed.trim_end_matches(' ') } else { trimmed };
        let is_kept = trimmed.len() == text.len();
        self.report(row.line, if is_kept { Ambiguity::SpacesKept } else { Ambiguity::SpacesRemoved });
        Ok(Bytes::copy_from_slice(trimmed.as_bytes()))
    }

    fn report(&mut self, line: u64, ambiguity: Ambiguity) {
        if !self.reported.contains(&ambiguity) {
            self.reported.push(ambiguity);
            (self.warn)(&format!("line {line}: {}", ambiguity.message()));
        }
    }
}

impl<R: BufRead> Records for Table<R> {
    fn next(&mut self) -> io::Result<Option<Record>> {
        loop {
            let is_first_row = std::mem::take(&mut self.is_first_row);
            let is_padded =
                |index: usize| self.header.columns.get(index).is_none_or(|column| column.padding.before);
            match rows::read(&mut self.text, self.header.separator, is_padded)? {
                Some(row) if row.cells.iter().all(Cell::is_blank) => {}
                Some(row) if is_first_row && self.header.is_underlined_by(&row.cells) => {}
                Some(row) => return self.record(row).map(Some),
                None => return Ok(None),
            }
        }
    }
}
