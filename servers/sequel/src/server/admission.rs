//! Checks at startup that a database may join a log.

use std::sync::OnceLock;
use std::time::Duration;

use quorumkv_zookeeper::{OperationError, Session};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::log::{SESSION_TIMEOUT, number, request_path, skipped_path};
use super::servers::{OLDEST_LEVEL, list};
use crate::core::Progress;
use crate::core::request::Batch;
use crate::storage::{DatabaseError, Identity};

/// The format of everything that the log keeps in ZooKeeper.
const FORMAT: u32 = 1;

/// The timeout of each wait for a ZooKeeper session.
const SESSION_WAIT: Duration = Duration::from_secs(10);

/// How long an unsupported server may appear to run. One that was killed does so until its session expires.
const UNSUPPORTED_WAIT: Duration = SESSION_TIMEOUT.saturating_mul(2);

/// The interval between looks at such a server.
const UNSUPPORTED_POLL: Duration = Duration::from_millis(250);

/// The content of the znode `log`.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct LogMetadata {
    format: u32,
    /// The log's unique id.
    pub(super) id: String,
    /// Whether it began with empty databases, so that another empty one can replay it from the start.
    empty: bool,
    /// The server whose database the log began with. That one may have tables.
    founder: String,
    /// The kind of that database. A log without one accepts both.
    #[serde(default)]
    kind: Option<String>,
}

/// How an admitted database joins the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    /// It is already a member.
    Member,
    /// It starts at the first request.
    New(String),
}

fn refused<T>(reason: String) -> Result<T, DatabaseError> {
    Err(DatabaseError::Refused(reason))
}

/// Waits for a ZooKeeper session.
pub(super) async fn connected(
    sessions: &mut watch::Receiver<Option<Session>>,
) -> Result<Session, DatabaseError> {
    let session = tokio::time::timeout(SESSION_WAIT, sessions.wait_for(Option::is_some)).await;
    let session = session.ok().and_then(Result::ok).and_then(|session| session.clone());
    session.ok_or_else(|| DatabaseError::Unavailable("there is no connection to ZooKeeper".to_owned()))
}

/// Refuses to start beside a running server that cannot read this version's batches, since the first of them
/// would stop that server. The same batches keep out such a server if it starts later.
pub(super) async fn refuse_unsupported_servers(
    session: &Session,
    root: &str,
    name: &str,
) -> Result<(), DatabaseError> {
    let deadline = Instant::now() + UNSUPPORTED_WAIT;
    loop {
        let mut servers =
            list(session, root).await.map_err(|error| DatabaseError::Unavailable(error.to_string()))?;
        // The znodes with this server's name are those of its previous process.
        servers.retain(|other, (about, runs)| other != name && *runs && about.feature_level < OLDEST_LEVEL);
        let Some(other) = servers.keys().next() else { return Ok(()) };
        if Instant::now() >= deadline {
            return refused(format!(
                "the server {other} runs a release before 0.3.0, which cannot share a log with this one: \
                 upgrade all servers to 0.3.0 first, or stop all of them before you start this release"
            ));
        }
        sleep(UNSUPPORTED_POLL).await;
    }
}

/// Checks a database against the log, which the first database creates. Stores the log's metadata in `known`.
pub(super) async fn admit(
    session: &Session,
    root: &str,
    name: &str,
    identity: &Identity,
    known: &OnceLock<Vec<u8>>,
) -> Result<Admission, DatabaseError> {
    let unavailable = |error: OperationError| DatabaseError::Unavailable(error.to_string());
    let path = format!("{root}/log");
    loop {
        let Some((data, _)) = session.read(&path).await.map_err(unavailable)? else {
            if let Some(log) = &identity.log {
                return refused(format!(
                    "this database belongs to the log {log}, and there is none at {root} in ZooKeeper. Is \
                     --zookeeper right? If ZooKeeper has lost its data, \
                     docs/sequeld/recovery.md#a-lost-log describes the recovery"
                ));
            }
            let about = LogMetadata {
                format: FORMAT,
                id: format!("{:016x}", rand::random::<u64>()),
                empty: identity.empty,
                founder: name.to_owned(),
                kind: Some(identity.kind.to_owned()),
            };
            let text =
                serde_json::to_vec(&about).map_err(|error| DatabaseError::Refused(error.to_string()))?;
            session.create(&format!("{root}/requests"), b"").await.map_err(unavailable)?;
            session.create(&format!("{root}/trimmed"), b"0").await.map_err(unavailable)?;
            if session.create(&path, &text).await.map_err(unavailable)? {
                info!(log = about.id, "created a log at {root}");
            }
            // Another server may have won the race.
            continue;
        };
        let about: LogMetadata = serde_json::from_slice(&data).map_err(|error| {
            DatabaseError::Refused(format!("{path} in ZooKeeper was not written by sequeld: {error}"))
        })?;
        if about.format != FORMAT {
            return refused(format!(
                "the log has format {}, which requires a different version of sequeld",
                about.format
            ));
        }
        let founded = session.read(&founded_path(root)).await.map_err(unavailable)?.is_some();
        let admission =
            compare(&about, name, identity, founded, trimmed(session, root).await.map_err(unavailable)?)?;
        // It is written once, and never changes.
        let _ = known.set(data);
        return Ok(admission);
    }
}

fn founded_path(root: &str) -> String {
    format!("{root}/founded")
}

/// Records that the first database has joined, so that no other can replace it as the founder.
pub(super) async fn found(session: &Session, root: &str) -> Result<(), DatabaseError> {
    let created = session.create(&founded_path(root), b"").await;
    created.map(|_| ()).map_err(|error| DatabaseError::Unavailable(error.to_string()))
}

/// Whether the log contains the batch that the database executed last. An older state of ZooKeeper lacks it,
/// or has a different batch at that position.
pub(super) async fn continues(
    session: &Session,
    root: &str,
    progress: &Progress,
) -> Result<bool, OperationError> {
    let Some(last) = progress.position.checked_sub(1) else { return Ok(true) };
    if last < trimmed(session, root).await? {
        return Ok(true);
    }
    let number = number(last);
    match session.read(&request_path(root, number)).await? {
        Some((data, _)) => Ok(Batch::decode(&data).map_or(true, |batch| {
            progress.senders.get(&batch.sender).is_some_and(|last| batch.number <= *last)
        })),
        None => Ok(session.read(&skipped_path(root, number)).await?.is_some()),
    }
}

/// The position up to which requests are deleted.
pub(super) async fn trimmed(session: &Session, root: &str) -> Result<u64, OperationError> {
    Ok(trimmed_with_version(session, root).await?.map_or(0, |(trimmed, _)| trimmed))
}

/// The trim position and the version of its znode, if that exists.
pub(super) async fn trimmed_with_version(
    session: &Session,
    root: &str,
) -> Result<Option<(u64, i32)>, OperationError> {
    let found = session.read(&format!("{root}/trimmed")).await?;
    Ok(found.map(|(data, version)| (String::from_utf8_lossy(&data).trim().parse().unwrap_or(0), version)))
}

fn compare(
    about: &LogMetadata,
    name: &str,
    identity: &Identity,
    founded: bool,
    trimmed: u64,
) -> Result<Admission, DatabaseError> {
    const COPY: &str =
        "give it a copy of another server's database: sequeld copy --from HOST:PORT --database …";
    if let Some(kind) = about.kind.as_ref().filter(|kind| *kind != identity.kind) {
        return refused(format!(
            "the statements of this log are for {kind}, and this database is {}: check --database and --zookeeper",
            identity.kind
        ));
    }
    match &identity.log {
        Some(log) if *log == about.id => Ok(Admission::Member),
        Some(log) => refused(format!(
            "this database belongs to the log {log}, and this is the log {}: check --database and --zookeeper",
            about.id
        )),
        // It may have stopped before its database stored the log's id.
        None if !about.empty && !identity.empty && about.founder == name && !founded => {
            Ok(Admission::New(about.id.clone()))
        }
        None if !identity.empty => refused(format!(
            "this database has tables, but the log began without them. Use an empty database, or {COPY}"
        )),
        None if !about.empty => {
            refused(format!("the log began with a database that already had tables: {COPY}"))
        }
        None if trimmed > 0 => {
            refused(format!("this database is empty, and the first {trimmed} requests are deleted: {COPY}"))
        }
        None => Ok(Admission::New(about.id.clone())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_database_that_can_catch_up_is_admitted() {
        let about = |empty| LogMetadata {
            format: FORMAT,
            id: "a".to_owned(),
            empty,
            founder: "db1".to_owned(),
            kind: Some("SQLite".to_owned()),
        };
        let identity = |log: Option<&str>, empty| Identity {
            log: log.map(ToOwned::to_owned),
            empty,
            kind: "SQLite",
            installation: [].into(),
        };
        let said = |about, identity, trimmed| match compare(&about, "db2", &identity, true, trimmed) {
            Ok(admission) => format!("{admission:?}"),
            Err(error) => error.to_string(),
        };
        assert_eq!(said(about(true), identity(Some("a"), false), 7), "Member");
        assert_eq!(said(about(true), identity(None, true), 0), "New(\"a\")");
        assert!(said(about(true), identity(Some("b"), false), 0).contains("belongs to the log b"));
        assert!(said(about(true), identity(None, true), 7).contains("the first 7 requests are deleted"));
        assert!(said(about(true), identity(None, false), 0).contains("this database has tables"));
        assert!(said(about(false), identity(None, true), 0).contains("already had tables"));
        let other_kind = Identity { kind: "PostgreSQL", ..identity(None, true) };
        assert!(said(about(true), other_kind, 0).contains("are for SQLite, and this database is PostgreSQL"));
        let founder = compare(&about(false), "db1", &identity(None, false), false, 0);
        assert_eq!(founder, Ok(Admission::New("a".to_owned())), "the log begins with its tables");
        let emptied = compare(&about(false), "db1", &identity(None, true), false, 0);
        assert!(emptied.is_err_and(|error| error.to_string().contains("already had tables")));
    }
}
