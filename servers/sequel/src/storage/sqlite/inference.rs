//! Infers the types of untyped parameters, as PostgreSQL would. Drivers need them, since they cannot send a
//! number as text.
//!
//! SQLite has no parameter types, so they are taken from the adjacent columns. A parameter without such a
//! column is text, which SQLite compares with numbers as expected.

use rusqlite::Connection;
use squawk_lexer::TokenKind;

use super::schema::{Schema, name};
use super::types::PgType;
use crate::sql::{Dialect, Tokens};

/// The inferred types of parameters, with their zero-based numbers.
pub(super) fn parameters(connection: &Connection, sql: &str) -> Vec<(usize, PgType)> {
    let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
    let occurrences = occurrences(&tokens);
    if occurrences.is_empty() {
        return Vec::new();
    }
    let schema = Schema::of(connection, &tokens);
    let inserted = inserted(&tokens, &schema);
    let find = |&(at, parameter): &(usize, usize)| {
        let column = inserted.iter().find(|(place, _)| *place == at).map(|(_, column)| column.clone());
        let kind = match column.or_else(|| adjacent_column(&tokens, at)) {
            Some(column) => schema.kind(&column),
            None => intrinsic_type(&tokens, at),
        };
        Some((parameter, kind?))
    };
    occurrences.iter().filter_map(find).collect()
}

/// The token index and the number of each parameter.
fn occurrences(tokens: &Tokens<'_>) -> Vec<(usize, usize)> {
    let mut unnamed = 0..;
    (0..tokens.len())
        .filter_map(|at| match tokens.kind(at) {
            TokenKind::PositionalParam { .. } => {
                let number: usize = tokens.text(at)[1..].parse().ok()?;
                Some((at, number.checked_sub(1)?))
            }
            TokenKind::Question => Some((at, unnamed.next()?)),
            _ => None,
        })
        .collect()
}

/// A type that needs no column.
fn intrinsic_type(tokens: &Tokens<'_>, at: usize) -> Option<PgType> {
    let before = at.checked_sub(1)?;
    if tokens.is_one_of(before, &["limit", "offset"]) {
        return Some(PgType::Int8);
    }
    let is_cast = at >= 2 && tokens.is(at - 2, "cast") && tokens.is(at + 1, "as");
    is_cast.then(|| PgType::declared(tokens.text(at + 2)))
}

const fn compares(kind: TokenKind) -> bool {
    matches!(
        kind,
        TokenKind::Eq
            | TokenKind::Lt
            | TokenKind::Gt
            | TokenKind::Bang
            | TokenKind::Plus
            | TokenKind::Minus
            | TokenKind::Star
    )
}

/// The column that a parameter is compared or computed with.
fn adjacent_column(tokens: &Tokens<'_>, at: usize) -> Option<String> {
    let column = |at: usize| {
        let is_name = tokens.kind(at) == TokenKind::Ident || tokens.text(at).starts_with(['"', '`']);
        is_name.then(|| name(tokens, at))
    };
    let operators = (0..at)
        .rev()
        .take_while(|&at| compares(tokens.kind(at)) || tokens.is_one_of(at, &["is", "not"]))
        .count();
    if operators > 0 {
        return column(at.checked_sub(operators + 1)?);
    }
    let before = at.checked_sub(1)?;
    if tokens.is_one_of(before, &["between", "like"]) {
        return column(before.checked_sub(1)?);
    }
    if tokens.is(before, "and") && at >= 4 && tokens.is(at - 3, "between") {
        return column(at - 4);
    }
    let after = (at + 1..tokens.len()).take_while(|&at| compares(tokens.kind(at))).count();
    if after > 0 {
        let end = at + after + 1;
        return column(if tokens.kind(end + 1) == TokenKind::Dot { end + 2 } else { end });
    }
    // Within `column IN ($1, $2)`.
    let open = (0..at).rev().find(|&at| tokens.kind(at) == TokenKind::OpenParen)?;
    let listed = open >= 2 && tokens.is(open - 1, "in");
    listed.then(|| column(open - if tokens.is(open - 2, "not") { 3 } else { 2 })).flatten()
}

/// The token index of each value of an `INSERT`, with its column.
fn inserted(tokens: &Tokens<'_>, schema: &Schema) -> Vec<(usize, String)> {
    let Some(into) = (0..tokens.len()).find(|&at| tokens.is(at, "into")) else { return Vec::new() };
    let Some(values) = (into..tokens.len()).find(|&at| tokens.is(at, "values")) else { return Vec::new() };
    let open = (into..values).find(|&at| tokens.kind(at) == TokenKind::OpenParen);
    let listed = open.map(|open| {
        let is_name = |at: &usize| !matches!(tokens.text(*at), "," | ")");
        (open + 1..values).filter(is_name).map(|at| name(tokens, at)).collect()
    });
    let columns: Vec<String> = listed.unwrap_or_else(|| schema.first.clone());
    let (mut occurrences, mut depth, mut column) = (Vec::new(), 0_usize, 0);
    for at in values + 1..tokens.len() {
        match tokens.kind(at) {
            TokenKind::OpenParen => {
                depth += 1;
                if depth == 1 {
                    column = 0;
                }
            }
            TokenKind::CloseParen => depth = depth.saturating_sub(1),
            TokenKind::Comma if depth == 1 => column += 1,
            _ if depth == 0 && tokens.kind(at) == TokenKind::Ident => break,
            _ => {
                let needs_own_transaction =
                    matches!(tokens.text(at - 1), "(" | ",") && matches!(tokens.text(at + 1), ")" | ",");
                if let Some(name) = columns.get(column).filter(|_| depth == 1 && needs_own_transaction) {
                    occurrences.push((at, name.clone()));
                }
            }
        }
    }
    occurrences
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_have_the_types_of_the_columns_beside_them() {
        let connection = Connection::open_in_memory().expect("memory");
        let tables = "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT, ok BOOLEAN, data BLOB, price REAL); CREATE TABLE u (ref INT, name BLOB)";
        connection.execute_batch(tables).expect("tables");
        use PgType::{Bool, Bytea, Float8, Int8, Text};
        for (sql, expected) in [
            ("SELECT * FROM t WHERE id = $1 AND t.ok <> $2", &[(0, Int8), (1, Bool)][..]),
            ("SELECT * FROM main.t AS x WHERE $1 <= x.price", &[(0, Float8)]),
            ("SELECT * FROM t WHERE id IN ($1, $2) OR id NOT IN ($3)", &[(0, Int8), (1, Int8), (2, Int8)]),
            ("SELECT * FROM t WHERE \"id\" BETWEEN ? AND ? LIMIT ?", &[(0, Int8), (1, Int8), (2, Int8)]),
            ("INSERT INTO t (ok, id) VALUES ($2, $1), ($4, $3 + 1)", &[(1, Bool), (0, Int8), (3, Bool)]),
            ("INSERT INTO t VALUES ($1, $2, true, $3, $4)", &[(0, Int8), (1, Text), (2, Bytea), (3, Float8)]),
            (
                "UPDATE t SET price = price * $1, data = $2 WHERE id = $3",
                &[(0, Float8), (1, Bytea), (2, Int8)],
            ),
            ("SELECT CAST($1 AS INTEGER), $2", &[(0, Int8)]),
            // The two columns have other types.
            ("SELECT * FROM t JOIN u ON ref = $1 WHERE name = $2", &[(0, Int8)]),
            ("SELECT $1 || 'a'", &[]),
        ] {
            assert_eq!(parameters(&connection, sql), expected, "{sql}");
        }
    }
}
