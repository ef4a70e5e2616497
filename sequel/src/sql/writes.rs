//! Makes a statement that writes the same everywhere, or says why that is not possible.

use squawk_lexer::{LiteralKind, TokenKind};

use super::warnings::warning;
use super::{Dialect, Words};
use crate::wire::Message;

/// A statement that every database can execute alike.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Write {
    /// The statement.
    pub sql: String,
    /// What may differ all the same.
    pub warning: Option<String>,
}

/// PostgreSQL's functions that say something about one server, one session or one moment.
const DIFFERENT: &[&str] = &[
    "array_sample",
    "array_shuffle",
    "gen_random_bytes",
    "gen_salt",
    "inet_client_addr",
    "inet_client_port",
    "inet_server_addr",
    "inet_server_port",
    "lo_creat",
    "lo_create",
    "lo_from_bytea",
    "lo_import",
    "pg_backend_pid",
    "pg_conf_load_time",
    "pg_current_wal_insert_lsn",
    "pg_current_wal_lsn",
    "pg_current_xact_id",
    "pg_database_size",
    "pg_postmaster_start_time",
    "pg_read_binary_file",
    "pg_read_file",
    "pg_relation_size",
    "pg_stat_file",
    "pg_total_relation_size",
    "pgp_pub_encrypt",
    "pgp_sym_encrypt",
    "txid_current",
    "uuid_generate_v1",
    "uuid_generate_v1mc",
    "uuid_generate_v4",
    "uuidv4",
    "uuidv7",
    "version",
];

/// Columns that say where a row stands in one database.
const SYSTEM_COLUMNS: &[&str] = &["ctid", "xmin", "xmax", "cmin", "cmax", "tableoid"];

/// Functions without arguments that take their result from the request, if they are those of this program's schema.
const OF_REQUEST: &[&str] = &[
    "clock_timestamp",
    "gen_random_uuid",
    "now",
    "statement_timestamp",
    "timeofday",
    "transaction_timestamp",
];

/// Bodies within bodies are followed so far, since each takes room on the stack.
const DEEPEST: usize = 8;

/// Checks a statement, and has it take the time from the request.
///
/// # Errors
/// It can have another result on every server.
pub fn write(dialect: Dialect, sql: &str) -> Result<Write, Message> {
    if dialect == Dialect::Sqlite {
        // Its tables stand in the order of their keys, and its own functions are replaced.
        return Ok(Write { sql: sql.to_owned(), warning: None });
    }
    let words = Words::of(sql);
    check(&words)?;
    let mut found = warning(&words);
    for (_, body) in (0..words.len()).filter_map(|at| body(&words, at)) {
        let inner = Words::of(body);
        match check(&inner) {
            Err(error) if words.is(0, "do") => return Err(error),
            // A function may be meant for reads.
            Err(error) => {
                return Ok(Write {
                    sql: with_time_of_request(sql, &words, 0),
                    warning: Some(format!("{}: call this function in reads only", error.message)),
                });
            }
            Ok(()) => found = found.or_else(|| warning(&inner)),
        }
    }
    Ok(Write { sql: with_time_of_request(sql, &words, 0), warning: found.map(ToOwned::to_owned) })
}

/// The quote and the text of the body of a function or a `DO`, if this word is one.
fn body<'a>(words: &Words<'a>, at: usize) -> Option<(&'a str, &'a str)> {
    let is_quoted =
        words.kind(at) == TokenKind::Literal { kind: LiteralKind::DollarQuotedString { terminated: true } };
    let is_function =
        || words.is(0, "create") && (1..4).any(|at| words.is_one_of(at, &["function", "procedure"]));
    if !is_quoted || !(words.is(0, "do") || is_function()) {
        return None;
    }
    let text = words.text(at);
    let quote = text[1..].find('$')? + 2;
    Some((&text[..quote], text.get(quote..text.len() - quote)?))
}

/// Refuses what is never the same on two servers.
fn check(words: &Words<'_>) -> Result<(), Message> {
    if words.is(0, "declare") && (1..words.len()).any(|at| words.is(at - 1, "with") && words.is(at, "hold")) {
        return Err(Message::error("0A000", "a cursor WITH HOLD cannot be part of a write")
            .hint("Declare it in a message of its own."));
    }
    if let Some(name) = words.call(DIFFERENT) {
        return Err(Message::error("0A000", format!("{name}() has another value on every server"))
            .hint("Ask for the value first, and send it with the statement; for random identifiers there is gen_random_uuid()."));
    }
    for at in 0..words.len() {
        if words.is_one_of(at, SYSTEM_COLUMNS) && words.kind(at + 1) != TokenKind::OpenParen {
            let name = words.text(at);
            return Err(Message::error("0A000", format!("{name} has another value on every server"))
                .hint("Name rows by a key."));
        }
        let is_inside = words.is(at, "sequel")
            && words.kind(at + 1) == TokenKind::Dot
            && !words.is_one_of(at + 2, OF_REQUEST);
        if is_inside || words.is(at, "schema") && words.is(at + 1, "sequel") {
            return Err(Message::error("42501", "the schema sequel belongs to sequeld")
                .hint("It holds the position of this database in the log."));
        }
    }
    Ok(())
}

/// The statement with the time and the identifiers of the request. PostgreSQL has words for the time that are no functions. Functions are
/// named with their schema, because a later `search_path` may not have it.
fn with_time_of_request(sql: &str, words: &Words<'_>, depth: usize) -> String {
    let mut changed = String::with_capacity(sql.len());
    let mut copied = 0;
    for at in 0..words.len() {
        let range = words.range(at);
        let new = match words.kind(at) {
            TokenKind::Ident if words.is_one_of(at, OF_REQUEST) => {
                let is_call = words.text(at + 1) == "(" && words.text(at + 2) == ")";
                let follows = |word| at > 0 && words.text(at - 1).eq_ignore_ascii_case(word);
                (is_call && !follows(".") && !follows("function"))
                    .then(|| format!("sequel.{}", words.text(at)))
            }
            TokenKind::Ident if words.is(at, "pg_catalog") && words.is_one_of(at + 2, OF_REQUEST) => {
                Some("sequel".to_owned())
            }
            TokenKind::Ident => time(words.text(at)),
            _ if depth == DEEPEST => None,
            _ => body(words, at).map(|(quote, inner)| {
                format!("{quote}{}{quote}", with_time_of_request(inner, &Words::of(inner), depth + 1))
            }),
        };
        if let Some(new) = new {
            changed.push_str(&sql[copied..range.start]);
            changed.push_str(&new);
            copied = range.end;
        }
    }
    changed.push_str(&sql[copied..]);
    changed
}

/// What takes the place of such a word. The digits after `CURRENT_TIMESTAMP(3)` stay, as those of the type.
fn time(word: &str) -> Option<String> {
    let kind = match word.to_ascii_lowercase().as_str() {
        "current_timestamp" => "timestamptz",
        "current_date" => "date",
        "current_time" => "timetz",
        "localtime" => "time",
        "localtimestamp" => "timestamp",
        _ => return None,
    };
    Some(format!("sequel.now()::{kind}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sql(text: &str) -> String {
        write(Dialect::Postgres, text).expect(text).sql
    }

    #[test]
    fn the_time_is_that_of_the_request() {
        for (text, expected) in [
            ("INSERT INTO t VALUES (CURRENT_TIMESTAMP)", "INSERT INTO t VALUES (sequel.now()::timestamptz)"),
            (
                "UPDATE t SET a = current_timestamp(3), b = 1",
                "UPDATE t SET a = sequel.now()::timestamptz(3), b = 1",
            ),
            (
                "CREATE TABLE t (d date DEFAULT CURRENT_DATE)",
                "CREATE TABLE t (d date DEFAULT sequel.now()::date)",
            ),
            (
                "INSERT INTO t VALUES ('CURRENT_DATE', \"CURRENT_DATE\")",
                "INSERT INTO t VALUES ('CURRENT_DATE', \"CURRENT_DATE\")",
            ),
            (
                "INSERT INTO now (now) VALUES (now(), pg_catalog.now(), my.now(), NOW ())",
                "INSERT INTO now (now) VALUES (sequel.now(), sequel.now(), my.now(), sequel.NOW ())",
            ),
            ("INSERT INTO t VALUES ($$CURRENT_DATE$$)", "INSERT INTO t VALUES ($$CURRENT_DATE$$)"),
            (
                "CREATE FUNCTION f() RETURNS date LANGUAGE sql AS $a$ SELECT current_date $a$",
                "CREATE FUNCTION f() RETURNS date LANGUAGE sql AS $a$ SELECT sequel.now()::date $a$",
            ),
            (
                "DO $$BEGIN INSERT INTO t VALUES (localtime); END$$",
                "DO $$BEGIN INSERT INTO t VALUES (sequel.now()::time); END$$",
            ),
        ] {
            assert_eq!(sql(text), expected);
        }
    }

    #[test]
    fn what_differs_between_servers_is_refused_by_name() {
        for (text, name) in [
            ("INSERT INTO t VALUES (pg_backend_pid())", "pg_backend_pid"),
            ("DELETE FROM t WHERE ctid = '(0,1)'", "ctid"),
            ("DO $$BEGIN INSERT INTO t VALUES (txid_current()); END$$", "txid_current"),
            ("UPDATE sequel.applied SET position = 0", "sequel"),
            ("INSERT INTO t VALUES (VERSION())", "VERSION"),
        ] {
            let error = write(Dialect::Postgres, text).expect_err(text);
            assert!(error.message.contains(name), "{}", error.message);
        }
        for text in
            ["INSERT INTO t (version) VALUES (1)", "CREATE TABLE t (a timestamptz DEFAULT sequel.now())"]
        {
            assert_eq!(sql(text), text);
        }
    }
}
