//! Reads protobuf without its schema.

use std::fmt::Write;

use crate::text::{escaped, is_text};

/// Deeper messages are shown as bytes.
const MAX_DEPTH: usize = 12;

enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The strings or messages with this field number, up to the first defect.
pub(crate) fn repeated(mut message: &[u8], number: u64) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || next(&mut message)).filter_map(move |field| match field {
        (found, Field::Bytes(bytes)) if found == number => Some(bytes),
        _ => None,
    })
}

/// A string or a message; empty if it is absent.
pub(crate) fn field(message: &[u8], number: u64) -> &[u8] {
    repeated(message, number).next().unwrap_or_default()
}

pub(crate) fn is_message(mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        if next(&mut bytes).is_none() {
            return false;
        }
    }
    true
}

/// Appends a line for each scalar, with its path of field numbers.
pub(crate) fn outline(mut message: &[u8], path: &str, lines: &mut String) {
    while let Some((number, field)) = next(&mut message) {
        // A short word is often a valid message too.
        let is_word = |bytes: &[u8]| is_text(bytes) && !bytes.starts_with(b"\n");
        match field {
            Field::Number(value) => _ = writeln!(lines, "{path}{number}: {value}"),
            Field::Bytes(bytes)
                if path.matches('.').count() < MAX_DEPTH && !is_word(bytes) && is_message(bytes) =>
            {
                outline(bytes, &format!("{path}{number}."), lines);
            }
            Field::Bytes(bytes) => _ = writeln!(lines, "{path}{number}: \"{}\"", escaped(bytes, false)),
        }
    }
}

fn next<'a>(rest: &mut &'a [u8]) -> Option<(u64, Field<'a>)> {
    let tag = varint(rest).filter(|tag| (1..1 << 29).contains(&(tag >> 3)))?;
    let length = match tag & 7 {
        0 => return Some((tag >> 3, Field::Number(varint(rest)?))),
        1 => 8,
        2 => usize::try_from(varint(rest)?).ok()?,
        5 => 4,
        _ => return None,
    };
    Some((tag >> 3, Field::Bytes(rest.split_off(..length)?)))
}

fn varint(rest: &mut &[u8]) -> Option<u64> {
    let last = rest.iter().take(10).position(|byte| byte & 0x80 == 0)?;
    Some(rest.split_off(..=last)?.iter().rfold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
}
