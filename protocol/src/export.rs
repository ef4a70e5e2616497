//! The pages of a backup: leases and keys with all their metadata, from one snapshot.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::budget::bounded;
use crate::client::MAX_SCAN_ITEMS;
use crate::history::ClusterSettings;
use crate::ids::{LeaseId, Version};
use crate::lease::Lease;
use crate::range::KeyValue;

/// A request for one page of a backup: first the leases, then the keys, all of one snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExportRequest {
    /// The prefix of the keys.
    pub prefix: Bytes,
    /// Where the previous page has ended; `None` takes a snapshot of everything that is committed.
    pub cursor: Option<ExportCursor>,
}

/// The position of an unfinished backup. Only the node that returned it can continue from it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExportCursor {
    /// The snapshot that the node keeps.
    pub snapshot: u64,
    /// The last lease that was returned.
    pub lease: Option<LeaseId>,
    /// The last key that was returned.
    pub key: Option<Bytes>,
}

/// One page of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExportPage {
    /// The version of the snapshot.
    pub at: Version,
    /// The settings of the cluster at that version.
    pub settings: ClusterSettings,
    /// Leases, in the order of their ids.
    #[serde(deserialize_with = "bounded::<_, _, MAX_SCAN_ITEMS>")]
    pub leases: Vec<Lease>,
    /// Keys, in order.
    #[serde(deserialize_with = "bounded::<_, _, MAX_SCAN_ITEMS>")]
    pub items: Vec<KeyValue>,
    /// Where the next page begins; `None` if this is the last.
    pub next: Option<ExportCursor>,
}
