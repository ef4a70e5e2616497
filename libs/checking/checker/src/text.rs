//! Times and users' text, as reports show them.

/// The maximum number of characters of a value or key in a table.
const MAX_TEXT_LENGTH: usize = 48;

/// Nanoseconds as milliseconds.
pub(crate) fn milliseconds(nanoseconds: u64) -> String {
    let microseconds = nanoseconds / 1000;
    format!("{}.{:03}", microseconds / 1000, microseconds % 1000)
}

/// A text that fits into a table, without characters that a terminal would interpret.
pub(crate) fn shortened(text: &str) -> String {
    let mut short: String = text.chars().take(MAX_TEXT_LENGTH).flat_map(printable).collect();
    if text.chars().nth(MAX_TEXT_LENGTH).is_some() {
        short.push('…');
    }
    short
}

fn printable(c: char) -> impl Iterator<Item = char> {
    let (plain, escaped) = if c.is_control() { (None, Some(c.escape_default())) } else { (Some(c), None) };
    plain.into_iter().chain(escaped.into_iter().flatten())
}
