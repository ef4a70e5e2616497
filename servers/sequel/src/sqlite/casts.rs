//! Translates PostgreSQL's `expression::type` for SQLite.

use std::borrow::Cow;

use squawk_lexer::TokenKind;

use super::kinds::Kind;
use super::parameters;
use crate::sql::{Dialect, Words};

/// Keywords that a type can have after its first.
const TYPE_NAME_TAILS: &[&str] = &["precision", "varying", "with", "without", "time", "zone"];

/// The statement without `::`, but for parameters: SQLite takes `$1::INT8` for the name of one, which tells
/// its type.
pub(super) fn translate(sql: &str) -> Cow<'_, str> {
    if !sql.contains("::") {
        return Cow::Borrowed(sql);
    }
    let words = Words::in_dialect(Dialect::Sqlite, sql);
    // Each edit is an offset, the length that it replaces, and the new text. Nested casts begin at the same
    // offset.
    let mut edits: Vec<(usize, usize, String)> = Vec::new();
    let mut at = 1;
    while at + 2 < words.len() {
        if words.kind(at) != TokenKind::Colon || words.kind(at + 1) != TokenKind::Colon {
            at += 1;
            continue;
        }
        let (kind, end) = kind(&words, at + 2);
        let (from, to) = (words.range(at).start, words.range(end - 1).end);
        if matches!(words.kind(at - 1), TokenKind::PositionalParam { .. }) {
            edits.push((from, to - from, format!("::{}", name(kind))));
        } else if let Some(constant) = constant(words.text(at - 1), kind) {
            let start = words.range(at - 1).start;
            edits.push((start, to - start, constant));
        } else {
            let (before, after) = cast(kind);
            edits.push((words.range(operand(&words, at)).start, 0, before.to_owned()));
            edits.push((from, to - from, after.to_owned()));
        }
        at = end;
    }
    edits.sort_by_key(|(place, ..)| *place);
    let (mut translated, mut copied) = (String::with_capacity(sql.len() + 16), 0);
    for (place, length, text) in edits {
        translated.push_str(&sql[copied..place]);
        translated.push_str(&text);
        copied = place + length;
    }
    translated.push_str(&sql[copied..]);
    Cow::Owned(translated)
}

/// A type that begins here, and the token after it.
fn kind(words: &Words<'_>, start: usize) -> (Kind, usize) {
    let mut end = start + 1;
    while words.is_one_of(end, TYPE_NAME_TAILS) {
        end += 1;
    }
    let name: Vec<&str> = (start..end).map(|at| words.text(at)).collect();
    if words.kind(end) == TokenKind::OpenParen {
        // The length of a text, or the digits of a number, which SQLite does not limit.
        end = (end..words.len())
            .find(|&at| words.kind(at) == TokenKind::CloseParen)
            .map_or(end, |close| close + 1);
    }
    (Kind::declared(&name.join(" ")), end)
}

/// The name of a type in one word.
const fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Bool => "BOOL",
        Kind::Int8 => "INT8",
        Kind::Float8 => "REAL",
        Kind::Numeric => "NUMERIC",
        Kind::Text => "TEXT",
        Kind::Bytea => "BYTEA",
        Kind::Date => "DATE",
        Kind::Timestamp => "TIMESTAMP",
        Kind::Timestamptz => "TIMESTAMPTZ",
        Kind::Json => "JSON",
        Kind::Uuid => "UUID",
    }
}

/// The texts before an expression and after it. SQLite would make a number of a text that is cast to a type
/// that it does not know.
const fn cast(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Bool => ("(", " <> 0)"),
        Kind::Int8 => ("CAST(", " AS INTEGER)"),
        Kind::Float8 => ("CAST(", " AS REAL)"),
        Kind::Numeric => ("CAST(", " AS NUMERIC)"),
        Kind::Bytea => ("CAST(", " AS BLOB)"),
        Kind::Date => ("date(", ")"),
        Kind::Text | Kind::Timestamp | Kind::Timestamptz | Kind::Json | Kind::Uuid => ("CAST(", " AS TEXT)"),
    }
}

/// A text whose type SQLite would not find in it.
fn constant(text: &str, kind: Kind) -> Option<String> {
    let text = text.strip_prefix('\'')?.strip_suffix('\'')?;
    match kind {
        Kind::Bool => {
            parameters::boolean(text).map(|is_true| if is_true { "TRUE" } else { "FALSE" }.to_owned())
        }
        Kind::Bytea => text.strip_prefix("\\x").map(|digits| format!("X'{digits}'")),
        _ => None,
    }
}

/// Where the expression before a cast begins: a value, a name with its table, a call, something in
/// parentheses, or another cast.
fn operand(words: &Words<'_>, cast: usize) -> usize {
    let mut at = cast - 1;
    loop {
        let open = (words.kind(at) == TokenKind::CloseParen).then(|| open(words, at));
        if let Some(before) = before_type(words, open.map_or(at, |open| open.saturating_sub(1))) {
            at = before;
            continue;
        }
        if let Some(open) = open {
            let is_call = open > 0
                && words.kind(open - 1) == TokenKind::Ident
                && !words.is_one_of(
                    open - 1,
                    &["select", "and", "or", "in", "not", "values", "where", "when", "then", "else"],
                );
            if !is_call {
                return open;
            }
            at = open - 1;
        }
        while at >= 2 && words.kind(at - 1) == TokenKind::Dot {
            at -= 2;
        }
        return at;
    }
}

/// Where a parenthesis was opened.
fn open(words: &Words<'_>, close: usize) -> usize {
    let mut depth = 0_usize;
    for at in (0..=close).rev() {
        match words.kind(at) {
            TokenKind::CloseParen => depth += 1,
            TokenKind::OpenParen if depth == 1 => return at,
            TokenKind::OpenParen => depth -= 1,
            _ => {}
        }
    }
    0
}

/// The last token before a cast whose type ends here.
fn before_type(words: &Words<'_>, mut at: usize) -> Option<usize> {
    while at > 0 && words.is_one_of(at, TYPE_NAME_TAILS) {
        at -= 1;
    }
    let is_type = at >= 3 && words.kind(at - 1) == TokenKind::Colon && words.kind(at - 2) == TokenKind::Colon;
    is_type.then(|| at - 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn casts_are_those_of_sqlite() {
        for (sql, expected) in [
            ("SELECT 1", "SELECT 1"),
            ("SELECT '::'", "SELECT '::'"),
            ("SELECT a::text, t.b::int FROM t", "SELECT CAST(a AS TEXT), CAST(t.b AS INTEGER) FROM t"),
            (
                "SELECT (a + 1)::float8 * 2, max(t.b)::date",
                "SELECT CAST((a + 1) AS REAL) * 2, date(max(t.b))",
            ),
            ("SELECT '5'::varchar(20)::integer", "SELECT CAST(CAST('5' AS TEXT) AS INTEGER)"),
            (
                "INSERT INTO t VALUES ($1::TIMESTAMP WITHOUT TIME ZONE, $2::double precision, $3::VARCHAR)",
                "INSERT INTO t VALUES ($1::TIMESTAMP, $2::REAL, $3::TEXT)",
            ),
            ("SELECT x WHERE a AND (b)::bool", "SELECT x WHERE a AND ((b) <> 0)"),
            (
                "SELECT 'f'::bool, '\\x00ff'::bytea, b::double precision::text",
                "SELECT FALSE, X'00ff', CAST(CAST(b AS REAL) AS TEXT)",
            ),
            ("SELECT time::text, t.time::text", "SELECT CAST(time AS TEXT), CAST(t.time AS TEXT)"),
            ("SELECT ?::int8", "SELECT CAST(? AS INTEGER)"),
        ] {
            assert_eq!(translate(sql), expected, "{sql}");
        }
    }
}
