//! Statements that a client has prepared, and those that are being executed.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use bytes::BytesMut;
use rusqlite::types::Value;
use rusqlite::{Connection, Statement};

use super::changes::is_definition;
use super::checks::Usage;
use super::commands::Command;
use super::local::Shared;
use super::parameters::Parameters;
use super::rows::{Columns, Known, MAX_RESULT_BYTES, size, values};
use super::session::{Output, Stop};
use super::tags::Tag;
use super::turns::Connections;
use super::types::PgType;
use crate::core::Moment;
use crate::sql;
use crate::wire::Message;

/// The number of rows that are sampled to infer the types of undeclared columns.
const LOOKAHEAD_ROWS: usize = 100;

/// The limit on the bytes of the sampled rows.
const AHEAD_BYTES: usize = 1 << 20;

/// The budget of a trial run that infers column types, in thousands of SQLite instructions.
const TRIAL_BUDGET: i64 = 1_000;

/// A statement that a client has prepared.
pub(super) struct Prepared<'c> {
    pub(super) command: Command,
    /// The types that the client has named.
    named: Vec<u32>,
    parameters: Parameters,
    known: Known,
    pub(super) usage: RefCell<Usage>,
    /// The columns, once they were described to the client. They never change afterwards.
    columns: OnceCell<Columns>,
    /// The statement and its connection, unless a portal has it.
    idle: RefCell<Option<(Statement<'c>, &'c Connection)>>,
    connections: &'c Connections,
}

impl<'c> Prepared<'c> {
    /// Prepares a statement.
    ///
    /// # Errors
    /// SQLite does not understand it.
    pub(super) fn new(
        connections: &'c Connections,
        shared: &Shared,
        command: Command,
        named: &[u32],
    ) -> Result<Self, Message> {
        let mut prepared = Self {
            command,
            named: named.to_vec(),
            parameters: Parameters::default(),
            known: Known::default(),
            usage: RefCell::default(),
            columns: OnceCell::new(),
            idle: RefCell::new(None),
            connections,
        };
        let connection = connections.active();
        if let (Some(statement), Some(sql)) = (prepared.take(shared)?, prepared.sql()) {
            prepared.parameters = Parameters::of(connection, &statement, sql, named)?;
            prepared.idle = RefCell::new(Some((statement, connection)));
        }
        Ok(prepared)
    }

    /// Takes the statement for one use. `None` if SQLite does not execute the command.
    fn take(&self, shared: &Shared) -> Result<Option<Statement<'c>>, Message> {
        let Some(sql) = self.sql() else { return Ok(None) };
        let connection = self.connections.active();
        if let Some((idle, _)) = self.idle.take().filter(|(_, own)| std::ptr::eq(*own, connection)) {
            return Ok(Some(idle));
        }
        let (statement, usage) =
            shared.guard.prepare(connection, sql).map_err(|error| explain(shared, sql, &error))?;
        self.usage.replace(usage);
        Ok(Some(statement))
    }

    /// Whether the other servers execute it too. If it is a definition, the rows so far are collected.
    fn is_repeated(&self, shared: &Shared, writes: bool) -> Result<bool, Message> {
        let (Some(writer), Some(sql), true) = (self.connections.in_turn(), self.sql(), writes) else {
            return Ok(false);
        };
        let mut capture = shared.capture.lock();
        if capture.is_for_older_servers() || !is_definition(sql) {
            return Ok(capture.is_for_older_servers());
        }
        let usage = self.usage.borrow().clone();
        shared
            .unguarded(|| capture.before_definition(writer, &self.connections.reader, usage.altered(sql)))?;
        Ok(true)
    }

    /// The text that SQLite executes.
    fn sql(&self) -> Option<&str> {
        match &self.command {
            Command::Query { sql, .. } | Command::Declare { sql, .. } => Some(sql),
            _ => None,
        }
    }

    /// The columns of its statement, with types that all of these rows fit.
    fn columns(&self, statement: &Statement<'_>, rows: &[Vec<Value>]) -> Columns {
        Columns::of(statement, self.known(statement), Some(rows))
    }

    fn known(&self, statement: &Statement<'_>) -> Vec<Option<PgType>> {
        self.known.of(self.connections.active(), statement, self.sql().unwrap_or_default())
    }

    /// Answers `Describe`: the types of parameters, and the columns.
    pub(super) fn describe(&self, shared: &Shared, out: &mut BytesMut) -> Result<(), Message> {
        let mut statement = self.take(shared)?;
        crate::wire::parameter_description(out, &self.parameters.oids());
        let columns = self.columns.get_or_init(|| {
            statement.as_mut().map_or_else(Columns::default, |statement| self.trial_run(statement, shared))
        });
        columns.describe(out, &[]);
        *self.idle.borrow_mut() = statement.map(|statement| (statement, self.connections.active()));
        Ok(())
    }

    /// The columns of a statement that has no values yet. Those without a known type have that of their first
    /// row, if it is found soon.
    fn trial_run(&self, statement: &mut Statement<'_>, shared: &Shared) -> Columns {
        let is_known = self.known(statement).iter().all(Option::is_some);
        if is_known || !statement.readonly() {
            return self.columns(statement, &[]);
        }
        statement.clear_bindings();
        shared.effort.store(TRIAL_BUDGET, Ordering::Relaxed);
        let mut rows = statement.raw_query();
        let first = rows.next().ok().flatten().map(values);
        drop(rows);
        shared.effort.store(i64::MAX, Ordering::Relaxed);
        self.columns(statement, first.as_slice())
    }
}

/// An error for the client, with a hint for queries of PostgreSQL's catalogs.
fn explain(shared: &Shared, sql: &str, error: &rusqlite::Error) -> Message {
    let message = shared.guard.explain(error);
    if message.hint.is_none() && (sql.contains("pg_catalog") || sql.contains("information_schema")) {
        return message
            .hint("SQLite has no pg_catalog. SELECT name, sql FROM sqlite_schema lists the tables.");
    }
    message
}

/// A bound statement, and its execution state.
pub(super) struct Portal<'c> {
    pub(super) prepared: Rc<Prepared<'c>>,
    statement: Option<Statement<'c>>,
    connection: &'c Connection,
    /// The number of rows that the connection had changed before.
    changed_before: u64,
    columns: Option<Columns>,
    /// The formats of the columns.
    pub(super) formats: Vec<i16>,
    /// Sampled rows that are not sent yet.
    ahead: VecDeque<Vec<Value>>,
    ended: Cell<bool>,
    /// The statement and its seed, if the other servers execute it too.
    pub(super) repeated: Option<(sql::Statement, u64)>,
}

impl<'c> Portal<'c> {
    /// Binds values to a statement.
    ///
    /// # Errors
    ///
    /// They are invalid, or the statement would write although the session may not.
    pub(super) fn bind<V: AsRef<[u8]>>(
        prepared: Rc<Prepared<'c>>,
        shared: &Shared,
        may_write: bool,
        formats: &[i16],
        given: &[Option<V>],
        results: Vec<i16>,
    ) -> Result<Self, Message> {
        let (mut statement, mut repeated) = (prepared.take(shared)?, None);
        if let Some(statement) = &mut statement {
            // PostgreSQL reports this at the same point.
            if !may_write && !reads(statement) {
                let tag = Tag::of(prepared.sql().unwrap_or_default());
                let message = format!("cannot execute {} in a read-only transaction", tag.verb());
                return Err(Message::error("25006", message));
            }
            prepared.parameters.bind(statement, formats, given)?;
            if may_write && prepared.is_repeated(shared, !reads(statement))? {
                let values =
                    given.iter().map(|value| value.as_ref().map(|value| value.as_ref().to_vec())).collect();
                let (sql, types) = (prepared.sql().unwrap_or_default().to_owned(), prepared.named.clone());
                let (own, seed) = (
                    sql::Statement {
                        sql,
                        types,
                        formats: formats.to_vec(),
                        values,
                        ..sql::Statement::default()
                    },
                    rand::random(),
                );
                if shared.capture.lock().is_for_older_servers() {
                    let time = shared.present.lock().time;
                    shared.present.begin(Moment { position: 0, time, seed });
                }
                repeated = Some((own, seed));
            }
            if let Some(writer) = prepared.connections.in_turn() {
                shared.checks.before(writer, prepared.sql().unwrap_or_default(), &prepared.usage.borrow())?;
            }
        }
        let connection = prepared.connections.active();
        Ok(Self {
            connection,
            changed_before: connection.total_changes(),
            columns: prepared.columns.get().cloned(),
            prepared,
            statement,
            formats: results,
            ahead: VecDeque::new(),
            ended: Cell::new(false),
            repeated,
        })
    }

    /// The number of rows that it has changed, right after its execution.
    pub(super) fn changes(&self) -> u64 {
        if self.connection.total_changes() > self.changed_before { self.connection.changes() } else { 0 }
    }

    /// Answers `Describe`.
    pub(super) fn describe(&mut self, shared: &Shared, out: &mut BytesMut) -> Result<(), Message> {
        self.choose_columns(shared)?;
        self.columns.get_or_insert_default().describe(out, &self.formats);
        Ok(())
    }

    /// Chooses the types of columns by the first rows, unless the client knows them already.
    fn choose_columns(&mut self, shared: &Shared) -> Result<(), Message> {
        let Some(statement) = self.statement.as_mut().filter(|_| self.columns.is_none()) else {
            return Ok(());
        };
        let explain = |error| shared.guard.explain(&error);
        // A write cannot be executed again if a later row does not fit.
        let (max_rows, max_bytes) =
            if reads(statement) { (LOOKAHEAD_ROWS, AHEAD_BYTES) } else { (usize::MAX, MAX_RESULT_BYTES) };
        let mut bytes = 0;
        let mut rows = statement.raw_query();
        while self.ahead.len() < max_rows && bytes < max_bytes {
            let Some(row) = rows.next().map_err(explain)? else {
                self.ended.set(true);
                break;
            };
            let row = values(row);
            bytes += row.iter().map(size).sum::<usize>();
            self.ahead.push_back(row);
        }
        // Dropping the rows would reset the statement.
        std::mem::forget(rows);
        self.columns = Some(self.prepared.columns(statement, self.ahead.make_contiguous()));
        Ok(())
    }

    /// Sends up to `limit` rows, or all if it is 0. Returns their number, and whether there may be more.
    ///
    /// # Errors
    ///
    /// The statement fails, or the client has disconnected.
    pub(super) fn send(
        &mut self,
        shared: &Shared,
        limit: u64,
        out: &mut Output,
    ) -> Result<(u64, bool), Stop> {
        let Some(statement) = &mut self.statement else { return Ok((0, false)) };
        let columns =
            self.columns.get_or_insert_with(|| Columns::of(statement, self.prepared.known(statement), None));
        let (mut left, mut count) = (if limit == 0 { u64::MAX } else { limit }, 0);
        while left > 0
            && let Some(row) = self.ahead.pop_front()
        {
            columns.put(&mut out.buffer, &self.formats, row.iter().map(Into::into))?;
            out.flush_if_full()?;
            (left, count) = (left - 1, count + 1);
        }
        let mut rows = statement.raw_query();
        while left > 0 && !self.ended.get() {
            let Some(row) = rows.next().map_err(|error| shared.guard.explain(&error))? else {
                self.ended.set(true);
                break;
            };
            if row.as_ref().column_count() != columns.len() {
                return Err(Message::error("0A000", "cached plan must not change result type").into());
            }
            let values = (0..columns.len()).map(|index| row.get_ref_unwrap(index));
            columns.put(&mut out.buffer, &self.formats, values)?;
            out.flush_if_full()?;
            (left, count) = (left - 1, count + 1);
        }
        if left == 0 {
            // Dropping the rows would reset the statement.
            std::mem::forget(rows);
        }
        Ok((count, left == 0))
    }
}

/// Whether a statement changes nothing. `EXPLAIN` does not execute what it explains.
fn reads(statement: &Statement<'_>) -> bool {
    statement.readonly() || statement.is_explain() != 0
}

impl Drop for Portal<'_> {
    fn drop(&mut self) {
        if let Some(mut statement) = self.statement.take() {
            // This resets it, so that it holds no snapshot.
            drop(statement.raw_query());
            *self.prepared.idle.borrow_mut() = Some((statement, self.connection));
        }
    }
}
