//! Counts stale reads, for histories whose reads were served by single nodes.

use serde::{Deserialize, Serialize};

/// Staleness statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stale {
    /// Reads that were answered.
    pub reads: u64,
    /// Reads of a value that a newer version had replaced, which was acknowledged or seen before the read
    /// began.
    pub stale: u64,
    /// How far the most stale read was behind: the number of versions between what it showed and the newest
    /// known version of its key. This is a lower bound: an absent key has no version, so its latest possible
    /// absence counts.
    pub furthest_behind: u64,
    /// The sum over all stale reads.
    pub behind: u64,
}

impl Stale {
    pub(crate) fn add_read(&mut self, behind: u64) {
        self.stale += 1;
        self.behind += behind;
        self.furthest_behind = self.furthest_behind.max(behind);
    }
}
