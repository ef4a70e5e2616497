//! The settings of PostgreSQL that a session emulates. A value is refused unless the session behaves accordingly.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::wire::Message;

/// Settings that a new session has. Those with `true` are reported to the client when they change.
const DEFAULT_SETTINGS: &[(&str, &str, bool)] = &[
    ("application_name", "", true),
    ("bytea_output", "hex", false),
    ("client_encoding", "UTF8", true),
    ("client_min_messages", "notice", false),
    ("DateStyle", "ISO, MDY", true),
    ("default_transaction_isolation", "serializable", false),
    ("default_transaction_read_only", "off", true),
    ("extra_float_digits", "1", false),
    ("in_hot_standby", "off", true),
    ("integer_datetimes", "on", true),
    ("IntervalStyle", "postgres", true),
    ("is_superuser", "off", true),
    ("lock_timeout", "0", false),
    ("max_identifier_length", "63", false),
    ("search_path", "main", false),
    ("server_encoding", "UTF8", true),
    ("server_version_num", "150000", false),
    ("standard_conforming_strings", "on", true),
    ("statement_timeout", "0", false),
    ("TimeZone", "UTC", true),
    ("transaction_isolation", "serializable", false),
    ("transaction_read_only", "off", false),
];

/// Settings that have one value here.
const FIXED: &[&str] = &[
    "in_hot_standby",
    "integer_datetimes",
    "is_superuser",
    "max_identifier_length",
    "server_encoding",
    "server_version",
    "server_version_num",
];

/// The settings `sequel.…`, which the front end implements.
const OWN: &[&str] = &["ignored", "reads", "request", "strict", "turn_idle_timeout", "turn_timeout"];

/// A setting as it is written, with its value.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Setting {
    name: String,
    value: String,
    reported: bool,
}

/// Shared, because every read of a transaction has a savepoint.
type Values = Arc<BTreeMap<String, Setting>>;

/// The settings of a client's session.
#[derive(Clone, Debug)]
pub struct Settings {
    default: Values,
    values: Values,
    /// The same without those of `SET LOCAL`.
    lasting: Values,
    /// Both at the start of the transaction, and at each of its savepoints.
    saved: Vec<(Values, Values)>,
    /// `PRAGMA busy_timeout` in milliseconds, which no rollback reverts.
    pub(super) busy_timeout: Option<u32>,
    /// The values that the client knows.
    known: Values,
}

/// The PostgreSQL version reported to clients, which detect features by it.
pub(super) fn server_version() -> String {
    format!("15.0 (SQLite {})", rusqlite::version())
}

pub(super) fn unrecognized(name: &str) -> Message {
    Message::error("42704", format!("unrecognized configuration parameter \"{name}\""))
}

impl Settings {
    /// The settings of a client with these startup parameters.
    ///
    /// # Errors
    /// A parameter or an option is not supported.
    pub fn at_startup(parameters: &[(String, String)]) -> Result<Self, Message> {
        let mut settings = Self::new();
        for (name, value) in parameters {
            match name.as_str() {
                "options" => {
                    for (name, value) in options(value)? {
                        settings.set(&name, &value, false)?;
                    }
                }
                _ => drop(settings.set(name, value, false)?),
            }
        }
        Ok(Self { default: Arc::clone(&settings.values), ..settings })
    }

    pub(super) fn new() -> Self {
        let version = server_version();
        let default = DEFAULT_SETTINGS.iter().copied().chain([("server_version", version.as_str(), true)]);
        let default = default
            .map(|(name, value, reported)| {
                let setting = Setting { name: name.to_owned(), value: value.to_owned(), reported };
                (name.to_ascii_lowercase(), setting)
            })
            .collect();
        let default: Values = Arc::new(default);
        Self {
            values: Arc::clone(&default),
            lasting: Arc::clone(&default),
            default,
            saved: Vec::new(),
            busy_timeout: None,
            known: Values::default(),
        }
    }

    /// The value of a setting.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(&name.to_ascii_lowercase()).map(|setting| setting.value.as_str())
    }

    /// Sets a value, for this transaction only if `local`. Returns the normalized value.
    ///
    /// # Errors
    ///
    /// The value is not supported.
    pub(super) fn set(&mut self, name: &str, value: &str, local: bool) -> Result<String, Message> {
        let key = self.key(name)?;
        let value = accepted(&key, value)?;
        let (name, reported) = self.default.get(&key).map_or((name, false), |own| (&own.name, own.reported));
        self.store(&key, Some(&Setting { name: name.to_owned(), value: value.clone(), reported }), local);
        Ok(value)
    }

    /// The same for the function. A turn ends with a rollback, after which the front end repeats only `SET`.
    pub(super) fn set_config(&mut self, name: &str, value: &str, local: bool) -> Result<String, Message> {
        if !local && !self.saved.is_empty() && !name.starts_with("sequel.") {
            let message = "with SQLite, set_config() cannot change the session from within a transaction";
            return Err(Message::error("0A000", message).hint("Use SET."));
        }
        self.set(name, value, local)
    }

    /// Resets one setting, or all, to the default.
    pub(super) fn reset(&mut self, name: Option<&str>, local: bool) -> Result<(), Message> {
        let default = Arc::clone(&self.default);
        match name.map(|name| self.key(name)).transpose()? {
            Some(key) => self.store(&key, default.get(&key), local),
            None => (self.values, self.lasting) = (Arc::clone(&default), default),
        }
        Ok(())
    }

    /// The key of a setting that exists. As in PostgreSQL, an application may invent names with a dot.
    fn key(&self, name: &str) -> Result<String, Message> {
        let key = name.to_ascii_lowercase();
        let exists = match key.split_once('.') {
            Some((prefix, rest)) => prefix != "sequel" || OWN.contains(&rest),
            None => self.default.contains_key(&key),
        };
        if exists { Ok(key) } else { Err(unrecognized(name)) }
    }

    fn store(&mut self, key: &str, setting: Option<&Setting>, local: bool) {
        let store = |values: &mut Values| match setting {
            Some(setting) => Arc::make_mut(values).insert(key.to_owned(), setting.clone()),
            None => Arc::make_mut(values).remove(key),
        };
        store(&mut self.values);
        if !local {
            store(&mut self.lasting);
        }
    }

    /// The value of a timeout, unless it is disabled.
    pub(super) fn timeout(&self, key: &str) -> Option<Duration> {
        duration(&self.values.get(key)?.value).filter(|limit| !limit.is_zero())
    }

    /// How long a write may wait for another transaction.
    pub(super) fn lock_timeout(&self) -> Option<Duration> {
        let busy = self.busy_timeout.map(|milliseconds| Duration::from_millis(milliseconds.into()));
        [busy, self.timeout("lock_timeout")].into_iter().flatten().min()
    }

    /// A transaction or a savepoint begins.
    pub(super) fn save(&mut self) {
        self.saved.push((Arc::clone(&self.values), Arc::clone(&self.lasting)));
    }

    /// Releases the savepoint at this depth.
    pub(super) fn release(&mut self, depth: usize) {
        self.saved.truncate(depth + 1);
    }

    /// Rolls back to the savepoint at this depth, which remains.
    pub(super) fn roll_back_to(&mut self, depth: usize) {
        self.release(depth + 1);
        if let Some(saved) = self.saved.last() {
            (self.values, self.lasting) = saved.clone();
        }
    }

    /// A transaction ends, or a message outside of one. Its settings stay only if it is committed.
    pub(super) fn end(&mut self, committed: bool) {
        if let Some((_, before)) = self.saved.drain(..).next().filter(|_| !committed) {
            self.lasting = before;
        }
        self.values = Arc::clone(&self.lasting);
    }

    /// The changed values to report to the client.
    pub(super) fn changes(&mut self) -> Vec<(String, String)> {
        if self.known == self.values {
            return Vec::new();
        }
        let is_new = |(name, setting): &(&String, &Setting)| {
            setting.reported && self.known.get(*name) != Some(*setting)
        };
        let changes = self
            .values
            .iter()
            .filter(is_new)
            .map(|(_, setting)| (setting.name.clone(), setting.value.clone()));
        let changes = changes.collect();
        self.known = Arc::clone(&self.values);
        changes
    }
}

/// The settings in the startup parameter `options`: `-c name=value` or `--name=value`, with `\ ` for a space.
fn options(text: &str) -> Result<Vec<(String, String)>, Message> {
    let (mut words, mut word, mut letters) = (Vec::new(), String::new(), text.chars());
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => word.extend(letters.next()),
            _ if letter.is_whitespace() => words.extend((word != "-c").then(|| std::mem::take(&mut word))),
            _ => word.push(letter),
        }
    }
    words.push(word);
    let setting = |word: &String| {
        let pair =
            word.strip_prefix("-c").or_else(|| word.strip_prefix("--")).and_then(|rest| rest.split_once('='));
        let invalid =
            || Message::error("42601", format!("invalid startup option {word}: write -c name=value"));
        pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or_else(invalid)
    };
    words.iter().filter(|word| !word.is_empty()).map(setting).collect()
}

/// A timeout. As in PostgreSQL, a bare number counts milliseconds, and their number has 31 bits.
fn duration(value: &str) -> Option<Duration> {
    let parsed = value.parse().map(Duration::from_millis).or_else(|_| humantime::parse_duration(value));
    parsed.ok().filter(|limit| i32::try_from(limit.as_millis()).is_ok())
}

/// The value as PostgreSQL would show it.
fn accepted(key: &str, value: &str) -> Result<String, Message> {
    let refuse = |hint: &str| {
        Err(Message::error("0A000", format!("unsupported value for parameter \"{key}\": \"{value}\""))
            .hint(hint))
    };
    let plain: String =
        value.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
    match key {
        "client_encoding" if ["utf8", "unicode"].contains(&plain.as_str()) => Ok("UTF8".to_owned()),
        // This asks for no conversion. psql sends it in the C locale.
        "client_encoding" if plain == "sqlascii" => Ok("SQL_ASCII".to_owned()),
        "client_encoding" => refuse("SQLite's texts are UTF-8."),
        "datestyle" if !plain.starts_with("iso") => refuse("Dates are written as 2024-12-31."),
        "datestyle" if plain == "iso" => Ok("ISO, MDY".to_owned()),
        "standard_conforming_strings" if !["on", "true", "1"].contains(&plain.as_str()) => {
            refuse("A backslash is an ordinary character in SQLite's texts.")
        }
        "bytea_output" if plain != "hex" => refuse("Bytes are written as \\x00ff."),
        "extra_float_digits" if !["1", "2", "3"].contains(&value) => {
            refuse("Numbers are written with all digits.")
        }
        "search_path"
            if !value
                .split(',')
                .all(|schema| ["main", "public", "$user"].contains(&schema.trim_matches([' ', '"']))) =>
        {
            refuse("All tables are in one schema, main.")
        }
        "lock_timeout" | "statement_timeout" if duration(value).is_none() => {
            refuse("Give a duration such as '30s'.")
        }
        "default_transaction_isolation" | "transaction_isolation" => match plain.as_str() {
            "readuncommitted" | "readcommitted" | "repeatableread" | "serializable" => {
                Ok("serializable".to_owned())
            }
            _ => refuse("SQLite's transactions are serializable."),
        },
        key if FIXED.contains(&key) => {
            Err(Message::error("55P02", format!("parameter \"{key}\" cannot be changed")))
        }
        _ => Ok(value.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_last_as_long_as_postgresql_has_them() {
        let mut settings = Settings::new();
        assert!(
            settings
                .changes()
                .iter()
                .any(|(name, value)| (name.as_str(), value.as_str()) == ("TimeZone", "UTC"))
        );
        assert_eq!(settings.changes(), []);
        settings.set("timezone", "Asia/Tokyo", false).expect("any zone");
        assert_eq!(settings.changes(), [("TimeZone".to_owned(), "Asia/Tokyo".to_owned())]);
        settings.save();
        settings.set("application_name", "a", true).expect("any name");
        settings.set("my.own", "b", false).expect("any value");
        assert_eq!(settings.get("Application_Name"), Some("a"));
        settings.end(true);
        assert_eq!((settings.get("application_name"), settings.get("my.own")), (Some(""), Some("b")));
        settings.save();
        settings.set("my.own", "c", false).expect("any value");
        settings.end(false);
        assert_eq!(settings.get("my.own"), Some("b"));
        settings.reset(None, false).expect("all settings");
        assert_eq!((settings.get("my.own"), settings.get("timezone")), (None, Some("UTC")));
        for (name, value) in [("client_encoding", "LATIN1"), ("DateStyle", "German"), ("server_version", "9")]
        {
            assert!(settings.set(name, value, false).is_err(), "{name}");
        }
    }
}
