//! Values of SQLite in PostgreSQL's formats.

use std::fmt::Write as _;

use bytes::{BufMut, BytesMut};
use rusqlite::types::ValueRef;

use super::types::PgType;
use super::{numeric, times};

/// Writes a length-prefixed value. Returns false, leaving unspecified output, if the type cannot represent
/// it.
pub(super) fn put(out: &mut BytesMut, value: ValueRef<'_>, kind: PgType, binary: bool) -> bool {
    if value == ValueRef::Null {
        out.put_i32(-1);
        return true;
    }
    let start = out.len();
    out.put_i32(0);
    let fits = if binary { put_binary(out, value, kind) } else { put_text(out, value, kind) };
    let length = i32::try_from(out.len() - start - 4).unwrap_or(i32::MAX);
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    fits
}

/// Whether a type can represent this value.
pub(super) fn fits(value: ValueRef<'_>, kind: PgType) -> bool {
    match (kind, value) {
        (_, ValueRef::Null)
        | (PgType::Int8, ValueRef::Integer(_))
        | (PgType::Float8, ValueRef::Real(_))
        | (PgType::Bytea, ValueRef::Blob(_)) => true,
        _ => put(&mut BytesMut::new(), value, kind, true),
    }
}

fn text(value: ValueRef<'_>) -> Option<&str> {
    match value {
        ValueRef::Text(bytes) => std::str::from_utf8(bytes).ok(),
        _ => None,
    }
}

fn boolean(value: ValueRef<'_>) -> Option<bool> {
    match value {
        ValueRef::Integer(0) => Some(false),
        ValueRef::Integer(1) => Some(true),
        _ => text(value).and_then(|text| text.to_ascii_lowercase().parse().ok()),
    }
}

/// A number with all its digits and without an exponent.
fn decimal(value: ValueRef<'_>) -> Option<String> {
    match value {
        ValueRef::Integer(number) => Some(number.to_string()),
        ValueRef::Real(number) if number.is_finite() => Some(number.to_string()),
        _ => text(value).map(str::to_owned),
    }
}

fn uuid(value: ValueRef<'_>) -> Option<[u8; 16]> {
    match value {
        ValueRef::Blob(bytes) => bytes.try_into().ok(),
        _ => uuid_of(text(value)?),
    }
}

/// The bytes of a UUID in hexadecimal digits.
pub(super) fn uuid_of(text: &str) -> Option<[u8; 16]> {
    let digits: String = text.chars().filter(|&char| char != '-').collect();
    bytes_of(&digits)?.try_into().ok()
}

/// The bytes of hexadecimal digits.
pub(super) fn bytes_of(digits: &str) -> Option<Vec<u8>> {
    let pairs = digits.as_bytes().chunks(2);
    pairs.map(|pair| Some(digit(pair[0])? << 4 | digit(*pair.get(1)?)?)).collect()
}

fn digit(char: u8) -> Option<u8> {
    char::from(char).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
}

fn put_hex(out: &mut impl std::fmt::Write, bytes: &[u8]) {
    for byte in bytes {
        let _ = write!(out, "{byte:02x}");
    }
}

/// The usual text of a UUID.
pub(super) fn uuid_text(bytes: &[u8; 16]) -> String {
    let mut text = String::with_capacity(36);
    for (index, part) in
        [&bytes[..4], &bytes[4..6], &bytes[6..8], &bytes[8..10], &bytes[10..]].into_iter().enumerate()
    {
        if index > 0 {
            text.push('-');
        }
        put_hex(&mut text, part);
    }
    text
}

fn float(value: ValueRef<'_>) -> Option<f64> {
    match value {
        // Integers up to 2^53 are exact; larger ones would be rounded.
        #[allow(clippy::cast_precision_loss)]
        ValueRef::Integer(number) if number.unsigned_abs() <= 1 << 53 => Some(number as f64),
        ValueRef::Real(number) => Some(number),
        _ => None,
    }
}

fn put_binary(out: &mut BytesMut, value: ValueRef<'_>, kind: PgType) -> bool {
    match kind {
        PgType::Bool => boolean(value).map(|is_true| out.put_u8(is_true.into())),
        PgType::Int8 => value.as_i64().ok().map(|number| out.put_i64(number)),
        PgType::Float8 => float(value).map(|number| out.put_f64(number)),
        PgType::Numeric => decimal(value).filter(|number| numeric::put(out, number)).map(drop),
        PgType::Text | PgType::Json => return put_text(out, value, kind),
        PgType::Bytea => value.as_bytes().ok().map(|bytes| out.put_slice(bytes)),
        PgType::Date => text(value).and_then(times::date_to_postgres).map(|day| out.put_i32(day)),
        PgType::Timestamp | PgType::Timestamptz => {
            text(value).and_then(times::timestamp_to_postgres).map(|micros| out.put_i64(micros))
        }
        PgType::Uuid => uuid(value).map(|bytes| out.put_slice(&bytes)),
    }
    .is_some()
}

fn put_text(out: &mut BytesMut, value: ValueRef<'_>, kind: PgType) -> bool {
    match kind {
        PgType::Bool => boolean(value).map(|is_true| out.put_u8(if is_true { b't' } else { b'f' })),
        PgType::Int8 => value.as_i64().ok().map(|number| put_display(out, number)),
        PgType::Float8 => float(value).map(|number| put_float(out, number)),
        PgType::Numeric => {
            let number = decimal(value).filter(|number| numeric::put(&mut BytesMut::new(), number));
            number.map(|number| out.put_slice(number.as_bytes()))
        }
        PgType::Text => return put_any(out, value),
        PgType::Json => return !matches!(value, ValueRef::Blob(_)) && put_any(out, value),
        PgType::Bytea => value.as_bytes().ok().map(|bytes| {
            out.put_slice(b"\\x");
            put_hex(out, bytes);
        }),
        PgType::Date => text(value)
            .filter(|text| times::date_to_postgres(text).is_some())
            .map(|text| out.put_slice(text.as_bytes())),
        PgType::Timestamp | PgType::Timestamptz => {
            text(value).and_then(times::timestamp_to_postgres).map(|micros| {
                out.put_slice(times::timestamp_from_postgres(micros).as_bytes());
                if kind == PgType::Timestamptz {
                    out.put_slice(b"+00");
                }
            })
        }
        PgType::Uuid => uuid(value).map(|bytes| out.put_slice(uuid_text(&bytes).as_bytes())),
    }
    .is_some()
}

/// Any value as text. Bytes are written as PostgreSQL does.
fn put_any(out: &mut BytesMut, value: ValueRef<'_>) -> bool {
    match value {
        ValueRef::Null => {}
        ValueRef::Integer(number) => put_display(out, number),
        ValueRef::Real(number) => put_float(out, number),
        ValueRef::Text(bytes) => {
            out.put_slice(bytes);
            return std::str::from_utf8(bytes).is_ok();
        }
        ValueRef::Blob(bytes) => {
            out.put_slice(b"\\x");
            put_hex(out, bytes);
        }
    }
    true
}

fn put_display(out: &mut BytesMut, number: i64) {
    let _ = write!(out, "{number}");
}

/// The shortest text that round-trips, with an exponent where PostgreSQL uses one.
fn put_float(out: &mut BytesMut, number: f64) {
    let size = number.abs();
    let _ = if number.is_infinite() {
        out.write_str(if number > 0.0 { "Infinity" } else { "-Infinity" })
    } else if size != 0.0 && !(1e-4..1e15).contains(&size) {
        write!(out, "{number:e}")
    } else {
        write!(out, "{number}")
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(value: ValueRef<'_>, kind: PgType) -> Option<String> {
        let mut out = BytesMut::new();
        let fitting = put(&mut out, value, kind, false);
        assert_eq!(fitting, fits(value, kind), "{value:?} as {kind:?}");
        fitting.then(|| String::from_utf8_lossy(&out[4..]).into_owned())
    }

    #[test]
    fn no_value_is_shown_as_another() {
        let text = |text: &'static str| ValueRef::Text(text.as_bytes());
        for (value, kind, expected) in [
            (ValueRef::Integer(1), PgType::Bool, Some("t")),
            (ValueRef::Integer(2), PgType::Bool, None),
            (text("TRUE"), PgType::Bool, Some("t")),
            (ValueRef::Integer(-5), PgType::Int8, Some("-5")),
            (ValueRef::Real(1.5), PgType::Int8, None),
            (text("5"), PgType::Int8, None),
            (ValueRef::Integer(3), PgType::Float8, Some("3")),
            (ValueRef::Real(1e300), PgType::Float8, Some("1e300")),
            (ValueRef::Real(0.1), PgType::Numeric, Some("0.1")),
            (text("abc"), PgType::Numeric, None),
            (ValueRef::Blob(b"\x01\xff"), PgType::Bytea, Some("\\x01ff")),
            (text("ab"), PgType::Bytea, Some("\\x6162")),
            (ValueRef::Integer(7), PgType::Text, Some("7")),
            (ValueRef::Text(b"\xff"), PgType::Text, None),
            (text("2024-02-29"), PgType::Date, Some("2024-02-29")),
            (ValueRef::Integer(1_709_208_000), PgType::Timestamp, None),
            (text("2024-02-29T12:00Z"), PgType::Timestamp, Some("2024-02-29 12:00:00")),
            (text("2024-02-29 12:00:00"), PgType::Timestamptz, Some("2024-02-29 12:00:00+00")),
            (text("{}"), PgType::Json, Some("{}")),
            (
                text("0123456789ABCDEF0123456789abcdef"),
                PgType::Uuid,
                Some("01234567-89ab-cdef-0123-456789abcdef"),
            ),
            (text("x"), PgType::Uuid, None),
        ] {
            assert_eq!(shown(value, kind).as_deref(), expected, "{value:?} as {kind:?}");
        }
    }
}
