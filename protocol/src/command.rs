//! Commands: the requests that a leader evaluates and logs, exactly once.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::budget::{MAX_DECODED_ELEMENTS, bounded};
use crate::client::{Write, WriteRequest};
use crate::entry::is_key;
use crate::history::Retention;
use crate::history::{LARGE_ENTRIES, TRANSACTIONS};
use crate::ids::{LeaseId, RequestId, Version};
use crate::range::RangeResult;
use crate::rejection::{Limit, Rejection};
use crate::transaction::{Path, Transaction};
use crate::users::change::AccessChange;

/// A command, with the fields that make retries idempotent. They mean the same as in a [`WriteRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CommandRequest {
    /// Its identity: a retry carries the same.
    pub request: RequestId,
    /// All requests of this client with lower sequence numbers are finished and will never be retried.
    pub floor: u64,
    /// A version that the client knew to be committed before it sent this request for the first time.
    pub since: Version,
    /// The command.
    pub command: Command,
}

/// A change that a client requests, before the leader evaluates it. Variants are stable: their order is the wire
/// format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Execute a transaction.
    Transaction(Transaction),
    /// Create a lease.
    Grant {
        /// Its identity.
        lease: LeaseId,
        /// Its time to live, in milliseconds.
        ttl_ms: u64,
    },
    /// End a lease, and delete its keys.
    Revoke {
        /// The lease.
        lease: LeaseId,
    },
    /// Turn history on, change its retention, or with `None` turn it off and discard it.
    SetHistory(Option<Retention>),
    /// Discard the history before a version.
    Compact {
        /// The oldest version that stays readable.
        version: Version,
    },
    /// Change users and roles.
    Access(AccessChange),
    /// Execute a transaction without gets, within the [widened](Limit::widened) limits. Only nodes send it, on behalf
    /// of etcd's clients. Only the path that it takes is checked for duplicate keys, and that may delete a key and
    /// then put it.
    LargeTransaction {
        /// The transaction.
        transaction: Transaction,
        /// The most keys that it may change, below [`Limit::LargeKeys`]. Each takes memory on every node.
        max_keys: u32,
    },
    /// A plain write. It is the form in which a leader handles a [`WriteRequest`], and never
    /// travels.
    #[serde(skip)]
    Write(Write),
}

/// A committed command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CommandResult {
    /// The cluster's version after it, which every key that it put has. It is a new one only if a key has changed.
    pub version: Version,
    /// The branches that a transaction took.
    pub path: Path,
    /// The number of keys that it deleted.
    pub deleted: u32,
    /// The results of the gets on that path, in order.
    #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
    pub reads: Vec<RangeResult>,
    /// Whether `reads` is empty although the path has gets: the node could not read the version in time, or the
    /// history no longer has it. The command is committed all the same. A leader sets this for a forwarder,
    /// which does the reads itself.
    pub reads_lost: bool,
    /// The address of the leader, for the client's next write. `None` if the contacted node is the leader.
    pub leader: Option<String>,
}

impl Command {
    /// Checks everything that does not depend on the state. The leader evaluates only valid commands.
    ///
    /// # Errors
    /// The reason for which every leader would reject it.
    pub fn validate(&self) -> Result<(), Rejection> {
        let exceeds = |limit| Err(Rejection::LimitExceeded(limit));
        match self {
            Self::Transaction(transaction) => transaction.validate(),
            Self::LargeTransaction { transaction, .. } if transaction.has_gets() => {
                Err(Rejection::MalformedTransaction)
            }
            Self::LargeTransaction { transaction, .. } => transaction.validate_within(Limit::widened),
            Self::Access(change) => change.validate(),
            Self::Grant { ttl_ms, .. } if *ttl_ms < Limit::MinTtl.value() => exceeds(Limit::MinTtl),
            Self::Grant { ttl_ms, .. } if *ttl_ms > Limit::MaxTtl.value() => exceeds(Limit::MaxTtl),
            Self::Write(write) if !is_key(write.key()) => exceeds(Limit::KeyBytes),
            Self::Write(write) => Limit::ValueBytes.check(write.value().map_or(0, Bytes::len)),
            Self::Grant { .. } | Self::Revoke { .. } | Self::SetHistory(_) | Self::Compact { .. } => Ok(()),
        }
    }

    /// Its transaction, of either size.
    #[must_use]
    pub const fn transaction(&self) -> Option<&Transaction> {
        match self {
            Self::Transaction(transaction) | Self::LargeTransaction { transaction, .. } => Some(transaction),
            _ => None,
        }
    }

    /// The protocol version that a node needs to read it and its entry; zero for any.
    #[must_use]
    pub fn protocol(&self) -> u16 {
        match self {
            Self::Write(write) => write.protocol(),
            Self::LargeTransaction { .. } => LARGE_ENTRIES,
            Self::Access(change) => change.protocol(),
            Self::Transaction(_)
            | Self::Grant { .. }
            | Self::Revoke { .. }
            | Self::SetHistory(_)
            | Self::Compact { .. } => TRANSACTIONS,
        }
    }

    /// The name of the operation in metrics.
    #[must_use]
    pub const fn operation(&self) -> &'static str {
        match self {
            Self::Transaction(_) | Self::LargeTransaction { .. } => "transaction",
            Self::Grant { .. } => "lease_grant",
            Self::Revoke { .. } => "lease_revoke",
            Self::SetHistory(_) => "history_set",
            Self::Compact { .. } => "compact",
            Self::Access(_) => "access_change",
            Self::Write(_) => "write",
        }
    }

    /// The lengths of its longest key and of its longest value. Users and roles count as one value.
    #[must_use]
    pub fn lengths(&self) -> (usize, usize) {
        match self {
            Self::Transaction(transaction) | Self::LargeTransaction { transaction, .. } => {
                transaction.lengths()
            }
            Self::Access(change) => (0, change.size()),
            Self::Write(write) => (write.key().len(), write.value().map_or(0, Bytes::len)),
            Self::Grant { .. } | Self::Revoke { .. } | Self::SetHistory(_) | Self::Compact { .. } => (0, 0),
        }
    }
}

impl Write {
    /// As [`Command::protocol`].
    #[must_use]
    pub fn protocol(&self) -> u16 {
        if Limit::ValueBytes.check(self.value().map_or(0, Bytes::len)).is_ok() { 0 } else { LARGE_ENTRIES }
    }
}

impl From<WriteRequest> for CommandRequest {
    fn from(WriteRequest { request, floor, since, write }: WriteRequest) -> Self {
        Self { request, floor, since, command: Command::Write(write) }
    }
}
