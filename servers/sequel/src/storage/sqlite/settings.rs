//! The settings of a session. They have no effect on SQLite, but clients expect to read back what they set.

use std::collections::BTreeMap;

use crate::wire::Message;

/// Settings that a new session has. Those with `true` are reported to the client when they change.
const DEFAULT_SETTINGS: &[(&str, &str, bool)] = &[
    ("application_name", "", true),
    ("bytea_output", "hex", false),
    ("client_encoding", "UTF8", true),
    ("client_min_messages", "notice", false),
    ("DateStyle", "ISO, MDY", true),
    ("default_transaction_isolation", "repeatable read", false),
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
    ("transaction_isolation", "repeatable read", false),
    ("transaction_read_only", "off", false),
];

/// Settings that have one value here.
const FIXED: &[&str] =
    &["integer_datetimes", "is_superuser", "server_encoding", "server_version", "server_version_num"];

/// A setting as it is written, with its value.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Setting {
    name: String,
    value: String,
    reported: bool,
}

type Values = BTreeMap<String, Setting>;

#[derive(Clone, Debug)]
pub(super) struct Settings {
    default: Values,
    values: Values,
    /// The values when the transaction began, if there is one.
    before: Option<Values>,
    /// Settings that last as long as the transaction.
    local: Vec<String>,
    /// The values that the client knows.
    known: Values,
}

/// The PostgreSQL version reported to clients, which detect features by it.
pub(super) fn server_version() -> String {
    format!("15.0 (SQLite {})", rusqlite::version())
}

impl Settings {
    pub(super) fn new() -> Self {
        let version = server_version();
        let default = DEFAULT_SETTINGS.iter().copied().chain([("server_version", version.as_str(), true)]);
        let default: Values = default
            .map(|(name, value, reported)| {
                let setting = Setting { name: name.to_owned(), value: value.to_owned(), reported };
                (name.to_ascii_lowercase(), setting)
            })
            .collect();
        Self { values: default.clone(), default, before: None, local: Vec::new(), known: Values::new() }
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
        let key = name.to_ascii_lowercase();
        let value = accepted(&key, value)?;
        if local && self.before.is_none() {
            // There is no transaction in which it could last.
            return Ok(value);
        }
        if local {
            self.local.push(key.clone());
        } else {
            self.local.retain(|local| *local != key);
        }
        let setting = self.values.entry(key).or_insert_with(|| Setting {
            name: name.to_owned(),
            value: String::new(),
            reported: false,
        });
        setting.value.clone_from(&value);
        Ok(value)
    }

    /// Resets one setting, or all, to the default.
    pub(super) fn reset(&mut self, name: Option<&str>) {
        let Some(name) = name.map(str::to_ascii_lowercase) else {
            self.values = self.default.clone();
            return;
        };
        match self.default.get(&name) {
            Some(default) => drop(self.values.insert(name, default.clone())),
            None => drop(self.values.remove(&name)),
        }
    }

    /// A transaction begins.
    pub(super) fn begin(&mut self) {
        self.before = Some(self.values.clone());
    }

    /// The transaction ends. Its settings stay only if it is committed.
    pub(super) fn end(&mut self, committed: bool) {
        let Some(before) = self.before.take() else { return };
        let local = std::mem::take(&mut self.local);
        if !committed {
            self.values = before;
            return;
        }
        for name in local {
            match before.get(&name) {
                Some(setting) => drop(self.values.insert(name, setting.clone())),
                None => drop(self.values.remove(&name)),
            }
        }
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
        self.known = self.values.clone();
        changes
    }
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
        "client_encoding" => refuse("SQLite's texts are UTF-8."),
        "datestyle" if !plain.starts_with("iso") => refuse("Dates are written as 2024-12-31."),
        "datestyle" if plain == "iso" => Ok("ISO, MDY".to_owned()),
        "standard_conforming_strings" if !["on", "true", "1"].contains(&plain.as_str()) => {
            refuse("A backslash is an ordinary character in SQLite's texts.")
        }
        "bytea_output" if plain != "hex" => refuse("Bytes are written as \\x00ff."),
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
        settings.begin();
        settings.set("application_name", "a", true).expect("any name");
        settings.set("my.own", "b", false).expect("any value");
        assert_eq!(settings.get("Application_Name"), Some("a"));
        settings.end(true);
        assert_eq!((settings.get("application_name"), settings.get("my.own")), (Some(""), Some("b")));
        settings.begin();
        settings.set("my.own", "c", false).expect("any value");
        settings.end(false);
        assert_eq!(settings.get("my.own"), Some("b"));
        settings.reset(None);
        assert_eq!((settings.get("my.own"), settings.get("timezone")), (None, Some("UTC")));
        for (name, value) in [("client_encoding", "LATIN1"), ("DateStyle", "German"), ("server_version", "9")]
        {
            assert!(settings.set(name, value, false).is_err(), "{name}");
        }
    }
}
