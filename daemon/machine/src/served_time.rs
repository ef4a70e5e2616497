//! *Served time*: the last moment at which a renewal could have arrived and been answered by now
//! (docs/design/leases.md#served-time).
//!
//! The leader follows one imaginary renewal at a time, the probe. However an outage ends, it holds up one probe, and
//! so is one step of served time.

use quorumkv_mutants::mutant;
use quorumkv_protocol::LogIndex;
use quorumkv_replica::{LeaderTurn, Timestamp};

/// The served time of one epoch.
#[derive(Debug)]
pub(crate) struct ServedTime {
    served: Timestamp,
    /// A confirmed time, and the last entry of the log when it was confirmed.
    probe: Option<(Timestamp, LogIndex)>,
    /// When the last probe began. Answers to earlier heartbeats may have queued up during an outage.
    began: Timestamp,
}

impl ServedTime {
    pub(crate) const fn new(now: Timestamp) -> Self {
        Self { served: Timestamp::ZERO, probe: None, began: now }
    }

    /// Returns the served time of a leader whose log ends with `last`.
    pub(crate) fn advance(&mut self, turn: &LeaderTurn, last: LogIndex) -> Timestamp {
        let confirmed = mutant!(LeasesOnLocalClock => turn.now, else turn.confirmed);
        let is_recent = mutant!(LateAnswersExpireLeases => true, else confirmed >= self.began);
        if self.probe.is_none() && is_recent {
            (self.probe, self.began) = (Some((confirmed, last)), turn.now);
        }
        if let Some((at, last)) = self.probe
            && mutant!(BackpressureExpiresLeases => true, else at <= turn.requests_taken)
            && mutant!(StalledLogExpiresLeases => true, else last <= turn.committed)
        {
            (self.served, self.probe) = (at, None);
        }
        self.served
    }
}
