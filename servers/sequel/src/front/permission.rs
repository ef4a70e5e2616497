//! Decides which transactions may write. None may write to the local database directly, whatever the client
//! requests. A client that asks for a read-only transaction gets one.

use super::settings::unquoted;
use crate::sql::{Kind, Words, name};

const SETTINGS: &[&str] = &["transaction_read_only", "default_transaction_read_only"];

/// The access mode that a client requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Wish {
    /// Whether it applies to the session, and not only to this transaction.
    pub(super) of_session: bool,
    pub(super) only_reads: bool,
}

impl Wish {
    /// The mode that this statement sets, if any.
    pub(super) fn of(kind: &Kind, words: &Words<'_>) -> Option<Self> {
        if !matches!(kind, Kind::Begin | Kind::Setting) {
            return None;
        }
        if let Some(at) = (1..4).find(|&at| is_setting(words, at)) {
            let only_reads = words.is(0, "set") && is_on(&unquoted(words.text(at + 2)));
            return Some(Self {
                of_session: name(words.text(at)).eq_ignore_ascii_case(SETTINGS[1]),
                only_reads,
            });
        }
        let at = mode(words)?;
        Some(Self { of_session: words.is(2, "characteristics"), only_reads: words.is(at, "only") })
    }
}

/// Whether a setting has been switched on.
pub(super) fn is_on(value: &str) -> bool {
    ["on", "true", "yes", "1", "t", "y"].iter().any(|on| value.eq_ignore_ascii_case(on))
}

/// PostgreSQL ignores the case of a setting's name, even in quotes.
fn is_setting(words: &Words<'_>, at: usize) -> bool {
    SETTINGS.contains(&name(words.text(at)).to_ascii_lowercase().as_str())
}

/// The token after `READ` in the last `READ ONLY` or `READ WRITE`, which is the one that counts.
fn mode(words: &Words<'_>) -> Option<usize> {
    (2..words.len()).rfind(|&at| words.is(at - 1, "read") && words.is_one_of(at, &["only", "write"]))
}

/// Rewrites a statement that would make the local session writable. `None` if it is harmless.
pub(super) fn without_writing(kind: &Kind, sql: &str, words: &Words<'_>, only_reads: bool) -> Option<String> {
    match kind {
        Kind::Read if words.is(0, "show") && words.is_one_of(1, SETTINGS) => {
            let value = if only_reads { "on" } else { "off" };
            Some(format!("SELECT '{value}' AS {}", words.text(1)))
        }
        Kind::Read => {
            let at = (0..words.len()).find(|&at| {
                words.is(at, "set_config")
                    && SETTINGS.contains(&unquoted(words.text(at + 2)).to_ascii_lowercase().as_str())
            })?;
            let range = words.range(at + 2);
            Some(format!("{}'sequel.ignored'{}", &sql[..range.start], &sql[range.end..]))
        }
        Kind::Begin | Kind::Setting if (1..4).any(|at| is_setting(words, at)) => {
            Some("SET sequel.ignored = ''".to_owned())
        }
        Kind::Begin | Kind::Setting => {
            let range = words.range(mode(words).filter(|&at| words.is(at, "write"))?);
            Some(format!("{}ONLY{}", &sql[..range.start], &sql[range.end..]))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::{Dialect, kind};

    #[test]
    fn no_session_writes_by_itself() {
        for (sql, expected) in [
            ("BEGIN READ WRITE", Some("BEGIN READ ONLY")),
            (
                "begin isolation level serializable, read write",
                Some("begin isolation level serializable, read ONLY"),
            ),
            (
                "SET SESSION CHARACTERISTICS AS TRANSACTION READ WRITE",
                Some("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY"),
            ),
            ("SET default_transaction_read_only = off", Some("SET sequel.ignored = ''")),
            ("RESET transaction_read_only", Some("SET sequel.ignored = ''")),
            ("SHOW transaction_read_only", Some("SELECT 'off' AS transaction_read_only")),
            (
                "SELECT set_config('transaction_read_only', 'off', true)",
                Some("SELECT set_config('sequel.ignored', 'off', true)"),
            ),
            ("BEGIN READ ONLY, READ WRITE", Some("BEGIN READ ONLY, READ ONLY")),
            ("SET \"Transaction_read_only\" = off", Some("SET sequel.ignored = ''")),
            ("BEGIN", None),
            ("BEGIN READ ONLY", None),
            ("BEGIN ISOLATION LEVEL READ COMMITTED", None),
            ("SELECT 'READ WRITE'", None),
            ("SET TimeZone = 'UTC'", None),
        ] {
            let words = Words::of(sql);
            let found = without_writing(&kind(Dialect::Postgres, &words), sql, &words, false);
            assert_eq!(found.as_deref(), expected, "{sql}");
        }
    }

    #[test]
    fn clients_say_what_they_want() {
        for (sql, expected) in [
            ("BEGIN READ WRITE", Some((false, false))),
            ("START TRANSACTION ISOLATION LEVEL READ COMMITTED, READ ONLY", Some((false, true))),
            ("SET TRANSACTION READ ONLY", Some((false, true))),
            ("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY", Some((true, true))),
            ("SET default_transaction_read_only TO 'on'", Some((true, true))),
            ("SET SESSION default_transaction_read_only = off", Some((true, false))),
            ("SET LOCAL transaction_read_only = true", Some((false, true))),
            ("RESET default_transaction_read_only", Some((true, false))),
            ("BEGIN", None),
            ("SELECT 1", None),
        ] {
            let words = Words::of(sql);
            let wish = Wish::of(&kind(Dialect::Postgres, &words), &words);
            assert_eq!(wish.map(|wish| (wish.of_session, wish.only_reads)), expected, "{sql}");
        }
    }
}
