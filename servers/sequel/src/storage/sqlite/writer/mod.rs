//! Executes the steps of a transaction on a connection that writes.

mod changes;
mod statements;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rusqlite::{Connection, OptionalExtension as _, Params, Statement, params};

use super::changes::{Capture, Mark, schema_version};
use super::checks::Checks;
use super::deferred::{self, CommitGuard};
use super::functions::RequestContext;
use super::guard::Guard;
use super::pragmas::Pragmas;
use crate::core::request::{Request, Work};
use crate::core::turn::Context;
use crate::core::{
    ANYWHERE, DEDUPLICATION_WINDOW, Done, Failure, Moment, Named, Outcome, Progress, Reply, Step,
};
use crate::storage::{recall, remember};
use crate::wire::Message;
use statements::Prepared;

/// Creates the table of [`FORGET_CHANGES`].
pub(super) const CREATE_SCRATCH: &str =
    "PRAGMA temp_store = MEMORY; CREATE TEMP TABLE _sequel_none (id INTEGER PRIMARY KEY)";

/// The statements after which `last_insert_rowid()` and `changes()` are 0.
pub(super) const FORGET_CHANGES: [&str; 2] = [
    "INSERT OR REPLACE INTO temp._sequel_none VALUES (0)",
    "UPDATE temp._sequel_none SET id = 0 WHERE id = 1",
];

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
    /// The version of the schema at the start of the transaction. The other connection may change it.
    version: i64,
    /// If it executes writes: their changes, and a connection that sees the last commit.
    capture: Option<(Capture, &'c Connection)>,
    /// What was collected before the current request.
    mark: Mark,
    /// Whether triggers and constraints are off, to apply the changes of other servers.
    is_applying: bool,
}

impl<'c> Writer<'c> {
    /// `other` guards its commits. With `committed`, it executes writes.
    pub(super) fn new(
        connection: &'c Connection,
        other: &'c Connection,
        (guard, present, checks): (Guard, RequestContext, Checks),
        committed: Option<&'c Connection>,
    ) -> rusqlite::Result<Self> {
        let mut capture = committed.map(|committed| (Capture::default(), committed));
        capture.iter_mut().try_for_each(|(capture, _)| capture.install(connection, &checks.shadows))?;
        Ok(Self {
            connection,
            guard,
            present,
            checks,
            pragmas: None,
            commit_guard: CommitGuard::new(other)?,
            own: HashMap::new(),
            prepared: HashMap::new(),
            durable: None,
            deferred: deferred::exist(connection)?,
            redefined: false,
            done: Vec::new(),
            version: -1,
            capture,
            mark: Mark::default(),
            is_applying: false,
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
            Step::KeepDraws => Ok(()),
            Step::Collect { named, .. } => {
                let changes = self.collect(&named).map_err(|message| failure(Vec::new(), message))?;
                return Ok(Some(Done::Collected(Box::new(changes))));
            }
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
        let version = schema_version(self.connection)?;
        self.redefined |= std::mem::replace(&mut self.version, version) != version;
        // The last transaction may have been rolled back.
        self.refresh_schema()?;
        self.redefined = false;
        self.open()
    }

    fn open(&mut self) -> rusqlite::Result<()> {
        // An uncommitted transaction may still hold the commit guard.
        self.commit_guard.release();
        self.capture.iter_mut().try_for_each(|(capture, _)| capture.begin(self.connection, false))?;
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
        let result = match &request.work {
            Work::Changes(script) => self.apply(script),
            _ => self.perform(&request, moment, keep, &mut frames),
        };
        self.guard.watch(false);
        match result {
            Ok(()) => {
                self.done.push((request, moment));
                Ok(Reply { failed: false, frames })
            }
            Err(message) => {
                // Earlier writes would not have the same results again.
                if self.connection.is_autocommit() && self.capture.is_some() && !self.done.is_empty() {
                    return Err(Failure::Repeat);
                }
                if self.connection.is_autocommit()
                    && (self.capture.is_some() || crate::core::errors::is_result(&message.code))
                {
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
        self.mark = Mark::default();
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
        self.mark = self.capture.as_ref().map(|(capture, _)| capture.mark()).unwrap_or_default();
        self.set_applying(false)?;
        self.forget_changes()?;
        self.set_pragmas(&request.settings)?;
        let script = if let Work::Script(script) = &request.work { Some(script) } else { None };
        let context = |at: usize| script.and_then(|script| script.contexts.get(&at));
        let moment = Moment { time: script.map_or(moment.time, |script| script.time), ..moment };
        if self.capture.is_some() {
            self.present.begin_now();
        } else {
            self.present.begin(moment);
        }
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

    /// Invalidates everything derived from a changed schema. Statements prepared before the DDL commits are
    /// not cached, since a rollback would make them stale.
    fn refresh_schema(&mut self) -> rusqlite::Result<()> {
        if self.redefined {
            self.prepared.clear();
            self.deferred = deferred::exist(self.connection)?;
        }
        Ok(())
    }

    fn undo(&mut self) -> rusqlite::Result<()> {
        self.own(UNDO, [])?;
        self.own(RELEASE, [])?;
        self.capture
            .iter_mut()
            .try_for_each(|(capture, _)| capture.roll_back_to(self.connection, self.mark))?;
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
