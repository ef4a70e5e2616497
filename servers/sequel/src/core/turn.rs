//! Transactions that clients hold open between messages.
//!
//! At its first write, such a transaction reserves a position in the log: its *turn*. No server passes that
//! position until the turn is decided, so the transaction cannot conflict with any other.
//!
//! 1. The request [`Work::Turn`](super::request::Work::Turn) is ordered like a write.
//! 2. When the server that sent it has applied everything before it, it [grants](Grant) the turn. The client's
//!    session executes the statements in a local transaction, and records the writes as a [`Script`].
//! 3. At `COMMIT`, the session rolls back, and *fills* the turn with a [`TurnScript`]. Its server executes the
//!    script, and proposes to commit only if that reproduces the results which the client has seen.
//! 4. The [`Decision`] is a write-once znode. Any server may propose to abort, and does so when the holder's
//!    server is gone. The first proposal wins.
//! 5. Every server executes a committed script as the request at that position.
//!
//! So only appliers ever commit, and exactly-once execution needs no further rule.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::outcomes::frames;
use super::request::Request;
use crate::sql::Statement;

/// The maximum size of a script. ZooKeeper holds it in memory.
pub const MAX_SCRIPT: usize = 64 << 20;

/// The writes of a transaction, and what else is needed to reproduce them. This is a stored format.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
pub struct Script {
    /// When the transaction began, in microseconds since 1970: its `now()`.
    pub time: i64,
    /// The writes, in their order.
    pub statements: Vec<Statement>,
    /// The contexts, by the index of the statement that they precede. One after the last statement applies to
    /// deferred triggers.
    pub contexts: BTreeMap<usize, Context>,
    /// The data of each `COPY … FROM STDIN`, by the index of its statement.
    pub inputs: BTreeMap<usize, Bytes>,
}

/// The session state that the statements between two writes may have changed.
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
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    /// The logical time that the database stores before the turn. The session checks it before it writes, which
    /// fences off a session whose turn has ended or whose snapshot is older.
    pub fence: i64,
    /// The seed from which the session derives those of its writes.
    pub seed: u64,
}

/// What a session hands over once it has rolled back its local transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TurnScript {
    /// The request with the script.
    pub request: Request,
    /// For each statement, the result that the client has seen, if any.
    pub results: Vec<Option<Digest>>,
    /// The local OIDs of the sequences that the session may have advanced.
    pub sequences: Vec<u32>,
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

/// What a turn was taken for. It travels in the description of the client, which is stored in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnPurpose {
    /// A transaction that ends without another message of its client.
    OneMessage,
    /// The row locks of an open transaction, such as a worker's.
    RowLocks,
    /// Anything else.
    Other,
}

impl TurnPurpose {
    /// The end of the description.
    #[must_use]
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::OneMessage => " (one message)",
            Self::RowLocks => " (locks rows)",
            Self::Other => "",
        }
    }
}

impl OpenTurn {
    /// What it was taken for.
    #[must_use]
    pub fn purpose(&self) -> TurnPurpose {
        let mut marked = [TurnPurpose::OneMessage, TurnPurpose::RowLocks].into_iter();
        marked.find(|purpose| self.client.ends_with(purpose.suffix())).unwrap_or(TurnPurpose::Other)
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

/// A hash of a statement's result. The order of rows does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    tag: u64,
    /// `None` if rows are not compared.
    rows: Option<u64>,
}

impl Digest {
    /// The digest of an empty result.
    #[must_use]
    pub fn new(has_rows: bool) -> Self {
        Self { tag: 0, rows: has_rows.then_some(0) }
    }

    /// Adds a message of the result.
    pub fn add(&mut self, tag: u8, body: &[u8]) {
        match (tag, &mut self.rows) {
            (b'C', _) => self.tag = xxh3_64(body),
            (b'D', Some(rows)) => *rows = rows.wrapping_add(xxh3_64(body)),
            _ => {}
        }
    }

    /// Whether these messages are the same result.
    pub(super) fn matches(self, result: &[u8]) -> bool {
        let mut other = Self::new(self.rows.is_some());
        frames(result).for_each(|(tag, body)| other.add(tag, body));
        self == other
    }
}
