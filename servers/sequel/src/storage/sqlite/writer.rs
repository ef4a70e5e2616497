//! Executes requests on the one connection that writes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rusqlite::{Connection, OptionalExtension as _, Params, Statement, params};

use super::casts;
use super::checks::{Checks, Usage};
use super::deferred::{self, CommitGuard};
use super::functions::RequestContext;
use super::guard::{Guard, check_pragma};
use super::parameters::Parameters;
use super::pragmas::Pragmas;
use super::rows::{Columns, Known, MAX_RESULT_BYTES, values};
use super::tags::Tag;
use crate::core::request::{Request, Work};
use crate::core::turn::Context;
use crate::core::{
    ANYWHERE, DEDUPLICATION_WINDOW, Done, Failure, Moment, Named, Outcome, Progress, Reply, Step,
};
use crate::sql;
use crate::storage::{recall, remember};
use crate::wire::{Message, command_complete, empty};

/// Creates the table of [`FORGET_CHANGES`].
pub(super) const CREATE_SCRATCH: &str =
    "PRAGMA temp_store = MEMORY; CREATE TEMP TABLE _sequel_none (id INTEGER PRIMARY KEY)";

/// The statements after which `last_insert_rowid()` and `changes()` are 0.
pub(super) const FORGET_CHANGES: [&str; 2] = [
    "INSERT OR REPLACE INTO temp._sequel_none VALUES (0)",
    "UPDATE temp._sequel_none SET id = 0 WHERE id = 1",
];

/// The capacity of the statement cache.
const MAX_PREPARED: usize = 256;

/// How long another program may lock the database before that counts as a fault.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);

/// This statement sets a request's savepoint.
const SAVEPOINT: &str = "SAVEPOINT _sequel_request";
const RELEASE: &str = "RELEASE _sequel_request";
const UNDO: &str = "ROLLBACK TO _sequel_request";

pub(super) struct Writer<'c> {
    connection: &'c Connection,
    guard: Guard,
    present: RequestContext,
    checks: Checks,
    /// The pragmas of the last statement; `None` if they could not be set.
    pragmas: Option<Pragmas>,
    commit_guard: CommitGuard<'c>,
    /// The cached internal and client statements.
    own: HashMap<&'static str, Statement<'c>>,
    prepared: HashMap<String, Prepared<'c>>,
    /// Whether commits wait for the disk.
    durable: Option<bool>,
    /// Whether there are constraints that only a commit checks.
    deferred: bool,
    /// Whether the transaction has changed the schema.
    redefined: bool,
    /// The requests that the transaction has executed so far.
    done: Vec<(Arc<Request>, Moment)>,
}

/// A cached client statement.
struct Prepared<'c> {
    /// The text translated for SQLite.
    sql: String,
    statement: Statement<'c>,
    /// The types that the client specified, and the resolved parameters.
    named: Vec<u32>,
    parameters: Parameters,
    known: Known,
    tag: Tag,
    usage: Usage,
}

impl<'c> Writer<'c> {
    pub(super) fn new(
        connection: &'c Connection,
        commit_guard: CommitGuard<'c>,
        guard: Guard,
        present: RequestContext,
        checks: Checks,
    ) -> rusqlite::Result<Self> {
        Ok(Self {
            connection,
            guard,
            present,
            checks,
            pragmas: None,
            commit_guard,
            own: HashMap::new(),
            prepared: HashMap::new(),
            durable: None,
            deferred: deferred::exist(connection)?,
            redefined: false,
            done: Vec::new(),
        })
    }

    /// Executes steps up to the first that fails.
    pub(super) fn run(&mut self, steps: Vec<Step>) -> Outcome {
        let (mut results, count) = (Vec::new(), steps.len());
        for (index, step) in steps.into_iter().enumerate() {
            match self.step(step) {
                Ok(done) => results.extend(done),
                Err(failure) => return Outcome { steps: index, results, failure: Some(failure) },
            }
        }
        Outcome { steps: count, results, failure: None }
    }

    fn step(&mut self, step: Step) -> Result<Option<Done>, Failure> {
        let done = match step {
            Step::Begin { durable, .. } => self.begin(durable),
            // SQLite's counters are transactional.
            Step::SetBack(_) => Ok(()),
            Step::Recall { name, since } => {
                return self
                    .recall(&name, since)
                    .map(|known| Some(Done::Recalled(known)))
                    .map_err(|error| self.fail(&error));
            }
            Step::Execute { request, moment, wanted } => {
                return self.execute(request, moment, wanted).map(|reply| Some(Done::Executed(reply)));
            }
            Step::Undo => self.undo(),
            Step::Finish { previous, progress, named } => match self.finish(previous, &progress, &named) {
                Ok(false) => return Err(Failure::Misplaced),
                done => done.map(drop),
            },
            Step::Commit => {
                self.commit_guard.release();
                self.own("COMMIT", []).map(drop)
            }
            Step::Rollback if self.connection.is_autocommit() => Ok(()),
            Step::Rollback => self.own("ROLLBACK", []).map(drop),
        };
        done.map(|()| None).map_err(|error| self.fail(&error))
    }

    fn fail(&self, error: &rusqlite::Error) -> Failure {
        failure(Vec::new(), self.guard.explain(error))
    }

    /// Executes an internal statement.
    fn own(&mut self, sql: &'static str, values: impl Params) -> rusqlite::Result<usize> {
        if !self.own.contains_key(sql) {
            self.own.insert(sql, self.connection.prepare(sql)?);
        }
        self.own.get_mut(sql).expect("it is there now").execute(values)
    }

    fn begin(&mut self, durable: bool) -> rusqlite::Result<()> {
        if self.durable != Some(durable) {
            self.connection.pragma_update(None, "synchronous", if durable { "FULL" } else { "NORMAL" })?;
            self.durable = Some(durable);
        }
        self.done.clear();
        self.checks.begin();
        // The last transaction may have been rolled back.
        self.refresh_schema()?;
        self.redefined = false;
        self.open()
    }

    fn open(&mut self) -> rusqlite::Result<()> {
        // An uncommitted transaction may still hold the commit guard.
        self.commit_guard.release();
        self.commit_guard.hold()?;
        self.connection.busy_timeout(BUSY_TIMEOUT)?;
        self.own("BEGIN IMMEDIATE", []).map(drop)
    }

    fn recall(&self, name: &str, since: u64) -> rusqlite::Result<Option<Reply>> {
        let known: Option<Vec<u8>> = self
            .connection
            .query_row(
                "SELECT reply FROM _sequel_named WHERE name = ? AND position >= ?",
                params![name, since.cast_signed()],
                |row| row.get(0),
            )
            .optional()?;
        Ok(known.and_then(|bytes| recall(&bytes)))
    }

    fn execute(&mut self, request: Arc<Request>, moment: Moment, wanted: bool) -> Result<Reply, Failure> {
        let keep = wanted || request.name.is_some();
        let mut frames = Vec::with_capacity(request.statements().len());
        let result = self.perform(&request, moment, keep, &mut frames);
        self.guard.watch(false);
        match result {
            Ok(()) => {
                self.done.push((request, moment));
                Ok(Reply { failed: false, frames })
            }
            Err(message) => {
                if self.connection.is_autocommit() && crate::core::errors::is_result(&message.code) {
                    self.repeat().map_err(|message| failure(Vec::new(), message))?;
                }
                // A deferred violation is the last statement's error, as at SQLite's own autocommit.
                frames.truncate(request.statements().len().saturating_sub(1));
                Err(failure(frames, message))
            }
        }
    }

    /// Re-executes the requests that a later one has rolled back: `ON CONFLICT ROLLBACK` and
    /// `RAISE(ROLLBACK)` abort the whole transaction, not only their request.
    fn repeat(&mut self) -> Result<(), Message> {
        let explain = |error| super::errors::message(&error);
        self.open().map_err(explain)?;
        for (request, moment) in std::mem::take(&mut self.done) {
            let result = self.perform(&request, moment, false, &mut Vec::new());
            self.guard.watch(false);
            result?;
            self.done.push((request, moment));
        }
        self.own(SAVEPOINT, []).map(drop).map_err(explain)
    }

    /// Executes a request within a savepoint. If it fails, the savepoint stays. `frames` gets the results.
    fn perform(
        &mut self,
        request: &Request,
        moment: Moment,
        keep: bool,
        frames: &mut Vec<Bytes>,
    ) -> Result<(), Message> {
        self.own(SAVEPOINT, [])?;
        self.forget_changes()?;
        self.set_pragmas(&request.settings)?;
        let script = if let Work::Script(script) = &request.work { Some(script) } else { None };
        let context = |at: usize| script.and_then(|script| script.contexts.get(&at));
        let moment = Moment { time: script.map_or(moment.time, |script| script.time), ..moment };
        self.present.begin(moment);
        let before = self.connection.total_changes();
        // Violations outlast the table that has deferred them.
        let mut may_defer = self.deferred;
        for (at, statement) in request.statements().iter().enumerate() {
            self.enter(context(at), moment)?;
            let changes = self.connection.total_changes() - before;
            self.present.lock().changes = changes.cast_signed();
            frames.push(self.statement(statement, keep, request.has_sqlite_checks())?);
            self.guard.watch(false);
            may_defer |= self.deferred;
        }
        self.enter(context(frames.len()), moment)?;
        if may_defer || request.has_pragmas() {
            self.connection.busy_timeout(Duration::ZERO)?;
            deferred::check(self.own("COMMIT", [])).map_err(|error| Message {
                detail: Some("The transaction is rolled back.".to_owned()),
                ..error.into()
            })?;
        }
        self.own(RELEASE, [])?;
        Ok(())
    }

    /// Takes over the session state that a script has recorded at this point, if any.
    fn enter(&mut self, context: Option<&Context>, moment: Moment) -> rusqlite::Result<()> {
        let Some(Context { seed, settings }) = context else { return Ok(()) };
        self.present.begin(Moment { seed: *seed, ..moment });
        settings.as_ref().map_or(Ok(()), |settings| self.set_pragmas(settings))
    }

    fn set_pragmas(&mut self, settings: &[(String, String)]) -> rusqlite::Result<()> {
        let pragmas = Pragmas::of(settings);
        // SQLite itself resets `defer_foreign_keys` when a transaction ends.
        if self.pragmas.take() != Some(pragmas) || pragmas.defers_foreign_keys() {
            // The pragmas decide which tables and triggers a statement reaches.
            self.prepared.clear();
            pragmas.apply(self.connection)?;
        }
        self.pragmas = Some(pragmas);
        Ok(())
    }

    /// Resets `last_insert_rowid()` and `changes()` to 0, as on a new connection, which other servers may
    /// have.
    fn forget_changes(&mut self) -> rusqlite::Result<()> {
        self.checks.reset();
        FORGET_CHANGES.into_iter().try_for_each(|sql| self.own(sql, []).map(drop))
    }

    /// Executes a statement of a client.
    fn statement(
        &mut self,
        statement: &sql::Statement,
        keep: bool,
        is_checked: bool,
    ) -> Result<Bytes, Message> {
        self.guard.watch(true);
        let mut out = BytesMut::new();
        let Some(mut prepared) = self.prepare(statement)? else {
            empty(&mut out, b'I');
            return Ok(out.freeze());
        };
        prepared.parameters.bind(&mut prepared.statement, &statement.formats, &statement.values)?;
        let changed = self.connection.total_changes();
        let (kept, rows) = if is_checked {
            self.checked_rows(&mut prepared, keep)?
        } else {
            rows(&mut prepared.statement, keep).map_err(|error| self.guard.explain(&error))?
        };
        let is_change = self.connection.total_changes() > changed;
        let changes = if is_change { self.connection.changes() } else { 0 };
        if keep {
            self.answer(&mut out, &prepared, statement, kept);
        }
        command_complete(&mut out, &prepared.tag.text(rows, changes));
        if let Tag::Definition(_) = prepared.tag {
            self.redefined = true;
            drop(prepared);
            self.refresh_schema().map_err(|error| super::errors::message(&error))?;
        } else if !self.redefined {
            if self.prepared.len() >= MAX_PREPARED {
                self.prepared.clear();
            }
            self.prepared.insert(statement.sql.clone(), prepared);
        }
        Ok(out.freeze())
    }

    fn checked_rows(&self, prepared: &mut Prepared<'_>, keep: bool) -> Result<(CapturedRows, u64), Message> {
        let Prepared { sql, statement, tag, usage, .. } = prepared;
        self.checks.before(self.connection, sql, usage)?;
        let result = rows(statement, keep);
        match &result {
            Ok(_) => self.checks.after(self.connection, tag, usage)?,
            Err(error) => self.checks.after_failure(self.connection, sql, usage, error)?,
        }
        result.map_err(|error| self.guard.explain(&error))
    }

    /// Invalidates everything derived from a changed schema. Statements prepared before the DDL commits are
    /// not cached, since a rollback would make them stale.
    fn refresh_schema(&mut self) -> rusqlite::Result<()> {
        if self.redefined {
            self.prepared.clear();
            self.deferred = deferred::exist(self.connection)?;
        }
        Ok(())
    }

    /// Prepares a statement, unless it is prepared already. There is none in a text without words.
    fn prepare(&mut self, statement: &sql::Statement) -> Result<Option<Prepared<'c>>, Message> {
        if let Some(prepared) = self.prepared.remove(&statement.sql)
            && prepared.named == statement.types
        {
            return Ok(Some(prepared));
        }
        check_pragma(&statement.sql)?;
        let sql = casts::translate(&statement.sql);
        let (prepared, usage) = match self.guard.prepare(self.connection, &sql) {
            Err(rusqlite::Error::Empty) => return Ok(None),
            prepared => prepared.map_err(|error| self.guard.explain(&error))?,
        };
        let named = statement.types.clone();
        let parameters = Parameters::of(self.connection, &prepared, &sql, &named)?;
        Ok(Some(Prepared {
            statement: prepared,
            named,
            parameters,
            known: Known::default(),
            tag: Tag::of(&sql),
            usage,
            sql: sql.into_owned(),
        }))
    }

    /// Writes what comes before `CommandComplete`. The statement is done even if its rows cannot be written.
    fn answer(
        &self,
        out: &mut BytesMut,
        prepared: &Prepared<'_>,
        statement: &sql::Statement,
        kept: CapturedRows,
    ) {
        let Some(rows) = kept else {
            let message = "the statement was executed, but its rows exceed 64 MiB";
            Message::error("54000", message).hint("SELECT them.").put(out);
            return;
        };
        // A client that requests no description now has received the declared types earlier.
        let known = prepared.known.of(self.connection, &prepared.statement, &prepared.sql);
        let columns = Columns::of(&prepared.statement, known, statement.describe.then_some(&rows[..]));
        if statement.describe {
            columns.describe(out, &statement.results);
        }
        let start = out.len();
        for row in &rows {
            if let Err(message) = columns.put(out, &statement.results, row.iter().map(Into::into)) {
                out.truncate(start);
                let message = Message { detail: Some("The statement was executed.".to_owned()), ..message };
                message.put(out);
                return;
            }
        }
    }

    fn undo(&mut self) -> rusqlite::Result<()> {
        self.own(UNDO, [])?;
        self.own(RELEASE, [])?;
        self.refresh_schema()
    }

    /// Stores the progress. Returns false if the database is not at the expected position.
    fn finish(&mut self, previous: u64, progress: &Progress, named: &[Named]) -> rusqlite::Result<bool> {
        let last_write = self.done.iter().rfind(|(request, _)| !request.statements().is_empty());
        let version = last_write.map(|(_, moment)| moment.time);
        let moved = self.own(
            "UPDATE _sequel_log SET position = ?1, time = ?2, rowid = coalesce(?5, rowid) WHERE position = ?3 OR ?4",
            params![
                progress.position.cast_signed(),
                progress.time,
                previous.cast_signed(),
                previous == ANYWHERE,
                version
            ],
        )?;
        for (sender, number) in &progress.senders {
            self.own(
                "INSERT OR REPLACE INTO _sequel_senders VALUES (?, ?)",
                [sender.cast_signed(), number.cast_signed()],
            )?;
        }
        for Named { name, position, reply } in named {
            let since = position.saturating_sub(DEDUPLICATION_WINDOW);
            self.own("DELETE FROM _sequel_named WHERE position < ?", [since.cast_signed()])?;
            self.own(
                "INSERT INTO _sequel_named (name, position, reply) VALUES (?, ?, ?)",
                params![name, position.cast_signed(), remember(reply)],
            )?;
        }
        Ok(moved == 1)
    }
}

/// The error follows the results of the earlier statements, so that the client knows which one has failed.
fn failure(mut frames: Vec<Bytes>, message: Message) -> Failure {
    frames.push(message.bytes());
    let reply = Reply { failed: true, frames };
    Failure::Error { code: message.code, message: message.message, reply }
}

/// The rows for a client; `None` if they exceed the limit.
type CapturedRows = Option<Vec<Vec<rusqlite::types::Value>>>;

/// Executes a statement to its end. Returns its rows, and how many there were.
fn rows(statement: &mut Statement<'_>, keep: bool) -> rusqlite::Result<(CapturedRows, u64)> {
    let (mut kept, mut size, mut count) = (Some(Vec::new()), 0, 0);
    let mut rows = statement.raw_query();
    while let Some(row) = rows.next()? {
        count += 1;
        if !keep {
            continue;
        }
        if let Some(rows) = &mut kept {
            let row = values(row);
            size += row.iter().map(super::rows::size).sum::<usize>();
            rows.push(row);
        }
        if size > MAX_RESULT_BYTES {
            kept = None;
        }
    }
    Ok((kept, count))
}
