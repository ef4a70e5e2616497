//! The times at which a leader sent its heartbeats. An answer proves leadership at that time, not at the time
//! of its arrival.

use std::collections::VecDeque;

use crate::time::Timestamp;

/// Rounds that are remembered. A node that answers later than that counts as absent.
const MAX_ROUNDS: usize = 64;

/// The last rounds of heartbeats: the first correlation of each, and when it was sent.
#[derive(Debug, Default)]
pub(crate) struct Rounds(VecDeque<(u64, Timestamp)>);

impl Rounds {
    /// Heartbeats with this correlation and those after it are sent now.
    pub(crate) fn begin(&mut self, first: u64, now: Timestamp) {
        if self.0.len() == MAX_ROUNDS {
            self.0.pop_front();
        }
        self.0.push_back((first, now));
    }

    /// When the last round was sent.
    pub(crate) fn last_sent(&self) -> Timestamp {
        self.0.back().map_or(Timestamp::ZERO, |&(_, sent)| sent)
    }

    /// When the heartbeat with this correlation was sent.
    pub(crate) fn sent(&self, correlation: u64) -> Option<Timestamp> {
        let after = self.0.partition_point(|&(first, _)| first <= correlation);
        self.0.get(after.checked_sub(1)?).map(|&(_, sent)| sent)
    }
}
