//! What a statement may do to its session, through all the definitions that it can reach by name.
//!
//! This is an upper bound. It selects the statements about which the database is asked, so that all others pay
//! nothing.

use std::collections::{BTreeSet, HashMap};

use serde::Deserialize;

use super::bodies::{bodies, body};
use super::casts::{Types, has_clock_literal};
use super::effects::Verb;
use super::setters::{COMPUTED, Setter, setters};
use super::{Locking, Tokens, name};

/// Functions in C that execute a query.
const EXECUTORS: &[&str] = &["crosstab", "query_to_xml", "query_to_xml_and_xmlschema", "ts_stat"];

/// What a statement or a definition may do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reach {
    /// How it may lock.
    pub locking: Locking,
    /// The places at which it may change settings.
    pub setters: BTreeSet<Setter>,
    /// Whether it has `RESET`, whose value only the client's session knows.
    pub resets: bool,
    /// Whether it has `NOTIFY` or `pg_notify()`.
    pub notifies: bool,
    /// Whether it has `LISTEN` or `UNLISTEN`.
    pub listens: bool,
    /// Whether it executes code that cannot be read, and so may do anything.
    pub is_dynamic: bool,
    /// Whether it has `current_setting()`.
    pub reads_settings: bool,
    /// Whether it has `setseed()`.
    pub seeds: bool,
    /// Whether it has `random()`.
    pub draws: bool,
    /// Whether it may succeed in a read-only transaction without its write.
    pub hides_write: bool,
    /// A definition that converts a literal such as `'now'` to a time.
    pub clock_reader: Option<String>,
}

/// A definition that has code, from `storage/postgres/sources.sql`.
#[derive(Deserialize, Debug)]
pub(super) struct Source {
    name: String,
    runs_on: Usage,
    text: String,
    /// Whether its search path lacks the schema `sequel`, or its names are resolved already.
    has_own_path: bool,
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
pub struct Reaches(HashMap<Key, Reach>);

/// What a text does itself, and the names that it uses.
#[derive(Default)]
struct Scan {
    reach: Reach,
    uses: BTreeSet<Key>,
}

impl Source {
    /// Its name, if reading that runs its code.
    pub(super) fn computed_relation(&self) -> Option<String> {
        (self.runs_on == Usage::Mention).then(|| self.name.clone())
    }
}

impl Reach {
    /// Merges another reach.
    pub fn add(&mut self, other: &Self) {
        self.setters.extend(other.setters.iter().cloned());
        self.resets |= other.resets;
        self.locking = self.locking.and(other.locking);
        self.notifies |= other.notifies;
        self.listens |= other.listens;
        self.is_dynamic |= other.is_dynamic;
        self.reads_settings |= other.reads_settings;
        self.seeds |= other.seeds;
        self.draws |= other.draws;
        self.hides_write |= other.hides_write;
        self.clock_reader = self.clock_reader.take().or_else(|| other.clock_reader.clone());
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

    /// Whether one of its setters has this name.
    #[must_use]
    pub fn sets(&self, name: &str) -> bool {
        self.setters.iter().any(|setter| setter.name == name)
    }

    /// The names that it may set in this scope.
    pub fn names(&self, is_local: bool) -> impl Iterator<Item = &str> {
        self.setters.iter().filter(move |setter| setter.is_local == is_local).map(|setter| &*setter.name)
    }

    /// Whether it must not be tried as a read, because the database would not report its effect.
    #[must_use]
    pub fn is_silent_write(&self) -> bool {
        self.hides_write || self.notifies && self.sets("client_min_messages")
    }

    /// Whether the values of settings after it do not show which of them its session keeps.
    #[must_use]
    pub fn has_unclear_scope(&self) -> bool {
        self.names(false)
            .any(|name| name == COMPUTED || self.names(true).any(|local| local == name || local == COMPUTED))
    }

    /// The same reach, in which all setters are untraced, or none.
    #[must_use]
    pub fn with_untraced(mut self, is_untraced: bool) -> Self {
        self.setters = self.setters.into_iter().map(|setter| Setter { is_untraced, ..setter }).collect();
        self
    }
}

impl Reaches {
    /// Follows the names in all definitions. `hiding` has the functions that catch the refusal of a write.
    pub(super) fn new(sources: &[Source], hiding: &BTreeSet<String>, types: &Types) -> Self {
        let mut users = HashMap::<Key, Vec<&Source>>::new();
        let mut waiting = Vec::new();
        for source in sources {
            let tokens = Tokens::of(&source.text);
            let Scan { mut reach, uses } = Scan::of_code(&tokens);
            reach.hides_write = source.runs_on == Usage::Call && hiding.contains(&source.name);
            reach.clock_reader = has_clock_literal(&tokens, types).then(|| source.name.clone());
            uses.into_iter().for_each(|key| users.entry(key).or_default().push(source));
            waiting.extend((reach != Reach::default()).then_some((source, reach)));
        }
        let mut reaches = Self::default();
        // A reach only grows, so this ends even with mutual recursion.
        while let Some((source, mut reach)) = waiting.pop() {
            if matches!(source.runs_on, Usage::Write | Usage::Any) {
                // A write waits for its turn, however its triggers lock rows.
                reach.locking =
                    Locking { locks_rows: false, has_nowait: false, skips: false, ..reach.locking };
            }
            let key = (source.runs_on, source.name.clone());
            let callers = users.get(&key).into_iter().flatten();
            let known = reaches.0.entry(key).or_default();
            let before = known.clone();
            known.add(&if source.has_own_path { reach.with_untraced(true) } else { reach });
            if *known != before {
                waiting.extend(callers.map(|caller| (*caller, known.clone())));
            }
        }
        reaches
    }

    /// Whether no definition has any reach.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The settings that definitions change.
    pub(super) fn settings(&self) -> impl Iterator<Item = &String> {
        self.0.values().flat_map(|reach| &reach.setters).map(|setter| &setter.name)
    }

    /// The reach of executing a statement. `new` has the definitions of its own transaction.
    pub(super) fn of(&self, tokens: &Tokens<'_>, new: &Self) -> Reach {
        if is_inert(tokens) { Reach::default() } else { self.of_text(tokens, new) }
    }

    /// Adds to `new` what a statement defines.
    pub(super) fn define(&self, tokens: &Tokens<'_>, types: &Types, new: &mut Self) {
        let mut reach = self.of_text(tokens, new);
        if super::block_body(tokens).is_some_and(|body| has_clock_literal(&Tokens::of(&body), types)) {
            reach.clock_reader = Some("a new function".to_owned());
        }
        if reach == Reach::default() {
            return;
        }
        let object = (1..5).find(|&at| tokens.is_one_of(at, &["function", "procedure", "view"]));
        let (key, reach) = match object.filter(|_| tokens.is(0, "create")) {
            Some(at) => ((Usage::Mention, name(tokens.text(tokens.last_part(at + 1)))), reach),
            // Any later statement may run it, so it must cause no refusal by itself.
            None => {
                let harmless = Reach { seeds: false, draws: false, clock_reader: None, ..reach };
                ((Usage::Any, String::new()), harmless.with_untraced(false))
            }
        };
        new.0.entry(key).or_default().add(&reach);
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
        if !self.is_empty() || !new.is_empty() {
            scan.add_uses(tokens);
            scan.uses.insert((Usage::Any, String::new()));
        }
        let resolve = |Scan { reach, uses }: &mut Scan| {
            uses.iter()
                .flat_map(|key| [self.0.get(key), new.0.get(key)])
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

/// Whether a statement runs none of the code that it names.
fn is_inert(tokens: &Tokens<'_>) -> bool {
    let is_query = tokens.is_one_of(1, &["materialized", "table"]) && tokens.have(&["select"]);
    tokens.is(0, "create") && !is_query
        || tokens.is_one_of(0, &["alter", "comment", "drop", "grant", "prepare", "revoke"])
        || tokens.is_one_of(0, &["analyse", "analyze", "cluster", "reindex", "show", "vacuum"])
}

impl Scan {
    fn of_code(tokens: &Tokens<'_>) -> Self {
        let mut scan = Self::default();
        scan.add_effects(tokens);
        scan.add_uses(tokens);
        scan.reach.is_dynamic |= (0..tokens.len()).any(|at| {
            tokens.is(at, "execute") && !tokens.is_one_of(at + 1, &["function", "on", "procedure"])
        });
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
            reach.resets |= is_command(&["reset"]);
            reach.listens |= is_command(&["listen", "unlisten"]);
            reach.is_dynamic |= tokens.is_call(at, EXECUTORS);
            reach.reads_settings |= tokens.is_call(at, &["current_setting"]);
            reach.locking.scan(tokens, at);
            reach.seeds |= tokens.is_call(at, &["setseed"]);
            reach.draws |= tokens.is_call(at, &["random", "random_normal"]);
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
            if let Some(table) = Verb::at(tokens, at).map(|(_, table)| table).or(truncates.then_some(at)) {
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
        .map(|(name, runs_on, text)| Source {
            name: name.into(),
            runs_on,
            text: text.into(),
            has_own_path: false,
        });
        let (reaches, mut new) =
            (Reaches::new(&sources, &BTreeSet::new(), &Types::default()), Reaches::default());
        reaches.define(&Tokens::of("CREATE VIEW fresh AS TABLE waking"), &Types::default(), &mut new);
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
