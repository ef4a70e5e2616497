//! *Served time*: the last moment at which a renewal could have arrived and been answered by now
//! (docs/design/leases.md#served-time).
//!
//! The leader follows one imaginary renewal at a time, the probe. However an outage ends, it holds up one probe, and
//! so is one step of served time. A slow commit looks the same, until another one shows that this is the disks' pace.

use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::LogIndex;
use quorumkv_replica::{LeaderTurn, Timestamp};

/// A longer step of served time is an outage, and counts as this much.
pub(crate) const MAX_STEP: Duration = Duration::from_millis(500);

/// A slow commit counts as at most this many times the next one. An entry waits for one to three syncs.
const PACE_FACTOR: u32 = 3;

/// The served time of one epoch.
#[derive(Debug)]
pub(crate) struct ServedTime {
    served: Timestamp,
    probe: Option<Probe>,
    /// When the last probe began. Answers to earlier heartbeats may have queued up during an outage.
    began: Timestamp,
    /// The last probe that has waited long for its commit. That wait is not counted yet.
    slow: Option<Probe>,
}

/// The part of a slow commit that has not counted in its step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlowCommit {
    /// The served time at which the step began.
    pub(crate) since: Timestamp,
    pub(crate) uncounted: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Probe {
    /// A confirmed time.
    at: Timestamp,
    /// The last entry of the log when it was confirmed.
    last: LogIndex,
    /// The time since `at` in which the leader was confirmed and read its requests.
    waited: Duration,
    /// The end of that time.
    waited_until: Timestamp,
    /// The confirmed time that extends it next, once its requests are read.
    next: Option<Timestamp>,
    /// When the last such time was chosen.
    chosen: Timestamp,
}

impl ServedTime {
    pub(crate) const fn new(now: Timestamp) -> Self {
        Self { served: Timestamp::ZERO, probe: None, began: now, slow: None }
    }

    /// Returns the served time of a leader whose log ends with `last`, and an earlier commit that counts now.
    pub(crate) fn advance(&mut self, turn: &LeaderTurn, last: LogIndex) -> (Timestamp, Option<SlowCommit>) {
        let confirmed = mutant!(LeasesOnLocalClock => turn.now, else turn.confirmed);
        let is_recent = mutant!(LateAnswersExpireLeases => true, else confirmed >= self.began);
        // A change of the voters can take confirmed time back, into a wait that is going to count.
        let is_new = self.slow.is_none_or(|slow| confirmed >= slow.waited_until);
        if self.probe.is_none() && is_recent && is_new {
            (self.probe, self.began) = (Some(Probe::new(confirmed, last, turn.now)), turn.now);
            // The step of the last probe ends where this one begins.
            if let Some(slow) = self.slow.as_mut().filter(|slow| slow.at == self.served) {
                slow.wait_until(confirmed);
            }
        }
        let Some(probe) = self.probe.take_if(|probe| probe.advance(turn)) else { return (self.served, None) };
        self.served = probe.at;
        // The measured wait lags by a heartbeat.
        let is_slow = turn.now.since(probe.at) > MAX_STEP
            && mutant!(SlowCommitsLengthenLeases => false, else probe.waited >= MAX_STEP / 2);
        let previous = if is_slow { self.slow.replace(probe) } else { None };
        let pace = mutant!(StallCountsAsPace => Duration::MAX, else probe.waited * PACE_FACTOR);
        let count = |slow: Probe| SlowCommit {
            since: slow.at,
            uncounted: slow.waited.min(pace).saturating_sub(MAX_STEP),
        };
        (self.served, previous.map(count))
    }
}

impl Probe {
    const fn new(at: Timestamp, last: LogIndex, now: Timestamp) -> Self {
        Self { at, last, waited: Duration::ZERO, waited_until: at, next: None, chosen: now }
    }

    fn wait_until(&mut self, confirmed: Timestamp) {
        self.waited += confirmed.since(self.waited_until).min(MAX_STEP);
        self.waited_until = self.waited_until.max(confirmed);
    }

    /// Returns whether the probe is answered. Until then its wait is measured as served time is, but without the log.
    fn advance(&mut self, turn: &LeaderTurn) -> bool {
        if self.next.is_none() && turn.confirmed >= self.chosen {
            (self.next, self.chosen) = (Some(turn.confirmed), turn.now);
        }
        if let Some(next) = self.next.take_if(|next| *next <= turn.requests_taken) {
            self.wait_until(next);
        }
        mutant!(BackpressureExpiresLeases => true, else self.at <= turn.requests_taken)
            && mutant!(StalledLogExpiresLeases => true, else self.last <= turn.committed)
    }
}
