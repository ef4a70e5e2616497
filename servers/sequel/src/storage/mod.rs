//! The database interface, and its two backends: [`postgres`] and [`sqlite`].

pub mod postgres;
pub mod sqlite;
pub mod stream;

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::core::verdict::Tables;
use crate::core::{Outcome, Progress, Reply, Step};
use crate::wire::Message;

/// What a database reports about itself before it joins a log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The log whose requests it has executed, if any.
    pub log: Option<String>,
    /// Whether it has no user tables.
    pub empty: bool,
    /// `PostgreSQL` or `SQLite`. The statements of one log are in one dialect.
    pub kind: &'static str,
    /// The properties that have to be the same on all servers.
    pub installation: Installation,
}

/// The properties besides the data that affect results, by name: version, collation and the like.
pub type Installation = BTreeMap<String, String>;

/// Identifies a database among those of a PostgreSQL server.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Instance {
    /// The system identifier of the server's data directory.
    pub system: String,
    /// The name of the database.
    pub database: String,
    /// When the server has started.
    #[serde(default)]
    pub started: String,
}

/// Why a database cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum DatabaseError {
    /// A transient failure.
    #[error("{0}")]
    Unavailable(String),
    /// A failure that needs an operator.
    #[error("{0}")]
    Refused(String),
}

/// Cancels the running statement of a connection, if any.
pub type Interrupter = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// Checksums the tables of a snapshot. Dropping it cancels the work and releases the snapshot.
pub type ChecksumFuture = BoxFuture<'static, Result<Tables, DatabaseError>>;

/// The one connection that changes a database.
pub trait Database: Send {
    /// Reconnects, locks out other servers, and identifies the database's log.
    fn connect(&mut self) -> impl Future<Output = Result<Identity, DatabaseError>> + Send;

    /// Joins this log at position 0.
    fn adopt(&mut self, log: &str) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Detaches the database from its log. Its tables remain.
    fn leave(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Reads the stored progress.
    fn progress(&mut self) -> impl Future<Output = Result<Progress, DatabaseError>> + Send;

    /// Identifies the instance, if the database can share roles with others.
    fn instance(&mut self) -> impl Future<Output = Result<Option<Instance>, DatabaseError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Returns the reason when the idle connection breaks. This is cancel-safe.
    fn lost(&mut self) -> impl Future<Output = String> + Send {
        std::future::pending()
    }

    /// Takes a snapshot of the committed state on another connection, so that writes continue while it is
    /// read.
    fn snapshot(&mut self) -> impl Future<Output = Result<ChecksumFuture, DatabaseError>> + Send;

    /// A handle that interrupts the current connection, if there is one.
    fn interrupter(&self) -> Option<Interrupter>;

    /// Executes these steps, up to the first that fails.
    fn run(&mut self, steps: Vec<Step>) -> impl Future<Output = Outcome> + Send;
}

/// The maximum size of a stored result of a named request, in bytes.
pub const MAX_NAMED: usize = 8 * 1024;

/// Encodes the result of a named request for storage.
#[must_use]
pub fn remember(reply: &Reply) -> Vec<u8> {
    let size: usize = reply.frames.iter().map(Bytes::len).sum();
    let kept = if size > MAX_NAMED {
        let message = "the request was executed before, and its result was too long to keep";
        (true, vec![Message::error("54000", message).bytes()])
    } else {
        (reply.failed, reply.frames.clone())
    };
    postcard::to_allocvec(&kept).unwrap_or_default()
}

/// Decodes a stored result.
#[must_use]
pub fn recall(bytes: &[u8]) -> Option<Reply> {
    let (failed, frames) = postcard::from_bytes(bytes).ok()?;
    Some(Reply { failed, frames })
}
