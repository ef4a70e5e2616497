//! The transactions of a session. Outside of a turn they only read, but clients still expect each state.

use rusqlite::Connection;

use super::commands::Command;
use super::pragmas::DEFER_FOREIGN_KEYS;
use super::session::{Session, Stop};
use crate::sql::Control;
use crate::wire::Message;

impl Session<'_> {
    /// In an aborted transaction, every command fails except those that end it.
    pub(super) fn check_transaction(&self, command: &Command) -> Result<(), Message> {
        let ends = matches!(
            command,
            Command::Control(Control::Commit | Control::Rollback | Control::RollbackTo(_)) | Command::Empty
        );
        if self.transaction != b'E' || ends {
            return Ok(());
        }
        let message = "current transaction is aborted, commands ignored until end of transaction block";
        Err(Message::error("25P02", message))
    }

    /// Executes an internal command.
    fn own(&self, connection: &Connection, sql: &str) -> Result<(), Message> {
        self.unguarded(|| connection.execute_batch(sql))
    }

    pub(super) fn unguarded(&self, work: impl FnOnce() -> rusqlite::Result<()>) -> Result<(), Message> {
        Ok(self.shared.unguarded(work)?)
    }

    /// Applies a savepoint command to the writes of a turn. There, savepoints are named by their depth.
    fn in_turn(&self, verb: &str, depth: usize) -> Result<(), Message> {
        self.connections.in_turn().map_or(Ok(()), |writer| self.own(writer, &format!("{verb} s{depth}")))
    }

    /// Prepares or describes a statement. That may read the database, but only the client's own reads may fix the
    /// snapshot of its transaction.
    pub(super) fn without_snapshot(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let connections = self.connections;
        let is_fresh = self.transaction == b'T' && !connections.has_snapshot()?;
        let result = work(self);
        if is_fresh && connections.has_snapshot()? {
            self.own(&connections.reader, "COMMIT; BEGIN")?;
            self.unguarded(|| self.pragmas.apply(&connections.reader))?;
        }
        result
    }

    /// Executes a control statement, and returns its tag.
    pub(super) fn control(&mut self, control: &Control) -> Result<&'static str, Message> {
        // Only the front end knows whether it has ended the transaction of a `ROLLBACK` itself.
        if let Some(error) = control.error(self.transaction != b'I').filter(|_| *control != Control::Rollback)
        {
            return Err(error);
        }
        match control {
            Control::Begin => {
                self.own(&self.connections.reader, "BEGIN")?;
                self.shared.settings().save();
                self.transaction = b'T';
                Ok("BEGIN")
            }
            Control::BeginImmediate => {
                Err(Message::error("25006", "this session cannot take the write lock"))
            }
            Control::Commit => self.end(true),
            Control::Rollback => self.end(false),
            Control::Pragma(name, is_on) => self.set_pragma(name, *is_on).map(|()| "PRAGMA"),
            _ => self.savepoint(control),
        }
    }

    fn end(&mut self, commit: bool) -> Result<&'static str, Message> {
        let committed = commit && self.transaction != b'E';
        if self.transaction == b'I' {
            self.warn("25P01", "there is no transaction in progress");
        } else {
            self.portals.clear();
            self.savepoints.clear();
            self.is_writable = false;
            // Only the applier commits, so both are the same for SQLite.
            self.unguarded(|| self.connections.end_turn())?;
            self.own(&self.connections.reader, "ROLLBACK")?;
            self.shared.settings().end(committed);
            (self.pragmas, self.has_ignored_pragma) = (self.pragmas.with(DEFER_FOREIGN_KEYS, false), false);
            self.transaction = b'I';
        }
        Ok(if committed { "COMMIT" } else { "ROLLBACK" })
    }

    fn savepoint(&mut self, control: &Control) -> Result<&'static str, Message> {
        if self.transaction == b'I' {
            return Err(Message::error("25P01", "savepoints can only be used in transaction blocks"));
        }
        let find = |name: &String| {
            let message = || Message::error("3B001", format!("savepoint \"{name}\" does not exist"));
            self.savepoints.iter().rposition(|(known, _)| known == name).ok_or_else(message)
        };
        Ok(match control {
            Control::Release(name) => {
                let at = find(name)?;
                self.in_turn("RELEASE", at)?;
                self.savepoints.truncate(at);
                self.shared.settings().release(at);
                "RELEASE"
            }
            Control::RollbackTo(name) => {
                let at = find(name)?;
                self.in_turn("ROLLBACK TO", at)?;
                self.savepoints.truncate(at + 1);
                if let Some(writer) = self.connections.in_turn() {
                    self.unguarded(|| {
                        self.shared.capture.lock().roll_back_to(writer, self.savepoints[at].1)
                    })?;
                }
                self.shared.settings().roll_back_to(at);
                // The counters may refer to writes that the other servers never execute.
                self.unguarded(|| self.forget_changes())?;
                self.transaction = b'T';
                "ROLLBACK"
            }
            Control::Savepoint(name) => {
                self.in_turn("SAVEPOINT", self.savepoints.len())?;
                let mark = self.connections.in_turn().map(|_| self.shared.capture.lock().mark());
                self.savepoints.push((name.clone(), mark.unwrap_or_default()));
                self.shared.settings().save();
                "SAVEPOINT"
            }
            _ => "",
        })
    }
}
