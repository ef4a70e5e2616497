//! The pragmas of a session that its writes carry to every server.

use rusqlite::Connection;
use rusqlite::config::DbConfig;

use crate::core::request::PRAGMAS;
use crate::sql::WRITE_PRAGMAS;

pub(super) const FOREIGN_KEYS: &str = "foreign_keys";
pub(super) const DEFER_FOREIGN_KEYS: &str = "defer_foreign_keys";

/// The values of the [`WRITE_PRAGMAS`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pragmas([(&'static str, bool); WRITE_PRAGMAS.len()]);

impl Default for Pragmas {
    fn default() -> Self {
        Self(WRITE_PRAGMAS)
    }
}

impl Pragmas {
    /// Reads a list such as `foreign_keys=0,recursive_triggers=1`. This is a stored format.
    #[must_use]
    pub fn decode(text: &str) -> Self {
        let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        pairs.fold(Self::default(), |pragmas, (name, value)| pragmas.with(name, value == "1"))
    }

    /// The setting for a request; `None` if all have their defaults.
    #[must_use]
    pub fn setting(&self) -> Option<(String, String)> {
        (*self != Self::default()).then(|| (PRAGMAS.to_owned(), self.encode()))
    }

    /// Whether all foreign keys are checked only at the commit.
    #[must_use]
    pub fn defers_foreign_keys(&self) -> bool {
        self.is_on(DEFER_FOREIGN_KEYS)
    }

    /// The pragmas among the settings of a request.
    pub(super) fn of(settings: &[(String, String)]) -> Self {
        let setting = settings.iter().find(|(name, _)| name == PRAGMAS);
        setting.map(|(_, text)| Self::decode(text)).unwrap_or_default()
    }

    pub(super) fn encode(&self) -> String {
        let changed = self.0.iter().filter(|pair| !WRITE_PRAGMAS.contains(pair));
        changed.map(|(name, is_on)| format!("{name}={}", u8::from(*is_on))).collect::<Vec<_>>().join(",")
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.0.contains(&(name, true))
    }

    pub(super) fn with(self, name: &str, is_on: bool) -> Self {
        Self(self.0.map(|(own, old)| (own, if own == name { is_on } else { old })))
    }

    /// Gives a connection these values, also within a transaction.
    pub(super) fn apply(&self, connection: &Connection) -> rusqlite::Result<()> {
        for (name, is_on) in self.0 {
            if name == FOREIGN_KEYS {
                // The pragma does nothing in a transaction, and the requests of several sessions share one.
                connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, is_on)?;
            } else if read(connection, name)? != is_on {
                // Even a redundant `defer_foreign_keys = OFF` would forget the pending violations.
                connection.pragma_update(None, name, is_on)?;
            }
        }
        Ok(())
    }
}

/// The value of a boolean pragma in a connection.
pub(super) fn read(connection: &Connection, name: &str) -> rusqlite::Result<bool> {
    connection.pragma_query_value(None, name, |row| row.get(0))
}
