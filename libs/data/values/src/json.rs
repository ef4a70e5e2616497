//! Changes the white space of JSON, and nothing else.

use serde::de::{Error, IgnoredAny};

/// Deeper JSON is indented no further, so that its formatted size stays proportional to its size.
const MAX_INDENT: usize = 16;

/// The text of valid JSON.
///
/// # Errors
/// The first defect, with its line and column.
pub fn check(bytes: &[u8]) -> serde_json::Result<&str> {
    let text = std::str::from_utf8(bytes).map_err(serde_json::Error::custom)?;
    serde_json::from_str::<IgnoredAny>(text).map(|_| text)
}

/// The text of a JSON object or array. A number or a word is more likely plain text.
pub fn document(bytes: &[u8]) -> Option<&str> {
    matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'[')).then(|| check(bytes).ok()).flatten()
}

/// Valid JSON with a line for each member.
pub fn formatted(json: &str) -> String {
    tokens(json).into_iter().map(|(_, token)| token).collect()
}

/// Valid JSON without white space.
pub fn compact(json: &str) -> String {
    tokens(json).iter().map(|(_, token)| token.trim_ascii()).collect()
}

/// Splits valid JSON into tokens with their CSS classes, and replaces the white space between them. Parsing it
/// into values would round large numbers, and drop duplicate names.
pub fn tokens(json: &str) -> Vec<(Option<&'static str>, String)> {
    let (mut tokens, mut depth, mut rest) = (Vec::new(), 0_usize, json.trim_ascii());
    let new_line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(MAX_INDENT)));
    while let Some(first) = rest.bytes().next() {
        let length = match first {
            b'"' => string_length(rest),
            b'{' | b'[' | b'}' | b']' | b',' | b':' => 1,
            _ => rest.find([',', '}', ']', ' ', '\t', '\r', '\n']).unwrap_or(rest.len()),
        };
        let token = &rest[..length];
        rest = rest[length..].trim_ascii_start();
        tokens.push(match first {
            b'{' | b'[' if rest.starts_with(['}', ']']) => {
                let closing = &rest[..1];
                rest = rest[1..].trim_ascii_start();
                (None, format!("{token}{closing}"))
            }
            b'{' | b'[' => {
                depth += 1;
                (None, format!("{token}{}", new_line(depth)))
            }
            b'}' | b']' => {
                depth = depth.saturating_sub(1);
                (None, format!("{}{token}", new_line(depth)))
            }
            b',' => (None, format!(",{}", new_line(depth))),
            b':' => (None, ": ".to_owned()),
            b'"' if rest.starts_with(':') => (Some("name"), token.to_owned()),
            b'"' => (Some("string"), token.to_owned()),
            _ => (Some("literal"), token.to_owned()),
        });
    }
    tokens
}

/// The length of the JSON string at the start of `text`, with its quotes.
fn string_length(text: &str) -> usize {
    let mut bytes = text.bytes().enumerate().skip(1);
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => return at + 1,
            b'\\' => _ = bytes.next(),
            _ => {}
        }
    }
    text.len()
}
