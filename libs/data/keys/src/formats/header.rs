//! Finds the header of a table: its separator, and the columns for key and value.

use std::io::{self, BufRead};

use quorumkv_records::error::malformed;
use quorumkv_records::input::HEAD_BYTES;
use quorumkv_records::lines::EXAMPLE;
use quorumkv_records::text::shortened;

use super::Warn;
use super::rows::{self, Cell, Padding};
use super::text::{Text, is_line_end};

/// The separators that are tried, after one that a `sep=` line names.
const SEPARATORS: &[u8] = b"\t;,|";

/// The maximum number of lines of text above the header.
const MAX_TITLE_LINES: usize = 20;

/// The columns that a table may have. Those that hold no key or value are ignored, as in JSON lines.
const KNOWN_COLUMNS: [&str; 5] = ["key", "key_base64", "value", "value_base64", "version"];

/// The layout of a table.
pub(super) struct Header {
    pub(super) separator: u8,
    pub(super) columns: Vec<Column>,
    /// The indexes of the two columns that are imported.
    pub(super) key: usize,
    pub(super) value: usize,
}

/// A column of a table.
pub(super) struct Column {
    /// In lower case; empty for a column that only a surplus separator makes.
    pub(super) name: String,
    /// Spaces around the name are padding, as are those on the same sides of the cells below it.
    pub(super) padding: Padding,
    /// Quotes around the name show that the writer quotes cells.
    pub(super) is_quoted: bool,
}

impl Header {
    /// Reads up to the end of the header.
    pub(super) fn read(text: &mut Text<impl BufRead>, warn: &Warn) -> io::Result<Self> {
        let mut separators = SEPARATORS.to_vec();
        let mut titles: Vec<(u64, String)> = Vec::new();
        // The lines since the last blank one. A blank line sets a title off from the table.
        let mut adjacent: Vec<(u64, Vec<u8>)> = Vec::new();
        while titles.len() <= MAX_TITLE_LINES && text.peek()?.is_some() {
            let (number, mut line) = (text.begin_record(), Vec::new());
            text.take_until(is_line_end, &mut line)?;
            text.skip_line_end()?;
            if line
                .iter()
                .all(|byte| byte.is_ascii_whitespace() || *byte == b'"' || separators.contains(byte))
            {
                adjacent.clear();
                continue;
            }
            if let Some(separator) = declared_separator(&line) {
                separators = [&[separator], SEPARATORS].concat();
                continue;
            }
            if let Some(header) = separators.iter().find_map(|&separator| Self::parse(&line, separator)) {
                header.check().map_err(|problem| malformed(number, problem))?;
                if let Some((row, _)) = adjacent.iter().find(|(_, line)| header.is_like_row(line)) {
                    let problem = format!(
                        "a row stands above the header in line {number}: move the header to the top, \
                         or put a blank line below a title"
                    );
                    return Err(malformed(*row, problem));
                }
                if let Some((first, title)) = titles.first() {
                    warn(&format!(
                        "line {first}: the text above the header in line {number} is not imported: {title}"
                    ));
                }
                return Ok(header);
            }
            titles.push((number, shortened(line.trim_ascii(), 100)));
            line.truncate(HEAD_BYTES);
            adjacent.push((number, line));
        }
        let (number, first) = titles.into_iter().next().unwrap_or((1, "the input".to_owned()));
        Err(malformed(
            number,
            format!(
                "{first} is not a JSON object, and no header names the columns `key` and `value`; \
                 a file has lines like {EXAMPLE}, or is a table whose first line is key,value"
            ),
        ))
    }

    /// The header, if the line names both columns when it is split at this separator.
    fn parse(line: &[u8], separator: u8) -> Option<Self> {
        if line.len() > HEAD_BYTES {
            return None;
        }
        let row = rows::read(&mut Text::new(line), separator, |_| true).ok()??;
        let columns: Vec<_> = row
            .cells
            .iter()
            .map(|cell| Column { name: name_in(cell), padding: cell.padding, is_quoted: cell.is_quoted })
            .collect();
        let index = |subject| columns.iter().position(|column| column.subject() == subject);
        Some(Self { separator, key: index("key")?, value: index("value")?, columns })
    }

    /// Whether a line has text in several columns. A title has it in one.
    fn is_like_row(&self, line: &[u8]) -> bool {
        match rows::read(&mut Text::new(line), self.separator, |_| true) {
            Ok(Some(row)) => row.cells.iter().filter(|cell| !cell.is_blank()).count() > 1,
            Ok(None) | Err(_) => false,
        }
    }

    /// Whether a row is the rule below the header of a Markdown table, such as `|---|:-:|`.
    pub(super) fn is_underlined_by(&self, cells: &[Cell]) -> bool {
        let is_rule = |index: usize| {
            let text = cells.get(index).map_or(&[][..], |cell| cell.text.trim_ascii());
            text.contains(&b'-') && text.iter().all(|byte| b"-:".contains(byte))
        };
        self.separator == b'|' && is_rule(self.key) && is_rule(self.value)
    }

    fn check(&self) -> Result<(), String> {
        for (index, column) in self.columns.iter().enumerate().filter(|(_, column)| !column.name.is_empty()) {
            if !KNOWN_COLUMNS.contains(&column.name.as_str()) {
                return Err(format!(
                    "there is a column `{}` besides key and value: a key has one value, so put all you need into that column",
                    shortened(column.name.as_bytes(), 100)
                ));
            }
            if self.columns[..index].iter().any(|earlier| earlier.subject() == column.subject()) {
                return Err(format!("two columns hold the {}: remove one", column.subject()));
            }
        }
        Ok(())
    }

    /// Whether a row has the names of the columns.
    pub(super) fn is_repeated_by(&self, cells: &[Cell]) -> bool {
        [self.key, self.value]
            .iter()
            .all(|&index| cells[index].text.len() < 32 && name_in(&cells[index]) == self.columns[index].name)
    }
}

impl Column {
    pub(super) fn is_base64(&self) -> bool {
        self.subject() != self.name
    }

    /// The name without the encoding.
    fn subject(&self) -> &str {
        self.name.strip_suffix("_base64").unwrap_or(&self.name)
    }
}

/// A cell as the name of a column.
fn name_in(cell: &Cell) -> String {
    let name = String::from_utf8_lossy(&cell.text);
    name.trim_start_matches('\u{feff}').trim().to_lowercase().replace(" base64", "_base64")
}

/// The separator in a line such as `sep=;`, which spreadsheets read and write.
fn declared_separator(line: &[u8]) -> Option<u8> {
    let line = line.trim_ascii_start();
    let (word, rest) = line.strip_prefix(b"\"").unwrap_or(line).split_at_checked(4)?;
    let separator = *rest.first()?;
    let is_alone = !rest.iter().any(u8::is_ascii_alphanumeric);
    (word.eq_ignore_ascii_case(b"sep=") && is_alone && separator.is_ascii() && separator != b'"')
        .then_some(separator)
}
