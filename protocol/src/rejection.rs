//! The limits on requests, and the other reasons for which a request is rejected.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::budget::MAX_FRAME_EFFECTS;
use crate::hello::Limits;
use crate::ids::{LeaseId, Version};

/// The maximum key length in bytes; the minimum is 1. The state stores the length in 16 bits.
pub const MAX_KEY_LENGTH: usize = u16::MAX as usize;

/// Maximum number of bytes of keys and values in one entry: what a client's frame can carry, and what fits
/// any log. A large entry may have [`Limit::LargeTransactionBytes`].
pub const MAX_ENTRY_BYTES: usize = 10 << 20;

/// Why a request was rejected. It changed nothing. Variants are stable: their order is the wire and disk format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Rejection {
    /// A member runs an older release, or has not been reachable since the leader started.
    #[error("not every member is known to support this request: upgrade and start all members")]
    NotUpgraded,
    /// The request exceeds a limit.
    #[error("{0}")]
    LimitExceeded(Limit),
    /// The branches of a transaction do not fit its steps, or a query writes.
    #[error("the transaction is malformed")]
    MalformedTransaction,
    /// One path of a transaction puts a key twice, or puts and deletes it.
    #[error("step {} of the transaction puts a key that another step puts or deletes", u32::from(*step) + 1)]
    DuplicateKey {
        /// The index of the put among the steps.
        step: u16,
    },
    /// The request needs history.
    #[error("this request needs history, which is off: turn it on with `kvctl history on`")]
    HistoryOff,
    /// The requested version is no longer in the history.
    #[error("the requested version has been compacted: the oldest is {oldest}")]
    Compacted {
        /// The oldest version that can be read.
        oldest: Version,
    },
    /// The requested version does not exist yet.
    #[error("the requested version is in the future: the newest is {newest}")]
    FutureVersion {
        /// The newest version.
        newest: Version,
    },
    /// The lease was never granted, or has ended.
    #[error("lease {0} does not exist: it has expired, was revoked, or was never granted")]
    LeaseNotFound(LeaseId),
    /// A lease with this id exists.
    #[error("lease {0} already exists")]
    LeaseExists(LeaseId),
    /// A transaction updates a key that is absent.
    #[error("the transaction updates a key that does not exist")]
    KeyNotFound,
    /// The caller may not read the keys of a watch. Other requests fail with
    /// [`ErrorCode::NotPermitted`](crate::ErrorCode::NotPermitted) instead.
    #[error("this user may not read all keys that the watch covers: ask an administrator for the right")]
    NotPermitted,
    /// A user, a role or their settings do not have the expected version.
    #[error("the user or role was changed by another request: read it again, and repeat the change")]
    AccessChanged,
    /// A user has a role that does not exist.
    #[error("the user has a role that does not exist: add the role first")]
    RoleNotFound,
    /// The name of a user or role is invalid.
    #[error("the name of a user or role has 1 to 4,096 bytes")]
    InvalidName,
    /// A change names a row twice or a user's role twice, or has a verifier or token key that is too long.
    #[error("the change of users and roles repeats a name, or has a verifier that is too long")]
    MalformedAccess,
}

impl Rejection {
    /// The reason's name in JSON and logs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NotUpgraded => "not_upgraded",
            Self::LimitExceeded(_) => "limit_exceeded",
            Self::MalformedTransaction => "malformed_transaction",
            Self::DuplicateKey { .. } => "duplicate_key",
            Self::HistoryOff => "history_off",
            Self::Compacted { .. } => "compacted",
            Self::FutureVersion { .. } => "future_version",
            Self::LeaseNotFound(_) => "lease_not_found",
            Self::LeaseExists(_) => "lease_exists",
            Self::KeyNotFound => "key_not_found",
            Self::NotPermitted => "not_permitted",
            Self::AccessChanged => "access_changed",
            Self::RoleNotFound => "role_not_found",
            Self::InvalidName => "invalid_name",
            Self::MalformedAccess => "malformed_access",
        }
    }
}

/// A limit on requests (docs/kvd/protocol.md#limits). Variants are stable: their order is the wire and disk
/// format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Limit {
    /// Bytes of a key.
    KeyBytes,
    /// Bytes of a key that has a lease, or that changes while history is on.
    TrackedKeyBytes,
    /// Bytes of a value.
    ValueBytes,
    /// Steps of a transaction.
    Steps,
    /// Tests of a transaction.
    Tests,
    /// Depth of the conditions of a transaction.
    Nesting,
    /// Conditions on one path through a transaction.
    Conditions,
    /// Bytes of the keys and values that a transaction carries or changes.
    TransactionBytes,
    /// Keys that a transaction changes.
    ChangedKeys,
    /// Keys that the tests of a transaction examine.
    TestedKeys,
    /// Bytes of the values that the tests of a transaction examine.
    TestedBytes,
    /// The shortest time to live of a lease, in milliseconds.
    MinTtl,
    /// The longest time to live of a lease, in milliseconds.
    MaxTtl,
    /// Leases of a cluster.
    Leases,
    /// Leases in one request.
    LeasesPerRequest,
    /// Watches of a node.
    Watches,
    /// Bytes of the keys that all watches of a node name.
    WatchBytes,
    /// Spans of one watch.
    WatchSpans,
    /// Users and roles of a cluster, and of one change.
    AccessRows,
    /// The size of all users and roles.
    AccessBytes,
    /// Roles of a user.
    RolesPerUser,
    /// Grants of a role.
    GrantsPerRole,
    /// Bytes of a value in a [large transaction](crate::command::Command::LargeTransaction), and so in any state.
    LargeValueBytes,
    /// Steps of a large transaction.
    LargeSteps,
    /// Tests of a large transaction.
    LargeTests,
    /// Bytes of the keys and values that a large transaction carries or changes.
    LargeTransactionBytes,
    /// Keys that a large transaction changes, and keys that its tests examine.
    LargeKeys,
    /// Depth of the conditions of a large transaction.
    LargeNesting,
}

impl Limit {
    /// The bound itself, which is still permitted.
    #[must_use]
    pub const fn value(self) -> u64 {
        match self {
            Self::KeyBytes => MAX_KEY_LENGTH as u64,
            // The history escapes keys, which may double them, and the state's own keys have 16 bits of length.
            Self::TrackedKeyBytes => 32_000,
            Self::ValueBytes => Limits::DEFAULT.value as u64,
            Self::Steps | Self::Tests | Self::WatchSpans | Self::RolesPerUser => 1024,
            Self::Nesting => 16,
            // The path taken is remembered in 64 bits.
            Self::Conditions => u64::BITS as u64,
            // The rest of a client's frame is for the encoding of the steps.
            Self::TransactionBytes => MAX_ENTRY_BYTES as u64 - (64 << 10),
            // The leader sends no heartbeat while it evaluates a transaction.
            Self::ChangedKeys | Self::TestedKeys | Self::LeasesPerRequest => 16_384,
            Self::TestedBytes | Self::LargeValueBytes => 64 << 20,
            Self::MinTtl => 1000,
            // That of etcd: 9 billion seconds.
            Self::MaxTtl => 9_000_000_000_000,
            Self::Leases | Self::Watches => 1_000_000,
            Self::WatchBytes => 256 << 20,
            // All rows fit in one entry and in one response.
            Self::AccessRows => 16_000,
            Self::AccessBytes => 8 << 20,
            Self::GrantsPerRole => 32_768,
            // Together they fit the budget for decoding a frame, however short their keys are.
            Self::LargeSteps => 65_000,
            Self::LargeTests => 32_000,
            Self::LargeTransactionBytes => 65 << 20,
            Self::LargeKeys => MAX_FRAME_EFFECTS as u64,
            // With its defaults, etcd serves 128 levels of operations, and an empty one below them.
            Self::LargeNesting => 129,
        }
    }

    /// The limit that takes the place of this one in a [large transaction](crate::command::Command::LargeTransaction).
    #[must_use]
    pub const fn widened(self) -> Self {
        match self {
            Self::ValueBytes => Self::LargeValueBytes,
            Self::Steps | Self::Conditions => Self::LargeSteps,
            Self::Nesting => Self::LargeNesting,
            Self::Tests => Self::LargeTests,
            Self::TransactionBytes => Self::LargeTransactionBytes,
            Self::ChangedKeys | Self::TestedKeys => Self::LargeKeys,
            same => same,
        }
    }

    /// Checks an amount against an upper bound.
    ///
    /// # Errors
    /// [`Rejection::LimitExceeded`].
    pub const fn check(self, amount: usize) -> Result<(), Rejection> {
        if amount as u64 > self.value() { Err(Rejection::LimitExceeded(self)) } else { Ok(()) }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (before, after) = match self {
            Self::KeyBytes => ("a key has 1 to", "bytes"),
            Self::TrackedKeyBytes => ("with a lease, or while history is on, a key has at most", "bytes"),
            Self::ValueBytes | Self::LargeValueBytes => ("a value has at most", "bytes"),
            Self::Steps | Self::LargeSteps => ("a transaction has at most", "steps"),
            Self::Tests | Self::LargeTests => ("a transaction has at most", "tests"),
            Self::Nesting | Self::LargeNesting => ("conditions are nested at most", "deep"),
            Self::Conditions => ("a path through a transaction has at most", "conditions"),
            Self::TransactionBytes | Self::LargeTransactionBytes => {
                ("a transaction has at most", "bytes of keys and values")
            }
            Self::ChangedKeys => ("a transaction changes at most", "keys"),
            Self::TestedKeys => ("the tests of a transaction examine at most", "keys"),
            Self::TestedBytes => ("the tests of a transaction examine at most", "bytes of values"),
            Self::LargeKeys => ("a transaction changes or tests at most", "keys"),
            Self::MinTtl => ("a lease lasts at least", "ms"),
            Self::MaxTtl => ("a lease lasts at most", "ms"),
            Self::Leases => ("a cluster has at most", "leases"),
            Self::LeasesPerRequest => ("a request names at most", "leases"),
            Self::Watches => ("a node serves at most", "watches"),
            Self::WatchBytes => ("the watches of a node name at most", "bytes of keys"),
            Self::WatchSpans => ("a watch has 1 to", "keys or ranges"),
            Self::AccessRows => ("a cluster has at most", "users and roles"),
            Self::AccessBytes => ("all users and roles take at most", "bytes"),
            Self::RolesPerUser => ("a user has at most", "roles"),
            Self::GrantsPerRole => ("a role has at most", "grants"),
        };
        write!(f, "{before} {} {after}", self.value())
    }
}
