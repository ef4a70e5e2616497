//! Turns the files that people have into JSON lines: compressed ones, other encodings, JSON of other shapes,
//! tables, and what etcd and Consul write. A file that could be read in two ways is refused with the reason.

mod documents;
mod encoding;
mod table;

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::bufread::MultiGzDecoder;

use documents::Documents;
use table::Table;

use crate::records::{self, Record};

/// The longest record in bytes: a value at its limit, with every byte escaped, and some more.
pub(crate) const MAX_RECORD: u64 = 64 << 20;

/// How far to look for the end of the first line.
const HEAD_BYTES: usize = 64 << 10;

/// A record as it should look, for messages.
pub(crate) const EXAMPLE: &str = r#"{"key": "user/1", "value": "Anna"}"#;

/// An input as JSON lines.
pub(crate) struct Converted {
    pub(crate) lines: Box<dyn BufRead + Send>,
    /// Whether the lines are those of the input. Else, each is one record of it.
    pub(crate) is_as_given: bool,
}

/// Looks at how the input begins, and converts it if need be.
///
/// # Errors
/// The input cannot be read, or is of no kind that can be imported.
pub(crate) fn open(input: impl Read + Send + 'static) -> io::Result<Converted> {
    let (head, input) = look_ahead(Box::new(BufReader::with_capacity(256 << 10, input)))?;
    if head.starts_with(&[0x1f, 0x8b]) {
        let (head, input) = look_ahead(Box::new(BufReader::new(MultiGzDecoder::new(input))))?;
        return open_text(&head, input);
    }
    open_text(&head, input)
}

fn open_text(head: &[u8], input: Box<dyn BufRead + Send>) -> io::Result<Converted> {
    if let Some(refusal) = known_binary(head) {
        return Err(invalid(refusal));
    }
    let (head, input) = match encoding::of(head) {
        Some(encoding) => look_ahead(encoding.decode(input))?,
        None => (head.to_vec(), input),
    };
    let text = head.trim_ascii_start();
    let converted: Box<dyn Records + Send> = match text.first() {
        Some(b'{') if documents::is_etcd(text) => Box::new(Documents::of_etcd(input)),
        // A line that is a whole object, or too long to tell.
        Some(b'{') if !is_cut_by_newline(text) => return Ok(Converted { lines: input, is_as_given: true }),
        Some(b'{' | b'[') => Box::new(Documents::new(input)),
        Some(_) => Box::new(Table::open(&head, input)?),
        None => return Ok(Converted { lines: input, is_as_given: true }),
    };
    let lines = AsLines { records: converted, line: Cursor::default() };
    Ok(Converted { lines: Box::new(BufReader::with_capacity(256 << 10, lines)), is_as_given: false })
}

/// Files that are often tried, and what to do with them.
fn known_binary(head: &[u8]) -> Option<&'static str> {
    let known: [(&[u8], &str); 6] = [
        (b"\x28\xb5\x2f\xfd", "it is compressed: unpack it first, with `zstd -d`"),
        (b"\xfd7zXZ\0", "it is compressed: unpack it first, with `xz -d`"),
        (b"BZh", "it is compressed: unpack it first, with `bzip2 -d`"),
        (b"PK\x03\x04", "it is a ZIP archive or a spreadsheet: unpack it, or save the sheet as CSV"),
        (b"REDIS", "it is a snapshot of Redis: docs/moving.md says how to move from Redis"),
        (
            b"SQLite format",
            "it is a database of SQLite: export a table with the columns key and value as CSV",
        ),
    ];
    if let Some((_, refusal)) = known.iter().find(|(magic, _)| head.starts_with(magic)) {
        return Some(refusal);
    }
    // The database that etcd keeps, and saves as a snapshot, has this number in its first page.
    if head.get(16..20) == Some(&[0xed, 0xda, 0x0c, 0xed]) {
        return Some("it is a snapshot of etcd: restore it there, and import what `etcdctl get` writes");
    }
    let is_text = encoding::of(head).is_some() || !head.contains(&0);
    (!is_text).then_some("it is no text, but an archive, a database or a program")
}

/// Whether the first line ends within an object.
fn is_cut_by_newline(text: &[u8]) -> bool {
    let Some(end) = text.iter().position(|&byte| byte == b'\n') else { return false };
    let parsed = serde_json::from_slice::<serde::de::IgnoredAny>(&text[..end]);
    parsed.is_err_and(|error| error.is_eof())
}

/// The beginning of the input, at least up to the end of the first line that is not blank, and all of it
/// again. It does not wait for more, because a pipe may have no more for long.
fn look_ahead(mut input: Box<dyn BufRead + Send>) -> io::Result<(Vec<u8>, Box<dyn BufRead + Send>)> {
    let mut head = Vec::new();
    while head.len() < HEAD_BYTES && !head.trim_ascii_start().contains(&b'\n') {
        let more = match input.fill_buf() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            more => more?,
        };
        if more.is_empty() {
            break;
        }
        head.extend_from_slice(more);
        let read = more.len();
        input.consume(read);
    }
    let again = Cursor::new(head.clone()).chain(input);
    Ok((head, Box::new(again)))
}

/// An error in the input itself.
fn invalid(problem: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem.into())
}

/// Gives one record after the other.
trait Records {
    fn next(&mut self) -> io::Result<Option<Record>>;
}

/// Records as JSON lines.
struct AsLines {
    records: Box<dyn Records + Send>,
    line: Cursor<Vec<u8>>,
}

impl Read for AsLines {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.line.position() == self.line.get_ref().len() as u64 {
            let Some(record) = self.records.next()? else { return Ok(0) };
            let mut line = records::format(&record.key, &record.value).into_bytes();
            line.push(b'\n');
            self.line = Cursor::new(line);
        }
        self.line.read(buffer)
    }
}

#[cfg(test)]
mod tests;
