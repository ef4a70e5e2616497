//! Tables: a header that names the columns, and a record a row, separated by commas, semicolons or tabs.

use std::io::{self, BufRead};

use bytes::Bytes;
use csv::{ByteRecord, ErrorKind, Reader, ReaderBuilder};

use super::{EXAMPLE, Records, invalid};
use crate::output::{from_base64, shortened};
use crate::records::Record;

/// A table with a column for the key and one for the value.
pub(super) struct Table {
    rows: Reader<Box<dyn BufRead + Send>>,
    row: ByteRecord,
    key: Column,
    value: Column,
}

#[derive(Clone, Copy)]
struct Column {
    index: usize,
    is_base64: bool,
}

impl Table {
    /// Finds the columns in the header. `head` is the beginning of the input.
    pub(super) fn open(head: &[u8], mut input: Box<dyn BufRead + Send>) -> io::Result<Self> {
        let mut first =
            head.trim_ascii_start().split(|&byte| byte == b'\n').next().unwrap_or_default().trim_ascii();
        let mut separator = [b'\t', b';', b','].into_iter().find(|separator| first.contains(separator));
        // A spreadsheet may say first how it separates columns.
        if let [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', given] = first {
            separator = Some(*given);
            while input.fill_buf()?.first().is_some_and(u8::is_ascii_whitespace) {
                input.consume(1);
            }
            input.skip_until(b'\n')?;
            first = b"";
        }
        let mut rows = ReaderBuilder::new().delimiter(separator.unwrap_or(b',')).from_reader(input);
        let header = rows.byte_headers().map_err(|error| wrong(&error))?.clone();
        let names: Vec<String> =
            header.iter().map(|name| String::from_utf8_lossy(name).trim().to_lowercase()).collect();
        let column = |name: &str| {
            let index = names.iter().position(|column| column == name);
            let encoded = names.iter().position(|column| *column == format!("{name}_base64"));
            match (index, encoded) {
                (Some(index), None) => Some(Column { index, is_base64: false }),
                (None, Some(index)) => Some(Column { index, is_base64: true }),
                _ => None,
            }
        };
        let (Some(key), Some(value)) = (column("key"), column("value")) else {
            let found = if first.is_empty() { names.join(",").into_bytes() } else { first.to_vec() };
            return Err(invalid(format!(
                "its first line, {}, is no JSON object and names no columns `key` and `value`; \
                 a file has lines like {EXAMPLE}, or is a table whose first line is key,value",
                shortened(&found, 100)
            )));
        };
        if let Some(other) = names.iter().find(|name| !KNOWN_COLUMNS.contains(&name.as_str())) {
            return Err(invalid(format!(
                "it has a column `{other}` besides key and value: a key has one value, so put all you need into that column"
            )));
        }
        Ok(Self { rows, row: ByteRecord::new(), key, value })
    }
}

/// The columns that a table may have. Those that hold no key or value are ignored, as in JSON lines.
const KNOWN_COLUMNS: [&str; 5] = ["key", "key_base64", "value", "value_base64", "version"];

impl Records for Table {
    fn next(&mut self) -> io::Result<Option<Record>> {
        if !self.rows.read_byte_record(&mut self.row).map_err(|error| wrong(&error))? {
            return Ok(None);
        }
        let line = self.row.position().map_or(0, csv::Position::line);
        let cell = |column: Column| {
            let cell = &self.row[column.index];
            if !column.is_base64 {
                return match std::str::from_utf8(cell) {
                    Ok(_) => Ok(Bytes::copy_from_slice(cell)),
                    Err(_) => Err(invalid(format!(
                        "line {line} is not UTF-8: save the file as UTF-8, or convert it: \
                         iconv -f WINDOWS-1252 -t UTF-8 FILE | kvctl import -"
                    ))),
                };
            }
            let text = String::from_utf8_lossy(cell);
            from_base64(&text).map_err(|error| invalid(format!("line {line} is not base64: {error}")))
        };
        let record = Record { key: cell(self.key)?, value: cell(self.value)? };
        if record.key.is_empty() {
            return Err(invalid(format!("line {line}: the key is empty")));
        }
        Ok(Some(record))
    }
}

fn wrong(error: &csv::Error) -> io::Error {
    let at = error.position().map_or(0, csv::Position::line);
    match error.kind() {
        ErrorKind::UnequalLengths { expected_len, len, .. } => invalid(format!(
            "line {at} has {len} columns, and the first line {expected_len}: put quotes around what contains the separator"
        )),
        _ => invalid(error.to_string()),
    }
}
