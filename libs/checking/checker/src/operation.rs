//! An operation of a client on one key, and its response.

use serde::{Deserialize, Serialize};

/// One operation of one client. If the client library retries under the same request id, all attempts are one
/// operation, from the first call to the last response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client. A client has one operation in flight at a time.
    pub client: u32,
    /// The key.
    pub key: String,
    /// When the client called: nanoseconds on a monotonic clock that all clients of the history share.
    pub called: u64,
    /// When the response came, on the same clock. `None`: never, so the operation may take effect at any time
    /// after `called`.
    pub returned: Option<u64>,
    /// The request.
    pub action: Action,
    /// The response.
    pub outcome: Outcome,
}

/// A request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Reads the key.
    Get,
    /// Writes a value that no other operation of the history writes.
    Put {
        /// The value.
        value: String,
    },
    /// Deletes the key.
    Delete,
    /// Writes a value, as [`Action::Put`] does, if the key has the version `expected`; 0 denotes an absent
    /// key.
    CompareAndSet {
        /// The version that the key must have.
        expected: u64,
        /// The value.
        value: String,
    },
}

/// A response. Versions number the changes of the cluster in their one order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// A read found this value.
    Found {
        /// The value.
        value: String,
        /// The version of the entry that wrote it.
        version: u64,
    },
    /// A read did not find the key, or a delete had nothing to delete.
    Absent,
    /// The write was applied by the entry at this version.
    Applied {
        /// The entry's version.
        version: u64,
    },
    /// A compare-and-set found the key at another version; 0 denotes an absent key.
    Mismatch {
        /// The version that it found.
        actual: u64,
    },
    /// The operation certainly had no effect: a read without a response, or a refused write.
    Failed,
    /// The write may have been applied, or may still be.
    Unknown,
}
