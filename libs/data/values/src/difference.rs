//! The differences between two values, line by line.

use std::time::{Duration, Instant};

use similar::{Algorithm, ChangeTag, capture_diff_slices_deadline};

use crate::json;
use crate::kubernetes::Object;
use crate::text::{escaped, hex_dump, is_text};

/// How long the shortest edit script is searched for. After that, the remaining lines count as replaced.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// The number of unchanged lines around a change.
const CONTEXT: usize = 3;

/// What has happened to a line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// Both values have it.
    Kept,
    /// Only the old value has it.
    Removed,
    /// Only the new value has it.
    Added,
}

/// A changed line, or one near it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Line {
    /// The number of unchanged lines that are left out before it.
    pub skipped: usize,
    /// What has happened to it.
    pub change: Change,
    /// Its text, escaped.
    pub text: String,
}

/// Writes a value as lines, if it is of the right kind.
type Notation = fn(&[u8]) -> Option<String>;

/// Compares two values in the most readable notation that shows a difference. Equal values have no lines.
pub fn between(old: &[u8], new: &[u8]) -> Vec<Line> {
    let notations: [Notation; 4] = [
        |value| Some(escaped(json::formatted(json::document(value)?).as_bytes(), true)),
        |value| Object::decode(value).map(Object::outline),
        |value| is_text(value).then(|| escaped(value, true)),
        |value| Some(hex_dump(value)),
    ];
    let texts = notations.into_iter().find_map(|notation| {
        let write = |value: &[u8]| if value.is_empty() { Some(String::new()) } else { notation(value) };
        Some((write(old)?, write(new)?)).filter(|(old, new)| old != new)
    });
    let Some((old, new)) = texts else { return Vec::new() };
    let mut lines = compare(&split(&old), &split(&new));
    lines.pop_if(|last| *last == (Change::Kept, ""));
    let (mut shown, mut next) = (Vec::new(), 0);
    for (at, &(change, text)) in lines.iter().enumerate() {
        let around = &lines[at.saturating_sub(CONTEXT)..lines.len().min(at + CONTEXT + 1)];
        if around.iter().any(|(change, _)| *change != Change::Kept) {
            shown.push(Line { skipped: at - next, change, text: text.to_owned() });
            next = at + 1;
        }
    }
    shown
}

fn split(text: &str) -> Vec<&str> {
    if text.is_empty() { Vec::new() } else { text.split('\n').collect() }
}

pub(crate) fn compare<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(Change, &'a str)> {
    let edits = capture_diff_slices_deadline(Algorithm::Myers, old, new, Some(Instant::now() + SEARCH_TIME));
    let change = |tag| match tag {
        ChangeTag::Equal => Change::Kept,
        ChangeTag::Delete => Change::Removed,
        ChangeTag::Insert => Change::Added,
    };
    let lines = edits.iter().flat_map(|edit| edit.iter_changes(old, new));
    lines.map(|line| (change(line.tag()), line.value())).collect()
}
