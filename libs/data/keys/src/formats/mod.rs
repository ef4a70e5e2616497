//! Converts input to JSON lines: compressed files, other encodings, other JSON layouts, tables, and etcd and
//! Consul exports. Ambiguous input is rejected with the reason.

mod consul;
mod documents;
mod etcd;
mod header;
mod omissions;
mod rows;
mod table;
mod text;

use std::io::{self, BufReader, Cursor, Read};
use std::sync::Arc;

use quorumkv_records::input::{self, BUFFER_BYTES, Reader};
use quorumkv_records::lines::{self, Record};

use documents::Documents;
use etcd::Responses;
pub use omissions::Omissions;
use table::Table;

/// Receives the warnings about input that may not mean what its author intended.
pub type Warn = Arc<dyn Fn(&str) + Send + Sync>;

/// Options that accept input which is otherwise rejected.
#[derive(Clone, Copy, Default, Debug)]
pub struct Options {
    /// Accept an etcd response in which no key has a value.
    pub allow_empty_values: bool,
    /// Accept an etcd response that contains only the first keys of its range.
    pub allow_partial: bool,
}

/// An input as JSON lines.
pub struct JsonLinesInput<'a> {
    /// The lines.
    pub lines: Reader<'a>,
    /// Whether the lines are those of the input. Otherwise, each line is one of its records.
    pub is_as_given: bool,
}

/// Detects the format of the input, and converts it if necessary.
///
/// # Errors
/// The input cannot be read, or has an unsupported format.
pub fn open<'a>(
    input: impl Read + Send + 'a,
    options: Options,
    warn: Warn,
) -> io::Result<JsonLinesInput<'a>> {
    let (head, input) = input::open(input)?;
    let text = head.trim_ascii_start();
    let converted: Box<dyn Records + Send + 'a> = match text.first() {
        Some(b'{') if etcd::is_response(text) => Box::new(Responses::new(input, options)),
        Some(b'{') if is_json_lines(text) => return Ok(JsonLinesInput { lines: input, is_as_given: true }),
        Some(b'{' | b'[') => Box::new(Documents::new(input)),
        Some(_) => Box::new(Table::open(input, Arc::clone(&warn))?),
        None => return Ok(JsonLinesInput { lines: input, is_as_given: true }),
    };
    let lines = AsLines { records: converted, line: Cursor::default(), omissions: Omissions::new(warn) };
    Ok(JsonLinesInput { lines: Box::new(BufReader::with_capacity(BUFFER_BYTES, lines)), is_as_given: false })
}

/// Whether the first line ends with LF and not within an object, or is too long to decide.
fn is_json_lines(text: &[u8]) -> bool {
    let end = text.iter().position(|&byte| byte == b'\n');
    let line = text[..end.unwrap_or(text.len())].trim_ascii_end();
    let is_cut = || serde_json::from_slice::<serde::de::IgnoredAny>(line).is_err_and(|error| error.is_eof());
    !line.contains(&b'\r') && (end.is_none() || !is_cut())
}

/// An iterator over records.
trait Records {
    fn next(&mut self) -> io::Result<Option<Record>>;
}

/// Records as JSON lines.
struct AsLines<'a> {
    records: Box<dyn Records + Send + 'a>,
    line: Cursor<Vec<u8>>,
    omissions: Omissions,
}

impl Read for AsLines<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.line.position() == self.line.get_ref().len() as u64 {
            let Some(record) = self.records.next()? else { return Ok(0) };
            self.omissions.report(&record);
            let mut line = lines::format_record(&record).into_bytes();
            line.push(b'\n');
            self.line = Cursor::new(line);
        }
        self.line.read(buffer)
    }
}

#[cfg(test)]
mod tests;
