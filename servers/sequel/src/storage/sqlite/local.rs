//! The connection of one client's session, and PostgreSQL's functions that clients call when they connect.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rusqlite::config::DbConfig;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::Value;
use rusqlite::{Connection, InterruptHandle, OpenFlags};

use super::changes::Capture;
use super::checks::Checks;
use super::functions::{self, RequestContext, VOLATILE};
use super::guard::{Guard, Purpose, Reason};
use super::settings::{Settings, server_version, unrecognized};
use super::writer::CREATE_SCRATCH;
use crate::sql::{COUNTERS, unknown_counter};
use crate::wire::Message;

/// The number of SQLite instructions between two checks of a trial run's budget.
const INSTRUCTIONS: i32 = 1_000;

pub(super) type Interrupts = Arc<Mutex<Vec<InterruptHandle>>>;

/// The state that a session shares with its functions.
#[derive(Clone)]
pub(super) struct Shared {
    settings: Arc<Mutex<Settings>>,
    pub(super) present: RequestContext,
    pub(super) guard: Guard,
    pub(super) checks: Checks,
    pub(super) capture: Arc<Mutex<Capture>>,
    /// Without this, a commit of the writable connection becomes a rollback.
    pub(super) may_commit: Arc<AtomicBool>,
    /// Whether one has passed its checks. Its error does not tell, since a virtual table overwrites that.
    pub(super) has_reached_commit: Arc<AtomicBool>,
    /// When the `statement_timeout` of the running statement expires.
    deadline: Arc<Mutex<Option<Instant>>>,
    /// The remaining budget of a trial run, in thousands of instructions. Other statements are unlimited.
    pub(super) effort: Arc<AtomicI64>,
    /// The id of the session.
    process: i32,
    /// Interrupts each of its connections.
    pub(super) interrupts: Interrupts,
}

impl Shared {
    /// Starts the `statement_timeout`.
    pub(super) fn start_timer(&self) {
        let deadline = self.settings().timeout("statement_timeout").map(|limit| Instant::now() + limit);
        *self.deadline.lock() = deadline;
    }

    /// Whether the statement runs only to find the types of its columns.
    fn is_trial(&self) -> bool {
        self.effort.load(Ordering::Relaxed) != i64::MAX
    }

    /// Whether the running statement has to be interrupted.
    fn is_spent(&self) -> bool {
        if self.is_trial() {
            return self.effort.fetch_sub(1, Ordering::Relaxed) <= 0;
        }
        let deadline = *self.deadline.lock();
        let is_late = deadline.is_some_and(|deadline| Instant::now() >= deadline);
        if is_late {
            self.guard
                .reason()
                .keep_first(Message::error("57014", "canceling statement due to statement timeout"));
        }
        is_late
    }

    /// Does work of sequeld's own, to which the guard does not apply.
    pub(super) fn unguarded<T>(&self, work: impl FnOnce() -> T) -> T {
        self.guard.watch(false);
        let done = work();
        self.guard.watch(true);
        done
    }

    pub(super) fn settings(&self) -> MutexGuard<'_, Settings> {
        self.settings.lock()
    }
}

/// Opens a database for reading.
pub(super) fn open(path: &Path, process: i32, settings: Settings) -> rusqlite::Result<(Connection, Shared)> {
    let present = RequestContext::default();
    let shared = Shared {
        settings: Arc::new(Mutex::new(settings)),
        checks: Checks::new(&present),
        capture: Arc::default(),
        may_commit: Arc::default(),
        has_reached_commit: Arc::default(),
        present,
        deadline: Arc::default(),
        guard: Guard::default(),
        effort: Arc::new(AtomicI64::new(i64::MAX)),
        process,
        interrupts: Interrupts::default(),
    };
    let connection = connect(path, OpenFlags::SQLITE_OPEN_READ_ONLY, &shared)?;
    refuse_counters(&connection, &shared)?;
    Ok((connection, shared))
}

/// Opens a database for the writes of a turn.
pub(super) fn open_writable(path: &Path, shared: &Shared) -> rusqlite::Result<Connection> {
    let mut connection = connect(path, OpenFlags::SQLITE_OPEN_READ_WRITE, shared)?;
    connection.execute_batch(CREATE_SCRATCH)?;
    shared.capture.lock().install(&connection, &shared.checks.shadows)?;
    shared.checks.install(&mut connection)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    functions::replace(&connection, &shared.present, &shared.guard.reason())?;
    let Shared { may_commit, has_reached_commit, .. } = shared.clone();
    connection.commit_hook(Some(move || {
        has_reached_commit.store(true, Ordering::Relaxed);
        !may_commit.load(Ordering::Relaxed)
    }))?;
    Ok(connection)
}

fn connect(path: &Path, mode: OpenFlags, shared: &Shared) -> rusqlite::Result<Connection> {
    let mut connection = Connection::open_with_flags(path, mode | OpenFlags::SQLITE_OPEN_NO_MUTEX)?;
    connection.busy_timeout(Duration::from_secs(5))?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    shared.guard.extend_to(&mut connection, Purpose::Local)?;
    let own = shared.clone();
    connection.progress_handler(INSTRUCTIONS, Some(move || own.is_spent()))?;
    functions::add(&connection, &shared.present)?;
    add(&connection, path, shared.process, shared)?;
    shared.interrupts.lock().push(connection.get_interrupt_handle());
    Ok(connection)
}

/// Adds the functions.
fn add(connection: &Connection, path: &Path, process: i32, shared: &Shared) -> rusqlite::Result<()> {
    let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    let version = format!("PostgreSQL {}", server_version());
    let texts = [
        ("version", version.as_str()),
        ("current_database", &name),
        ("current_catalog", &name),
        ("current_schema", "main"),
        ("current_user", "sequel"),
        ("session_user", "sequel"),
        ("current_role", "sequel"),
        ("user", "sequel"),
    ];
    for (name, text) in texts {
        let text = text.to_owned();
        connection.create_scalar_function(name, 0, VOLATILE, move |_| Ok(text.clone()))?;
    }
    connection.create_scalar_function("current_schemas", 1, VOLATILE, |_| Ok("{main}"))?;
    connection.create_scalar_function("pg_backend_pid", 0, VOLATILE, move |_| Ok(process))?;
    connection.create_scalar_function("pg_is_in_recovery", 0, VOLATILE, |_| Ok(false))?;
    // asyncpg's pool calls it each time that it takes a connection back.
    connection.create_scalar_function("pg_advisory_unlock_all", 0, VOLATILE, |_| Ok(Value::Null))?;
    settings(connection, shared)
}

fn refuse_counters(connection: &Connection, shared: &Shared) -> rusqlite::Result<()> {
    for &name in COUNTERS {
        let shared = shared.clone();
        connection.create_scalar_function(name, 0, VOLATILE, move |_| {
            // A trial only asks for the type, and the statement may then follow a write in its batch.
            if shared.is_trial() {
                Ok(0_i64)
            } else {
                Err(refuse(&shared.guard.reason(), unknown_counter(name)))
            }
        })?;
    }
    Ok(())
}

fn settings(connection: &Connection, shared: &Shared) -> rusqlite::Result<()> {
    for arguments in [1, 2] {
        let (settings, reason) = (Arc::clone(&shared.settings), shared.guard.reason());
        connection.create_scalar_function("current_setting", arguments, VOLATILE, move |context| {
            let name = context.get::<String>(0)?;
            let missing_ok = context.len() > 1 && context.get::<bool>(1)?;
            match settings.lock().get(&name) {
                Some(value) => Ok(Value::Text(value.to_owned())),
                None if missing_ok => Ok(Value::Null),
                None => Err(refuse(&reason, unrecognized(&name))),
            }
        })?;
    }
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DIRECTONLY;
    let own = shared.clone();
    connection.create_scalar_function("sequel_busy_timeout", 1, flags, move |context| {
        let mut settings = own.settings();
        settings.busy_timeout =
            context.get::<Option<u32>>(0)?.filter(|_| !own.is_trial()).or(settings.busy_timeout);
        Ok(settings.busy_timeout.unwrap_or(i32::MAX.cast_unsigned()))
    })?;
    let own = shared.clone();
    connection.create_scalar_function("set_config", 3, flags, move |context: &mut Context<'_>| {
        if own.is_trial() {
            return Ok(String::new());
        }
        let (name, value) =
            (context.get::<String>(0)?, context.get::<Option<String>>(1)?.unwrap_or_default());
        own.settings()
            .set_config(&name, &value, context.get(2)?)
            .map_err(|message| refuse(&own.guard.reason(), message))
    })
}

fn refuse(reason: &Reason, message: Message) -> rusqlite::Error {
    let text = message.message.clone();
    reason.keep_first(message);
    rusqlite::Error::UserFunctionError(text.into())
}
