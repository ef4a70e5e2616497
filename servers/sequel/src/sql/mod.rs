//! Lexical analysis of SQL: splits statements, and chooses where each is executed.
//!
//! The database is the authority. A statement classified as a read runs in a read-only transaction, and becomes a
//! write if the database reports one. So no parser is needed, and no statement is rejected for being unknown here.

mod bodies;
mod catalog;
mod control;
mod counters;
mod escapes;
mod handlers;
mod kind;
mod lexer;
mod locks;
mod parameters;
mod reach;
mod rewrites;
mod setters;
mod statement;
mod template;
mod tokens;
mod verbs;

use std::ops::Range;

use squawk_lexer::TokenKind;

pub use bodies::block_body;
pub use catalog::Catalog;
pub use control::{Control, WRITE_PRAGMAS, are_transaction_modes};
pub(crate) use counters::Counters;
pub use counters::{COUNTERS, check_counters, unknown_counter};
use escapes::unescaped;
pub use kind::{Kind, bypasses_read_only, kind};
use locks::with_lock_wrappers;
pub use locks::{Locking, parse_timeout};
pub use parameters::pin_types;
pub use reach::{Reach, Reaches};
pub use rewrites::rewritten;
pub use setters::Setter;
pub(crate) use statement::DEFAULT_SETTINGS;
pub use statement::Statement;
pub use template::{Template, name};
pub use tokens::{Tokens, begins_with};
pub use verbs::{has_clock_word, is_definition, is_pure, stores_rows};

/// A SQL dialect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// PostgreSQL's.
    Postgres,
    /// SQLite's.
    Sqlite,
}

/// Splits a text into its non-empty statements.
#[must_use]
pub fn split(dialect: Dialect, sql: &str) -> Vec<&str> {
    let tokens = Tokens::in_dialect(dialect, sql);
    let mut statements = Vec::new();
    let mut first = 0;
    while first < tokens.len() {
        let end = end_of_statement(dialect, &tokens, first);
        if end > first {
            let Range { start, .. } = tokens.range(first);
            statements.push(&sql[start..tokens.range(end - 1).end]);
        }
        first = end + 1;
    }
    statements
}

/// Splits a text after each end of a transaction. Empty if there would be only one part.
#[must_use]
pub fn transactions(dialect: Dialect, sql: &str) -> Vec<&str> {
    if !sql.trim_end().trim_end_matches(';').contains(';') {
        return Vec::new();
    }
    let tokens = Tokens::in_dialect(dialect, sql);
    let (mut parts, mut start, mut first, mut has_ended) = (Vec::new(), 0, 0, false);
    while first < tokens.len() {
        let end = end_of_statement(dialect, &tokens, first);
        if end > first {
            if has_ended {
                parts.push(&sql[start..tokens.range(first).start]);
                start = tokens.range(first).start;
            }
            has_ended = tokens.is_one_of(first, &["abort", "commit", "end", "rollback"])
                && !(first..end).any(|at| tokens.is(at, "to"));
        }
        first = end + 1;
    }
    parts.extend((start > 0).then(|| &sql[start..]));
    parts
}

/// The index of the semicolon that ends the statement, or the number of words.
///
/// Functions and triggers may have statements in them, from `BEGIN` to `END`, and rules have theirs in
/// parentheses.
fn end_of_statement(dialect: Dialect, tokens: &Tokens<'_>, first: usize) -> usize {
    if dialect == Dialect::Sqlite {
        return end_in_sqlite(tokens, first);
    }
    let has_body = tokens.is(first, "create")
        && (first + 1..first + 6)
            .any(|at| ["function", "procedure", "trigger"].iter().any(|word| tokens.is(at, word)));
    let (mut parentheses, mut blocks) = (0_usize, 0_usize);
    for at in first..tokens.len() {
        match tokens.kind(at) {
            TokenKind::OpenParen => parentheses += 1,
            TokenKind::CloseParen => parentheses = parentheses.saturating_sub(1),
            TokenKind::Semi if parentheses == 0 && blocks == 0 => return at,
            TokenKind::Ident if has_body => {
                if tokens.is(at, "begin") || blocks > 0 && tokens.is(at, "case") {
                    blocks += 1;
                } else if tokens.is(at, "end") {
                    blocks = blocks.saturating_sub(1);
                }
            }
            _ => {}
        }
    }
    tokens.len()
}

/// `BEGIN` and `END` may be names in SQLite, so only `; END` ends the body of a trigger.
fn end_in_sqlite(tokens: &Tokens<'_>, first: usize) -> usize {
    let create = (first..first + 4).find(|&at| !tokens.is_one_of(at, &["explain", "query", "plan"]));
    let is_trigger = create.is_some_and(|at| {
        let object = at + 1 + usize::from(tokens.is_one_of(at + 1, &["temp", "temporary"]));
        tokens.is(at, "create") && tokens.is(object, "trigger")
    });
    let is_end = |&at: &usize| {
        tokens.kind(at) == TokenKind::Semi
            && (!is_trigger || tokens.follows(at, &["end"]) && tokens.kind(at - 2) == TokenKind::Semi)
    };
    (first..tokens.len()).find(is_end).unwrap_or(tokens.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_split_where_a_transaction_ends() {
        let none: [&str; 0] = [];
        assert_eq!(
            transactions(
                Dialect::Postgres,
                "BEGIN; DELETE FROM t; ROLLBACK TO a; SELECT 'commit;'; COMMIT; -- done;"
            ),
            none
        );
        assert_eq!(
            transactions(Dialect::Postgres, "DELETE FROM t; END;; BEGIN; ABORT; TABLE t"),
            ["DELETE FROM t; END;; ", "BEGIN; ABORT; ", "TABLE t"]
        );
    }

    #[test]
    fn statements_end_where_the_database_sees_their_end() {
        for (sql, expected) in [
            ("", &[][..]),
            (" ; ;-- nothing\n;", &[]),
            ("SELECT 1", &["SELECT 1"]),
            ("SELECT ';' ; SELECT \";\"", &["SELECT ';'", "SELECT \";\""]),
            ("SELECT $$;$$; SELECT $a$ $$ ; $a$;", &["SELECT $$;$$", "SELECT $a$ $$ ; $a$"]),
            (
                "SELECT 1 /* ; /* ; */ ; */ + 1; SELECT E'\\';'",
                &["SELECT 1 /* ; /* ; */ ; */ + 1", "SELECT E'\\';'"],
            ),
            (
                "CREATE RULE r AS ON INSERT TO t DO (DELETE FROM a; DELETE FROM b); SELECT 2",
                &["CREATE RULE r AS ON INSERT TO t DO (DELETE FROM a; DELETE FROM b)", "SELECT 2"],
            ),
            (
                "CREATE OR REPLACE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; SELECT 2; END; SELECT 3",
                &[
                    "CREATE OR REPLACE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; SELECT 2; END",
                    "SELECT 3",
                ],
            ),
            (
                "CREATE TEMP TRIGGER a AFTER INSERT ON t BEGIN UPDATE t SET n = 1; DELETE FROM u; END; SELECT 1",
                &[
                    "CREATE TEMP TRIGGER a AFTER INSERT ON t BEGIN UPDATE t SET n = 1; DELETE FROM u; END",
                    "SELECT 1",
                ],
            ),
            ("BEGIN; INSERT INTO t VALUES (1); END", &["BEGIN", "INSERT INTO t VALUES (1)", "END"]),
            ("SELECT 'open", &["SELECT 'open"]),
            ("\u{feff}SELECT 1;", &["SELECT 1"]),
        ] {
            assert_eq!(split(Dialect::Postgres, sql), expected, "{sql:?}");
        }
    }
}
