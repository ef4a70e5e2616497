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

/// The process, the description and the application of the holder. During a write, the application is the client's.
const HOLDER: &str = "SELECT unnest(ARRAY[pid::text, format('process %s at %s', pid, coalesce(host(client_addr), 'this machine')), application_name]) \
     FROM (SELECT a.* FROM pg_locks l JOIN pg_stat_activity a USING (pid) WHERE l.locktype = 'advisory' AND l.objid = 1936028021 \
     AND l.granted AND a.datname = current_database() LIMIT 1) holder";

/// The application of the session that holds the lock during a copy.
const COPY: &str = "sequeld copy";

/// The other databases of this PostgreSQL that a server has locked.
const NEIGHBOURS: &str = "SELECT d.datname FROM pg_locks l JOIN pg_database d ON d.oid = l.database \
     WHERE l.locktype = 'advisory' AND l.objid = 1936028021 AND l.granted AND d.datname <> current_database()";

/// A session that only holds the lock, until it is dropped.
#[derive(Debug)]
pub(crate) struct Exclusion {
    _link: Link,
}

impl Exclusion {
    /// Keeps servers out of a database while it is copied.
    pub(crate) async fn for_copy(address: &Address) -> Result<Self, DatabaseError> {
        let mut link = open(address, COPY).await?;
        acquire(&mut link, None).await?;
        Ok(Self { _link: link })
    }
}

/// The session that has the lock.
struct Holder {
    process: Option<i32>,
    name: String,
}

impl Holder {
    fn of(rows: &[Option<String>]) -> Self {
        let [Some(process), Some(place), application] = rows else {
            return Self { process: None, name: "somebody".to_owned() };
        };
        let name = match application {
            Some(application) if application.starts_with("sequeld") => format!("{application}, {place}"),
            _ => place.clone(),
        };
        Self { process: process.parse().ok(), name }
    }

    /// A server gives up only for another server. Its own session and a copy will end.
    fn error(self, previous: Option<i32>) -> DatabaseError {
        let Self { process, name } = self;
        if previous.is_some() && process == previous {
            DatabaseError::Unavailable(format!(
                "PostgreSQL has not yet ended this server's last session: {name}"
            ))
        } else if name.starts_with(&format!("{COPY},")) {
            DatabaseError::Unavailable(format!("a copy is being written to this database: {name}"))
        } else {
            DatabaseError::Refused(format!(
                "another sequeld serves this database already: {name}. Each needs a database of its own"
            ))
        }
    }
}

/// Takes the lock, or names its holder. `previous` is the process of this server's last session.
pub(super) async fn acquire(link: &mut Link, previous: Option<i32>) -> Result<(), DatabaseError> {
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
        let holder = Holder::of(&answers[1]);
        if !std::mem::replace(&mut told, true) {
            tracing::info!(
                holder = holder.name,
                "the database is locked; waiting up to {LOCK_TIMEOUT:?} for it"
            );
        }
        if Instant::now() >= deadline {
            return Err(holder.error(previous));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_server_is_a_reason_to_exit() {
        let holder = |application: &str| {
            Holder::of(&["7", "process 7 at db", application].map(|row| Some(row.to_owned())))
        };
        assert!(matches!(holder("sequeld copy").error(None), DatabaseError::Unavailable(_)));
        assert!(matches!(holder("psql").error(Some(7)), DatabaseError::Unavailable(_)));
        assert!(matches!(holder("sequeld copy2").error(Some(8)), DatabaseError::Refused(_)));
        assert!(matches!(Holder::of(&[]).error(None), DatabaseError::Refused(_)));
        let names = ["sequeld a", "psql", ""].map(|application| holder(application).name);
        assert_eq!(names, ["sequeld a, process 7 at db", "process 7 at db", "process 7 at db"]);
    }
}
