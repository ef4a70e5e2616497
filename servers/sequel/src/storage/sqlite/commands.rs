//! PostgreSQL statements that SQLite lacks or interprets differently.

use std::borrow::Cow;

use squawk_lexer::TokenKind;

use super::casts;
use super::tags::Tag;
use super::turns::Resume;
use crate::sql::{Control, Dialect, Tokens, are_transaction_modes};

/// A session's way to execute a statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Command {
    /// SQLite executes this text. `SHOW` has a tag of its own.
    Query {
        sql: String,
        tag: Tag,
    },
    /// There is no statement.
    Empty,
    Control(Control),
    /// Sets a value; for the transaction only if `local`.
    Set {
        name: String,
        value: Option<String>,
        local: bool,
    },
    /// Resets a setting, or all.
    Reset(Option<String>),
    /// Discards all session state.
    Discard {
        all: bool,
        what: String,
    },
    /// Deallocates one statement, or all.
    Deallocate(Option<String>),
    /// Declares a cursor.
    Declare {
        name: String,
        sql: String,
    },
    /// Fetches rows from a cursor; all remaining ones if `count` is 0.
    Fetch {
        name: String,
        count: u64,
    },
    /// Closes one cursor, or all.
    Close(Option<String>),
    /// An unsupported PostgreSQL feature.
    Refused(&'static str, &'static str),
    /// Sends a copy of the database.
    Backup,
    /// Lets the session write in its turn. Only the front end sends this.
    Resume(Resume),
    /// Makes it read-only again.
    Pause,
    /// Returns the changes of its turn, and rolls them back.
    Collect,
    /// Does nothing, with this tag.
    Nothing(&'static str),
}

/// Keywords of standard SQL that are functions without parentheses.
const FUNCTIONS: &[&str] =
    &["current_user", "session_user", "current_role", "current_catalog", "current_schema", "user"];

impl Command {
    /// Classifies a statement.
    pub(super) fn of(sql: &str) -> Self {
        let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
        match Control::of(&tokens) {
            Some(Control::BusyTimeout(milliseconds)) => {
                let value = milliseconds.map_or_else(|| "NULL".to_owned(), |value| value.to_string());
                return Self::Query {
                    sql: format!("SELECT sequel_busy_timeout({value}) AS timeout"),
                    tag: Tag::Rows,
                };
            }
            Some(control) => return Self::Control(control),
            None => {}
        }
        let first = tokens.text(0).to_ascii_lowercase();
        match first.as_str() {
            "" => Self::Empty,
            "pragma" if asks_for_wal(&tokens) => {
                Self::Query { sql: "SELECT 'wal' AS journal_mode".to_owned(), tag: Tag::Rows }
            }
            "set" => set(&tokens),
            "reset" if tokens.is(1, "all") => Self::Reset(None),
            "reset" if tokens.is(1, "role") || tokens.is(2, "authorization") => Self::Nothing("RESET"),
            "reset" => Self::Reset(Some(setting(&tokens, 1).0)),
            "show" => {
                let name = setting(&tokens, 1).0;
                let sql = format!(
                    "SELECT current_setting('{}') AS \"{}\"",
                    name.replace('\'', "''"),
                    name.replace('"', "\"\"")
                );
                Self::Query { sql, tag: Tag::Other("SHOW".to_owned()) }
            }
            "discard" if tokens.is_one_of(1, &["all", "plans", "sequences", "temp", "temporary"]) => {
                let what = tokens.text(1).to_ascii_uppercase();
                Self::Discard { all: what == "ALL", what }
            }
            "deallocate" => {
                let at = if tokens.is(1, "prepare") { 2 } else { 1 };
                Self::Deallocate((!tokens.is(at, "all")).then(|| name(&tokens, at)))
            }
            "sequel" if tokens.is(1, "collect") => Self::Collect,
            "sequel" => Resume::of(&tokens).map_or(Self::Pause, Self::Resume),
            "unlisten" => Self::Nothing("UNLISTEN"),
            "copy" if tokens.is(1, "sequel") && tokens.is(3, "backup") && tokens.is(4, "to") => Self::Backup,
            "copy" => Self::Refused(
                "COPY is not supported with SQLite",
                "Use SELECT, which psql writes as CSV with --csv.",
            ),
            "declare" => declare(sql, &tokens),
            "fetch" => fetch(&tokens),
            "close" => Self::Close((!tokens.is(1, "all")).then(|| name(&tokens, 1))),
            _ => Self::Query { sql: translate(sql, &tokens), tag: Tag::of(sql) },
        }
    }
}

/// Whether a pragma reads the journal mode, or sets the one that every database has.
fn asks_for_wal(tokens: &Tokens<'_>) -> bool {
    let rest: String = (1..tokens.len()).map(|at| literal(tokens.text(at))).collect();
    ["journal_mode", "journal_mode=wal", "journal_mode(wal)"]
        .iter()
        .any(|own| own.eq_ignore_ascii_case(&rest))
}

/// `DECLARE name CURSOR FOR query`.
fn declare(sql: &str, tokens: &Tokens<'_>) -> Command {
    let Some(query) = (2..tokens.len().saturating_sub(1)).find(|&at| tokens.is(at, "for")) else {
        return Command::Query { sql: sql.to_owned(), tag: Tag::of(sql) };
    };
    if tokens.is(query - 1, "hold") && !tokens.is(query - 2, "without") {
        return Command::Refused(
            "WITH HOLD is not supported with SQLite",
            "Fetch all rows before the transaction ends.",
        );
    }
    let inner = &sql[tokens.range(query + 1).start..];
    Command::Declare {
        name: name(tokens, 1),
        sql: translate(inner, &Tokens::in_dialect(Dialect::Sqlite, inner)),
    }
}

/// `FETCH FORWARD 100 FROM name`, and shorter.
fn fetch(tokens: &Tokens<'_>) -> Command {
    let last = tokens.len().saturating_sub(1);
    let between = || (1..last).map(|at| tokens.text(at).to_ascii_lowercase());
    if between().any(|word| {
        ["backward", "prior", "first", "last", "absolute", "relative", "-", "0"].contains(&word.as_str())
    }) {
        return Command::Refused("cursor can only scan forward", "Use FETCH FORWARD.");
    }
    let count = if between().any(|word| word == "all") {
        0
    } else {
        between().find_map(|word| word.parse().ok()).unwrap_or(1)
    };
    Command::Fetch { name: name(tokens, last), count }
}

/// Normalizes an identifier: lowercase, unless it is quoted.
fn name(tokens: &Tokens<'_>, at: usize) -> String {
    let text = tokens.text(at);
    match text.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => text.to_ascii_lowercase(),
    }
}

/// The name of a setting, and where it ends.
fn setting(tokens: &Tokens<'_>, at: usize) -> (String, usize) {
    if tokens.is(at, "time") && tokens.is(at + 1, "zone") {
        return ("TimeZone".to_owned(), at + 2);
    }
    if tokens.is(at, "transaction") && tokens.is(at + 1, "isolation") {
        return ("transaction_isolation".to_owned(), at + 3);
    }
    if tokens.is(at, "names") {
        return ("client_encoding".to_owned(), at + 1);
    }
    let (mut name_so_far, mut end) = (name(tokens, at), at + 1);
    while tokens.kind(end) == TokenKind::Dot {
        name_so_far = format!("{name_so_far}.{}", name(tokens, end + 1));
        end += 2;
    }
    (name_so_far, end)
}

fn set(tokens: &Tokens<'_>) -> Command {
    let local = tokens.is(1, "local");
    let start = 1 + usize::from(local || tokens.is(1, "session"));
    let is_default = tokens.is_one_of(tokens.len() - 1, &["default", "none"]);
    match setting(tokens, start).0.as_str() {
        // Every transaction is serializable, and the front end enforces its access mode.
        _ if tokens.is(start, "transaction") && are_transaction_modes(tokens, start + 1) => {
            return Command::Nothing("SET");
        }
        "characteristics" if are_transaction_modes(tokens, start + 3) => return Command::Nothing("SET"),
        "role" | "authorization" if is_default => return Command::Nothing("SET"),
        "role" | "authorization" => {
            return Command::Refused("SQLite has no roles", "Log in as a user that may only read.");
        }
        "constraints" => {
            return Command::Refused(
                "SET CONSTRAINTS is not supported with SQLite",
                "Use PRAGMA defer_foreign_keys.",
            );
        }
        _ => {}
    }
    let (name, mut at) = setting(tokens, start);
    if tokens.is(at, "to") || tokens.kind(at) == TokenKind::Eq {
        at += 1;
    }
    let value =
        (at..tokens.len()).map(|at| literal(tokens.text(at))).collect::<Vec<_>>().concat().replace(',', ", ");
    let value = Some(value).filter(|_| !tokens.is(at, "default"));
    Command::Set { name, value, local }
}

/// The text between the quotes.
pub(super) fn literal(text: &str) -> String {
    let within = |quote| text.strip_prefix(quote).and_then(|text: &str| text.strip_suffix(quote));
    within('\'')
        .map(|text| text.replace("''", "'"))
        .or_else(|| within('"').map(str::to_owned))
        .unwrap_or_else(|| text.to_owned())
}

/// The statement for SQLite.
fn translate(sql: &str, tokens: &Tokens<'_>) -> String {
    let sql = with_functions(sql, tokens);
    match casts::translate(&sql) {
        Cow::Borrowed(_) => sql,
        Cow::Owned(translated) => translated,
    }
}

/// The statement with the functions of SQLite: they have no schema, and all have parentheses.
fn with_functions(sql: &str, tokens: &Tokens<'_>) -> String {
    let mut changed = String::with_capacity(sql.len());
    let mut copied = 0;
    for at in 0..tokens.len() {
        if tokens.kind(at) != TokenKind::Ident {
            continue;
        }
        let range = tokens.range(at);
        let is_call = tokens.kind(at + 1) == TokenKind::OpenParen;
        let has_schema = at > 0 && tokens.kind(at - 1) == TokenKind::Dot;
        if tokens.is(at, "pg_catalog")
            && tokens.kind(at + 1) == TokenKind::Dot
            && tokens.kind(at + 3) == TokenKind::OpenParen
        {
            changed.push_str(&sql[copied..range.start]);
            copied = tokens.range(at + 1).end;
        } else if !is_call && !has_schema && tokens.kind(at + 1) != TokenKind::Dot && is_function(tokens, at)
        {
            changed.push_str(&sql[copied..range.end]);
            changed.push_str("()");
            copied = range.end;
        }
    }
    changed.push_str(&sql[copied..]);
    changed
}

/// Whether a token is such a function, and not a name that is given with `AS`.
fn is_function(tokens: &Tokens<'_>, at: usize) -> bool {
    tokens.is_one_of(at, FUNCTIONS) && tokens.is(0, "select") && (at == 0 || !tokens.is(at - 1, "as"))
        // A table may have a column or an alias of this name.
        && !tokens.have(&["from"])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(sql: &str) -> Command {
        Command::Query { sql: sql.to_owned(), tag: Tag::Rows }
    }

    #[test]
    fn statements_of_postgresql_are_understood() {
        let set = |name: &str, value: Option<&str>, local| Command::Set {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            local,
        };
        for (sql, command) in [
            ("", Command::Empty),
            ("BEGIN READ ONLY", Command::Control(Control::Begin)),
            (
                "START TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY",
                Command::Control(Control::Begin),
            ),
            ("end", Command::Control(Control::Commit)),
            ("ABORT", Command::Control(Control::Rollback)),
            ("ROLLBACK TO SAVEPOINT \"A b\"", Command::Control(Control::RollbackTo("a b".to_owned()))),
            ("RELEASE SAVEPOINT a", Command::Control(Control::Release("a".to_owned()))),
            ("SET application_name = 'my app'", set("application_name", Some("my app"), false)),
            ("SET LOCAL my.own TO 5", set("my.own", Some("5"), true)),
            ("SET SESSION search_path TO a, b", set("search_path", Some("a, b"), false)),
            ("SET TIME ZONE 'UTC'", set("TimeZone", Some("UTC"), false)),
            ("SET NAMES 'utf8'", set("client_encoding", Some("utf8"), false)),
            ("SET x TO DEFAULT", set("x", None, false)),
            ("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY", Command::Nothing("SET")),
            ("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", Command::Nothing("SET")),
            ("DISCARD ALL", Command::Discard { all: true, what: "ALL".to_owned() }),
            ("DEALLOCATE PREPARE s", Command::Deallocate(Some("s".to_owned()))),
            ("DEALLOCATE ALL", Command::Deallocate(None)),
            ("COPY sequel.backup TO STDOUT", Command::Backup),
            (
                "DECLARE \"_c\" NO SCROLL CURSOR FOR SELECT current_user",
                Command::Declare { name: "_c".to_owned(), sql: "SELECT current_user()".to_owned() },
            ),
            ("FETCH FORWARD 100 FROM \"_c\"", Command::Fetch { name: "_c".to_owned(), count: 100 }),
            ("FETCH c", Command::Fetch { name: "c".to_owned(), count: 1 }),
            ("FETCH ALL IN c", Command::Fetch { name: "c".to_owned(), count: 0 }),
            ("CLOSE c", Command::Close(Some("c".to_owned()))),
            ("SELECT pg_catalog.version()", query("SELECT version()")),
            ("select current_user, 'current_user'", query("select current_user(), 'current_user'")),
            ("SELECT current_schema()", query("SELECT current_schema()")),
            (
                "SELECT a AS current_user, t.current_role, session_user, user FROM t",
                query("SELECT a AS current_user, t.current_role, session_user, user FROM t"),
            ),
        ] {
            assert_eq!(Command::of(sql), command, "{sql}");
        }
    }
}
