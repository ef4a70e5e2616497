//! Values of sequeld's own statements, as PostgreSQL reads and writes them.

use std::time::Duration;

use bytes::Bytes;

use crate::wire::{Body, Frame, error_field};

/// Formats an error response as text.
pub(super) fn explain(frame: &Frame) -> String {
    let field = |field| error_field(frame.body(), field);
    let message = field(b'M').unwrap_or("an error without a message");
    match field(b'D') {
        Some(detail) => format!("{message}: {detail}"),
        None => message.to_owned(),
    }
}

/// Formats a time so that PostgreSQL parses it identically under any settings.
pub(super) fn time_text(micros: i64) -> String {
    let since = Duration::from_micros(micros.max(0).cast_unsigned());
    humantime::format_rfc3339_micros(std::time::UNIX_EPOCH + since).to_string()
}

/// The argument of `setseed()`: a number from 0 to 1, taken from the upper bits.
pub(crate) fn seed_text(seed: u64) -> String {
    ((seed >> 11) as f64 / (1_u64 << 53) as f64).to_string()
}

/// A literal that PostgreSQL reads alike under all settings.
pub(crate) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// An array of texts in PostgreSQL's notation.
pub(crate) fn array<'a>(texts: impl Iterator<Item = &'a str>) -> String {
    let quoted: Vec<String> =
        texts.map(|text| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))).collect();
    format!("{{{}}}", quoted.join(","))
}

pub(super) fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write;
    bytes.iter().fold("\\x".to_owned(), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// The first column of all rows in these frames, as text.
pub(super) fn first_column(frames: &Bytes) -> Vec<Option<String>> {
    rows(frames).map(|value| value.map(|value| String::from_utf8_lossy(&value).into_owned())).collect()
}

pub(super) fn first_value(frames: &Bytes) -> Option<Bytes> {
    rows(frames).next().flatten()
}

fn rows(frames: &Bytes) -> impl Iterator<Item = Option<Bytes>> {
    let mut buffer = bytes::BytesMut::from(&frames[..]);
    std::iter::from_fn(move || Frame::take(&mut buffer).ok().flatten())
        .filter(|frame| frame.tag() == b'D')
        .map(|frame| {
            let mut body = Body(frame.body());
            let value = body.i16().and_then(|_| body.value()).ok().flatten();
            value.map(Bytes::copy_from_slice)
        })
}
