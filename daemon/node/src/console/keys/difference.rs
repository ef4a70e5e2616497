//! The differences between two values, line by line.

use maud::{Markup, html};
use quorumkv_values::difference::{self, Change};
use quorumkv_web::format::{counted, size};

/// Larger values are not compared.
const MAX_BYTES: usize = 64 << 10;

/// Further lines are left out.
const MAX_LINES: usize = 400;

pub(super) fn draw(old: &[u8], new: &[u8]) -> Markup {
    if old == new {
        return html! { p.quiet { "The value is the same." } };
    }
    if old.len().max(new.len()) > MAX_BYTES {
        let [old, new, limit] = [old.len(), new.len(), MAX_BYTES].map(|bytes| size(bytes as u64));
        return html! { p.quiet { "From " (old) " to " (new) ". Values above " (limit) " are not compared." } };
    }
    let lines = difference::between(old, new);
    html! {
        div.value.difference {
            @for line in lines.iter().take(MAX_LINES) {
                @if line.skipped > 0 { span.none { (counted(line.skipped, "unchanged line")) } }
                @match line.change {
                    Change::Kept => span { (line.text) },
                    Change::Removed => del { (line.text) },
                    Change::Added => ins { (line.text) },
                }
            }
            @if lines.len() > MAX_LINES { span.none { (counted(lines.len() - MAX_LINES, "further line")) } }
        }
    }
}
