//! Decides when to compact the history: by age, by size, and when no quorum has space
//! (docs/design/history.md#compaction).

use std::collections::VecDeque;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::Version;
use quorumkv_protocol::history::Retention;
use quorumkv_replica::{LeaderTurn, Timestamp};

use crate::state::StateView;

/// The history is compacted by age in about this many steps per retention period.
const STEPS_PER_PERIOD: u32 = 32;

/// The most samples that are kept. More only gather while no leader compacts, and then the newest is replaced.
const MAX_SAMPLES: usize = 1024;

/// The compaction policy. Entries carry no time, so every node samples when it applied them: the age of the
/// history then outlasts a takeover. What a node finds at its start counts as written then.
#[derive(Debug, Default)]
pub(crate) struct Compactor {
    /// Versions that changed keys, each with a moment by which it was applied, oldest first.
    samples: VecDeque<(Timestamp, Version)>,
    /// The last entry that may have changed a key. An idle cluster logs no compactions of its compactions.
    last_change: Version,
    /// When this node last considered a compaction as leader, and what it had applied then.
    checked: (Timestamp, Version),
}

impl Compactor {
    /// The entry at this version may have changed a key.
    pub(crate) const fn changed(&mut self, version: Version) {
        self.last_change = version;
    }

    /// Whether no entry has ever changed a key.
    pub(crate) fn is_pristine(&self) -> bool {
        self.last_change <= Version::FIRST
    }

    /// Notes what is applied `now`.
    pub(crate) fn sample(
        &mut self,
        now: Timestamp,
        applied: Version,
        retention: Retention,
        compacted: Version,
    ) {
        while self.samples.pop_front_if(|&mut (_, version)| version <= compacted).is_some() {}
        let version = applied.min(self.last_change);
        let interval = Duration::from_millis(retention.keep_ms) / STEPS_PER_PERIOD;
        let is_due = |&(at, sampled): &(Timestamp, Version)| version > sampled && now.since(at) >= interval;
        if version > compacted && !self.is_pristine() && self.samples.back().is_none_or(is_due) {
            self.samples.truncate(MAX_SAMPLES - 1);
            self.samples.push_back((now, version));
        }
    }

    /// The compaction mark that a leader should log now, if any.
    pub(crate) fn next_mark(
        &mut self,
        state: &impl StateView,
        applied: Version,
        retention: Retention,
        compacted: Version,
        turn: &LeaderTurn,
    ) -> Option<Version> {
        if turn.now.since(self.checked.0) < turn.settings.compaction_check {
            return None;
        }
        let (_, applied_before) = std::mem::replace(&mut self.checked, (turn.now, applied));
        let keep = Duration::from_millis(mutant!(HistoryCompactedEarly => 0, else retention.keep_ms));
        let by_age =
            self.samples.iter().rfind(|&&(at, _)| turn.now.since(at) >= keep).map(|&(_, version)| version);
        // A quarter is freed at once, so that a history at its limit is not compacted at every check.
        let is_too_large = mutant!(HistorySizeIgnored => false,
            else state.history_start_within(retention.max_bytes) > compacted);
        let by_size =
            is_too_large.then(|| state.history_start_within(retention.max_bytes / 4 * 3).min(applied));
        let frees_enough = || {
            mutant!(SmallHistoryDropped => true,
            else state.history_start_within(turn.settings.negligible_history_bytes) > compacted)
        };
        // Only what is from since the last check stays, for the readers that are under way.
        let by_space =
            (turn.is_disk_full && frees_enough()).then(|| applied_before.min(self.last_change).next());
        by_age.max(by_size).max(by_space).filter(|&mark| mark > compacted)
    }
}
