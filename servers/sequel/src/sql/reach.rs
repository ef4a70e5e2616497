//! What a statement may do besides changing rows, through all the definitions that it can reach by name.
//!
//! This is an upper bound. It selects the statements that need their own session, or about which the database is
//! asked, so that all others pay nothing.

use std::collections::{BTreeSet, HashMap};

use serde::Deserialize;

use super::bodies::{bodies, body};
use super::handlers::catches_refusal;
use super::kind::{LARGE_OBJECTS, explains_definition};
use super::setters::{COMPUTED, Setter, literal_name, setters};
use super::verbs::{DEFINES, is_definition, written_table};
use super::{Locking, Tokens, name};

/// Functions in C that execute a query.
const EXECUTORS: &[&str] = &["crosstab", "query_to_xml", "query_to_xml_and_xmlschema", "ts_stat"];

/// The beginnings of the names that refer to the state of a session, or to the identity of its transaction.
const OF_SESSION: &[&str] = &[
    "cmin",
    "current_setting",
    "currval",
    "dblink",
    "inet_client_",
    "lastval",
    "pg_backend_pid",
    "pg_current_",
    "pg_listening_",
    "pg_settings",
    "pg_stat_activity",
    "setseed",
    "txid_",
    "xmin",
];

/// What a statement or a definition may do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reach {
    /// How it may lock.
    pub locking: Locking,
    /// The places at which it may change settings.
    pub setters: BTreeSet<Setter>,
    /// The settings that it may read by name.
    pub read_settings: BTreeSet<String>,
    /// Whether it has `NOTIFY` or `pg_notify()`.
    pub notifies: bool,
    /// Whether it executes code that cannot be read, and so may do anything.
    pub is_dynamic: bool,
    /// Whether it may write to the catalogs.
    pub defines: bool,
    /// Whether it may depend on its session, or leave something in it.
    pub uses_session: bool,
    /// Whether it has `setseed()`.
    pub seeds: bool,
    /// Whether a read-only transaction may refuse it.
    pub writes: bool,
    /// Whether it may succeed in a read-only transaction without its write.
    pub hides_write: bool,
}

/// A definition that has code, from `storage/postgres/sources.sql`.
#[derive(Deserialize, Debug)]
pub(super) struct Source {
    name: String,
    runs_on: Usage,
    text: String,
}

/// How a statement has to use a name so that its code runs.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
#[serde(rename_all = "lowercase")]
enum Usage {
    Call,
    Mention,
    Write,
    /// It need not name it, as with operators and casts. The name is empty.
    Any,
}

type Key = (Usage, String);

/// The reach of the definitions that have any.
#[derive(Clone, Debug, Default)]
pub struct Reaches {
    known: HashMap<Key, Reach>,
    /// Whether any of them does more than write.
    has_effects: bool,
}

/// What a text does itself, and the names that it uses.
#[derive(Default)]
struct Scan {
    reach: Reach,
    uses: BTreeSet<Key>,
}

impl Reach {
    /// Merges another reach.
    pub fn add(&mut self, other: &Self) {
        self.locking = self.locking.and(other.locking);
        self.setters.extend(other.setters.iter().cloned());
        self.read_settings.extend(other.read_settings.iter().cloned());
        self.notifies |= other.notifies;
        self.is_dynamic |= other.is_dynamic;
        self.defines |= other.defines;
        self.uses_session |= other.uses_session;
        self.seeds |= other.seeds;
        self.writes |= other.writes;
        self.hides_write |= other.hides_write;
    }

    /// Whether it only reads and writes rows, so that any session can execute it.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        !self.may_set() && !self.notifies && !self.defines && !self.uses_session
    }

    /// Whether it may send a notification.
    #[must_use]
    pub const fn may_notify(&self) -> bool {
        self.notifies || self.is_dynamic
    }

    /// Whether it may change any setting.
    #[must_use]
    pub fn may_set(&self) -> bool {
        !self.setters.is_empty() || self.is_dynamic
    }

    pub(crate) fn sets(&self, name: &str) -> bool {
        self.setters.iter().any(|setter| setter.name == name)
    }

    /// Whether it must not be tried as a read, because the database would not report its effect.
    #[must_use]
    pub fn is_silent_write(&self) -> bool {
        self.hides_write || self.notifies && self.sets("client_min_messages")
    }
}

impl Reaches {
    /// Follows the names in all definitions.
    pub(super) fn new(sources: &[Source]) -> Self {
        let mut users = HashMap::<Key, Vec<(&Source, bool)>>::new();
        let mut waiting = Vec::new();
        for source in sources {
            let tokens = Tokens::of(&source.text);
            let (Scan { mut reach, uses }, catches) = (Scan::of_code(&tokens), catches_refusal(&tokens));
            // The text of a trigger or a rule begins with `CREATE`.
            if source.runs_on != Usage::Call {
                (reach.defines, reach.writes) = (false, reach.locking.locks_rows);
            }
            uses.into_iter().for_each(|key| users.entry(key).or_default().push((source, catches)));
            waiting.extend((reach != Reach::default()).then_some(((source, catches), reach)));
        }
        let mut reaches = Self::default();
        // A reach only grows, so this ends even with mutual recursion.
        while let Some(((source, catches), mut reach)) = waiting.pop() {
            if matches!(source.runs_on, Usage::Write | Usage::Any) {
                // A write waits for its turn, however its triggers lock rows.
                reach.locking =
                    Locking { locks_rows: false, has_nowait: false, skips: false, ..reach.locking };
            }
            reach.hides_write |= catches && reach.writes;
            reaches.has_effects |= reach != Reach { writes: true, ..Reach::default() };
            let key = (source.runs_on, source.name.clone());
            let callers = users.get(&key).into_iter().flatten();
            let known = reaches.known.entry(key).or_default();
            let before = known.clone();
            known.add(&reach);
            if *known != before {
                waiting.extend(callers.map(|caller| (*caller, known.clone())));
            }
        }
        reaches
    }

    /// Whether no definition has any reach.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    pub(super) fn has_hidden_writes(&self) -> bool {
        self.has_effects && self.known.values().any(|reach| reach.hides_write)
    }

    /// The reach of executing a statement. `new` has the definitions of its own transaction.
    pub(super) fn of(&self, tokens: &Tokens<'_>, new: &Self) -> Reach {
        if is_definition(tokens) || tokens.is_one_of(0, &["analyse", "analyze", "prepare", "show", "vacuum"])
        {
            return Reach { defines: is_definition(tokens), ..Reach::default() };
        }
        let mut reach = self.of_text(tokens, new);
        let stores = |at| tokens.is(at, "into") && !tokens.follows(at, &["insert", "merge"]);
        reach.defines |= explains_definition(tokens) || (0..tokens.len()).any(stores);
        reach
    }

    /// Adds to `new` what a statement defines.
    pub(super) fn define(&self, tokens: &Tokens<'_>, new: &mut Self) {
        let mut reach = self.of_text(tokens, new);
        // What it defines does not repeat the statement itself.
        let body = super::block_body(tokens).map(|body| Scan::of_code(&Tokens::of(&body)).reach);
        let mut callees = self.known.values().chain(new.known.values());
        reach.defines =
            body.is_some_and(|own| own.defines) || callees.any(|own| own.defines) && !tokens.is(1, "table");
        // The body of a function in another language may do anything.
        reach.is_dynamic |=
            tokens.have(&["language"]) && bodies(tokens).is_empty() && !tokens.have(&["sql", "c"]);
        let object = (1..5).find(|&at| tokens.is_one_of(at, &["function", "procedure", "view"]));
        let key = match object.filter(|_| tokens.is(0, "create")) {
            Some(at) => (Usage::Mention, name(tokens.text(tokens.last_part(at + 1)))),
            // Any later statement may run it.
            None => (Usage::Any, String::new()),
        };
        new.known.entry(key).or_default().add(&Reach { seeds: false, ..reach });
    }

    fn of_text(&self, tokens: &Tokens<'_>, new: &Self) -> Reach {
        let mut scan = match bodies(tokens).into_iter().find_map(|(_, body)| body) {
            Some(body) => Scan::of_code(&Tokens::of(&body.text)),
            None => Scan {
                reach: Reach { is_dynamic: tokens.is(0, "do"), ..Reach::default() },
                ..Scan::default()
            },
        };
        scan.add_effects(tokens);
        let calls = || (1..tokens.len()).any(|at| tokens.text(at) == "(") || tokens.is(0, "do");
        if self.has_effects || !new.is_empty() || !self.is_empty() && calls() {
            scan.add_uses(tokens);
            scan.uses.insert((Usage::Any, String::new()));
        }
        let resolve = |Scan { reach, uses }: &mut Scan| {
            uses.iter()
                .flat_map(|key| [self.known.get(key), new.known.get(key)])
                .flatten()
                .for_each(|own| reach.add(own));
        };
        resolve(&mut scan);
        // The text that a function executes is likely to be its argument.
        if scan.reach.is_dynamic && tokens.is_one_of(0, &["call", "do", "select"]) {
            let block = super::block_body(tokens);
            scan.add_literals(block.as_deref().map(Tokens::of).as_ref().unwrap_or(tokens));
            resolve(&mut scan);
        }
        scan.reach
    }
}

impl Scan {
    fn of_code(tokens: &Tokens<'_>) -> Self {
        let mut scan = Self::default();
        scan.add_effects(tokens);
        scan.add_uses(tokens);
        let executes =
            |at| tokens.is(at, "execute") && !tokens.is_one_of(at + 1, &["function", "on", "procedure"]);
        for at in (0..tokens.len()).filter(|&at| executes(at)) {
            // Dynamic SQL is known as far as it begins with a literal, which may be that of `format()`.
            let first = body(tokens, at + if tokens.is_call(at + 1, &["format"]) { 3 } else { 1 });
            scan.reach.writes |=
                first.is_none_or(|first| !super::begins_with(&first.text, &["select", "with"]));
            scan.reach.is_dynamic = true;
        }
        if scan.reach.is_dynamic {
            scan.add_literals(tokens);
        }
        scan
    }

    fn add_effects(&mut self, tokens: &Tokens<'_>) {
        let reach = &mut self.reach;
        reach.setters.extend(setters(tokens));
        reach.seeds |= reach.sets("seed");
        for at in (0..tokens.len()).filter(|&at| tokens.is_name(at)) {
            let is_command =
                |words| tokens.is_one_of(at, words) && (tokens.begins_statement(at) || tokens.is(1, "rule"));
            reach.notifies |= is_command(&["notify"])
                || tokens.is_call(at, &["pg_notify", "triggered_change_notification"]);
            reach.defines |= tokens.is_one_of(at, DEFINES) && tokens.begins_statement(at);
            reach.uses_session |= tokens.begins_with_one_of(at, OF_SESSION)
                || is_command(&["deallocate", "listen", "open", "prepare", "unlisten"]);
            reach.is_dynamic |= tokens.is_call(at, EXECUTORS);
            reach
                .read_settings
                .extend(tokens.is_call(at, &["current_setting"]).then(|| literal_name(tokens, at + 2)));
            reach.locking.scan(tokens, at);
            reach.seeds |= tokens.is_call(at, &["setseed"]);
            // A read-only transaction permits these.
            reach.hides_write |= tokens.is_call(at, LARGE_OBJECTS);
            reach.writes |= reach.defines
                || reach.locking.locks_rows
                || tokens.is_call(at, &["nextval", "setval"])
                || written_table(tokens, at).is_some();
        }
    }

    fn add_uses(&mut self, tokens: &Tokens<'_>) {
        let truncates = tokens.have(&["refresh", "truncate"]);
        for at in (0..tokens.len()).filter(|&at| tokens.is_name(at)) {
            let mut add = |usage, at| self.uses.insert((usage, name(tokens.text(at))));
            add(Usage::Mention, at);
            // `row.f` is a call of `f(row)`.
            if tokens.text(at + 1) == "(" || tokens.qualified(at) < at {
                add(Usage::Call, at);
            }
            if let Some(table) = written_table(tokens, at).or(truncates.then_some(at)) {
                add(Usage::Write, table);
            }
        }
    }

    /// Adds the literals, as if each were executed.
    fn add_literals(&mut self, tokens: &Tokens<'_>) {
        let mut has_update = false;
        for literal in (0..tokens.len()).filter_map(|at| body(tokens, at)) {
            let inner = Tokens::of(&literal.text);
            has_update |= inner.have(&["alter", "update"]);
            // A lone word is data, and a `SET` may be the second part of another statement.
            let is_fragment = inner.is(0, "set")
                && (literal.text.starts_with(' ')
                    || has_update && setters(&inner).iter().any(|own| own.name == COMPUTED));
            if literal.text.contains([' ', '(', '\n']) && !is_fragment {
                self.add_effects(&inner);
            } else {
                self.uses.extend([Usage::Call, Usage::Write].map(|usage| (usage, name(&literal.text))));
            }
            self.add_uses(&inner);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statements_that_can_reach_a_notification_are_suspected() {
        let sources = [
            ("wake", Usage::Call, "BEGIN NOTIFY jobs; PERFORM again(); END"),
            ("again", Usage::Call, "SELECT wake()"),
            ("waking", Usage::Mention, "SELECT again()"),
            ("job", Usage::Write, "wake()"),
            ("queue", Usage::Write, "DELETE FROM job"),
        ]
        .map(|(name, runs_on, text)| Source { name: name.into(), runs_on, text: text.into() });
        let (reaches, mut new) = (Reaches::new(&sources), Reaches::default());
        reaches.define(&Tokens::of("CREATE VIEW fresh AS TABLE waking"), &mut new);
        for (sql, expected) in [
            ("TABLE waking", true),
            ("TABLE fresh", true),
            ("DELETE FROM public.queue", true),
            ("DO $$BEGIN EXECUTE x; END$$", true),
            ("SELECT wake FROM job", false),
            ("INSERT INTO other SELECT * FROM job", false),
            ("DROP VIEW waking", false),
        ] {
            assert_eq!(reaches.of(&Tokens::of(sql), &new).may_notify(), expected, "{sql}");
        }
    }
}
