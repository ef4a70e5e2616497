//! The connection that observes the advisory locks of client sessions, and answers their questions
//! (`advisory.sql`). It works while those sessions are in a statement, or in a failed transaction.

use std::collections::{BTreeSet, HashMap};

use tokio::sync::{mpsc, oneshot};

use super::pipeline::Link;
use super::postmaster::Postmaster;
use crate::core::locks::Lock;
use crate::storage::DatabaseError;

/// The capacity of the command queue. Further sessions wait.
const COMMANDS: usize = 4_096;

/// The second key of the lock that means [`Signal::No`].
const FIRST_SIGNAL: i32 = 1_936_028_000;

/// The answer to `sequel.ask()`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Signal {
    No,
    Yes,
    Error,
}

/// A handle to that connection. Sessions are named by their process ids.
#[derive(Debug)]
pub struct LockMonitor(mpsc::Sender<Command>);

#[derive(Debug)]
struct Command {
    process: i32,
    /// The keys of the lock that replaces the session's last answer.
    signal: Option<String>,
    query: String,
    reply: oneshot::Sender<Result<Vec<String>, DatabaseError>>,
}

struct Connection {
    link: Link,
    signals: HashMap<i32, String>,
}

impl LockMonitor {
    /// Creates a handle, and the task that serves it. The task connects when it is first needed.
    pub(crate) fn new(postmaster: Postmaster) -> (Self, impl Future<Output = ()>) {
        let (sender, mut commands) = mpsc::channel::<Command>(COMMANDS);
        let task = async move {
            let mut connection = None;
            while let Some(command) = commands.recv().await {
                let mut result = execute(&postmaster, &mut connection, &command).await;
                if result.is_err() {
                    // The connection may predate a restart of the database.
                    result = execute(&postmaster, &mut connection, &command).await;
                }
                // The session may have ended.
                let _ = command.reply.send(result);
            }
        };
        (Self(sender), task)
    }

    /// The advisory locks that a session holds.
    pub(crate) async fn held(&self, process: i32) -> Result<BTreeSet<Lock>, DatabaseError> {
        let rows = self.run(process, None, format!("SELECT * FROM sequel.locks_of({process})")).await?;
        Ok(rows.iter().filter_map(|row| Lock::parse(row)).collect())
    }

    /// Answers the question with this id. The answer lasts until the next call for the session.
    pub(crate) async fn answer(&self, process: i32, id: i32, signal: Signal) -> Result<(), DatabaseError> {
        let keys = format!("{id}, {}", FIRST_SIGNAL + signal as i32);
        let query = format!("SELECT pg_catalog.pg_try_advisory_lock_shared({keys})");
        self.run(process, Some(keys), query).await.map(drop)
    }

    /// Cancels the statement of a session that has been waiting for one of PostgreSQL's own advisory locks for a
    /// second. Returns whether it has.
    pub(crate) async fn end_wait(&self, process: i32) -> Result<bool, DatabaseError> {
        let query = format!(
            "SELECT pg_cancel_backend(pid) FROM pg_catalog.pg_locks \
             WHERE pid = {process} AND locktype = 'advisory' AND waitstart < now() - interval '1 s'"
        );
        Ok(!self.run(process, None, query).await?.is_empty())
    }

    /// Returns when the database has answered a query, or failed to.
    pub(crate) async fn ping(&self) {
        // No session has this process id, so no answer is removed.
        let _ = self.run(0, None, "SELECT 1".to_owned()).await;
    }

    /// Removes the last answer to a session that has ended. If the queue is full, it stays, and blocks nobody.
    pub(crate) fn forget(&self, process: i32) {
        let (query, reply) = ("SELECT 1".to_owned(), oneshot::channel().0);
        let _ = self.0.try_send(Command { process, signal: None, query, reply });
    }

    async fn run(
        &self,
        process: i32,
        signal: Option<String>,
        query: String,
    ) -> Result<Vec<String>, DatabaseError> {
        let (reply, result) = oneshot::channel();
        // A failure drops `reply`.
        let _ = self.0.send(Command { process, signal, query, reply }).await;
        result.await.map_err(|_| DatabaseError::Unavailable("this server is stopping".to_owned()))?
    }
}

async fn execute(
    postmaster: &Postmaster,
    kept: &mut Option<Connection>,
    command: &Command,
) -> Result<Vec<String>, DatabaseError> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => Connection { link: postmaster.open("sequeld locks").await?, signals: HashMap::new() },
    };
    let last = connection.signals.remove(&command.process);
    connection.signals.extend(command.signal.clone().map(|keys| (command.process, keys)));
    let unlock = last.map(|keys| format!("SELECT pg_catalog.pg_advisory_unlock_shared({keys})"));
    let queries: Vec<&str> = unlock.iter().chain([&command.query]).map(String::as_str).collect();
    let rows = connection.link.query_values(&queries).await?.pop();
    *kept = Some(connection);
    Ok(rows.into_iter().flatten().flatten().collect())
}
