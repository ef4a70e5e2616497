//! Shows arbitrary bytes as text: in JSON, and on a terminal.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
pub use quorumkv_values::text::printable;
use serde::{Deserialize, Serialize};

/// Serializes a value as one line of JSON without control characters.
pub fn to_json(value: &impl Serialize) -> String {
    let json = serde_json::to_string(value).expect("our own types serialize to JSON");
    if let Cow::Owned(escaped) = quorumkv_files::escape_c1(&json) { escaped } else { json }
}

/// Bytes for JSON: as text if they are UTF-8, else in base64.
pub fn text_or_base64(bytes: &[u8]) -> (Option<&str>, Option<String>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text), None),
        Err(_) => (None, Some(STANDARD.encode(bytes))),
    }
}

/// Decodes the base64 of [`text_or_base64`].
pub fn from_base64(text: &str) -> Result<Bytes, base64::DecodeError> {
    STANDARD.decode(text).map(Bytes::from)
}

/// Like [`printable`], cut to about `limit` bytes of the original, followed by the total size.
pub fn shortened(bytes: &[u8], limit: usize) -> String {
    if bytes.len() <= limit {
        return printable(bytes);
    }
    // A character has at most four bytes, and must not be cut in two.
    let cut = (limit - 3..=limit).rev().find(|&at| bytes[at] & 0xC0 != 0x80).unwrap_or(limit);
    format!("{}… ({} bytes)", printable(&bytes[..cut]), bytes.len())
}

/// A value that JSON holds as a string, since many parsers round 64-bit numbers.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(transparent, bound(serialize = "T: Display", deserialize = "T: FromStr<Err: Display>"))]
pub(crate) struct AsString<T>(#[serde(with = "as_string")] pub(crate) T);

/// The same for a field, with `#[serde(with)]`.
pub(crate) mod as_string {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use super::{Display, FromStr};

    pub(crate) fn serialize<S: Serializer>(value: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_and_text_values_round_trip() {
        assert_eq!(text_or_base64("grün".as_bytes()), (Some("grün"), None));
        let (text, base64) = text_or_base64(&[0xff, 0]);
        assert_eq!((text, base64.as_deref()), (None, Some("/wA=")));
        assert_eq!(from_base64("/wA=").unwrap().as_ref(), [0xff, 0]);
    }

    #[test]
    fn what_is_printed_is_one_line_and_harmless_to_a_terminal() {
        assert_eq!(printable(b"a\tb\n\x1b[31m\\ \xff\xc3"), r"a\tb\n\x1b[31m\\ \xff\xc3");
        assert_eq!(printable("a\u{202e}b\u{200f}\u{61c}".as_bytes()), r"a\u{202e}b\u{200f}\u{61c}");
        assert_eq!(printable("schön".as_bytes()), "schön");
    }

    #[test]
    fn long_text_is_cut_at_a_character_boundary() {
        assert_eq!(shortened(b"short", 8), "short");
        assert_eq!(shortened("aaaaaaaö!".as_bytes(), 8), "aaaaaaa… (10 bytes)");
        assert_eq!(shortened(&[0xff; 9], 4), r"\xff\xff\xff\xff… (9 bytes)");
        assert_eq!(shortened(&[0x80; 9], 4), r"\x80\x80\x80\x80… (9 bytes)");
    }
}
