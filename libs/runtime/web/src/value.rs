//! Shows a user's bytes as text, formatted JSON or hex. They never become markup.

use maud::{Markup, html};
use quorumkv_values::json;
use quorumkv_values::text::{escaped, hex_dump, is_text};

use crate::format::size;
use crate::query::{Link, Query};
use crate::widgets::tabs;

/// A hex dump is five times as long as its bytes, so it shows at most this many.
const MAX_HEX_BYTES: usize = 16 * 1024;

/// How to show a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// UTF-8, with `\xNN` for other bytes and for control characters.
    Text,
    /// Indented and coloured, with the numbers, escapes and order of the original.
    Json,
    /// A dump with offsets and ASCII.
    Hex,
}

impl Format {
    /// The format that the parameter `as` names.
    #[must_use]
    pub fn requested(query: &Query) -> Option<Self> {
        [Self::Text, Self::Json, Self::Hex].into_iter().find(|format| query.text("as") == Some(format.name()))
    }

    /// The best format: JSON for an object or an array, text for printable UTF-8, and else hex.
    #[must_use]
    pub fn detect(bytes: &[u8]) -> Self {
        if json::document(bytes).is_some() {
            Self::Json
        } else if is_text(bytes) {
            Self::Text
        } else {
            Self::Hex
        }
    }

    /// Its value of the parameter `as`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
            Self::Hex => "hex",
        }
    }

    /// Tabs that add `as` to `page`.
    #[must_use]
    pub fn tabs(current: Option<Self>, page: &Link) -> Markup {
        let choices = [("Text", Self::Text), ("JSON", Self::Json), ("Hex", Self::Hex)];
        let tab = |(label, format): (&'static str, Self)| {
            (label, page.clone().with("as", format.name()), Some(format) == current)
        };
        tabs("Format", choices.map(tab))
    }
}

/// A value as a block, in `format` or else in the best one. `start` is as much of the value as is to be shown,
/// and `length` its whole size. The block says so if it omits a part, or if the value is not JSON.
#[must_use]
pub fn block(start: &[u8], length: usize, format: Option<Format>) -> Markup {
    let is_whole = start.len() >= length;
    let text = if is_whole { start } else { without_split_character(start) };
    let format = format.unwrap_or_else(|| Format::detect(text));
    let json = (format == Format::Json && is_whole).then(|| json::check(start).ok()).flatten();
    let shown = if format == Format::Hex { &start[..start.len().min(MAX_HEX_BYTES)] } else { text };
    html! {
        @if length == 0 {
            p.value.none { "empty" }
        } @else if let Some(json) = json {
            pre.value.json { @for (class, token) in json::tokens(json) {
                @if let Some(class) = class { span class=(class) { (token) } } @else { (token) }
            } }
        } @else if format == Format::Hex {
            pre.value.hex tabindex="0" { (hex_dump(shown)) }
        } @else {
            // A parser drops a line break that directly follows `<pre>`.
            pre.value { span { (escaped(shown, true)) } }
        }
        @if shown.len() < length {
            p.quiet { "The first " (size(shown.len() as u64)) " of " (size(length as u64)) "." }
        } @else if format == Format::Json && json.is_none() && length > 0 {
            p.quiet { "This is not JSON, so it is shown as text." }
        }
    }
}

/// Bytes as one line of at most `max_chars` characters and an ellipsis, for a name or a table's cell.
#[must_use]
pub fn line(bytes: &[u8], max_chars: usize) -> String {
    let start = &bytes[..bytes.len().min(max_chars.saturating_add(1).saturating_mul(4))];
    let mut text = escaped(start, false);
    if let Some((end, _)) = text.char_indices().nth(max_chars) {
        text.truncate(end);
        text.push('…');
    }
    text
}

fn without_split_character(start: &[u8]) -> &[u8] {
    match std::str::from_utf8(start) {
        Err(error) if error.error_len().is_none() => &start[..error.valid_up_to()],
        _ => start,
    }
}
