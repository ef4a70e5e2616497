//! Infers the types of computed columns, such as `count(*)`. Drivers need them before the first row.

use rusqlite::Connection;
use squawk_lexer::{LiteralKind, TokenKind};

use super::schema::{Schema, name};
use super::types::PgType;
use crate::sql::{Dialect, Tokens};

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
const POSTGRES: &[(&str, PgType)] = &[
    ("now", PgType::Timestamptz),
    ("current_timestamp", PgType::Timestamptz),
    ("current_date", PgType::Date),
    ("gen_random_uuid", PgType::Uuid),
    ("pg_is_in_recovery", PgType::Bool),
];
const SAME: &[&str] = &["min", "max", "sum", "abs", "coalesce", "ifnull", "nullif"];

/// The types of a statement's columns, as far as they can be inferred from its text.
pub(super) fn kinds(connection: &Connection, sql: &str, count: usize) -> Vec<Option<PgType>> {
    let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
    let items = items(&tokens);
    // With a * there are more columns than texts.
    if items.len() != count {
        return vec![None; count];
    }
    let schema = Schema::of(connection, &tokens);
    let text = Text { tokens: &tokens, schema: &schema };
    items.into_iter().map(|(start, end)| text.kind(start, text.without_name(start, end))).collect()
}

/// The token range of each column.
fn items(tokens: &Tokens<'_>) -> Vec<(usize, usize)> {
    let (mut depth, mut start, mut items) = (0_usize, None, Vec::new());
    for at in 0..tokens.len() {
        match tokens.kind(at) {
            TokenKind::OpenParen => depth += 1,
            TokenKind::CloseParen => depth = depth.saturating_sub(1),
            _ if depth > 0 => {}
            TokenKind::Comma => {
                if let Some(begun) = start {
                    items.push((begun, at));
                    start = Some(at + 1);
                }
            }
            TokenKind::Ident if start.is_none() && tokens.is_one_of(at, &["select", "returning"]) => {
                let has_more = tokens.is_one_of(at + 1, &["distinct", "all"]);
                start = Some(at + 1 + usize::from(has_more));
            }
            TokenKind::Ident if start.is_some() && tokens.is_one_of(at, AFTER_COLUMNS) => {
                items.extend(start.map(|start| (start, at)));
                return items;
            }
            _ => {}
        }
    }
    items.extend(start.map(|start| (start, tokens.len())));
    items
}

/// A statement with the columns that it can name.
struct Text<'a> {
    tokens: &'a Tokens<'a>,
    schema: &'a Schema,
}

impl Text<'_> {
    /// Where an expression ends, before the name that the column gets.
    fn without_name(&self, start: usize, end: usize) -> usize {
        if end >= start + 3 && self.tokens.is(end - 2, "as") {
            return end - 2;
        }
        let is_name = end >= start + 2
            && matches!(self.tokens.kind(end - 1), TokenKind::Ident | TokenKind::QuotedIdent { .. });
        let follows =
            is_name && matches!(self.tokens.kind(end - 2), TokenKind::CloseParen | TokenKind::Literal { .. });
        if follows { end - 1 } else { end }
    }

    /// The type of an expression.
    fn kind(&self, start: usize, end: usize) -> Option<PgType> {
        let tokens = self.tokens;
        if start >= end {
            return None;
        }
        if let Some(kind) = self.computed(start, end) {
            return kind;
        }
        if end == start + 1 {
            return match tokens.kind(start) {
                TokenKind::Literal { kind: LiteralKind::Int { .. } } => Some(PgType::Int8),
                TokenKind::Literal { kind: LiteralKind::Numeric { .. } } => Some(PgType::Float8),
                TokenKind::Literal { kind: LiteralKind::Str { .. } } => Some(PgType::Text),
                _ if tokens.is_one_of(start, &["true", "false"]) => Some(PgType::Bool),
                _ => self.schema.kind(&name(tokens, start)).or_else(|| self.postgres(start)),
            };
        }
        if tokens.kind(end - 2) == TokenKind::Dot {
            return self.schema.kind(&name(tokens, end - 1));
        }
        if tokens.is(start, "case") {
            let then = (start..end).find(|&at| tokens.is(at, "then"))?;
            let stop = (then..end).find(|&at| tokens.is_one_of(at, &["when", "else", "end"]))?;
            return self.kind(then + 1, stop);
        }
        if tokens.kind(start) == TokenKind::OpenParen && close(tokens, start) + 1 == end {
            let inner = start + 1 + usize::from(tokens.is(start + 1, "select"));
            let stop = (inner..end - 1).find(|&at| tokens.is_one_of(at, AFTER_COLUMNS)).unwrap_or(end - 1);
            return self.kind(inner, self.without_name(inner, stop));
        }
        let is_call = tokens.kind(start + 1) == TokenKind::OpenParen && close(tokens, start + 1) + 1 == end;
        if is_call { self.called(start, end) } else { None }
    }

    fn postgres(&self, at: usize) -> Option<PgType> {
        POSTGRES.iter().find(|(name, _)| self.tokens.is(at, name)).map(|(_, kind)| *kind)
    }

    /// The type of what an operator makes, if there is one outside of parentheses. Its own type can be
    /// unknown.
    fn computed(&self, start: usize, end: usize) -> Option<Option<PgType>> {
        let tokens = self.tokens;
        if tokens.is_one_of(start, &["case", "cast"]) {
            return None;
        }
        let (mut depth, mut arithmetic) = (0_usize, None);
        for at in start..end {
            match tokens.kind(at) {
                TokenKind::OpenParen => depth += 1,
                TokenKind::CloseParen => depth = depth.saturating_sub(1),
                _ if depth > 0 => {}
                TokenKind::Eq | TokenKind::Lt | TokenKind::Gt | TokenKind::Bang => {
                    return Some(Some(PgType::Bool));
                }
                TokenKind::Ident
                    if tokens
                        .is_one_of(at, &["is", "not", "and", "or", "in", "like", "between", "exists"]) =>
                {
                    return Some(Some(PgType::Bool));
                }
                TokenKind::Ident if tokens.is(at, "over") => return Some(self.kind(start, at)),
                TokenKind::Or => return Some(Some(PgType::Text)),
                TokenKind::Plus | TokenKind::Minus | TokenKind::Star | TokenKind::Slash if at > start => {
                    arithmetic.get_or_insert(at);
                }
                _ => {}
            }
        }
        let at = arithmetic?;
        Some(match (self.kind(start, at), self.kind(at + 1, end)) {
            (Some(PgType::Int8), Some(PgType::Int8)) => Some(PgType::Int8),
            (Some(PgType::Int8 | PgType::Float8), Some(PgType::Int8 | PgType::Float8)) => {
                Some(PgType::Float8)
            }
            _ => None,
        })
    }

    fn called(&self, start: usize, end: usize) -> Option<PgType> {
        let tokens = self.tokens;
        let one_of = |names: &[&str]| tokens.is_one_of(start, names);
        if one_of(&["cast"]) {
            let before = (start..end).rev().find(|&at| tokens.is(at, "as"))?;
            let declared: Vec<&str> = (before + 1..end - 1).map(|at| tokens.text(at)).collect();
            return Some(PgType::declared(&declared.join(" ")));
        }
        if one_of(SAME) {
            let first = start + 2 + usize::from(tokens.is(start + 2, "distinct"));
            let comma = (first..end).find(|&at| tokens.kind(at) == TokenKind::Comma).unwrap_or(end - 1);
            let kind = self.kind(first, comma);
            // A sum of booleans is a number.
            return if tokens.is(start, "sum") && kind == Some(PgType::Bool) {
                Some(PgType::Int8)
            } else {
                kind
            };
        }
        if let Some(kind) = self.postgres(start) {
            return Some(kind);
        }
        if one_of(INTEGER_FUNCTIONS) {
            Some(PgType::Int8)
        } else if one_of(REAL) {
            Some(PgType::Float8)
        } else {
            one_of(TEXT).then_some(PgType::Text)
        }
    }
}

/// The index of the matching closing parenthesis.
fn close(tokens: &Tokens<'_>, open: usize) -> usize {
    let mut depth = 0_usize;
    for at in open..tokens.len() {
        match tokens.kind(at) {
            TokenKind::OpenParen => depth += 1,
            TokenKind::CloseParen if depth == 1 => return at,
            TokenKind::CloseParen => depth -= 1,
            _ => {}
        }
    }
    tokens.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_have_types_before_there_are_rows() {
        use PgType::{Bool, Float8, Int8, Text, Timestamp, Timestamptz};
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
