//! Predicts how a statement may lock. `reach` follows the definitions that it names.
//!
//! The prediction only chooses the statement's route. The database reports the locks that are really taken, and
//! a statement that takes one on the wrong route fails.

mod wrappers;

use std::time::Duration;

use wrappers::is_wrapper;
pub(crate) use wrappers::with_lock_wrappers;

use super::Tokens;

/// How a statement may lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Locking {
    /// Whether it takes or releases an advisory lock.
    pub is_advisory: bool,
    /// Whether it names one of PostgreSQL's own functions for that, and not the wrapper.
    pub is_unwrapped: bool,
    /// Whether it has a `LOCK` that is stronger than a read's.
    pub locks_tables: bool,
    /// Whether it has `FOR UPDATE` or `FOR SHARE`.
    pub locks_rows: bool,
    /// Whether it has `NOWAIT`.
    pub has_nowait: bool,
    /// Whether it has `SKIP LOCKED`.
    pub skips: bool,
    /// The `lock_timeout` that it sets.
    pub lock_timeout: Option<Duration>,
    /// The `statement_timeout` that it sets.
    pub statement_timeout: Option<Duration>,
}

/// Parses the value of one of PostgreSQL's timeouts; `None` if there is no limit.
#[must_use]
pub fn parse_timeout(text: &str) -> Option<Duration> {
    let parsed = text.parse().map(Duration::from_millis).or_else(|_| humantime::parse_duration(text));
    parsed.ok().filter(|limit| !limit.is_zero())
}

impl Locking {
    /// The locking of a statement that does both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            is_advisory: self.is_advisory || other.is_advisory,
            is_unwrapped: self.is_unwrapped || other.is_unwrapped,
            locks_tables: self.locks_tables || other.locks_tables,
            locks_rows: self.locks_rows || other.locks_rows,
            has_nowait: self.has_nowait || other.has_nowait,
            skips: self.skips || other.skips,
            lock_timeout: self.lock_timeout.max(other.lock_timeout),
            statement_timeout: self.statement_timeout.max(other.statement_timeout),
        }
    }

    /// Adds what begins with the name at this token.
    pub(super) fn scan(&mut self, tokens: &Tokens<'_>, at: usize) {
        if tokens.begins_with_one_of(at, &["pg_advisory", "pg_try_advisory"]) && tokens.text(at + 1) == "(" {
            self.is_advisory = true;
            self.is_unwrapped |= !is_wrapper(tokens, at);
        } else if tokens.is(at, "lock")
            && tokens.begins_statement(at)
            && !tokens.is_one_of(at + 1, &["else", "end", "when"])
        {
            let mode = (at..tokens.len()).find(|&at| tokens.is(at, "in") || tokens.text(at) == ";");
            let is_read = mode.is_some_and(|at| tokens.is(at + 1, "access") && tokens.is(at + 2, "share"));
            self.locks_tables |=
                !is_read && (tokens.is_name(at + 1) || matches!(tokens.text(at + 1), "" | "%"));
        } else if tokens.is_one_of(at, &["set", "set_config"]) {
            let is_later = tokens.text(at + 1) == "(" || tokens.is_one_of(at + 1, &["local", "session"]);
            let text = |offset| tokens.text(at + offset + usize::from(is_later)).trim_matches('\'');
            if text(1).eq_ignore_ascii_case("lock_timeout") {
                self.lock_timeout = self.lock_timeout.max(parse_timeout(text(3)));
            } else if text(1).eq_ignore_ascii_case("statement_timeout") && at == 0 {
                self.statement_timeout = parse_timeout(text(3));
            }
        }
        self.has_nowait |= tokens.is(at, "nowait") && (self.locks_rows || self.locks_tables);
        self.locks_rows |= tokens.follows(at, &["for", "key"]) && tokens.is_one_of(at, &["share", "update"]);
        self.skips |= tokens.is(at, "skip") && tokens.is(at + 1, "locked");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::sql::{Catalog, Reaches};

    #[test]
    fn locks_are_predicted_through_functions_views_and_triggers() {
        let sources = [
            ("call", "inner", "SELECT sequel.pg_advisory_xact_lock(1), caller()"),
            ("call", "caller", "SELECT inner()"),
            ("call", "run", "BEGIN EXECUTE $1; END"),
            ("call", "brief", "SET LOCAL lock_timeout = '2s'; BEGIN LOCK t; END"),
            ("mention", "next", "SELECT * FROM t FOR UPDATE SKIP LOCKED"),
            ("write", "t", "SELECT caller() FROM next"),
        ]
        .map(|(usage, name, text)| json!({"runs_on": usage, "name": name, "text": text}));
        let json = json!([sources, {}, []]).to_string();
        let (catalog, none) = (Catalog::of(&json).expect("sources"), Locking::default());
        let (advisory, rows) = (Locking { is_advisory: true, ..none }, Locking { locks_rows: true, ..none });
        for (sql, expected) in [
            ("SELECT 'pg_advisory_lock(1)' AS pg_advisory_lock_1, caller, nowait FROM t", none),
            ("SELECT nowait, CASE WHEN a THEN lock END FROM t", none),
            ("DROP FUNCTION caller()", none),
            ("LOCK t IN ACCESS SHARE MODE", none),
            ("LOCK t NOWAIT", Locking { locks_tables: true, has_nowait: true, ..none }),
            ("INSERT INTO public.t (a) VALUES (1)", advisory),
            ("DO 'BEGIN PERFORM caller(); END'", advisory),
            ("SELECT run('SELECT pg_advisory_lock(1)')", Locking { is_unwrapped: true, ..advisory }),
            ("SELECT brief()", Locking { locks_tables: true, lock_timeout: parse_timeout("2000"), ..none }),
            ("TABLE next", Locking { skips: true, ..rows }),
            ("TABLE t FOR SHARE NOWAIT", Locking { has_nowait: true, ..rows }),
        ] {
            assert_eq!(catalog.reach(&Tokens::of(sql), &Reaches::default()).locking, expected, "{sql}");
        }
    }
}
