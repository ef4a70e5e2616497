//! The goals that the demo sends.

use serde::{Deserialize, Serialize};

use crate::storage::records::Preview;

/// The topic of the goals.
pub(crate) const TOPIC: &str = "goals";

/// A goal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Goal {
    /// The minute of the match.
    pub(crate) minute: u32,
    /// The sequence number of the goal.
    pub(crate) id: u64,
    /// The scorer.
    pub(crate) player: String,
    /// The scorer's club.
    pub(crate) club: String,
    /// The score after it.
    pub(crate) score: String,
}

/// The goals among these records, sorted by minute and deduplicated.
pub(super) fn sorted<'a>(records: impl Iterator<Item = &'a Preview>) -> Vec<Goal> {
    let values = records.filter_map(|record| record.value.as_ref());
    let mut goals: Vec<Goal> = values.filter_map(|value| serde_json::from_slice(&value.start).ok()).collect();
    goals.sort();
    goals.dedup();
    goals
}
