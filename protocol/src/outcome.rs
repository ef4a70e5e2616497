//! The results of requests, as log entries and the table of results hold them.

use serde::{Deserialize, Serialize};

use crate::ids::{RequestId, Version};
use crate::rejection::Rejection;

/// A client's request that an entry executes, with its result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Completion {
    /// Its identity; a retry with the same id gets `outcome` again.
    pub request: RequestId,
    /// All requests of this client below this sequence number are finished, so their results may be discarded.
    pub floor: u64,
    /// Its result.
    pub outcome: Outcome,
}

/// The result of a request, decided by the leader that evaluated it. Variants are stable: their order is the wire
/// and disk format, and the first three are those of [`WriteOutcome`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// The key was written or deleted; its version is that of the entry.
    Applied,
    /// The key to delete was absent; nothing changed.
    NotFound,
    /// The key was not at the expected version; nothing changed.
    Mismatch {
        /// The version that it had; zero if it was absent.
        actual: Version,
    },
    /// A command other than a plain write was executed.
    Executed {
        /// The branches that a transaction took.
        path: Path,
        /// The number of keys that were deleted.
        deleted: u32,
    },
    /// The state did not permit the command; nothing changed.
    Rejected(Rejection),
}

/// The branches that a transaction took: bit *n* is set if the *n*-th condition that it reached held. If a
/// transaction [has too many](crate::transaction::Transaction::exceeds_path), it is 1 if a key has changed, and else 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Path(pub u64);

impl Path {
    /// Whether the condition with this index among those reached held.
    #[must_use]
    pub const fn held(self, condition: u32) -> bool {
        condition < u64::BITS && self.0 >> condition & 1 == 1
    }
}

/// The result of a plain write, decided by the leader that evaluated it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WriteOutcome {
    /// The key was written or deleted; its version is that of the entry.
    Applied,
    /// The key to delete was absent; nothing changed.
    NotFound,
    /// The key was not at the expected version; nothing changed.
    Mismatch {
        /// The version that it had; zero if it was absent.
        actual: Version,
    },
}

impl Outcome {
    /// The same outcome, if it is that of a plain write.
    #[must_use]
    pub const fn plain(self) -> Option<WriteOutcome> {
        match self {
            Self::Applied => Some(WriteOutcome::Applied),
            Self::NotFound => Some(WriteOutcome::NotFound),
            Self::Mismatch { actual } => Some(WriteOutcome::Mismatch { actual }),
            Self::Executed { .. } | Self::Rejected(_) => None,
        }
    }
}

impl From<WriteOutcome> for Outcome {
    fn from(outcome: WriteOutcome) -> Self {
        match outcome {
            WriteOutcome::Applied => Self::Applied,
            WriteOutcome::NotFound => Self::NotFound,
            WriteOutcome::Mismatch { actual } => Self::Mismatch { actual },
        }
    }
}
