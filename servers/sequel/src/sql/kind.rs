//! Classifies statements by their first tokens, which decide where each is executed.

use squawk_lexer::TokenKind;

use super::{Dialect, Tokens};
use crate::wire::Message;

/// The class of a statement, which determines its route.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Kind {
    /// It runs on the local database, and is ordered if that reports a write.
    Read,
    /// It is ordered through the log.
    Write,
    /// It begins a transaction.
    Begin,
    /// It commits a transaction.
    Commit,
    /// It rolls back a transaction.
    Rollback,
    /// It changes settings of the session.
    Setting,
    /// It changes other session state, and is never ordered.
    Session,
    /// It uses the `COPY` protocol, so only the local database can answer it.
    Copy,
    /// It cannot be replicated. The message suggests an alternative.
    Refused(Box<Message>),
}

const NO_TRANSACTION: &str = "0A000";

fn refused(message: &str, hint: &str) -> Kind {
    Kind::Refused(Box::new(Message::error(NO_TRANSACTION, message).hint(hint)))
}

/// Classifies one statement.
#[must_use]
pub fn kind(dialect: Dialect, tokens: &Tokens<'_>) -> Kind {
    let first = tokens.text(0).to_ascii_lowercase();
    match first.as_str() {
        "select" | "values" | "table" | "(" => select(tokens),
        "alter" if (1..tokens.len()).any(|at| tokens.is(at, "unlogged") && tokens.follows(at, &["set"])) => {
            unlogged()
        }
        "with" if tokens.have(&["insert", "update", "delete", "merge"]) => Kind::Write,
        "alter" | "drop" if dialect == Dialect::Sqlite && names_own(tokens) => Kind::Refused(Box::new(
            Message::error("42501", "tables whose names begin with _sequel_ belong to sequeld"),
        )),
        "create" | "drop" => definition(dialect, tokens),
        "alter" if tokens.is(1, "system") => not_replicated("ALTER SYSTEM"),
        "copy" => copy(dialect, tokens),
        "explain" | "with" if bypasses_read_only(tokens) => Kind::Write,
        "set"
            if (1..3).any(|at| tokens.is(at, "session") && tokens.is(at + 1, "authorization"))
                && !tokens.have(&["default"]) =>
        {
            refused(
                "SET SESSION AUTHORIZATION would not apply to writes, which another session executes",
                "Use SET ROLE.",
            )
        }
        "insert" | "update" | "delete" | "merge" | "alter" | "truncate" | "comment" | "grant" | "revoke"
        | "notify" | "call" | "do" | "refresh" | "import" | "security" | "reassign" | "replace" => {
            Kind::Write
        }
        "analyze" | "reindex" if dialect == Dialect::Sqlite => Kind::Write,
        "vacuum" if dialect == Dialect::Sqlite => refused(
            "VACUUM can change rowids, in this database only",
            "Stop sequeld on this server, and VACUUM with the sqlite3 program if every table has an \
             INTEGER PRIMARY KEY.",
        ),
        "begin" | "start" => Kind::Begin,
        "commit" | "end" if tokens.is(1, "prepared") => two_phase_commit(),
        "rollback" if tokens.is(1, "prepared") => two_phase_commit(),
        "prepare" if tokens.is(1, "transaction") => two_phase_commit(),
        "commit" | "end" => Kind::Commit,
        "rollback" | "abort" if !tokens.have(&["to"]) => Kind::Rollback,
        "set" | "reset" => Kind::Setting,
        "listen" | "unlisten" | "prepare" | "deallocate" | "discard" => Kind::Session,
        _ => Kind::Read,
    }
}

/// SQLite's authorizer is not told the new name of a table, nor whether a trigger is dropped with its table.
fn names_own(tokens: &Tokens<'_>) -> bool {
    (1..tokens.len()).any(|at| {
        let name = || tokens.text(at).trim_start_matches(['"', '\'', '`', '[']).to_ascii_lowercase();
        (tokens.is(1, "trigger") || tokens.follows(at, &["to"]) && tokens.follows(at - 1, &["rename"]))
            && name().starts_with("_sequel_")
    })
}

/// A query, unless it is known to write. The database finds the writes that are missed here.
fn select(tokens: &Tokens<'_>) -> Kind {
    if tokens.have(&["into"]) || tokens.call(&["nextval", "setval"]).is_some() || bypasses_read_only(tokens) {
        Kind::Write
    } else {
        Kind::Read
    }
}

/// Functions that write, but that PostgreSQL permits in a read-only transaction.
pub(super) const LARGE_OBJECTS: &[&str] =
    &["lo_creat", "lo_create", "lo_from_bytea", "lo_import", "lo_put", "lo_truncate", "lo_unlink", "lowrite"];

/// Whether PostgreSQL would perform this write in a read-only transaction, so that it must never reach the
/// local session. A notification would reach only this server's listeners.
#[must_use]
pub fn bypasses_read_only(tokens: &Tokens<'_>) -> bool {
    tokens.is(0, "notify")
        || tokens.call(&["pg_notify"]).or_else(|| tokens.call(LARGE_OBJECTS)).is_some()
        || explains_definition(tokens)
        || tokens.is(0, "do")
            && (1..tokens.len())
                .any(|at| tokens.text(at).to_ascii_lowercase().contains("transaction_read_only"))
}

/// Whether the statement is an `EXPLAIN ANALYZE` that creates a table.
pub(super) fn explains_definition(tokens: &Tokens<'_>) -> bool {
    tokens.is(0, "explain")
        && tokens.have(&["analyse", "analyze"])
        && (0..tokens.len()).any(|at| {
            tokens.is_one_of(at, &["create", "refresh"])
                || tokens.is(at, "into") && !tokens.follows(at, &["insert", "merge"])
        })
}

const TEMPORARY: &[&str] = &["temp", "temporary"];

fn temporary() -> Kind {
    refused(
        "temporary tables are not supported with SQLite",
        "Use a CTE (WITH … AS), or an ordinary table with a column for the session.",
    )
}

fn unlogged() -> Kind {
    refused("an unlogged table is emptied by a crash, on one server only", "Omit UNLOGGED.")
}

fn definition(dialect: Dialect, tokens: &Tokens<'_>) -> Kind {
    let modifier = (1..5).find(|&at| !tokens.is_one_of(at, &["or", "replace", "global", "local"]));
    if dialect == Dialect::Sqlite {
        let is_in_temp = |at| tokens.is(at, "temp") && tokens.text(at + 1) == ".";
        let is_temporary =
            modifier.is_some_and(|at| tokens.is_one_of(at, TEMPORARY)) || (2..7).any(is_in_temp);
        return if is_temporary { temporary() } else { Kind::Write };
    }
    if tokens.is(1, "unlogged") {
        return unlogged();
    }
    for name in ["database", "tablespace", "subscription"] {
        if tokens.is(1, name) {
            return not_replicated(&format!("{} {name}", tokens.text(0)).to_uppercase());
        }
    }
    Kind::Write
}

fn not_replicated(what: &str) -> Kind {
    refused(
        &format!("{what} applies to one server, and is not replicated"),
        "Run it on each database server directly.",
    )
}

fn two_phase_commit() -> Kind {
    refused("two-phase commit is not supported", "Use COMMIT.")
}

/// `COPY … TO` is a read, and `COPY … FROM` a write. The direction follows the table or the query.
fn copy(dialect: Dialect, tokens: &Tokens<'_>) -> Kind {
    let mut parentheses = 0_usize;
    for at in 1..tokens.len() {
        match tokens.kind(at) {
            TokenKind::OpenParen => parentheses += 1,
            TokenKind::CloseParen => parentheses = parentheses.saturating_sub(1),
            _ if parentheses > 0 => {}
            _ if tokens.is(at, "to") => return Kind::Copy,
            _ if tokens.is(at, "from") && dialect == Dialect::Sqlite => {
                return refused("COPY … FROM is not supported with SQLite", "Use INSERT with many rows.");
            }
            _ if tokens.is(at, "from") => return Kind::Write,
            _ => {}
        }
    }
    Kind::Read
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(dialect: Dialect, sql: &str) -> &'static str {
        match kind(dialect, &Tokens::of(sql)) {
            Kind::Read => "read",
            Kind::Write => "write",
            Kind::Begin => "begin",
            Kind::Commit => "commit",
            Kind::Rollback => "rollback",
            Kind::Setting => "setting",
            Kind::Session => "session",
            Kind::Copy => "copy",
            Kind::Refused(_) => "refused",
        }
    }

    #[test]
    fn the_first_tokens_classify_a_statement() {
        for (sql, expected) in [
            ("SELECT * FROM t", "read"),
            ("/* INSERT */ select 1", "read"),
            ("(SELECT 1) UNION (SELECT 2)", "read"),
            ("SELECT * INTO u FROM t", "write"),
            ("SELECT nextval('s')", "write"),
            ("SELECT nextval FROM t", "read"),
            ("SELECT pg_notify('c', 'x')", "write"),
            ("WITH a AS (SELECT 1) SELECT * FROM a", "read"),
            ("WITH a AS (DELETE FROM t RETURNING *) SELECT * FROM a", "write"),
            ("-- a comment\ninsert into t values (1)", "write"),
            ("EXPLAIN INSERT INTO t VALUES (1)", "read"),
            ("EXPLAIN (ANALYZE) CREATE TABLE u AS SELECT 1", "write"),
            ("EXPLAIN ANALYZE SELECT 1 INTO u", "write"),
            ("SET SESSION AUTHORIZATION ann", "refused"),
            ("begin isolation level serializable", "begin"),
            ("START TRANSACTION READ ONLY", "begin"),
            ("END", "commit"),
            ("ROLLBACK TO SAVEPOINT a", "read"),
            ("rollback", "rollback"),
            ("COMMIT PREPARED 'a'", "refused"),
            ("SET TimeZone = 'UTC'", "setting"),
            ("LISTEN a", "session"),
            ("DISCARD ALL", "session"),
            ("COPY t TO STDOUT", "copy"),
            ("COPY (SELECT a FROM t) TO STDOUT", "copy"),
            ("COPY t (a, b) FROM STDIN", "write"),
            ("COPY t FROM 'stdin'", "write"),
            ("COPY t FROM PROGRAM 'cat'", "write"),
            ("CREATE TABLE temp_values (a int)", "write"),
            ("CREATE TEMPORARY TABLE a (a int)", "write"),
            ("CREATE TABLE temp (a int)", "write"),
            ("CREATE UNIQUE INDEX temp ON t (a)", "write"),
            ("DROP TABLE temporary", "write"),
            ("SELECT * INTO temp FROM t", "write"),
            ("ALTER TABLE a ADD unlogged bool", "write"),
            ("CREATE UNLOGGED TABLE a (a int)", "refused"),
            ("ALTER TABLE a SET UNLOGGED", "refused"),
            ("SELECT * INTO TEMP u FROM t", "write"),
            ("SELECT lo_unlink(7)", "write"),
            ("CREATE INDEX CONCURRENTLY i ON t (a)", "write"),
            ("CREATE UNIQUE INDEX i ON t (a)", "write"),
            ("DROP DATABASE a", "refused"),
            ("ALTER SYSTEM SET fsync = off", "refused"),
            ("VACUUM", "read"),
            ("nonsense", "read"),
            ("", "read"),
        ] {
            assert_eq!(name(Dialect::Postgres, sql), expected, "{sql}");
        }
        assert_eq!(name(Dialect::Sqlite, "VACUUM"), "refused");
        assert_eq!(name(Dialect::Sqlite, "ANALYZE"), "write");
        assert_eq!(name(Dialect::Sqlite, "REPLACE INTO t VALUES (1)"), "write");
    }
}
