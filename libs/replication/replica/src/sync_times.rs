//! Measured sync times, and the time that they add to timeouts which wait for a sync
//! (docs/design/elections.md#slow-disks).
//!
//! Heartbeats wait for no disk, so the failure of an established leader is detected equally fast on any disk.
//! All of this concerns liveness only.

use std::collections::VecDeque;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::Epoch;

use crate::time::Timestamp;

/// The estimate is the longest of this many syncs.
const WINDOW: usize = 4;

/// A takeover waits for the candidate's sync and then for a voter's, which may be queued behind another.
const SYNCS_PER_TIMEOUT: u32 = 3;

/// A measurement expires after this long. A takeover with the slowest disks that are tolerated is shorter.
const LIFETIME: Duration = Duration::from_secs(90);

/// A measured time, and when the measurement ended.
#[derive(Clone, Copy, Debug)]
struct Sample {
    took: Duration,
    ended: Timestamp,
}

impl Sample {
    const NONE: Self = Self { took: Duration::ZERO, ended: Timestamp::ZERO };

    /// The time, or zero if the measurement has expired.
    fn current(self, now: Timestamp) -> Duration {
        if now.since(self.ended) < LIFETIME { self.took } else { Duration::ZERO }
    }
}

/// The recent sync times of this node's log, and those of the voters as far as promises show them.
#[derive(Debug)]
pub(crate) struct SyncTimes {
    /// No measurement counts for more than this.
    limit: Duration,
    /// The batches that are not durable yet: when each was submitted, and whether it has records. One without
    /// records needs no sync.
    pending: VecDeque<(Timestamp, bool)>,
    /// Newest first.
    recent: [Sample; WINDOW],
    /// The epoch whose promises are being timed, and when they were first requested.
    requested: Option<(Epoch, Timestamp)>,
    /// How long the voters took to promise the last time.
    promises: Sample,
}

impl SyncTimes {
    pub(crate) fn new(slowest_sync: Duration) -> Self {
        Self {
            limit: mutant!(TimeoutsIgnoreSyncs => Duration::ZERO, else slowest_sync),
            pending: VecDeque::new(),
            recent: [Sample::NONE; WINDOW],
            requested: None,
            promises: Sample::NONE,
        }
    }

    /// A batch goes to the disk.
    pub(crate) fn submitted(&mut self, now: Timestamp, has_records: bool) {
        self.pending.push_back((now, has_records));
    }

    /// The oldest `batches` are durable.
    pub(crate) fn completed(&mut self, now: Timestamp, batches: usize) {
        let mut completed = self.pending.drain(..batches.min(self.pending.len()));
        if let Some((submitted, _)) = completed.find(|&(_, has_records)| has_records) {
            self.recent.rotate_right(1);
            self.recent[0] = Sample { took: now.since(submitted).min(self.limit), ended: now };
        }
    }

    /// This node asks for promises. Repeated requests do not restart the measurement.
    pub(crate) fn promises_requested(&mut self, now: Timestamp, epoch: Epoch) {
        if self.requested.is_none_or(|(timed, _)| timed != epoch) {
            self.requested = Some((epoch, now));
        }
    }

    /// A quorum has promised `epoch`, or a promise has arrived after this node gave up waiting.
    pub(crate) fn promises_received(&mut self, now: Timestamp, epoch: Epoch) {
        if let Some((_, requested)) = self.requested.take_if(|(timed, _)| *timed == epoch) {
            self.promises = Sample { took: now.since(requested).min(self.limit), ended: now };
        }
    }

    /// How long the oldest batch has been waiting for the disk.
    pub(crate) fn waiting(&self, now: Timestamp) -> Duration {
        self.pending.front().map_or(Duration::ZERO, |&(submitted, _)| now.since(submitted))
    }

    /// Added to a leader's timeout for its own log. `others` is the sync time of a quorum that could do without
    /// this node. The sync in progress does not count, or a disk that hangs would extend its own timeout.
    /// Expired measurements do, or an idle cluster of slow disks would lose its leader at the next write.
    pub(crate) fn stall_allowance(&self, others: Option<Duration>) -> Duration {
        let own = self.recent.iter().map(|sample| sample.took).max().unwrap_or_default();
        others.map_or(own, |others| own.min(others)) * SYNCS_PER_TIMEOUT
    }

    /// Added to a leader's timeout for the acknowledgement of an append.
    pub(crate) fn append_allowance(&self, now: Timestamp) -> Duration {
        self.estimate(now) * SYNCS_PER_TIMEOUT
    }

    /// Added to a candidate's timeout for a quorum of promises. The sync in progress counts, since it may be
    /// the first slow one, but only until it has `stalled`.
    pub(crate) fn candidate_allowance(&self, now: Timestamp, stalled: Duration) -> Duration {
        let in_progress = self.waiting(now).min(stalled).min(self.limit);
        self.estimate(now).max(self.promises.current(now)) * SYNCS_PER_TIMEOUT + in_progress
    }

    /// How long the voters took to promise the last time.
    pub(crate) const fn promise_time(&self) -> Duration {
        self.promises.took
    }

    /// Added to a voter's timeout for a candidate, which sends regular signs of life only after it has
    /// received the voter's promise.
    pub(crate) fn voter_allowance(&self, now: Timestamp) -> Duration {
        self.waiting(now).min(self.limit).max(self.recent[0].current(now))
    }

    fn estimate(&self, now: Timestamp) -> Duration {
        self.recent.iter().map(|sample| sample.current(now)).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn sync(times: &mut SyncTimes, took: Duration, has_records: bool) {
        times.submitted(Timestamp::ZERO, has_records);
        times.completed(Timestamp::ZERO + took, 1);
    }

    #[test]
    fn the_allowance_rises_with_one_slow_sync_and_falls_after_four_fast_ones() {
        let mut times = SyncTimes::new(20 * SECOND);
        sync(&mut times, 2 * SECOND, true);
        for _ in 0..WINDOW {
            sync(&mut times, Duration::ZERO, false);
            assert_eq!(times.stall_allowance(None), 6 * SECOND);
            sync(&mut times, SECOND / 1000, true);
        }
        assert_eq!(times.stall_allowance(None), 3 * SECOND / 1000);
    }

    #[test]
    fn allowances_are_bounded() {
        let (mut times, later) = (SyncTimes::new(20 * SECOND), Timestamp::ZERO + 1000 * SECOND);
        times.submitted(Timestamp::ZERO, true);
        assert_eq!(times.stall_allowance(None), Duration::ZERO);
        assert_eq!(times.candidate_allowance(later, 5 * SECOND), 5 * SECOND);
        assert_eq!(times.voter_allowance(later), 20 * SECOND);
        times.completed(later, 1);
        assert_eq!(times.stall_allowance(None), 60 * SECOND);
    }

    #[test]
    fn measurements_expire_except_for_the_stall_of_the_own_log() {
        let (mut times, ended) = (SyncTimes::new(20 * SECOND), Timestamp::ZERO + 4 * SECOND);
        sync(&mut times, 4 * SECOND, true);
        assert_eq!(times.append_allowance(ended), 12 * SECOND);
        assert_eq!(times.append_allowance(ended + LIFETIME), Duration::ZERO);
        assert_eq!(times.voter_allowance(ended + LIFETIME), Duration::ZERO);
        assert_eq!(times.stall_allowance(None), 12 * SECOND);
    }

    #[test]
    fn the_late_promise_of_a_paused_voter_expires() {
        let (mut times, ended) = (SyncTimes::new(20 * SECOND), Timestamp::ZERO + 20 * SECOND);
        times.promises_requested(Timestamp::ZERO, Epoch::ZERO);
        times.promises_received(ended, Epoch::ZERO);
        assert_eq!(times.candidate_allowance(ended, 5 * SECOND), 60 * SECOND);
        assert_eq!(times.candidate_allowance(ended + LIFETIME, 5 * SECOND), Duration::ZERO);
    }
}
