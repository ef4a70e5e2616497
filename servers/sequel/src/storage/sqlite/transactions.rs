//! The transactions of a session. Outside of a turn they only read, but clients still expect each state.

use rusqlite::Connection;

use super::commands::Command;
use super::session::Session;
use crate::wire::Message;

impl Session<'_> {
    /// In an aborted transaction, every command fails except those that end it.
    pub(super) fn check_transaction(&self, command: &Command) -> Result<(), Message> {
        let ends =
            matches!(command, Command::Commit | Command::Rollback | Command::RollbackTo(_) | Command::Empty);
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

    fn unguarded(&self, work: impl FnOnce() -> rusqlite::Result<()>) -> Result<(), Message> {
        self.shared.guard.watch(false);
        let done = work().map_err(|error| super::errors::message(&error));
        self.shared.guard.watch(true);
        done
    }

    /// Applies a savepoint command to the writes of a turn. There, savepoints are named by their depth.
    fn in_turn(&self, verb: &str, depth: usize) -> Result<(), Message> {
        self.connections.in_turn().map_or(Ok(()), |writer| self.own(writer, &format!("{verb} s{depth}")))
    }

    fn notice(&mut self, code: &str, message: &str) {
        Message { severity: "WARNING", ..Message::error(code, message) }.put(&mut self.out.buffer);
    }

    pub(super) fn begin(&mut self) -> Result<&'static str, Message> {
        if self.transaction == b'I' {
            self.own(&self.connections.reader, "BEGIN")?;
            self.shared.settings().begin();
            self.transaction = b'T';
        } else {
            self.notice("25001", "there is already a transaction in progress");
        }
        Ok("BEGIN")
    }

    pub(super) fn end(&mut self, commit: bool) -> Result<&'static str, Message> {
        let committed = commit && self.transaction != b'E';
        if self.transaction == b'I' {
            self.notice("25P01", "there is no transaction in progress");
        } else {
            self.portals.clear();
            self.savepoints.clear();
            self.is_writable = false;
            // Only the applier commits, so both are the same for SQLite.
            self.unguarded(|| self.connections.end_turn())?;
            self.own(&self.connections.reader, "ROLLBACK")?;
            self.shared.settings().end(committed);
            self.transaction = b'I';
        }
        Ok(if committed { "COMMIT" } else { "ROLLBACK" })
    }

    pub(super) fn savepoint(&mut self, command: &Command) -> Result<&'static str, Message> {
        if self.transaction == b'I' {
            return Err(Message::error("25P01", "savepoints can only be used in transaction blocks"));
        }
        let find = |name: &String| {
            let message = || Message::error("3B001", format!("savepoint \"{name}\" does not exist"));
            self.savepoints.iter().rposition(|known| known == name).ok_or_else(message)
        };
        Ok(match command {
            Command::Release(name) => {
                let at = find(name)?;
                self.in_turn("RELEASE", at)?;
                self.savepoints.truncate(at);
                "RELEASE"
            }
            Command::RollbackTo(name) => {
                let at = find(name)?;
                self.in_turn("ROLLBACK TO", at)?;
                self.savepoints.truncate(at + 1);
                self.transaction = b'T';
                "ROLLBACK"
            }
            Command::Savepoint(name) => {
                self.in_turn("SAVEPOINT", self.savepoints.len())?;
                self.savepoints.push(name.clone());
                "SAVEPOINT"
            }
            _ => "",
        })
    }
}
