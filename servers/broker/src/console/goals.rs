//! The goals that the demo sends.

use serde::{Deserialize, Serialize};

use crate::storage::records::Preview;

/// Where they are.
pub(crate) const TOPIC: &str = "goals";

/// A goal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Goal {
    /// The minute of the match.
    pub(crate) minute: u32,
    /// Counts the goals.
    pub(crate) id: u64,
    /// The scorer.
    pub(crate) player: String,
    /// For whom.
    pub(crate) club: String,
    /// The score after it.
    pub(crate) score: String,
}

/// The goals among these records, by their minutes. A goal that was sent twice is one.
pub(super) fn sorted<'a>(records: impl Iterator<Item = &'a Preview>) -> Vec<Goal> {
    let values = records.filter_map(|record| record.value.as_ref());
    let mut goals: Vec<Goal> = values.filter_map(|value| serde_json::from_slice(&value.start).ok()).collect();
    goals.sort();
    goals.dedup();
    goals
}
