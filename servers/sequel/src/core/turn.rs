//! Turns: one server executes a write, and the others apply its changes.
//!
//! A *turn* reserves a position in the log. No server passes that position until the turn is decided, so its
//! transaction cannot conflict with any other.
//!
//! 1. The request [`Work::Turn`](super::request::Work::Turn) is ordered, for a client's session or for all writes
//!    that wait at a server.
//! 2. When that server has applied everything before it, it [grants](Grant) the turn to the session, or executes the
//!    writes itself.
//! 3. The transaction stays open while its [changes](super::changes) are proposed.
//! 4. The [`Decision`] is a write-once znode. Any server may propose to abort, and does so when the holder's
//!    server is gone. The first proposal wins.
//! 5. The holder commits, together with its position. Every other server, and every replay, applies the changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Progress;
use super::request::Request;
use crate::sql::Statement;

/// The description of a turn in which a server executes the writes that wait for it.
pub const BATCH: &str = "the writes in autocommit (one message)";

/// The end of the description of a turn for `SKIP LOCKED`. A worker that holds its job locked does not delay it unduly.
pub const SKIPS: &str = " (skips locked rows)";

/// Statements, and what else is needed to execute them. This is a stored format.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
pub struct Script {
    /// When the transaction began, in microseconds since 1970.
    pub time: i64,
    /// The statements, in their order.
    pub statements: Vec<Statement>,
    /// The contexts, by the index of the statement that they precede. One after the last statement applies to
    /// deferred triggers.
    pub contexts: BTreeMap<usize, Context>,
    /// The rows for a statement, by its index.
    pub inputs: BTreeMap<usize, Bytes>,
}

/// The state of a session.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Context {
    /// The seed of the random values that follow.
    pub seed: u64,
    /// All settings that differ from the defaults; `None` if they have not changed.
    pub settings: Option<Vec<(String, String)>>,
}

impl Context {
    /// Its approximate encoded size.
    #[must_use]
    pub fn size(&self) -> usize {
        16 + self.settings.iter().flatten().map(|(name, value)| name.len() + value.len() + 8).sum::<usize>()
    }
}

/// The permission for a session to write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grant {
    /// The logical time that the database stores before the turn. The session checks it before it writes, which
    /// fences off a session whose turn has ended or whose snapshot is older.
    pub fence: i64,
    /// The position that the database stores before the turn.
    pub previous: u64,
    /// What the session has to store with its commit.
    pub progress: Progress,
    /// Whether a server of 0.3.0 has to apply its changes.
    pub for_older_servers: bool,
}

/// How a turn ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Every server executes this request.
    Commit(Arc<Request>),
    /// Nothing is executed.
    Abort,
}

/// A turn that this server holds or waits for.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct OpenTurn {
    /// Its position.
    pub position: u64,
    /// The sender id of the holder's server.
    pub sender: u64,
    /// A description of the client.
    pub client: String,
    /// For how long this server has been at the turn.
    pub seconds: u64,
}

impl OpenTurn {
    /// Whether its server executes the writes in autocommit, and not those of one session.
    #[must_use]
    pub fn is_batch(&self) -> bool {
        self.client == BATCH
    }
}

/// The published state of a server whose turn is next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// It does not run.
    Gone,
    /// It has not granted the turn.
    Behind,
    /// It has, and enforces the time limits of its client.
    Active,
}
