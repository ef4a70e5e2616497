//! Decides which transactions may write. None may write to the local database directly, whatever the client
//! requests. A client that asks for a read-only transaction gets one.

use super::settings::unquoted;
use crate::sql::{Kind, Tokens, name};

const SETTINGS: &[&str] = &["transaction_read_only", "default_transaction_read_only"];

/// The access mode that a client requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct AccessMode {
    /// Whether it applies to the session, and not only to this transaction.
    pub(super) of_session: bool,
    pub(super) read_only: bool,
}

impl AccessMode {
    /// The mode that this statement sets, if any.
    pub(super) fn of(kind: &Kind, tokens: &Tokens<'_>) -> Option<Self> {
        if !matches!(kind, Kind::Begin | Kind::Setting) {
            return None;
        }
        if let Some(at) = (1..4).find(|&at| is_setting(tokens, at)) {
            let read_only = tokens.is(0, "set") && is_on(&unquoted(tokens.text(at + 2)));
            return Some(Self {
                of_session: name(tokens.text(at)).eq_ignore_ascii_case(SETTINGS[1]),
                read_only,
            });
        }
        let at = mode(tokens)?;
        Some(Self { of_session: tokens.is(2, "characteristics"), read_only: tokens.is(at, "only") })
    }
}

/// Whether a setting has been switched on.
pub(super) fn is_on(value: &str) -> bool {
    ["on", "true", "yes", "1", "t", "y"].iter().any(|on| value.eq_ignore_ascii_case(on))
}

/// PostgreSQL ignores the case of a setting's name, even in quotes.
fn is_setting(tokens: &Tokens<'_>, at: usize) -> bool {
    SETTINGS.contains(&name(tokens.text(at)).to_ascii_lowercase().as_str())
}

/// The token after `READ` in the last `READ ONLY` or `READ WRITE`, which is the one that counts.
fn mode(tokens: &Tokens<'_>) -> Option<usize> {
    (2..tokens.len()).rfind(|&at| tokens.is(at - 1, "read") && tokens.is_one_of(at, &["only", "write"]))
}

/// Rewrites a statement that would make the local session writable. `None` if it is harmless.
pub(super) fn without_writing(
    kind: &Kind,
    sql: &str,
    tokens: &Tokens<'_>,
    read_only: bool,
) -> Option<String> {
    match kind {
        Kind::Read if tokens.is(0, "show") && tokens.is_one_of(1, SETTINGS) => {
            let value = if read_only { "on" } else { "off" };
            Some(format!("SELECT '{value}' AS {}", tokens.text(1)))
        }
        Kind::Read => {
            let at = (0..tokens.len()).find(|&at| {
                tokens.is(at, "set_config")
                    && SETTINGS.contains(&unquoted(tokens.text(at + 2)).to_ascii_lowercase().as_str())
            })?;
            let range = tokens.range(at + 2);
            Some(format!("{}'sequel.ignored'{}", &sql[..range.start], &sql[range.end..]))
        }
        Kind::Begin | Kind::Setting if (1..4).any(|at| is_setting(tokens, at)) => {
            Some("SET sequel.ignored = ''".to_owned())
        }
        Kind::Begin | Kind::Setting => {
            let range = tokens.range(mode(tokens).filter(|&at| tokens.is(at, "write"))?);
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
    fn no_local_session_becomes_writable() {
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
            let tokens = Tokens::of(sql);
            let found = without_writing(&kind(Dialect::Postgres, &tokens), sql, &tokens, false);
            assert_eq!(found.as_deref(), expected, "{sql}");
        }
    }

    #[test]
    fn the_requested_access_mode_is_recognized() {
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
            let tokens = Tokens::of(sql);
            let access_mode = AccessMode::of(&kind(Dialect::Postgres, &tokens), &tokens);
            assert_eq!(
                access_mode.map(|access_mode| (access_mode.of_session, access_mode.read_only)),
                expected,
                "{sql}"
            );
        }
    }
}
