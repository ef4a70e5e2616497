//! The advisory lock that keeps a second server out of a database.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::address::Address;
use super::pipeline::Link;
use super::session::open;
use crate::storage::{DatabaseError, Instance};

/// How long to wait for a dead server's connection to release the lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(15);

/// The key of the lock that keeps a second server out: `sequel` in ASCII, shortened.
const LOCK: &str = "SELECT pg_catalog.pg_try_advisory_lock(1936028021)";

/// Two sessions of one server hold it in shared mode while it moves, which keeps [`LOCK`] failing for others.
const SHARE: &str = "SELECT pg_catalog.pg_try_advisory_lock_shared(1936028021)";
const UNLOCK: &str = "SELECT pg_catalog.pg_advisory_unlock(1936028021)";
const UNSHARE: &str = "SELECT pg_catalog.pg_advisory_unlock_shared(1936028021)";

const HOLDER: &str = "SELECT coalesce((SELECT format('%s, process %s at %s', a.application_name, a.pid, coalesce(host(a.client_addr), 'this machine')) \
     FROM pg_locks l JOIN pg_stat_activity a USING (pid) WHERE l.locktype = 'advisory' AND l.objid = 1936028021 AND l.granted \
     AND a.datname = current_database() LIMIT 1), 'somebody')";

/// The other databases of this PostgreSQL that a server has locked.
const NEIGHBOURS: &str = "SELECT d.datname FROM pg_locks l JOIN pg_database d ON d.oid = l.database \
     WHERE l.locktype = 'advisory' AND l.objid = 1936028021 AND l.granted AND d.datname <> current_database()";

/// A session that only holds the lock, until it is dropped.
#[derive(Debug)]
pub(crate) struct Exclusion {
    _link: Link,
}

impl Exclusion {
    /// Keeps servers out of a database. They report `name` as the holder.
    pub(crate) async fn begin(address: &Address, name: &str) -> Result<Self, DatabaseError> {
        let mut link = open(address, name).await?;
        acquire(&mut link).await?;
        Ok(Self { _link: link })
    }
}

/// Takes the lock, or names its holder.
pub(super) async fn acquire(link: &mut Link) -> Result<(), DatabaseError> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    let mut told = false;
    loop {
        let answers = link.query_values(&[LOCK, HOLDER, NEIGHBOURS]).await?;
        if answers[0] == [Some("t".to_owned())] {
            if let Some(Some(database)) = answers[2].first() {
                tracing::warn!(
                    database,
                    "another sequeld uses the same PostgreSQL; if both have one log, CREATE ROLE and the like \
                         are refused: manage roles directly, or give each its own PostgreSQL"
                );
            }
            return Ok(());
        }
        let holder = answers[1].first().cloned().flatten().unwrap_or_default();
        if !std::mem::replace(&mut told, true) {
            tracing::info!(holder, "the database is locked; waiting up to {LOCK_TIMEOUT:?} for it");
        }
        if Instant::now() >= deadline {
            return Err(DatabaseError::Refused(format!(
                "another sequeld serves this database already: {holder}. Each needs a database of its own"
            )));
        }
        sleep(Duration::from_millis(250)).await;
    }
}

/// Moves the lock to another session of this server, and never leaves it free. A response on the old one proves
/// that the database has not restarted.
pub(super) async fn transfer(old: &mut Link, new: &mut Link) -> Result<(), DatabaseError> {
    take(old, &[SHARE, UNLOCK]).await?;
    take(new, &[SHARE]).await?;
    old.query_values(&["SELECT pg_catalog.pg_advisory_unlock_all()"]).await?;
    old.close().await;
    take(new, &[LOCK, UNSHARE]).await
}

/// Executes statements of which the first has to get the lock.
async fn take(link: &mut Link, statements: &[&str]) -> Result<(), DatabaseError> {
    if link.query_values(statements).await?[0] == [Some("t".to_owned())] {
        Ok(())
    } else {
        Err(DatabaseError::Unavailable("another sequeld has locked the database".to_owned()))
    }
}

/// Identifies the instance, so that servers of one log can detect that they share a PostgreSQL.
pub(super) async fn instance(link: &mut Link) -> Result<Option<Instance>, DatabaseError> {
    let asked = [
        "SELECT system_identifier FROM pg_catalog.pg_control_system()",
        "SELECT pg_catalog.current_database()",
        "SELECT pg_catalog.pg_postmaster_start_time()",
    ];
    let mut answers = match link.query_values(&asked).await.map_err(DatabaseError::from) {
        // An administrator may have revoked the function.
        Err(DatabaseError::Refused(_)) => return Ok(None),
        answers => answers?.into_iter().flatten().flatten(),
    };
    let found = answers.next().zip(answers.next()).zip(answers.next());
    Ok(found.map(|((system, database), started)| Instance { system, database, started }))
}
