//! The writes of a session in its turn.
//!
//! They run on a second connection, which never commits: the applier applies their changes. Cursors of the first
//! connection keep their snapshot meanwhile.

use std::cell::{Cell, OnceCell};
use std::sync::atomic::Ordering;

use bytes::BufMut;
use rusqlite::{Connection, TransactionState};

use super::checks::Usage;
use super::commands::literal;
use super::local;
use super::local::Shared;
use super::portal::Portal;
use super::session::Session;
use super::tags::Tag;
use super::writer::FORGET_CHANGES;
use crate::sql::Tokens;
use crate::wire::{Message, frame};

/// The command `SEQUEL RESUME '<fence>' '<for older servers>' ['<request name>']`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Resume {
    fence: i64,
    for_older_servers: bool,
    request: Option<String>,
}

impl Resume {
    pub(super) fn of(tokens: &Tokens<'_>) -> Option<Self> {
        Some(Self {
            fence: literal(tokens.text(2)).parse().ok()?,
            for_older_servers: literal(tokens.text(3)).parse().ok()?,
            request: (tokens.len() > 4).then(|| literal(tokens.text(4))),
        })
    }
}

/// The connections of a session.
pub(super) struct Connections {
    pub(super) reader: Connection,
    writer: OnceCell<Connection>,
    is_in_turn: Cell<bool>,
}

impl Connections {
    pub(super) const fn new(reader: Connection) -> Self {
        Self { reader, writer: OnceCell::new(), is_in_turn: Cell::new(false) }
    }

    /// The writable connection, during a turn.
    pub(super) fn in_turn(&self) -> Option<&Connection> {
        self.writer.get().filter(|_| self.is_in_turn.get())
    }

    /// The connection on which new statements run.
    pub(super) fn active(&self) -> &Connection {
        self.in_turn().unwrap_or(&self.reader)
    }

    /// Whether the transaction has read the database before its turn.
    pub(super) fn has_snapshot(&self) -> Result<bool, Message> {
        Ok(self.reader.transaction_state(Some("main"))? != TransactionState::None)
    }

    /// Rolls back the writes of a turn, if there is one.
    pub(super) fn end_turn(&self) -> rusqlite::Result<()> {
        let writer = self.in_turn().filter(|writer| !writer.is_autocommit());
        self.is_in_turn.set(false);
        writer.map_or(Ok(()), |writer| writer.execute_batch("ROLLBACK"))
    }
}

fn conflict() -> Message {
    Message::error("40001", "could not serialize access due to concurrent update")
        .hint("Retry the transaction, or begin it with BEGIN IMMEDIATE.")
}

fn time(connection: &Connection) -> rusqlite::Result<i64> {
    connection.query_row("SELECT time FROM _sequel_log", [], |row| row.get(0))
}

/// The data version. Unlike the time, it stays the same after a failed write, a rollback or a comparison.
fn version(connection: &Connection) -> rusqlite::Result<i64> {
    connection.query_row("SELECT rowid FROM _sequel_log", [], |row| row.get(0))
}

impl Session<'_> {
    /// Permits writes.
    pub(super) fn resume(&mut self, resume: &Resume) -> Result<&'static str, Message> {
        self.shared.unguarded(|| self.begin_turn(resume))?;
        self.is_writable = true;
        Ok("SET")
    }

    /// Returns the changes of the turn as a row, and ends it.
    pub(super) fn collect(&mut self) -> Result<&'static str, Message> {
        let writer = self.connections.in_turn().ok_or_else(conflict)?;
        let Shared { capture, present, .. } = &self.shared;
        let time = present.lock().time;
        let changes = self.shared.unguarded(|| {
            let changes = capture.lock().collect(writer, &self.connections.reader, time, self.pragmas)?;
            // Only a commit checks the deferred constraints. The hook then turns it into a rollback.
            self.shared.has_reached_commit.store(false, Ordering::Relaxed);
            match writer.execute_batch("COMMIT") {
                Err(error) if !self.shared.has_reached_commit.load(Ordering::Relaxed) => Err(Message {
                    detail: Some("The transaction is rolled back.".to_owned()),
                    ..error.into()
                }),
                _ => Ok(changes),
            }
        })?;
        let bytes = postcard::to_allocvec(&changes).unwrap_or_default();
        frame(&mut self.out.buffer, b'D', |out| {
            out.put_i16(1);
            out.put_u32(u32::try_from(bytes.len()).unwrap_or_default());
            out.put_slice(&bytes);
        });
        Ok("SELECT 1")
    }

    /// Notes a write that has succeeded, with this tag, if the other servers execute it too.
    pub(super) fn note_write(&self, portal: &mut Portal<'_>, tag: &str) -> Result<(), Message> {
        let (Some(writer), Some((statement, seed))) = (self.connections.in_turn(), portal.repeated.take())
        else {
            return Ok(());
        };
        let mut capture = self.shared.capture.lock();
        if capture.is_for_older_servers() {
            capture.push(statement, tag, seed, self.pragmas);
            return Ok(());
        }
        Ok(self.shared.unguarded(|| capture.after_definition(writer, &statement.sql, self.pragmas))?)
    }

    /// Checks a statement that has succeeded, if it is a write.
    pub(super) fn check_write(&self, tag: &Tag, usage: &Usage) -> Result<(), Message> {
        let Some(writer) = self.connections.in_turn().filter(|_| self.is_writable) else { return Ok(()) };
        let checks = &self.shared.checks;
        // A driver of PostgreSQL begins a transaction before a pragma, where a driver of SQLite would not.
        if self.has_ignored_pragma
            && tag.verb() == "DROP TABLE"
            && checks.total_changes(writer) > writer.changes()
        {
            let message = "DROP TABLE would change the rows that refer to the table, because PRAGMA foreign_keys \
                has no effect within a transaction";
            return Err(
                Message::error("25001", message).hint("Send the pragma with autocommit, before BEGIN.")
            );
        }
        checks.after(writer, tag, usage)
    }

    /// Resets `last_insert_rowid()` and `changes()` in a turn.
    pub(super) fn forget_changes(&self) -> rusqlite::Result<()> {
        let Some(writer) = self.connections.in_turn() else { return Ok(()) };
        self.shared.checks.reset();
        FORGET_CHANGES.into_iter().try_for_each(|sql| writer.execute_batch(sql))
    }

    fn begin_turn(&self, resume: &Resume) -> Result<(), Message> {
        let connections = self.connections;
        if let Some(writer) = connections.in_turn() {
            // `ON CONFLICT ROLLBACK` ends the transaction.
            return if writer.is_autocommit() { Err(conflict()) } else { Ok(()) };
        }
        let writer = match connections.writer.get() {
            Some(writer) => writer,
            None => {
                let opened = local::open_writable(&self.path, &self.shared)?;
                connections.writer.get_or_init(|| opened)
            }
        };
        // Only the temporary triggers are committed.
        self.shared.may_commit.store(true, Ordering::Relaxed);
        let begun = self.shared.capture.lock().begin(writer, resume.for_older_servers);
        self.shared.may_commit.store(false, Ordering::Relaxed);
        begun?;
        writer.execute_batch("BEGIN IMMEDIATE")?;
        connections.is_in_turn.set(true);
        let prepared = self.prepare_writer(writer, resume);
        if prepared.is_err() {
            connections.end_turn()?;
        }
        prepared
    }

    /// Continues the transaction on the writable connection, unless it has missed a write.
    fn prepare_writer(&self, writer: &Connection, resume: &Resume) -> Result<(), Message> {
        let is_stale =
            self.connections.has_snapshot()? && version(&self.connections.reader)? != version(writer)?;
        if is_stale || time(writer)? != resume.fence {
            return Err(conflict());
        }
        if writer.prepare("SELECT 1 FROM _sequel_named WHERE name = ?")?.exists([&resume.request])? {
            return Err(Message::error("42710", "a write with this sequel.request was executed before"));
        }
        self.pragmas.apply(writer)?;
        self.forget_changes()?;
        Ok((0..self.savepoints.len()).try_for_each(|at| writer.execute_batch(&format!("SAVEPOINT s{at}")))?)
    }
}
