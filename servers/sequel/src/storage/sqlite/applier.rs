//! The two connections that write: one executes the writes of clients, and one applies the log. They have a
//! thread, because SQLite's calls block on the disk.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, thread};

use rusqlite::config::DbConfig;
use rusqlite::{Connection, InterruptHandle, OptionalExtension as _, ffi};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;

use super::changes::add_hash;
use super::checks::Checks;
use super::deferred;
use super::functions::{self, RequestContext};
use super::guard::{Guard, Purpose};
use super::lock::Lock;
use super::writer::Writer;
use crate::core::{Failure, Outcome, Progress, Step};
use crate::storage::{ChecksumFuture, Database, DatabaseError, Identity, Interrupter};

/// sequeld's own tables. Every copy of the database includes them, and so can seed another server.
///
/// The rowid of the one row of `_sequel_log` is the *data version*: the logical time of the last write that has
/// succeeded. Stored databases have no column for it.
const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS _sequel_log (log TEXT NOT NULL, position INTEGER NOT NULL, time INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS _sequel_senders (sender INTEGER PRIMARY KEY, number INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS _sequel_named (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, reply BLOB NOT NULL);";

/// Gives named results their positions, in a database whose table has none.
const POSITIONS: &str = "
    BEGIN;
    ALTER TABLE _sequel_named ADD COLUMN position INTEGER NOT NULL DEFAULT 0;
    CREATE INDEX _sequel_named_position ON _sequel_named (position);
    COMMIT;";

/// The connections that change a SQLite database.
#[derive(Debug)]
pub struct Applier {
    path: PathBuf,
    worker: Option<Worker>,
    /// It outlasts a reconnection. The thread shares it, since that closes the database later than this is dropped.
    lock: Option<Arc<Lock>>,
}

/// The thread that owns the connection. It exits when the command channel closes.
struct Worker {
    /// There is one command at a time, since each waits for its answer.
    commands: mpsc::Sender<Command>,
    /// Closes when the thread has exited and closed the database.
    ended: oneshot::Receiver<()>,
    interrupt: Arc<[InterruptHandle; 2]>,
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").finish_non_exhaustive()
    }
}

/// Reports whether the thread has opened the database.
type Opened = oneshot::Sender<Result<(Identity, [InterruptHandle; 2]), DatabaseError>>;

enum Command {
    Adopt(String, oneshot::Sender<rusqlite::Result<()>>),
    Leave(oneshot::Sender<rusqlite::Result<()>>),
    Progress(oneshot::Sender<rusqlite::Result<Progress>>),
    Run(Vec<Step>, oneshot::Sender<Outcome>),
}

const LOST: &str = "the writer thread has exited";

impl Applier {
    /// Creates an applier for this file, without opening it.
    #[must_use]
    pub const fn new(path: PathBuf) -> Self {
        Self { path, worker: None, lock: None }
    }

    /// Takes the lock, unless this applier has it.
    async fn lock(&mut self) -> Result<Arc<Lock>, DatabaseError> {
        let (path, held) = (self.path.clone(), self.lock.take());
        let take = move || match held.filter(|lock| lock.guards(&path)) {
            Some(lock) => Ok(lock),
            None => Lock::take(&path).map(Arc::new),
        };
        let lock =
            spawn_blocking(take).await.map_err(|error| DatabaseError::Unavailable(error.to_string()))??;
        Ok(Arc::clone(self.lock.insert(lock)))
    }

    /// Sends a command to the thread, and waits for its result.
    async fn call<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.worker.as_ref()?.commands.send(command(answer)).await.ok()?;
        answered.await.ok()
    }
}

impl Database for Applier {
    async fn connect(&mut self) -> Result<Identity, DatabaseError> {
        if let Some(Worker { commands, ended, .. }) = self.worker.take() {
            drop(commands);
            let _ = ended.await;
        }
        let lock = self.lock().await?;
        let (commands, received) = mpsc::channel(1);
        let (end, ended) = oneshot::channel();
        let (opened, opening) = oneshot::channel();
        let path = self.path.clone();
        let work = move || {
            serve(&path, opened, received);
            drop((lock, end));
        };
        thread::Builder::new()
            .name("sqlite writer".to_owned())
            .spawn(work)
            .map_err(|error| DatabaseError::Unavailable(format!("cannot start a thread: {error}")))?;
        let (identity, interrupt) =
            opening.await.map_err(|_| DatabaseError::Unavailable(LOST.to_owned()))??;
        self.worker = Some(Worker { commands, ended, interrupt: Arc::new(interrupt) });
        Ok(identity)
    }

    async fn adopt(&mut self, log: &str) -> Result<(), DatabaseError> {
        let log = log.to_owned();
        explained(&self.path, self.call(|answer| Command::Adopt(log, answer)).await)
    }

    async fn leave(&mut self) -> Result<(), DatabaseError> {
        explained(&self.path, self.call(Command::Leave).await)
    }

    async fn progress(&mut self) -> Result<Progress, DatabaseError> {
        explained(&self.path, self.call(Command::Progress).await)
    }

    async fn snapshot(&mut self) -> Result<ChecksumFuture, DatabaseError> {
        super::compare::snapshot(self.path.clone()).await
    }

    fn interrupter(&self) -> Option<Interrupter> {
        let handle = Arc::clone(&self.worker.as_ref()?.interrupt);
        Some(Box::new(move || {
            handle.iter().for_each(InterruptHandle::interrupt);
            Box::pin(std::future::ready(()))
        }))
    }

    async fn run(&mut self, steps: Vec<Step>) -> Outcome {
        self.call(|answer| Command::Run(steps, answer)).await.unwrap_or_else(|| lost(LOST))
    }
}

fn explained<T>(path: &Path, result: Option<rusqlite::Result<T>>) -> Result<T, DatabaseError> {
    result.ok_or_else(|| DatabaseError::Unavailable(LOST.to_owned()))?.map_err(|error| refusal(path, &error))
}

/// The error for an unusable file, classified as transient or permanent.
fn refusal(path: &Path, error: &rusqlite::Error) -> DatabaseError {
    let text = format!("{}: {error}", path.display());
    match super::errors::message(error).code.as_str() {
        "XX001" => DatabaseError::Refused(format!("{text}. Take a copy from another server")),
        "25006" => DatabaseError::Refused(format!("{text}. Let sequeld write to the file and its directory")),
        _ => DatabaseError::Unavailable(text),
    }
}

/// Opens the database, and executes commands until the channel closes.
fn serve(path: &Path, opened: Opened, commands: mpsc::Receiver<Command>) {
    let mut opened = Some(opened);
    if let Err(error) = work(path, &mut opened, commands)
        && let Some(opened) = opened
    {
        // The caller may have stopped waiting.
        let _ = opened.send(Err(error));
    }
}

fn work(
    path: &Path,
    opened: &mut Option<Opened>,
    mut commands: mpsc::Receiver<Command>,
) -> Result<(), DatabaseError> {
    let refuse = |error| refusal(path, &error);
    let (connection, other, parts) = open(path, Purpose::Ordered).map_err(refuse)?;
    let identity = identity(&connection).map_err(refuse)?;
    let (executing, its_other, its_parts) = open(path, Purpose::Local).map_err(refuse)?;
    let mut follower = Writer::new(&connection, &other, parts, None).map_err(refuse)?;
    let mut executor = Writer::new(&executing, &its_other, its_parts, Some(&connection)).map_err(refuse)?;
    let mut is_executing = false;
    let file = file(path);
    if let Some(opened) = opened.take() {
        let _ = opened.send(Ok((identity, [&connection, &executing].map(Connection::get_interrupt_handle))));
    }
    while let Some(command) = commands.blocking_recv() {
        match command {
            Command::Adopt(log, answer) => drop(answer.send(adopt(&connection, &log))),
            Command::Leave(answer) => drop(answer.send(connection.execute_batch("DELETE FROM _sequel_log"))),
            Command::Progress(answer) => drop(answer.send(progress(&connection))),
            Command::Run(steps, answer) => {
                // SQLite would keep writing to an unlinked file.
                let is_lost = matches!(steps.first(), Some(Step::Begin { durable: true, .. }))
                    && self::file(path) != file;
                if let Some(Step::Begin { executes, .. }) = steps.first() {
                    is_executing = *executes;
                }
                let writer = if is_executing { &mut executor } else { &mut follower };
                let outcome = if is_lost {
                    lost("the database's file was moved or deleted")
                } else {
                    writer.run(steps)
                };
                let _ = answer.send(outcome);
            }
        }
    }
    Ok(())
}

/// The device and inode of the file at this path.
fn file(path: &Path) -> Option<(u64, u64)> {
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.dev(), metadata.ino()))
}

fn lost(reason: &str) -> Outcome {
    Outcome { steps: 0, results: Vec::new(), failure: Some(Failure::Lost(reason.to_owned())) }
}

/// Opens a connection, and the one that guards its commits.
fn open(
    path: &Path,
    purpose: Purpose,
) -> rusqlite::Result<(Connection, Connection, (Guard, RequestContext, Checks))> {
    let mut connection = Connection::open(path)?;
    let mode: String = connection.pragma_update_and_check(None, "journal_mode", "WAL", |row| row.get(0))?;
    if !mode.eq_ignore_ascii_case("wal") {
        // Without WAL, a write transaction would block readers.
        let message =
            format!("the file system does not let SQLite use WAL (its mode stays {mode}); use a local disk");
        return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CANTOPEN), Some(message)));
    }
    connection.pragma_update(None, "foreign_keys", true)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    // A quoted unknown column would be treated as a string.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    connection.execute_batch(super::writer::CREATE_SCRATCH)?;
    let guard = Guard::install(&mut connection, purpose)?;
    let present = RequestContext::default();
    functions::add(&connection, &present)?;
    functions::replace(&connection, &present, &guard.reason())?;
    add_hash(&connection)?;
    let checks = Checks::new(&present);
    checks.install(&mut connection)?;
    let other = deferred::attach(&connection)?;
    Ok((connection, other, (guard, present, checks)))
}

fn identity(connection: &Connection) -> rusqlite::Result<Identity> {
    let others = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name NOT LIKE '\\_sequel\\_%' ESCAPE '\\' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\')";
    let has_others: bool = connection.query_row(others, [], |row| row.get(0))?;
    let known = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = '_sequel_log')";
    let log = if connection.query_row(known, [], |row| row.get(0))? {
        connection.query_row("SELECT log FROM _sequel_log", [], |row| row.get(0)).optional()?
    } else {
        None
    };
    let installation = [("SQLite".to_owned(), rusqlite::version().to_owned())].into();
    Ok(Identity { log, empty: !has_others, kind: "SQLite", installation })
}

fn adopt(connection: &Connection, log: &str) -> rusqlite::Result<()> {
    let transaction = connection.unchecked_transaction()?;
    transaction.execute_batch(TABLES)?;
    transaction
        .execute_batch("DELETE FROM _sequel_log; DELETE FROM _sequel_senders; DELETE FROM _sequel_named")?;
    transaction.execute("INSERT INTO _sequel_log VALUES (?, 0, 0)", [log])?;
    transaction.commit()
}

fn progress(connection: &Connection) -> rusqlite::Result<Progress> {
    if !connection.column_exists(None, "_sequel_named", "position")? {
        connection.execute_batch(POSITIONS)?;
    }
    let (position, time) = connection.query_row("SELECT position, time FROM _sequel_log", [], |row| {
        Ok((row.get::<_, i64>(0)?.cast_unsigned(), row.get(1)?))
    })?;
    let mut senders = connection.prepare("SELECT sender, number FROM _sequel_senders")?;
    let senders = senders.query_map([], |row| {
        Ok((row.get::<_, i64>(0)?.cast_unsigned(), row.get::<_, i64>(1)?.cast_unsigned()))
    })?;
    Ok(Progress { position, time, senders: senders.collect::<rusqlite::Result<_>>()? })
}
