//! Times and users' text, as reports show them.

use quorumkv_values::text::escaped;

/// The maximum number of characters of a value or key in a table.
const MAX_TEXT_LENGTH: usize = 48;

/// Nanoseconds as milliseconds.
pub(crate) fn milliseconds(nanoseconds: u64) -> String {
    let microseconds = nanoseconds / 1000;
    format!("{}.{:03}", microseconds / 1000, microseconds % 1000)
}

/// A text that fits into a table, without characters that a terminal would interpret.
pub(crate) fn shortened(text: &str) -> String {
    let start: String = text.chars().take(MAX_TEXT_LENGTH).collect();
    escaped(start.as_bytes(), false) + if start.len() < text.len() { "…" } else { "" }
}
