//! Infers the types of computed columns, such as `count(*)`. Drivers need them before the first row.

use rusqlite::Connection;
use squawk_lexer::{LiteralKind, TokenKind};

use super::kinds::Kind;
use super::schema::{Schema, name};
use crate::sql::{Dialect, Words};

/// Keywords that end the list of a statement's columns.
const AFTER_COLUMNS: &[&str] =
    &["from", "where", "group", "having", "window", "order", "limit", "union", "intersect", "except"];

/// Functions by the types of their results. Those in `SAME` have that of their first argument.
const INTEGER_FUNCTIONS: &[&str] = &[
    "count",
    "length",
    "octet_length",
    "instr",
    "unixepoch",
    "sign",
    "row_number",
    "rank",
    "dense_rank",
    "changes",
    "last_insert_rowid",
];
const REAL: &[&str] = &["avg", "total", "julianday"];
const TEXT: &[&str] = &[
    "lower",
    "upper",
    "substr",
    "substring",
    "trim",
    "ltrim",
    "rtrim",
    "replace",
    "group_concat",
    "string_agg",
    "hex",
    "quote",
    "typeof",
    "date",
    "time",
    "datetime",
    "strftime",
    "timediff",
    "printf",
    "format",
    "concat",
    "concat_ws",
];
/// Functions and words that have PostgreSQL's own types.
const POSTGRES: &[(&str, Kind)] = &[
    ("now", Kind::Timestamptz),
    ("current_timestamp", Kind::Timestamptz),
    ("current_date", Kind::Date),
    ("gen_random_uuid", Kind::Uuid),
    ("pg_is_in_recovery", Kind::Bool),
];
const SAME: &[&str] = &["min", "max", "sum", "abs", "coalesce", "ifnull", "nullif"];

/// The types of a statement's columns, as far as they can be inferred from its text.
pub(super) fn kinds(connection: &Connection, sql: &str, count: usize) -> Vec<Option<Kind>> {
    let words = Words::in_dialect(Dialect::Sqlite, sql);
    let items = items(&words);
    // With a * there are more columns than texts.
    if items.len() != count {
        return vec![None; count];
    }
    let schema = Schema::of(connection, &words);
    let text = Text { words: &words, schema: &schema };
    items.into_iter().map(|(start, end)| text.kind(start, text.without_name(start, end))).collect()
}

/// Where the columns begin and end.
fn items(words: &Words<'_>) -> Vec<(usize, usize)> {
    let (mut depth, mut start, mut items) = (0_usize, None, Vec::new());
    for at in 0..words.len() {
        match words.kind(at) {
            TokenKind::OpenParen => depth += 1,
            TokenKind::CloseParen => depth = depth.saturating_sub(1),
            _ if depth > 0 => {}
            TokenKind::Comma => {
                if let Some(begun) = start {
                    items.push((begun, at));
                    start = Some(at + 1);
                }
            }
            TokenKind::Ident if start.is_none() && words.is_one_of(at, &["select", "returning"]) => {
                let has_more = words.is_one_of(at + 1, &["distinct", "all"]);
                start = Some(at + 1 + usize::from(has_more));
            }
            TokenKind::Ident if start.is_some() && words.is_one_of(at, AFTER_COLUMNS) => {
                items.extend(start.map(|start| (start, at)));
                return items;
            }
            _ => {}
        }
    }
    items.extend(start.map(|start| (start, words.len())));
    items
}

/// A statement with the columns that it can name.
struct Text<'a> {
    words: &'a Words<'a>,
    schema: &'a Schema,
}

impl Text<'_> {
    /// Where an expression ends, before the name that the column gets.
    fn without_name(&self, start: usize, end: usize) -> usize {
        if end >= start + 3 && self.words.is(end - 2, "as") {
            return end - 2;
        }
        let is_name = end >= start + 2
            && matches!(self.words.kind(end - 1), TokenKind::Ident | TokenKind::QuotedIdent { .. });
        let follows =
            is_name && matches!(self.words.kind(end - 2), TokenKind::CloseParen | TokenKind::Literal { .. });
        if follows { end - 1 } else { end }
    }

    /// The type of an expression.
    fn kind(&self, start: usize, end: usize) -> Option<Kind> {
        let words = self.words;
        if start >= end {
            return None;
        }
        if let Some(kind) = self.computed(start, end) {
            return kind;
        }
        if end == start + 1 {
            return match words.kind(start) {
                TokenKind::Literal { kind: LiteralKind::Int { .. } } => Some(Kind::Int8),
                TokenKind::Literal { kind: LiteralKind::Numeric { .. } } => Some(Kind::Float8),
                TokenKind::Literal { kind: LiteralKind::Str { .. } } => Some(Kind::Text),
                _ if words.is_one_of(start, &["true", "false"]) => Some(Kind::Bool),
                _ => self.schema.kind(&name(words, start)).or_else(|| self.postgres(start)),
            };
        }
        if words.kind(end - 2) == TokenKind::Dot {
            return self.schema.kind(&name(words, end - 1));
        }
        if words.is(start, "case") {
            let then = (start..end).find(|&at| words.is(at, "then"))?;
            let stop = (then..end).find(|&at| words.is_one_of(at, &["when", "else", "end"]))?;
            return self.kind(then + 1, stop);
        }
        if words.kind(start) == TokenKind::OpenParen && close(words, start) + 1 == end {
            let inner = start + 1 + usize::from(words.is(start + 1, "select"));
            let stop = (inner..end - 1).find(|&at| words.is_one_of(at, AFTER_COLUMNS)).unwrap_or(end - 1);
            return self.kind(inner, self.without_name(inner, stop));
        }
        let is_call = words.kind(start + 1) == TokenKind::OpenParen && close(words, start + 1) + 1 == end;
        if is_call { self.called(start, end) } else { None }
    }

    fn postgres(&self, at: usize) -> Option<Kind> {
        POSTGRES.iter().find(|(name, _)| self.words.is(at, name)).map(|(_, kind)| *kind)
    }

    /// The type of what an operator makes, if there is one outside of parentheses. Its own type can be
    /// unknown.
    fn computed(&self, start: usize, end: usize) -> Option<Option<Kind>> {
        let words = self.words;
        if words.is_one_of(start, &["case", "cast"]) {
            return None;
        }
        let (mut depth, mut arithmetic) = (0_usize, None);
        for at in start..end {
            match words.kind(at) {
                TokenKind::OpenParen => depth += 1,
                TokenKind::CloseParen => depth = depth.saturating_sub(1),
                _ if depth > 0 => {}
                TokenKind::Eq | TokenKind::Lt | TokenKind::Gt | TokenKind::Bang => {
                    return Some(Some(Kind::Bool));
                }
                TokenKind::Ident
                    if words
                        .is_one_of(at, &["is", "not", "and", "or", "in", "like", "between", "exists"]) =>
                {
                    return Some(Some(Kind::Bool));
                }
                TokenKind::Ident if words.is(at, "over") => return Some(self.kind(start, at)),
                TokenKind::Or => return Some(Some(Kind::Text)),
                TokenKind::Plus | TokenKind::Minus | TokenKind::Star | TokenKind::Slash if at > start => {
                    arithmetic.get_or_insert(at);
                }
                _ => {}
            }
        }
        let at = arithmetic?;
        Some(match (self.kind(start, at), self.kind(at + 1, end)) {
            (Some(Kind::Int8), Some(Kind::Int8)) => Some(Kind::Int8),
            (Some(Kind::Int8 | Kind::Float8), Some(Kind::Int8 | Kind::Float8)) => Some(Kind::Float8),
            _ => None,
        })
    }

    fn called(&self, start: usize, end: usize) -> Option<Kind> {
        let words = self.words;
        let one_of = |names: &[&str]| words.is_one_of(start, names);
        if one_of(&["cast"]) {
            let before = (start..end).rev().find(|&at| words.is(at, "as"))?;
            let declared: Vec<&str> = (before + 1..end - 1).map(|at| words.text(at)).collect();
            return Some(Kind::declared(&declared.join(" ")));
        }
        if one_of(SAME) {
            let first = start + 2 + usize::from(words.is(start + 2, "distinct"));
            let comma = (first..end).find(|&at| words.kind(at) == TokenKind::Comma).unwrap_or(end - 1);
            let kind = self.kind(first, comma);
            // A sum of booleans is a number.
            return if words.is(start, "sum") && kind == Some(Kind::Bool) { Some(Kind::Int8) } else { kind };
        }
        if let Some(kind) = self.postgres(start) {
            return Some(kind);
        }
        if one_of(INTEGER_FUNCTIONS) {
            Some(Kind::Int8)
        } else if one_of(REAL) {
            Some(Kind::Float8)
        } else {
            one_of(TEXT).then_some(Kind::Text)
        }
    }
}

/// Where a parenthesis is closed.
fn close(words: &Words<'_>, open: usize) -> usize {
    let mut depth = 0_usize;
    for at in open..words.len() {
        match words.kind(at) {
            TokenKind::OpenParen => depth += 1,
            TokenKind::CloseParen if depth == 1 => return at,
            TokenKind::CloseParen => depth -= 1,
            _ => {}
        }
    }
    words.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_have_types_before_there_are_rows() {
        use Kind::{Bool, Float8, Int8, Text, Timestamp, Timestamptz};
        let connection = Connection::open_in_memory().expect("memory");
        connection
            .execute_batch("CREATE TABLE t (a INT, b TEXT, c REAL, d TIMESTAMP, e BOOLEAN)")
            .expect("a table");
        for (sql, expected) in [
            (
                "SELECT count(*), avg(a) AS mean, lower(b) c FROM t",
                &[Some(Int8), Some(Float8), Some(Text)][..],
            ),
            (
                "SELECT DISTINCT a, CAST(sum(b) AS TIMESTAMP WITH TIME ZONE) FROM t",
                &[Some(Int8), Some(Timestamptz)],
            ),
            (
                "SELECT EXISTS (SELECT 1 FROM t), count(*) + 1, 5, 1.5, 'x' y",
                &[Some(Bool), Some(Int8), Some(Int8), Some(Float8), Some(Text)],
            ),
            (
                "SELECT max(t.a) + 1, min(d), sum(c * a), sum(e) FROM t",
                &[Some(Int8), Some(Timestamp), Some(Float8), Some(Int8)],
            ),
            ("SELECT a > 5 AND b IS NULL, a || b, a + b, -a FROM t", &[Some(Bool), Some(Text), None, None]),
            (
                "SELECT (SELECT max(c) AS m FROM t), (a), CASE WHEN a = 1 THEN b ELSE 'x' END FROM t",
                &[Some(Float8), Some(Int8), Some(Text)],
            ),
            ("WITH x AS (SELECT count(*) AS n FROM t) SELECT n, length(b) FROM x", &[None, Some(Int8)]),
            ("INSERT INTO t VALUES (1) RETURNING a, CAST(a AS TEXT)", &[Some(Int8), Some(Text)]),
            ("SELECT count(*) OVER (ORDER BY a), $1 FROM t", &[Some(Int8), None]),
            ("SELECT now() AS t, CURRENT_TIMESTAMP", &[Some(Timestamptz), Some(Timestamptz)]),
            ("SELECT *, count(*) FROM t", &[None, None, None]),
            ("SELECT", &[None]),
        ] {
            assert_eq!(kinds(&connection, sql, expected.len()), expected, "{sql}");
        }
    }
}
