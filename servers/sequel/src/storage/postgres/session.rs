//! The initial settings and statements of sequeld's own PostgreSQL sessions.

use super::address::Address;
use super::changes::COLLECT;
use super::connect::{ConnectError, Connected, connect};
use super::pipeline::{Link, Pipeline};
use super::postmaster::StartTime;
use crate::core::Progress;
use crate::sql::DEFAULT_SETTINGS;
use crate::storage::DatabaseError;

/// The statement that stores the progress, with the values of [`finish_values`].
pub(crate) const FINISH: &str = "SELECT sequel.finish($1, $2, $3, $4, $5)";

/// The values with which a database at the position `previous` stores this progress.
pub(crate) fn finish_values(previous: u64, progress: &Progress) -> [String; 5] {
    let array = |numbers: Vec<String>| format!("{{{}}}", numbers.join(","));
    let senders = array(progress.senders.keys().map(|sender| sender.cast_signed().to_string()).collect());
    let numbers = array(progress.senders.values().map(ToString::to_string).collect());
    [previous.to_string(), progress.position.to_string(), progress.time.to_string(), senders, numbers]
}

/// Internal statements, by their prepared names.
const OWN: &[(&str, &str)] = &[
    ("begin", "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE"),
    ("evict", "SELECT sequel.evict($1)"),
    ("restore", "SELECT sequel.restore_sequences()"),
    ("keep draws", "SELECT sequel.set_sequences(sequel.drawn(true))"),
    ("account", "SELECT sequel.account()"),
    ("admit", "SELECT sequel.admit($1, $2, $3)"),
    (
        "keep settings",
        "SELECT pg_catalog.set_config(name, value, false) FROM unnest($1::text[], $2::text[]) own (name, value)",
    ),
    ("collect", COLLECT),
    ("attach", "SELECT sequel.attach(NULL)"),
    ("context", "SELECT sequel.context($1, $2, $3, $4)"),
    ("forget", "SELECT sequel.forget_sequences()"),
    ("savepoint", "SAVEPOINT sequel"),
    ("nest", "SAVEPOINT sequel_enum"),
    ("unnest", "RELEASE SAVEPOINT sequel_enum"),
    ("request", "SELECT sequel.enter($1, $2, $3, $4)"),
    (
        "note",
        concat!(
            "SELECT pg_catalog.set_config('sequel.numbering', ARRAY(",
            include_str!("numbering.sql"),
            ")::text, true)"
        ),
    ),
    ("warn", concat!("SELECT sequel.warn(ARRAY(", include_str!("numbering.sql"), "))")),
    (
        "clock",
        "SELECT pg_catalog.set_config('sequel.time', $1, true), pg_catalog.set_config('application_name', '', true)",
    ),
    ("redefined", "SELECT sequel.has_redefined($1)"),
    ("defer", "SELECT sequel.defer()"),
    ("immediate", "SET CONSTRAINTS ALL IMMEDIATE"),
    ("replan", "DISCARD PLANS"),
    ("unlimited", "RESET statement_timeout"),
    ("no idle limit", "RESET idle_in_transaction_session_timeout"),
    ("release", "RELEASE SAVEPOINT sequel"),
    ("undo", "ROLLBACK TO SAVEPOINT sequel"),
    ("recall", "SELECT reply FROM sequel.named WHERE name = $1 AND position >= $2"),
    ("name", "SELECT sequel.name($1, $2, $3, $4)"),
    ("owner", "RESET SESSION AUTHORIZATION"),
    ("finish", FINISH),
    ("synced", "SET LOCAL synchronous_commit = on"),
    ("commit", "COMMIT"),
    ("rollback", "ROLLBACK"),
];

/// Settings of the connection itself. A request has no timeout, which would fire only on some servers, except
/// while it waits for a lock: then the server reports that, and retries. A dead server's transaction ends
/// soon, and plans do not depend on what other sessions read. In a partition, PostgreSQL ends the session and
/// its lock in about the time that this server takes to give up the connection.
const SESSION: &[(&str, &str)] = &[
    ("default_transaction_read_only", "off"),
    ("synchronous_commit", "off"),
    ("statement_timeout", "0"),
    ("lock_timeout", "10s"),
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("client_connection_check_interval", "1s"),
    ("tcp_keepalives_idle", "30"),
    ("tcp_keepalives_interval", "10"),
    ("tcp_keepalives_count", "6"),
    // Keepalive does not run while a response is unacknowledged.
    ("tcp_user_timeout", "90s"),
    ("synchronize_seqscans", "off"),
    ("max_parallel_workers_per_gather", "0"),
    ("row_security", "on"),
    ("jit", "off"),
    ("exit_on_error", "off"),
    ("plan_cache_mode", "force_generic_plan"),
];

/// Opens a session with these settings. PostgreSQL shows `name` as its application.
pub(super) async fn open(address: &Address, name: &str) -> Result<Link, DatabaseError> {
    let mut settings: Vec<(String, String)> = DEFAULT_SETTINGS
        .iter()
        .chain(SESSION)
        .map(|&(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    // PostgreSQL rejects an ordinary role that sets the replication role, even to its default.
    settings.retain(|(name, _)| {
        !matches!(name.as_str(), "search_path" | "application_name" | "session_replication_role")
    });
    // The requests of 0.3.0 rely on the functions of sequeld that override PostgreSQL's.
    settings.push(("search_path".to_owned(), "\"$user\", public, sequel, pg_catalog".to_owned()));
    settings.push(("application_name".to_owned(), name.to_owned()));
    let mut connected = connect(address, &settings).await;
    // Older versions refuse the name, and RESET ALL keeps only the settings that a session began with.
    if connected.as_ref().is_ok_and(|connected| major_version(connected) >= Some(17)) {
        settings.push(("transaction_timeout".to_owned(), "0".to_owned()));
        drop(connected);
        connected = connect(address, &settings).await;
    }
    let mut connected = connected.map_err(|error| match error {
        ConnectError::Io { .. } | ConnectError::Late(_) => DatabaseError::Unavailable(error.to_string()),
        // The server is starting, stopping, or has too many clients.
        ConnectError::Refused { ref code, .. } if code.starts_with("57") || code.starts_with("53") => {
            DatabaseError::Unavailable(error.to_string())
        }
        _ => DatabaseError::Refused(error.to_string()),
    })?;
    let start_time = StartTime::of(&mut connected).await.map_err(|error| {
        DatabaseError::Unavailable(format!("the connection to PostgreSQL broke: {error}"))
    })?;
    let mut link = Link::new(connected);
    link.start_time = start_time;
    Ok(link)
}

/// The text of an internal statement.
pub(super) fn own_text(name: &str) -> Option<&'static str> {
    OWN.iter().find(|(own, _)| *own == name).map(|(_, sql)| *sql)
}

/// Prepares the internal statements.
pub(super) async fn prepare_own(link: &mut Link) -> Result<(), DatabaseError> {
    let mut pipeline = Pipeline::default();
    for (name, sql) in OWN {
        pipeline.prepare(name, sql);
    }
    link.exchange(pipeline).await.failure.map_or(Ok(()), |failure| Err(failure.into()))
}

fn major_version(connected: &Connected) -> Option<u32> {
    let version =
        connected.greeting.iter().find_map(|frame| frame.body().strip_prefix(b"server_version\0"))?;
    let digits = version.iter().take_while(|byte| byte.is_ascii_digit()).count();
    std::str::from_utf8(&version[..digits]).ok()?.parse().ok()
}

/// The first column of a query, from a session of its own that has no settings.
pub(crate) async fn column(address: &Address, sql: &str) -> Result<Vec<String>, DatabaseError> {
    let connected = connect(address, &[]).await.map_err(|error| DatabaseError::Refused(error.to_string()))?;
    Ok(Link::new(connected).query_values(&[sql]).await?.into_iter().flatten().flatten().collect())
}
