//! The differences between two values, line by line.

use crate::json;
use crate::kubernetes::Object;
use crate::text::{escaped, hex_dump, is_text};

/// With more added and removed lines, all from the first difference to the last count as replaced.
const MAX_EDITS: usize = 1_000;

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
    let head = common(old.iter(), new.iter());
    let tail = common(old[head..].iter().rev(), new[head..].iter().rev());
    let (removed, added) = (&old[head..old.len() - tail], &new[head..new.len() - tail]);
    let middle = align(removed, added)
        .unwrap_or_else(|| marked(Change::Removed, removed).chain(marked(Change::Added, added)).collect());
    marked(Change::Kept, &old[..head])
        .chain(middle)
        .chain(marked(Change::Kept, &old[old.len() - tail..]))
        .collect()
}

/// The shortest edit script, by Myers' algorithm. `reach[edits][removals]` is the furthest position in `old` after that
/// many edits, of which that many are removals.
fn align<'a>(old: &[&'a str], new: &[&'a str]) -> Option<Vec<(Change, &'a str)>> {
    let last_edit = |row: &[usize], removals: usize| {
        if removals == 0 || row.get(removals).is_some_and(|&at| at > row[removals - 1]) {
            (Change::Added, row[removals])
        } else {
            (Change::Removed, row[removals - 1] + 1)
        }
    };
    let mut reach: Vec<Vec<usize>> = Vec::new();
    let mut removals = (0..=MAX_EDITS).find_map(|edits| {
        let advance = |removals| {
            let at = reach.last().map_or(0, |row| last_edit(row, removals).1);
            at + common(old.iter().skip(at), new.iter().skip(at + edits - 2 * removals))
        };
        let row: Vec<usize> = (0..=edits).map(advance).collect();
        let end = (0..=edits)
            .find(|&removals| row[removals] == old.len() && old.len() + edits == new.len() + 2 * removals);
        reach.push(row);
        end
    })?;
    let mut lines = Vec::new();
    for edits in (1..reach.len()).rev() {
        let (change, at) = last_edit(&reach[edits - 1], removals);
        lines.extend(marked(Change::Kept, &old[at..reach[edits][removals]]).rev());
        lines.push((
            change,
            if change == Change::Removed { old[at - 1] } else { new[at + edits - 2 * removals - 1] },
        ));
        removals -= usize::from(change == Change::Removed);
    }
    Some(marked(Change::Kept, &old[..reach[0][0]]).chain(lines.into_iter().rev()).collect())
}

fn common<T: PartialEq>(old: impl Iterator<Item = T>, new: impl Iterator<Item = T>) -> usize {
    old.zip(new).take_while(|(old, new)| old == new).count()
}

fn marked<'a>(change: Change, lines: &[&'a str]) -> impl DoubleEndedIterator<Item = (Change, &'a str)> {
    lines.iter().map(move |&line| (change, line))
}
