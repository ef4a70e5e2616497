//! Limits the time for which a nominee that does not take over keeps the cluster without a leader
//! (docs/design/elections.md#a-sick-node).
//!
//! A node keeps its place in the election for as long as its session lives, which takes neither a disk nor a link
//! to the others. So they pass over it, without its help.

use std::time::Duration;

use quorumkv_replica::Timestamp;

/// The wait doubles with each attempt, at most this often.
const MAX_DOUBLINGS: u32 = 4;

/// The wait for this node's turn. It grows until there is a leader, so a takeover ends even if all are slow.
#[derive(Debug, Default)]
pub(super) struct Vacancy {
    since: Option<Timestamp>,
    attempts: u32,
}

impl Vacancy {
    /// Whether this node's turn has come. `turn` is its wait, while a quorum has no leader.
    pub(super) fn tick(&mut self, turn: Option<Duration>, now: Timestamp) -> bool {
        let Some(turn) = turn else {
            self.since = None;
            return false;
        };
        if now.since(*self.since.get_or_insert(now)) < turn * (1 << self.attempts.min(MAX_DOUBLINGS)) {
            return false;
        }
        *self = Self { since: Some(now), attempts: self.attempts + 1 };
        true
    }
}
