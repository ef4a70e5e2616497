//! Replaces PostgreSQL's time keywords, such as `CURRENT_DATE`, with the time of the request.
//!
//! A keyword gives its name to a column, and may follow `FROM`. An expression does neither by itself.

use std::ops::Range;

use squawk_lexer::TokenKind;

use super::Words;

/// Keywords that end a list of columns or of tables.
const CLAUSES: &[&str] = &[
    "except",
    "fetch",
    "for",
    "group",
    "having",
    "intersect",
    "into",
    "limit",
    "offset",
    "on",
    "order",
    "returning",
    "union",
    "using",
    "where",
    "window",
];

const JOINS: &[&str] = &["cross", "full", "inner", "join", "left", "natural", "right"];

/// The parentheses around a keyword through which its name is followed.
const MAX_DEPTH: usize = 8;

/// The clause that contains a token.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Clause {
    /// No query, so `FROM` belongs to a function such as `EXTRACT`.
    Expression,
    Columns,
    Tables,
    Other,
}

/// Whether this token is a time keyword.
pub(super) fn is_time_keyword(words: &Words<'_>, at: usize) -> bool {
    type_of(words, at).is_some()
}

/// The ranges to replace, each with its new text.
pub(super) fn edits(words: &Words<'_>) -> Vec<(Range<usize>, String)> {
    let (mut edits, mut outer, mut clause) = (Vec::new(), Vec::new(), Clause::Expression);
    for at in 0..words.len() {
        match words.kind(at) {
            TokenKind::OpenParen | TokenKind::OpenBracket => {
                outer.push(std::mem::replace(&mut clause, Clause::Expression));
            }
            TokenKind::CloseParen | TokenKind::CloseBracket => clause = outer.pop().unwrap_or(clause),
            TokenKind::Semi => clause = Clause::Expression,
            TokenKind::Ident => match type_of(words, at) {
                Some(kind) => {
                    let around =
                        outer.iter().rev().take(MAX_DEPTH).find(|clause| **clause != Clause::Expression);
                    let is_in_column = clause == Clause::Columns
                        || clause == Clause::Expression && around == Some(&Clause::Columns);
                    replace(words, at, kind, clause, is_in_column, &mut edits);
                }
                None => clause = clause.after(words, at),
            },
            _ => {}
        }
    }
    edits
}

impl Clause {
    fn after(self, words: &Words<'_>, at: usize) -> Self {
        if words.follows(at, &["as", "distinct"]) && !words.is(at, "select") || words.qualified(at) < at {
            self
        } else if words.is_one_of(at, &["returning", "select"]) {
            Self::Columns
        } else if words.is(at, "join") || words.is(at, "from") && self != Self::Expression {
            Self::Tables
        } else if words.is_one_of(at, CLAUSES) || words.is_one_of(at, &["delete", "update"]) {
            Self::Other
        } else {
            self
        }
    }
}

/// The digits after `CURRENT_TIMESTAMP(3)` stay, as those of the type.
fn replace(
    words: &Words<'_>,
    at: usize,
    kind: &str,
    clause: Clause,
    is_in_column: bool,
    edits: &mut Vec<(Range<usize>, String)>,
) {
    let alias = format!(" AS \"{}\"", words.text(at).to_ascii_lowercase());
    let behind = |next: usize| words.range(next - 1).end..words.range(next - 1).end;
    let begins = |before: &[&str]| words.follows(at, before) || words.text(at.wrapping_sub(1)) == ",";
    let mut next = after_precision(words, at + 1);
    let is_table = clause == Clause::Tables && !words.follows(at.wrapping_sub(1), &["distinct"]);
    if is_table && begins(&["from", "join", "lateral"]) {
        let is_unnamed = ends_item(words, next) || words.is_one_of(next, JOINS);
        edits.push((words.range(at), format!("CAST(sequel.now() AS {kind}")));
        edits.push((behind(next), if is_unnamed { format!("){alias}") } else { ")".to_owned() }));
        return;
    }
    let end = behind(next);
    // A cast keeps the name.
    while (words.text(next), words.text(next + 1)) == (":", ":") && words.is_name(next + 2) {
        next = after_precision(words, next + 3);
    }
    let is_column = clause == Clause::Columns && begins(&["all", "distinct", "returning", "select"]);
    if is_column && (ends_item(words, next) || words.is(next, "from")) {
        edits.extend([(words.range(at), format!("sequel.now()::{kind}")), (behind(next), alias)]);
    } else if is_in_column && may_name_column(words, at) {
        // A subquery passes its name on as the keyword does.
        edits
            .extend([(words.range(at), format!("(SELECT sequel.now()::{kind}")), (end, format!("{alias})"))]);
    } else {
        edits.push((words.range(at), format!("sequel.now()::{kind}")));
    }
}

/// Whether the keyword stands in plain parentheses, in a cast, after `ELSE` or after `DISTINCT ON (…)`.
fn may_name_column(words: &Words<'_>, at: usize) -> bool {
    let before = at.wrapping_sub(1);
    let is_argument = words.is_name(before.wrapping_sub(1))
        && !words.follows(before, &["cast", "distinct", "else", "returning", "select"]);
    let next = after_precision(words, at + 1);
    let is_operand = !words.is_name(next) && !matches!(words.text(next), "" | "," | ")" | ";" | ":");
    !is_operand
        && (words.text(before) == "(" && !is_argument
            || words.text(before) == ")"
            || words.is(before, "else")
            || words.text(next) == ":" && words.is_name(next + 3) && !words.is(next + 3, "as"))
}

fn after_precision(words: &Words<'_>, at: usize) -> usize {
    if (words.text(at), words.text(at + 2)) == ("(", ")") { at + 3 } else { at }
}

fn ends_item(words: &Words<'_>, at: usize) -> bool {
    matches!(words.text(at), "" | "," | ")" | ";")
        || words.is_one_of(at, CLAUSES)
        || words.is(at, "with") && words.is_one_of(at + 1, &["data", "no"])
}

fn type_of(words: &Words<'_>, at: usize) -> Option<&'static str> {
    let types = [
        ("current_timestamp", "timestamptz"),
        ("current_date", "date"),
        ("current_time", "timetz"),
        ("localtime", "time"),
        ("localtimestamp", "timestamp"),
    ];
    let (_, kind) = types.into_iter().find(|(keyword, _)| words.is(at, keyword))?;
    // After `AS` or a dot, a keyword is a name.
    (!words.follows(at, &["as"]) && words.qualified(at) == at).then_some(kind)
}
