//! Finds what a statement or a function does besides changing the rows of its database.

use std::collections::BTreeSet;

use squawk_lexer::TokenKind;

use super::bodies::body;
use super::effects::Verb;
use super::writes::edited;
use super::{Tokens, handlers, loops, name};

/// The placeholder for a setting whose name or scope is computed.
pub const COMPUTED: &str = "";

/// The first tokens of statements that a read-only transaction refuses.
const WRITES: &[&str] = &[
    "alter", "comment", "create", "delete", "drop", "grant", "insert", "merge", "refresh", "revoke",
    "truncate", "update",
];

/// The side effects of a text. Names of settings are in lower case.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SideEffects {
    /// Settings that it may change for the session.
    pub session_settings: BTreeSet<String>,
    /// Settings that it may change for the transaction.
    pub local_settings: BTreeSet<String>,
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
        self.session_settings.extend(other.session_settings.iter().cloned());
        self.local_settings.extend(other.local_settings.iter().cloned());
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
        let settings = self.session_settings.len() + self.local_settings.len() + self.read_settings.len();
        settings + self.targets.len() + flags.into_iter().filter(|flag| *flag).count()
    }

    fn scan(&mut self, tokens: &Tokens<'_>) {
        // For each open parenthesis, the name of the setting if it is that of set_config().
        let mut open: Vec<Option<String>> = Vec::new();
        for at in 0..tokens.len() {
            match tokens.kind(at) {
                TokenKind::OpenParen => {
                    let sets = at > 0 && tokens.is_named(at - 1, &["set_config"]);
                    open.push(sets.then(|| literal_name(tokens, at + 1)));
                }
                TokenKind::CloseParen => {
                    if let Some(setting) = open.pop().flatten() {
                        self.set_config(setting, tokens, at - 1);
                    }
                }
                _ if tokens.is_name(at) => self.scan_name(tokens, at),
                _ => {}
            }
        }
    }

    fn scan_name(&mut self, tokens: &Tokens<'_>, at: usize) {
        let is_first = tokens.begins_statement(at);
        if is_first && tokens.is_one_of(at, &["set", "reset"]) {
            self.set(tokens, at + 1);
        } else if tokens.is_call(at, &["current_setting"]) {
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

    /// A call whose last argument is at this token.
    fn set_config(&mut self, setting: String, tokens: &Tokens<'_>, last: usize) {
        let scope = tokens.text(last).trim_matches('\'').to_ascii_lowercase();
        match (tokens.text(last - 1), scope.as_str()) {
            (",", "true" | "t") => self.local_settings.insert(setting),
            (",", "false" | "f") => self.session_settings.insert(setting),
            _ => self.session_settings.insert(COMPUTED.to_owned()),
        };
    }

    /// A `SET` or `RESET` whose next token is this one.
    fn set(&mut self, tokens: &Tokens<'_>, next: usize) {
        let has_scope = tokens.is_one_of(next, &["local", "session"]);
        let mut at = next + usize::from(has_scope);
        let mut setting = tokens.unquoted(at).to_ascii_lowercase();
        while tokens.is_name(at) && tokens.text(at + 1) == "." {
            at += 2;
            setting = format!("{setting}.{}", tokens.unquoted(at).to_ascii_lowercase());
        }
        let setting = match setting.as_str() {
            "characteristics" | "constraints" | "transaction" => return,
            "time" => "timezone".to_owned(),
            "schema" => "search_path".to_owned(),
            "all" | "authorization" | "session" => COMPUTED.to_owned(),
            _ if tokens.is_name(at) && tokens.text(at + 1) != "%" || setting == "role" => setting,
            _ => COMPUTED.to_owned(),
        };
        let scope =
            if tokens.is(next, "local") { &mut self.local_settings } else { &mut self.session_settings };
        scope.insert(setting);
    }
}

/// The statement with literals for the parameters that name a setting in `set_config()`, if it has any.
#[must_use]
pub fn with_bound_setting_names(sql: &str, values: &[Option<Vec<u8>>]) -> Option<String> {
    let tokens = Tokens::of(sql);
    let literal = |at: usize| {
        let number: usize = tokens.text(at).strip_prefix('$')?.parse().ok()?;
        let name = std::str::from_utf8(values.get(number.checked_sub(1)?)?.as_ref()?).ok()?;
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_'));
        is_plain.then(|| (tokens.range(at), format!("'{name}'")))
    };
    let calls = (0..tokens.len()).filter(|&at| tokens.is_call(at, &["set_config"]));
    let literals: Vec<_> = calls.filter_map(|at| literal(at + 2)).collect();
    (!literals.is_empty()).then(|| edited(sql, literals))
}

/// The name of a setting, if the argument at this token is a literal.
fn literal_name(tokens: &Tokens<'_>, at: usize) -> String {
    let is_whole = matches!(tokens.text(at + 1), "," | ")")
        || tokens.is(at + 3, "text")
            && tokens.text(at + 1) == ":"
            && matches!(tokens.text(at + 4), "," | ")");
    body(tokens, at)
        .filter(|_| is_whole)
        .map_or_else(|| COMPUTED.to_owned(), |name| name.text.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_found_with_their_scope() {
        for (body, session, local) in [
            ("BEGIN SET ROLE web; SET LOCAL App.\"Who\" = 1; END", &["role"][..], &["app.who"][..]),
            (
                "SELECT set_config('a.b', f(x, true), false), set_config('c.d'::text, x, true)",
                &["a.b"],
                &["c.d"],
            ),
            ("BEGIN EXECUTE format('SET ROLE %I', x); SET TIME ZONE 'UTC'; END", &["role", "timezone"], &[]),
            ("BEGIN EXECUTE format('SET app.%s = 1', x); END", &[COMPUTED], &[]),
            ("SELECT set_config('app.' || x, 'y', false)", &[COMPUTED], &[]),
            ("SELECT set_config('app.x', 'y', is_local)", &[COMPUTED], &[]),
            ("BEGIN UPDATE t SET a = 1; SET CONSTRAINTS ALL DEFERRED; END", &[], &[]),
        ] {
            let effects = SideEffects::of(&Tokens::of(body));
            assert_eq!(Vec::from_iter(&effects.session_settings), session, "{body}");
            assert_eq!(Vec::from_iter(&effects.local_settings), local, "{body}");
        }
    }
}
