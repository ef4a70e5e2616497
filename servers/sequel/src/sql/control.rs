//! Parses the statements that control a transaction or a session of SQLite. SQLite never sees their text, so
//! their syntax is checked here.

use super::Tokens;
use crate::wire::Message;

/// The boolean pragmas that change what a write does, with their defaults. A write carries those that differ.
pub const WRITE_PRAGMAS: [(&str, bool); 4] = [
    ("foreign_keys", true),
    ("defer_foreign_keys", false),
    ("legacy_alter_table", false),
    ("recursive_triggers", false),
];

/// PostgreSQL's transaction modes, which its drivers send. SQLite satisfies every isolation level.
const MODES: &[&[&str]] = &[
    &["isolation", "level", "serializable"],
    &["isolation", "level", "repeatable", "read"],
    &["isolation", "level", "read", "committed"],
    &["isolation", "level", "read", "uncommitted"],
    &["read", "only"],
    &["read", "write"],
    &["not", "deferrable"],
    &["deferrable"],
    &[","],
];

const CHAINS: &[&[&str]] = &[&["and", "chain"], &["and", "no", "chain"]];

/// A control statement. Names are in lower case, since SQLite ignores their case even in quotes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Control {
    /// `BEGIN` or `BEGIN DEFERRED`.
    Begin,
    /// `BEGIN IMMEDIATE` or `BEGIN EXCLUSIVE`, which are the same in WAL mode.
    BeginImmediate,
    /// `COMMIT` or `END`.
    Commit,
    /// `ROLLBACK`.
    Rollback,
    /// `SAVEPOINT`.
    Savepoint(String),
    /// `RELEASE`.
    Release(String),
    /// `ROLLBACK TO`.
    RollbackTo(String),
    /// Sets one of the [`WRITE_PRAGMAS`].
    Pragma(&'static str, bool),
    /// Returns `PRAGMA busy_timeout`, after setting it if there are milliseconds.
    BusyTimeout(Option<i32>),
    /// One of these with a mistake.
    Invalid(Box<Message>),
}

impl Control {
    /// Parses a statement; `None` if it is of another kind.
    #[must_use]
    pub fn of(tokens: &Tokens<'_>) -> Option<Self> {
        let skip = |at: usize, words: &[&str]| at + usize::from(tokens.is_one_of(at, words));
        let after_noise = |at| skip(at, &["transaction", "work"]);
        let last_name = |at: usize| {
            let is_name = tokens.is_name(at) || tokens.text(at).starts_with('\'');
            (is_name && is_end(tokens, at + 1)).then(|| word(tokens, at))
        };
        let ends = |control| consists_of(tokens, after_noise(1), CHAINS).then_some(control);
        let parsed = match tokens.text(0).to_ascii_lowercase().as_str() {
            "begin" | "start" => {
                let modes = after_noise(skip(1, &["deferred", "immediate", "exclusive"]));
                let is_named = tokens.follows(modes, &["transaction"]) && last_name(modes).is_some();
                let locks = tokens.is_one_of(1, &["immediate", "exclusive"]);
                let control = if locks { Self::BeginImmediate } else { Self::Begin };
                (is_named || are_transaction_modes(tokens, modes)).then_some(control)
            }
            "commit" | "end" => ends(Self::Commit),
            "rollback" if tokens.is(after_noise(1), "to") => {
                last_name(skip(after_noise(1) + 1, &["savepoint"])).map(Self::RollbackTo)
            }
            "rollback" | "abort" => ends(Self::Rollback),
            "savepoint" => last_name(1).map(Self::Savepoint),
            "release" => last_name(skip(1, &["savepoint"])).map(Self::Release),
            "pragma" => return pragma(tokens),
            _ => return None,
        };
        Some(parsed.unwrap_or_else(|| invalid("42601", format!("syntax error in {}", tokens.text(0)))))
    }

    /// SQLite's error for this statement, if it is not valid within a transaction, or not outside of one.
    #[must_use]
    pub fn error(&self, is_in_transaction: bool) -> Option<Message> {
        let inactive =
            |verb: &str| Message::error("25P01", format!("cannot {verb} - no transaction is active"));
        match (self, is_in_transaction) {
            (Self::Begin | Self::BeginImmediate, true) => {
                Some(Message::error("25001", "cannot start a transaction within a transaction").hint(
                    "A driver without autocommit sends BEGIN itself. Use SAVEPOINT to nest transactions.",
                ))
            }
            (Self::Commit, false) => Some(inactive("commit")),
            (Self::Rollback, false) => Some(inactive("rollback")),
            (Self::Invalid(error), _) => Some(error.as_ref().clone()),
            _ => None,
        }
    }
}

/// Whether the rest of a statement is a list of transaction modes.
#[must_use]
pub fn are_transaction_modes(tokens: &Tokens<'_>, first: usize) -> bool {
    consists_of(tokens, first, MODES)
}

fn consists_of(tokens: &Tokens<'_>, mut at: usize, phrases: &[&[&str]]) -> bool {
    let is_at = |first: usize, phrase: &[&str]| {
        (first..).zip(phrase).all(|(at, word)| tokens.text(at).eq_ignore_ascii_case(word))
    };
    while let Some(phrase) = phrases.iter().find(|phrase| is_at(at, phrase)) {
        at += phrase.len();
    }
    is_end(tokens, at)
}

fn is_end(tokens: &Tokens<'_>, at: usize) -> bool {
    (at..tokens.len()).all(|at| tokens.text(at) == ";")
}

/// A name or a string, without its quotes and in lower case.
fn word(tokens: &Tokens<'_>, at: usize) -> String {
    let text = tokens.text(at);
    let within =
        |quote: &str| Some(text.strip_prefix(quote)?.strip_suffix(quote)?.replace(&quote.repeat(2), quote));
    ["'", "\"", "`"]
        .into_iter()
        .find_map(within)
        .as_deref()
        .unwrap_or(tokens.unquoted(at))
        .to_ascii_lowercase()
}

fn invalid(code: &str, message: String) -> Control {
    Control::Invalid(Box::new(Message::error(code, message)))
}

/// `PRAGMA [main.]name [= value | (value)]`.
fn pragma(tokens: &Tokens<'_>) -> Option<Control> {
    let at = if word(tokens, 1) == "main" && tokens.text(2) == "." { 3 } else { 1 };
    let name = word(tokens, at);
    let last = at + 2 + usize::from(matches!(tokens.text(at + 2), "+" | "-"));
    match tokens.text(at + 1) {
        "=" if is_end(tokens, last + 1) => {}
        "(" if tokens.text(last + 1) == ")" && is_end(tokens, last + 2) => {}
        _ => return (name == "busy_timeout" && is_end(tokens, at + 1)).then_some(Control::BusyTimeout(None)),
    }
    let value: String = (at + 2..=last).map(|at| word(tokens, at)).collect();
    // SQLite would take a misspelt value for 0.
    let refuse = |expected: &str| invalid("22023", format!("PRAGMA {name} takes {expected}"));
    if name == "busy_timeout" {
        let set = |milliseconds: i32| Control::BusyTimeout(Some(milliseconds.max(0)));
        return Some(value.parse().map_or_else(|_| refuse("a number of milliseconds"), set));
    }
    let (known, _) = WRITE_PRAGMAS.into_iter().find(|(known, _)| *known == name)?;
    Some(match value.as_str() {
        "1" | "on" | "true" | "yes" => Control::Pragma(known, true),
        "0" | "off" | "false" | "no" => Control::Pragma(known, false),
        _ => refuse("ON or OFF"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::Dialect;

    fn parse(sql: &str) -> Option<Control> {
        Control::of(&Tokens::in_dialect(Dialect::Sqlite, sql))
    }

    #[test]
    fn every_spelling_is_understood() {
        for (sql, expected) in [
            ("begin deferred transaction mine;", Some(Control::Begin)),
            ("START TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY", Some(Control::Begin)),
            ("BEGIN /* now */ Exclusive TRANSACTION", Some(Control::BeginImmediate)),
            ("END TRANSACTION AND NO CHAIN", Some(Control::Commit)),
            ("ROLLBACK TRANSACTION TO SAVEPOINT [A b]", Some(Control::RollbackTo("a b".to_owned()))),
            ("RELEASE 'It''s'", Some(Control::Release("it's".to_owned()))),
            ("PRAGMA main.\"Foreign_Keys\"('No');", Some(Control::Pragma("foreign_keys", false))),
            ("PRAGMA busy_timeout = -5", Some(Control::BusyTimeout(Some(0)))),
            ("PRAGMA busy_timeout", Some(Control::BusyTimeout(None))),
            ("PRAGMA foreign_keys", None),
            ("PRAGMA user_version = 1", None),
        ] {
            assert_eq!(parse(sql), expected, "{sql}");
        }
    }

    #[test]
    fn mistakes_are_not_ignored() {
        for sql in
            ["BEGIN IMEDIATE", "BEGIN CONCURRENT", "ROLLBACK a", "SAVEPOINT", "PRAGMA foreign_keys = onn"]
        {
            assert!(matches!(parse(sql), Some(Control::Invalid(_))), "{sql}");
        }
    }
}
