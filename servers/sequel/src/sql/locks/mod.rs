//! Predicts how a statement may lock, through the functions, views and triggers that it names.
//!
//! The prediction only chooses the statement's route. The database reports the locks that are really taken, and
//! a statement that takes one on the wrong route fails.

mod skipped;
mod wrappers;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use serde::Deserialize;

pub use skipped::tag_without_rows;
pub(super) use wrappers::is_wrapper;
pub use wrappers::{calls_unwrapped, with_lock_wrappers};

use super::bodies::{MAX_BODY_DEPTH, body};
use super::catalog::is_definition;
use super::effects::Verb;
use super::{Tokens, name};

/// How a statement may lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Locking {
    /// Whether it takes or releases an advisory lock.
    pub is_advisory: bool,
    /// Whether it names one of PostgreSQL's own functions for that, and not the wrapper.
    pub is_unwrapped: bool,
    /// Whether it executes a text that it computes.
    pub is_dynamic: bool,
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

/// The locking of all definitions that have any. Those that share a name count as one.
#[derive(Deserialize, Debug, Default)]
#[serde(from = "Vec<Source>")]
pub struct LockSources {
    locking: HashMap<(Usage, String), Locking>,
    /// Views, and tables with policies.
    computed: HashSet<String>,
}

/// A row of `storage/postgres/lock_sources.sql`.
#[derive(Deserialize)]
struct Source {
    usage: Usage,
    name: String,
    text: Option<String>,
}

#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[serde(rename_all = "lowercase")]
enum Usage {
    Call,
    Read,
    Write,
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
            is_dynamic: self.is_dynamic || other.is_dynamic,
            locks_tables: self.locks_tables || other.locks_tables,
            locks_rows: self.locks_rows || other.locks_rows,
            has_nowait: self.has_nowait || other.has_nowait,
            skips: self.skips || other.skips,
            lock_timeout: self.lock_timeout.max(other.lock_timeout),
            statement_timeout: self.statement_timeout.max(other.statement_timeout),
        }
    }

    /// The locking of a text. `resolve` gives that of each name.
    fn of(tokens: &Tokens<'_>, depth: usize, resolve: &mut impl FnMut(Usage, &str) -> Self) -> Self {
        let (mut found, mut truncates) = (Self::default(), false);
        for at in (0..tokens.len()).filter(|&at| tokens.is_name(at)) {
            found.scan(tokens, at);
            let usage = if tokens.text(at + 1) == "(" { Usage::Call } else { Usage::Read };
            found = found.and(resolve(usage, tokens.text(at)));
            truncates = if tokens.begins_statement(at) { tokens.is(at, "truncate") } else { truncates };
            if let Some(table) = Verb::at(tokens, at).map(|(_, table)| table).or(truncates.then_some(at)) {
                // The write itself waits, whatever its triggers do.
                let fired =
                    Self { has_nowait: false, skips: false, ..resolve(Usage::Write, tokens.text(table)) };
                found = found.and(fired);
            }
        }
        if (found.is_dynamic || tokens.is(0, "do")) && depth < MAX_BODY_DEPTH {
            for literal in (0..tokens.len()).filter_map(|at| body(tokens, at)) {
                found = found.and(Self::of(&Tokens::of(&literal.text), depth + 1, resolve));
            }
        }
        found
    }

    fn scan(&mut self, tokens: &Tokens<'_>, at: usize) {
        if tokens.begins_with_one_of(at, &["pg_advisory", "pg_try_advisory"]) && !tokens.follows(at, &["as"])
        {
            self.is_advisory = true;
            self.is_unwrapped |= !is_wrapper(tokens, at);
        } else if tokens.is(at, "lock") && tokens.begins_statement(at) {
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
        self.is_dynamic |= at > 0 && tokens.is(at, "execute");
        self.has_nowait |=
            tokens.is(at, "nowait") && tokens.is_name(at.wrapping_sub(1)) && tokens.text(at + 1) != "=";
        self.locks_rows |= tokens.follows(at, &["for", "key"]) && tokens.is_one_of(at, &["share", "update"]);
        self.skips |= tokens.is(at, "skip") && tokens.is(at + 1, "locked");
    }
}

impl LockSources {
    /// How a statement may lock.
    #[must_use]
    pub fn locking(&self, tokens: &Tokens<'_>) -> Locking {
        if is_definition(tokens) {
            return Locking::default();
        }
        Locking::of(tokens, 0, &mut |usage, word| {
            let known = (!self.locking.is_empty()).then(|| self.locking.get(&(usage, name(word))));
            known.flatten().copied().unwrap_or_default()
        })
    }

    /// Whether a statement names a view, or a table with a policy.
    #[must_use]
    pub fn reads_computed_rows(&self, tokens: &Tokens<'_>) -> bool {
        (0..tokens.len()).any(|at| self.computed.contains(&name(tokens.text(at))))
    }
}

impl From<Vec<Source>> for LockSources {
    fn from(sources: Vec<Source>) -> Self {
        let (mut all, mut pending, mut users) = (Self::default(), Vec::new(), HashMap::<_, Vec<_>>::new());
        for source in &sources {
            let tokens = Tokens::of(source.text.as_deref().unwrap_or_default());
            let own = Locking::of(&tokens, 0, &mut |usage, word| {
                users.entry((usage, name(word))).or_default().push(source);
                Locking::default()
            });
            pending.push((source, own));
            all.computed.extend((source.usage == Usage::Read).then(|| source.name.clone()));
        }
        // Locking only grows, so this ends even with mutual recursion.
        while let Some((source, more)) = pending.pop() {
            let key = (source.usage, source.name.clone());
            let before = all.locking.get(&key).copied().unwrap_or_default();
            if before.and(more) != before {
                pending.extend(users.get(&key).into_iter().flatten().map(|user| (*user, more)));
                all.locking.insert(key, before.and(more));
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_are_predicted_through_functions_views_and_triggers() {
        let sources = [
            (Usage::Call, "inner", "SELECT sequel.pg_advisory_xact_lock(1), caller()"),
            (Usage::Call, "caller", "SELECT inner()"),
            (Usage::Call, "run", "BEGIN EXECUTE $1; END"),
            (Usage::Call, "brief", "SET lock_timeout='2s'; BEGIN LOCK t; END"),
            (Usage::Read, "next", "SELECT * FROM t FOR UPDATE SKIP LOCKED"),
            (Usage::Write, "t", "caller()"),
        ];
        let sources =
            sources.map(|(usage, name, text)| Source { usage, name: name.into(), text: Some(text.into()) });
        let (sources, none) = (LockSources::from(Vec::from(sources)), Locking::default());
        let advisory = Locking { is_advisory: true, ..none };
        for (sql, expected) in [
            ("SELECT 'pg_advisory_lock(1)', caller FROM t", none),
            ("DROP FUNCTION caller()", none),
            ("LOCK t IN ACCESS SHARE MODE", none),
            ("INSERT INTO public.t (a) VALUES (1)", advisory),
            ("TRUNCATE u, t", advisory),
            ("DO 'BEGIN PERFORM caller(); END'", advisory),
            (
                "SELECT run('SELECT pg_advisory_lock(1)')",
                Locking { is_unwrapped: true, is_dynamic: true, ..advisory },
            ),
            ("SELECT brief()", Locking { locks_tables: true, lock_timeout: parse_timeout("2000"), ..none }),
            ("TABLE next", Locking { locks_rows: true, skips: true, ..none }),
            ("TABLE t FOR SHARE NOWAIT", Locking { locks_rows: true, has_nowait: true, ..none }),
        ] {
            assert_eq!(sources.locking(&Tokens::of(sql)), expected, "{sql}");
        }
    }
}
