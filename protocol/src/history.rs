//! The history of keys: its settings, and reads of one key's changes (docs/design/history.md).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::budget::bounded;
use crate::client::MAX_SCAN_ITEMS;
use crate::ids::Version;
use crate::watch::Event;

/// The settings that are part of the replicated state. The default is that of a cluster that never logged any.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// The protocol version that a node needs to read this cluster's log and state; zero for any.
    pub protocol: u16,
    /// How much history is kept; `None` if history is off.
    pub history: Option<Retention>,
    /// The compaction mark. While history is on, the state can be read at this version and all later ones, and
    /// their events can be watched with the previous values. Rows that were replaced before it are dead.
    pub compacted: Version,
}

/// The bounds beyond which the leader compacts the history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Retention {
    /// The age, in milliseconds.
    pub keep_ms: u64,
    /// The size, in bytes before compression.
    pub max_bytes: u64,
}

impl Default for Retention {
    /// One hour, and at most 2 GiB.
    fn default() -> Self {
        Self { keep_ms: 60 * 60 * 1000, max_bytes: 2 << 30 }
    }
}

/// The settings and the size of the history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HistoryStatus {
    /// The settings.
    pub settings: ClusterSettings,
    /// The newest version.
    pub at: Version,
    /// The approximate size of the history on the contacted node, in bytes before compression.
    pub bytes: u64,
}

/// A request for the changes of one key, from the newest to the oldest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HistoryRequest {
    /// The key.
    pub key: Bytes,
    /// Only changes before this version: that of the last event of the previous page.
    pub before: Option<Version>,
    /// The maximum number of changes; zero for no limit. Capped as for a range.
    pub limit: u32,
}

/// One page of a key's changes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HistoryPage {
    /// The changes, newest first, without previous values. The oldest put may be from before `compacted`, if the
    /// key still had that value then.
    #[serde(deserialize_with = "bounded::<_, _, MAX_SCAN_ITEMS>")]
    pub events: Vec<Event>,
    /// Whether there are older ones.
    pub more: bool,
    /// The [compaction mark](ClusterSettings::compacted).
    pub compacted: Version,
    /// The version that was read.
    pub at: Version,
}
