//! Executes the statements that change a session's settings and pragmas, and reports their values.

use super::commands::Command;
use super::pragmas::{self, DEFER_FOREIGN_KEYS, FOREIGN_KEYS, Pragmas};
use super::session::Session;
use super::settings::Settings;
use crate::core::request::PRAGMAS;
use crate::sql::{Dialect, split};
use crate::wire::{Message, parameter_status};

/// The parameter that tells the front end how many milliseconds a write may wait, and how many it may take. A number
/// is empty for no limit.
pub const TIMEOUTS: &str = "sqlite timeouts";

/// Checks a `SET`, or another of PostgreSQL's statements about the session, without executing it.
///
/// # Errors
/// A session would refuse it.
pub fn check_session_statement(sql: &str) -> Result<(), Message> {
    split(Dialect::Sqlite, sql).into_iter().try_for_each(|sql| match Command::of(sql) {
        Command::Set { name, value: Some(value), .. } => Settings::new().set(&name, &value, false).map(drop),
        Command::Set { name, .. } | Command::Reset(Some(name)) => Settings::new().reset(Some(&name), false),
        Command::Refused(message, hint) => Err(Message::error("0A000", message).hint(hint)),
        Command::Query { tag, .. } => {
            Err(Message::error("42601", format!("near \"{}\": syntax error", tag.verb())))
        }
        _ => Ok(()),
    })
}

impl Session<'_> {
    /// `SET`, to the default if there is no value.
    pub(super) fn set(&self, name: &str, value: Option<&str>, local: bool) -> Result<&'static str, Message> {
        let mut settings = self.shared.settings();
        match value {
            Some(value) => drop(settings.set(name, value, local)?),
            None => settings.reset(Some(name), local)?,
        }
        Ok("SET")
    }

    pub(super) fn set_pragma(&mut self, name: &str, is_on: bool) -> Result<(), Message> {
        let is_change = self.pragmas.is_on(name) != is_on;
        if name == FOREIGN_KEYS && self.transaction != b'I' {
            self.has_ignored_pragma = is_change && !is_on;
            if is_change {
                self.warn("25001", "PRAGMA foreign_keys has no effect within a transaction");
            }
            return Ok(());
        }
        // SQLite forgets the pending violations at this point, and a `ROLLBACK TO` would bring them back.
        let may_be_undone = self.connections.in_turn().is_some() && !self.savepoints.is_empty();
        if name == DEFER_FOREIGN_KEYS && is_change && !is_on && may_be_undone {
            let message = "PRAGMA defer_foreign_keys cannot be switched off within a savepoint after a write";
            return Err(Message::error("0A000", message).hint("The end of the transaction switches it off."));
        }
        self.pragmas = self.pragmas.with(name, is_on);
        self.apply_pragmas()
    }

    /// `DISCARD ALL`, with which a pool prepares a connection for its next user.
    pub(super) fn discard(&mut self) -> Result<(), Message> {
        if self.transaction != b'I' {
            return Err(Message::error("25001", "DISCARD ALL cannot run inside a transaction block"));
        }
        self.portals.clear();
        self.statements.clear();
        self.shared.settings().reset(None, false)?;
        self.shared.settings().busy_timeout = None;
        self.pragmas = Pragmas::default();
        self.apply_pragmas()
    }

    fn apply_pragmas(&self) -> Result<(), Message> {
        let mut connections = self.connections.in_turn().into_iter().chain([&self.connections.reader]);
        self.unguarded(|| connections.try_for_each(|connection| self.pragmas.apply(connection)))
    }

    pub(super) fn warn(&mut self, code: &str, message: &str) {
        if !self
            .shared
            .settings()
            .get("client_min_messages")
            .is_some_and(|level| level.eq_ignore_ascii_case("error"))
        {
            Message { severity: "WARNING", ..Message::error(code, message) }.put(&mut self.out.buffer);
        }
    }

    /// Reports what has changed, at the end of a message.
    pub(super) fn report(&mut self) {
        if self.transaction == b'I' {
            self.shared.settings().end(true);
            // A read outside of a transaction resets this pragma too.
            if self.pragmas.defers_foreign_keys()
                && pragmas::read(&self.connections.reader, DEFER_FOREIGN_KEYS) == Ok(false)
            {
                self.pragmas = self.pragmas.with(DEFER_FOREIGN_KEYS, false);
            }
        }
        let (mut settings, out) = (self.shared.settings(), &mut self.out.buffer);
        for (name, value) in settings.changes() {
            parameter_status(out, &name, &value);
        }
        let limits = [settings.lock_timeout(), settings.timeout("statement_timeout")];
        if self.reported != (self.pragmas, limits) {
            self.reported = (self.pragmas, limits);
            parameter_status(out, PRAGMAS, &self.pragmas.encode());
            let texts =
                limits.map(|limit| limit.map(|limit| limit.as_millis().to_string()).unwrap_or_default());
            parameter_status(out, TIMEOUTS, &texts.join(","));
        }
    }
}
