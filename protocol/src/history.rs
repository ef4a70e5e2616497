//! The history of keys: its settings, and reads of one key's changes (docs/design/history.md).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::budget::bounded;
use crate::client::MAX_SCAN_ITEMS;
use crate::hello::COUNTED_VERSIONS;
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

impl ClusterSettings {
    /// Whether only changes of keys use up versions. Until every member can read that, each entry has its index as
    /// its version (docs/design/versions.md#the-changeover).
    #[must_use]
    pub const fn counts_versions(&self) -> bool {
        self.protocol >= COUNTED_VERSIONS
    }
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

/// Bounds on the time at which a version was committed, in Unix milliseconds on the clock of one node. Log entries
/// carry no time, so a node knows only what it has observed. The default has no bounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CommitTime {
    /// It was not committed before this time.
    pub earliest_ms: Option<u64>,
    /// It was committed by this time.
    pub latest_ms: Option<u64>,
}

impl CommitTime {
    /// The distance of the bounds; [`u64::MAX`] if one is unknown.
    #[must_use]
    pub const fn uncertainty_ms(self) -> u64 {
        match (self.earliest_ms, self.latest_ms) {
            (Some(earliest), Some(latest)) => latest.abs_diff(earliest),
            _ => u64::MAX,
        }
    }

    /// Whether the middle of the bounds is within a second of the commit.
    #[must_use]
    pub const fn is_precise(self) -> bool {
        self.uncertainty_ms() <= 2_000
    }
}

/// The [`ClusterSettings::protocol`] that any entry but a plain write needs. Logs and states store these numbers.
pub const TRANSACTIONS: u16 = 4;

/// The [`ClusterSettings::protocol`] of entries within the [widened](crate::Limit::widened) limits.
pub const LARGE_ENTRIES: u16 = 5;
