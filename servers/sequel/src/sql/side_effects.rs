//! Finds what a statement or a function does besides changing the rows of its database.

use std::collections::BTreeSet;

use super::bodies::body;
use super::effects::Verb;
use super::setters::literal_name;
use super::{Tokens, handlers, loops, name};

/// The first tokens of statements that a read-only transaction refuses.
const WRITES: &[&str] = &[
    "alter", "comment", "create", "delete", "drop", "grant", "insert", "merge", "refresh", "revoke",
    "truncate", "update",
];

/// The side effects of a text. Names of settings are in lower case.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SideEffects {
    /// Settings that it reads.
    pub read_settings: BTreeSet<String>,
    /// Tables that it writes to, as schema and name. The schema is empty if it is not named.
    pub targets: BTreeSet<(String, String)>,
    /// Whether it sends a command to another database.
    pub has_remote_command: bool,
    /// Whether a loop of it waits for the clock.
    pub waits_for_clock: bool,
    /// Whether it reads the clock.
    pub(super) reads_clock: bool,
    /// The functions whose results end its loops. Callers do not inherit these.
    pub(super) awaited: BTreeSet<String>,
    /// Whether it executes a text that is unknown, or that drops or empties what it finds.
    pub(super) is_dynamic: bool,
    /// Whether a read-only transaction may refuse it.
    pub(super) writes: bool,
    /// Whether it has a handler that would catch such a refusal. Callers do not inherit this.
    pub(super) catches: bool,
    /// Whether it may succeed in a read-only transaction without its write.
    pub(super) hides_write: bool,
}

impl SideEffects {
    /// The direct side effects of the tokens, without the functions and triggers that they invoke.
    pub(super) fn of(tokens: &Tokens<'_>) -> Self {
        let awaited = loops::awaited_functions(tokens);
        let mut effects = Self {
            catches: !handlers::unguarded(tokens).is_empty(),
            waits_for_clock: loops::CLOCKS.iter().any(|clock| awaited.contains(*clock)),
            reads_clock: tokens.call(loops::CLOCKS).is_some(),
            awaited,
            ..Self::default()
        };
        effects.scan(tokens);
        for at in (1..tokens.len()).filter(|&at| tokens.is(at, "execute")) {
            // Dynamic SQL is known as far as it begins with a literal, which may be that of format().
            let first = if tokens.is_call(at + 1, &["format"]) { at + 3 } else { at + 1 };
            match body(tokens, first) {
                Some(literal) => {
                    let dynamic = Tokens::of(&literal.text);
                    effects.is_dynamic |=
                        dynamic.is_one_of(0, &["alter", "delete", "drop", "revoke", "truncate"]);
                    effects.scan(&dynamic);
                }
                None => (effects.writes, effects.is_dynamic) = (true, true),
            }
        }
        if tokens.call(&["dblink", "dblink_open"]).is_some() {
            let mut sent = Self::default();
            sent.scan_literals(tokens);
            effects.has_remote_command |= sent.writes;
        }
        effects
    }

    /// Adds the side effects of the literals, as if each were executed.
    pub(super) fn scan_literals(&mut self, tokens: &Tokens<'_>) {
        for literal in (0..tokens.len()).filter_map(|at| body(tokens, at)) {
            self.scan(&Tokens::of(&literal.text));
        }
    }

    /// Merges the side effects of a callee. Returns whether any was new.
    pub fn add(&mut self, other: &Self) -> bool {
        let before = self.count();
        self.read_settings.extend(other.read_settings.iter().cloned());
        self.targets.extend(other.targets.iter().cloned());
        self.has_remote_command |= other.has_remote_command;
        self.waits_for_clock |= other.waits_for_clock;
        self.reads_clock |= other.reads_clock;
        self.is_dynamic |= other.is_dynamic;
        self.writes |= other.writes;
        self.hides_write |= other.hides_write;
        self.count() > before
    }

    fn count(&self) -> usize {
        let flags = [
            self.has_remote_command,
            self.waits_for_clock,
            self.reads_clock,
            self.is_dynamic,
            self.writes,
            self.hides_write,
        ];
        self.read_settings.len() + self.targets.len() + flags.into_iter().filter(|flag| *flag).count()
    }

    fn scan(&mut self, tokens: &Tokens<'_>) {
        (0..tokens.len()).filter(|&at| tokens.is_name(at)).for_each(|at| self.scan_name(tokens, at));
    }

    fn scan_name(&mut self, tokens: &Tokens<'_>, at: usize) {
        let is_first = tokens.begins_statement(at);
        if tokens.is_call(at, &["current_setting"]) {
            self.read_settings.insert(literal_name(tokens, at + 2));
        } else if let Some((_, table)) = Verb::at(tokens, at) {
            self.write_to(tokens, table);
        } else if is_first && tokens.is(at, "truncate") {
            let mut table = tokens.last_part(at + 1 + usize::from(tokens.is(at + 1, "table")));
            self.write_to(tokens, table);
            while tokens.text(table + 1) == "," {
                table = tokens.last_part(table + 2);
                self.write_to(tokens, table);
            }
        }
        self.has_remote_command |= tokens.is_call(at, &["dblink_exec", "dblink_send_query"]);
        self.writes |= is_first && tokens.is_one_of(at, WRITES)
            || tokens.is_call(at, &["nextval", "setval"])
            || tokens.follows(at, &["for", "key"]) && tokens.is_one_of(at, &["share", "update"]);
    }

    fn write_to(&mut self, tokens: &Tokens<'_>, table: usize) {
        let first = tokens.qualified(table);
        let schema = if first < table { name(tokens.text(first)) } else { String::new() };
        self.targets.insert((schema, name(tokens.text(table))));
        self.writes = true;
    }
}
