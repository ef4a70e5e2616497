//! The writes of a session in its turn.
//!
//! They run on a second connection, which has the deterministic functions of the applier's and can never commit.
//! Cursors of the first connection keep their snapshot meanwhile.

use std::cell::{Cell, OnceCell};

use bytes::BufMut;
use rusqlite::Connection;

use super::commands::literal;
use super::local::Shared;
use super::session::Session;
use super::writer::FORGET_CHANGES;
use super::{errors, local};
use crate::core::Moment;
use crate::sql::Tokens;
use crate::wire::{Message, frame};

/// The command `SEQUEL RESUME '<fence>' '<seed>' <isolation> ['<request name>']`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Resume {
    fence: i64,
    seed: u64,
    /// Whether the transaction must not see writes that follow its first read.
    is_repeatable: bool,
    request: Option<String>,
}

impl Resume {
    pub(super) fn of(tokens: &Tokens<'_>) -> Option<Self> {
        Some(Self {
            fence: literal(tokens.text(2)).parse().ok()?,
            seed: literal(tokens.text(3)).parse().ok()?,
            is_repeatable: tokens.is(4, "repeatable"),
            request: (tokens.len() > 5).then(|| literal(tokens.text(5))),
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

    /// Rolls back the writes of a turn, if there is one.
    pub(super) fn end_turn(&self) -> rusqlite::Result<()> {
        let writer = self.in_turn().filter(|writer| !writer.is_autocommit());
        self.is_in_turn.set(false);
        writer.map_or(Ok(()), |writer| writer.execute_batch("ROLLBACK"))
    }
}

fn conflict() -> Message {
    Message::error("40001", "could not serialize access due to concurrent update")
}

fn time(connection: &Connection) -> rusqlite::Result<i64> {
    connection.query_row("SELECT time FROM _sequel_log", [], |row| row.get(0))
}

impl Session<'_> {
    /// Permits writes, and returns the time of the transaction as a row.
    pub(super) fn resume(&mut self, resume: &Resume) -> Result<&'static str, Message> {
        let Shared { guard, present, .. } = &self.shared;
        guard.watch(false);
        let begun = self.begin_turn(resume);
        guard.watch(true);
        begun.map_err(|error| errors::message(&error))??;
        let time = present.lock().time;
        present.begin(Moment { position: 0, time, seed: resume.seed });
        self.is_writable = true;
        let text = time.to_string();
        frame(&mut self.out.buffer, b'D', |out| {
            out.put_i16(1);
            out.put_u32(u32::try_from(text.len()).unwrap_or_default());
            out.put_slice(text.as_bytes());
        });
        Ok("SELECT 1")
    }

    fn begin_turn(&self, resume: &Resume) -> rusqlite::Result<Result<(), Message>> {
        let connections = self.connections;
        if let Some(writer) = connections.in_turn() {
            // `ON CONFLICT ROLLBACK` ends the transaction.
            return Ok(if writer.is_autocommit() { Err(conflict()) } else { Ok(()) });
        }
        if resume.is_repeatable && time(&connections.reader)? != resume.fence {
            return Ok(Err(conflict()));
        }
        let writer = match connections.writer.get() {
            Some(writer) => writer,
            None => {
                let opened = local::open_writable(&self.path, &self.shared)?;
                connections.writer.get_or_init(|| opened)
            }
        };
        writer.execute_batch("BEGIN IMMEDIATE")?;
        let known = "SELECT EXISTS (SELECT 1 FROM _sequel_named WHERE name = ?)";
        let check = || {
            if time(writer)? != resume.fence {
                return Ok(Err(conflict()));
            }
            if writer.query_row(known, [&resume.request], |row| row.get(0))? {
                return Ok(Err(Message::error(
                    "42710",
                    "a write with this sequel.request was executed before",
                )));
            }
            FORGET_CHANGES.into_iter().try_for_each(|sql| writer.execute_batch(sql))?;
            (0..self.savepoints.len())
                .try_for_each(|at| writer.execute_batch(&format!("SAVEPOINT s{at}")))
                .map(Ok)
        };
        let checked = check();
        connections.is_in_turn.set(true);
        if !matches!(checked, Ok(Ok(()))) {
            connections.end_turn()?;
        }
        checked
    }
}
