//! Limits the time for which a candidate that lags keeps the cluster without a leader.
//!
//! The election ignores logs, so it may nominate a node that needs a large snapshot, or that cannot store one. Its
//! requests for promises keep the others from deposing it, although one of them could lead at once.

use std::time::Duration;

use quorumkv_protocol::client::NodeRole;
use quorumkv_replica::{Status, Timestamp};

/// The time that a candidate gets at its first turn.
const FIRST_LIMIT: Duration = Duration::from_secs(3);

/// The deadline for a candidate's catch-up. It doubles with each turn until there is a leader, so a candidate
/// finishes even if no other can take over.
#[derive(Debug, Default)]
pub(super) struct CatchUpDeadline {
    /// When the current candidacy began to fetch.
    since: Option<Timestamp>,
    expired_turns: u32,
}

impl CatchUpDeadline {
    /// Follows the replica's status. Returns the limit if the candidate has exceeded it, and should step down.
    pub(super) fn tick(&mut self, status: &Status, now: Timestamp, can_yield: bool) -> Option<Duration> {
        if status.role != NodeRole::Contender || !can_yield {
            self.since = None;
            return None;
        }
        let limit = FIRST_LIMIT.saturating_mul(2_u32.saturating_pow(self.expired_turns));
        if !status.restoring || now.since(*self.since.get_or_insert(now)) < limit {
            return None;
        }
        *self = Self { since: None, expired_turns: self.expired_turns + 1 };
        Some(limit)
    }
}
