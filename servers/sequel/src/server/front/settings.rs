//! The settings of a client session: those that a write carries, and sequeld's own.

use std::time::Duration;

use super::access_mode::is_on;
use super::open::is_repeatable;
use super::statements::Bound;
use super::turns::TurnLimits;
use crate::sql::{DEFAULT_SETTINGS, Tokens, name};
use crate::storage::postgres::literal;
use crate::wire::{Bind, Body, Frame};

/// Settings that affect results, and whose default depends on the installation. A write carries one if its
/// session names it.
const ON_DEMAND: &[&str] = &[
    "backslash_quote",
    "gin_fuzzy_search_limit",
    "lc_monetary",
    "lc_numeric",
    "lc_time",
    "quote_all_identifiers",
    "row_security",
    "timezone_abbreviations",
    "transform_null_equals",
    "xmlbinary",
];

/// The further settings that decide what a definition creates.
const OF_DEFINITIONS: &[&str] = &[
    "default_table_access_method",
    "default_tablespace",
    "default_toast_compression",
    "password_encryption",
];

/// The maximum number of settings that a session queries. A query has at most
/// 1,664 columns.
const MAX_LEARNED: usize = 1_000;

/// The consistency level of reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Reads {
    /// Read the local database immediately.
    #[default]
    Local,
    /// Read the local database after it has applied all earlier writes.
    Synced,
}

/// The settings that sequeld implements, and so has to roll back itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Own {
    reads: Reads,
    read_only: bool,
    is_repeatable: bool,
    turn_limits: Option<TurnLimits>,
}

/// The client's settings.
#[derive(Debug, Default)]
pub(super) struct Settings {
    pub(super) reads: Reads,
    /// The name of the next request.
    pub(super) request: Option<String>,
    /// The user that has logged in, if there are logins.
    pub(super) login: Option<String>,
    /// Whether transactions are read-only by default.
    pub(super) read_only: bool,
    /// Whether transactions keep one snapshot by default.
    pub(super) is_repeatable: bool,
    /// Whether the client may expect `random()` to follow from its `setseed()`.
    pub(super) is_seeded: bool,
    /// The time limits of the session's turns, now and after a `RESET`; `None` if it cannot take any.
    pub(super) turn_limits: Option<TurnLimits>,
    pub(super) default_turn_limits: Option<TurnLimits>,
    /// A warning about the last value, which the database accepts since it does not know the setting.
    pub(super) complaint: Option<String>,
    /// The values of `reads` and `read_only` with which the client connected.
    initial: (Reads, bool),
    /// Names with a dot, which PostgreSQL lists nowhere, and those of [`ON_DEMAND`].
    custom: Vec<String>,
    /// Those that a write has to carry, if they were queried since the last change.
    pub(super) non_default: Option<Vec<(String, String)>>,
}

impl Settings {
    /// Applies the client's startup parameters, given by name or as `options=-c name=value`.
    pub(super) fn on_startup(&mut self, settings: &[(String, String)]) {
        for (name, value) in settings {
            self.set(name, value.clone());
            for option in value.split_whitespace().filter(|_| name == "options") {
                let option =
                    option.strip_prefix("-c").or_else(|| option.strip_prefix("--")).unwrap_or(option);
                if let Some((name, value)) = option.split_once('=') {
                    self.set(name, value.to_owned());
                }
            }
        }
        self.initial = (self.reads, self.read_only);
        self.default_turn_limits = self.turn_limits;
    }

    pub(super) const fn own(&self) -> Own {
        let Self { reads, read_only, is_repeatable, turn_limits, .. } = *self;
        Own { reads, read_only, is_repeatable, turn_limits }
    }

    pub(super) const fn restore(&mut self, own: Own) {
        (self.reads, self.read_only) = (own.reads, own.read_only);
        (self.is_repeatable, self.turn_limits) = (own.is_repeatable, own.turn_limits);
    }

    /// The settings that a write may have to carry, with the values that it need not. The role is the last.
    fn defaults(&self) -> impl Iterator<Item = (&str, &str)> {
        self.custom.iter().map(|name| (name.as_str(), "")).chain(DEFAULT_SETTINGS.iter().copied())
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.defaults().map(|(name, _)| name)
    }

    /// Tracks a statement that may change settings.
    pub(super) fn apply(&mut self, bound: &Bound) {
        let bind = bound.bind.as_ref().and_then(|bind| Bind::read(bind.body()).ok());
        self.changed(&bound.statement.executed_tokens(), &bind.map(|bind| bind.values).unwrap_or_default());
        if let Some(mode) = bound.statement.access_mode.filter(|mode| mode.of_session) {
            self.read_only = mode.read_only;
        }
    }

    fn changed(&mut self, tokens: &Tokens<'_>, values: &[Option<&[u8]>]) {
        match tokens.text(0).to_ascii_lowercase().as_str() {
            "reset" | "discard" if tokens.is(1, "all") => {
                (self.reads, self.read_only) = self.initial;
                (self.request, self.is_repeatable, self.turn_limits) =
                    (None, false, self.default_turn_limits);
            }
            "set" if tokens.is(2, "characteristics") => {
                self.is_repeatable = is_repeatable(tokens).unwrap_or(self.is_repeatable);
            }
            "set" | "reset" => {
                let first = if tokens.is_one_of(1, &["session", "local"]) { 2 } else { 1 };
                let (name, end) = setting(tokens, first);
                self.set(&name, text(tokens, end + 1, values));
            }
            _ => {
                if tokens.call(&["set_limit"]).is_some() {
                    self.set("pg_trgm.similarity_threshold", String::new());
                }
                for at in (0..tokens.len()).filter(|&at| tokens.is(at, "set_config")) {
                    self.set(&text(tokens, at + 2, values), text(tokens, at + 4, values));
                }
            }
        }
        self.non_default = None;
    }

    fn set(&mut self, name: &str, value: String) {
        let name = name.to_ascii_lowercase();
        match name.as_str() {
            "sequel.reads" => {
                // A misspelt value must not weaken reads.
                let is_local = value.is_empty() || value.eq_ignore_ascii_case("local");
                self.reads = if is_local { Reads::Local } else { Reads::Synced };
            }
            "sequel.request" => self.request = Some(value).filter(|name| !name.is_empty()),
            "sequel.turn_timeout" => self.set_limit(&name, &value, |limits| &mut limits.total),
            "sequel.turn_idle_timeout" => self.set_limit(&name, &value, |limits| &mut limits.idle),
            "seed" => self.is_seeded = true,
            "default_transaction_read_only" => self.read_only = is_on(&value),
            _ => self.learn(&name),
        }
    }

    /// As in PostgreSQL's timeouts, a bare number counts milliseconds, and 0 is no limit.
    fn set_limit(&mut self, name: &str, value: &str, field: fn(&mut TurnLimits) -> &mut Duration) {
        let (Some(limits), Some(mut default)) = (&mut self.turn_limits, self.default_turn_limits) else {
            return;
        };
        let parsed = value.parse().map(Duration::from_millis).or_else(|_| humantime::parse_duration(value));
        match parsed {
            Ok(limit) => *field(limits) = limit,
            Err(_) if value.is_empty() || value.eq_ignore_ascii_case("default") => {
                *field(limits) = *field(&mut default);
            }
            Err(_) => {
                self.complaint =
                    Some(format!("{name} is unchanged: give a duration such as '30s' or '10min'"));
            }
        }
    }

    /// Registers a setting that the session may have changed.
    pub(super) fn learn(&mut self, name: &str) {
        if is_on_demand(name)
            && self.custom.len() < MAX_LEARNED
            && !self.custom.iter().any(|known| known == name)
        {
            self.custom.push(name.to_owned());
            self.non_default = None;
        }
    }

    /// The settings with which the other servers execute a definition. They must not time out.
    pub(super) fn names_for_definitions(&self) -> impl Iterator<Item = &str> {
        let is_needed = |name: &&str| !matches!(*name, "client_min_messages" | "statement_timeout");
        OF_DEFINITIONS.iter().copied().chain(self.names().filter(is_needed))
    }

    /// The query for the settings that a write has to carry.
    pub(super) fn settings_query(&self) -> String {
        let asked = self.names().map(|name| format!("pg_catalog.current_setting({}, true)", literal(name)));
        format!("SELECT {}", Vec::from_iter(asked).join(", "))
    }

    /// Handles the result of that query.
    pub(super) fn answer(&mut self, row: &Frame) {
        let values = Body(row.body()).list(Body::value).unwrap_or_default();
        let values = values.into_iter().map(|value| String::from_utf8_lossy(value.unwrap_or_default()));
        let needed = self.defaults().zip(values).filter(|((_, default), value)| default != value);
        self.non_default =
            Some(needed.map(|((name, _), value)| (name.to_owned(), value.into_owned())).collect());
    }
}

/// Whether writes carry this setting once their session has named it.
fn is_on_demand(name: &str) -> bool {
    let is_part = |part: &str| {
        part.starts_with(|c: char| c.is_alphabetic() || c == '_')
            && part.chars().all(|c| c.is_alphanumeric() || c == '_')
    };
    ON_DEMAND.contains(&name)
        || name.contains('.') && !name.starts_with("sequel.") && name.split('.').all(is_part)
}

/// The name of the setting that begins at this token, and the index of the token after it.
pub(super) fn setting(tokens: &Tokens<'_>, first: usize) -> (String, usize) {
    let (mut found, mut at) = (name(tokens.text(first)), first + 1);
    while tokens.text(at) == "." {
        found = format!("{found}.{}", name(tokens.text(at + 1)));
        at += 2;
    }
    (found, at)
}

/// A string literal of a statement, or the value of one of its parameters.
fn text(tokens: &Tokens<'_>, at: usize, values: &[Option<&[u8]>]) -> String {
    let word = tokens.text(at);
    let parameter = word.strip_prefix('$').and_then(|number| number.parse::<usize>().ok());
    match parameter.and_then(|number| values.get(number.wrapping_sub(1))) {
        Some(value) => String::from_utf8_lossy(value.unwrap_or_default()).into_owned(),
        None => unquoted(word),
    }
}

/// The value of a text in quotes, or of a token without them.
pub(super) fn unquoted(text: &str) -> String {
    let inner =
        text.strip_prefix("E'").or_else(|| text.strip_prefix('\'')).and_then(|text| text.strip_suffix('\''));
    inner.map_or_else(|| text.to_owned(), |inner| inner.replace("''", "'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequel_settings_are_parsed() {
        let mut settings = Settings::default();
        settings.changed(&Tokens::of("SET sequel.reads = 'sync'"), &[]);
        assert_eq!(settings.reads, Reads::Synced);
        settings.changed(&Tokens::of("set session sequel.reads to local"), &[]);
        assert_eq!(settings.reads, Reads::Local);
        settings.changed(&Tokens::of("SET sequel.request = 'order ''7'''"), &[]);
        assert_eq!(settings.request.as_deref(), Some("order '7'"));
        settings.changed(&Tokens::of("SELECT set_config('sequel.reads', $1, false)"), &[Some(b"sync")]);
        assert_eq!(settings.reads, Reads::Synced);
        settings.changed(&Tokens::of("RESET ALL"), &[]);
        assert_eq!((settings.reads, settings.request), (Reads::Local, None));
        let mut settings = Settings::default();
        settings.on_startup(&[("options".to_owned(), "-c sequel.reads=sync".to_owned())]);
        settings.changed(&Tokens::of("DISCARD ALL"), &[]);
        assert_eq!(settings.reads, Reads::Synced);
    }

    #[test]
    fn settings_that_postgresql_lists_nowhere_are_remembered() {
        let mut settings = Settings::default();
        settings.on_startup(&[
            ("application_name".to_owned(), "a.b".to_owned()),
            ("options".to_owned(), "-c app.first=1 --app.second=2".to_owned()),
        ]);
        settings.changed(&Tokens::of("SET LOCAL app.\"User\" = 7"), &[]);
        let sql = "SELECT set_config('app.role', 'x', false), set_config($2, $1, true)";
        settings.changed(&Tokens::of(sql), &[None, Some(b"app.b.c")]);
        settings.changed(&Tokens::of("SET TIME ZONE 'a.b'"), &[]);
        assert_eq!(settings.custom, ["app.first", "app.second", "app.user", "app.role", "app.b.c"]);
    }
}
