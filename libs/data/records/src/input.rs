//! Opens a text file in the forms in which people store one: compressed, or with a byte-order mark.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs::Encoding;
use flate2::bufread::MultiGzDecoder;

use crate::encoding;
use crate::error::{Unsupported, invalid, malformed};

/// How far to look for the end of the first line.
pub const HEAD_BYTES: usize = 64 << 10;

/// The size of the buffer between two readers.
pub const BUFFER_BYTES: usize = 256 << 10;

const ETCD_SNAPSHOT: &str = "it is a snapshot of etcd: make a cluster of it with `kvd restore FILE --to DIR`, or \
    if that etcd still runs, copy it with `kvd restore --from-etcd URL --to DIR`";

/// An input after any number of conversions.
pub type Reader<'a> = Box<dyn BufRead + Send + 'a>;

/// Returns the start of the text, from which its format can be detected, and a reader of the whole text as UTF-8.
///
/// # Errors
/// The input cannot be read, or is not text.
pub fn open<'a>(input: impl Read + Send + 'a) -> io::Result<(Vec<u8>, Reader<'a>)> {
    let (mut head, mut input) = unpack(input)?;
    if let Some(refusal) = known_binary(&head) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, Unsupported(refusal)));
    }
    if let Some(mark) = Encoding::for_bom(&head) {
        (head, input) =
            look_ahead(Box::new(BufReader::with_capacity(BUFFER_BYTES, encoding::decode(input, mark)?)))?;
    }
    if let Some(nul) = head.iter().position(|&byte| byte == 0) {
        let line = head[..nul].split(|&byte| byte == b'\n').count() as u64;
        return Err(malformed(
            line,
            "it has a NUL byte, so it is damaged, an archive, a database, or UTF-16 without a byte-order mark, which \
             `iconv -f UTF-16LE -t UTF-8` converts",
        ));
    }
    Ok((head, input))
}

/// Like [`open`], for any content: it is only decompressed.
///
/// # Errors
/// The input cannot be read.
pub fn unpack<'a>(input: impl Read + Send + 'a) -> io::Result<(Vec<u8>, Reader<'a>)> {
    let (head, input) = look_ahead(Box::new(BufReader::with_capacity(BUFFER_BYTES, input)))?;
    if head.starts_with(&[0x1f, 0x8b]) {
        return look_ahead(Box::new(BufReader::new(Gunzip(MultiGzDecoder::new(input)))));
    }
    Ok((head, input))
}

/// Recognizes common binary formats, and returns advice for them.
fn known_binary(head: &[u8]) -> Option<&'static str> {
    let known: [(&[u8], &str); 8] = [
        (b"\xff\xfe\0\0", "it is UTF-32: convert it first, with `iconv -f UTF-32 -t UTF-8`"),
        (b"\0\0\xfe\xff", "it is UTF-32: convert it first, with `iconv -f UTF-32 -t UTF-8`"),
        (b"\x28\xb5\x2f\xfd", "it is compressed: unpack it first, with `zstd -d`"),
        (b"\xfd7zXZ\0", "it is compressed: unpack it first, with `xz -d`"),
        (b"BZh", "it is compressed: unpack it first, with `bzip2 -d`"),
        (b"PK\x03\x04", "it is a ZIP archive or a spreadsheet: unpack it, or save the sheet as CSV"),
        (b"REDIS0", "it is a snapshot of Redis: docs/guides/import-export.md says how to move from Redis"),
        (
            b"SQLite format",
            "it is a database of SQLite: export a table with the columns key and value as CSV",
        ),
    ];
    if let Some((_, refusal)) = known.iter().find(|(magic, _)| head.starts_with(magic)) {
        return Some(refusal);
    }
    // The database that etcd keeps, and saves as a snapshot, has this number in its first page.
    (head.get(16..20) == Some(&[0xed, 0xda, 0x0c, 0xed])).then_some(ETCD_SNAPSHOT)
}

/// Returns the start of the input, at least to the end of the first non-blank line, and a reader of the whole
/// input. It does not wait for more, because a pipe may block for a long time.
fn look_ahead(mut input: Reader<'_>) -> io::Result<(Vec<u8>, Reader<'_>)> {
    let mut head = Vec::new();
    while head.len() < HEAD_BYTES && !has_first_line(&head) {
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

/// A line with only `{` does not show whether an etcd response follows.
fn has_first_line(head: &[u8]) -> bool {
    let text = head.trim_ascii_start();
    text.strip_prefix(b"{").unwrap_or(text).trim_ascii_start().contains(&b'\n')
}

/// Decompresses, with descriptive errors.
struct Gunzip<R>(MultiGzDecoder<R>);

impl<R: BufRead> Read for Gunzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.kind() {
            kind @ io::ErrorKind::UnexpectedEof => io::Error::new(kind, "the compressed data is truncated"),
            io::ErrorKind::InvalidInput => invalid(format!("the compressed data is damaged: {error}")),
            _ => error,
        })
    }
}
