//! Detects followers that answer heartbeats but cannot store what a quorum has committed
//! (docs/design/storage.md#full-and-stalled-disks). This concerns liveness only.

use std::fmt;
use std::time::Duration;

use quorumkv_mutants::mutant;

use crate::core::Core;
use crate::follower::Follower;
use crate::input::Settings;
use crate::machine::Machine;
use crate::time::Timestamp;

/// How a follower's disk keeps it from following. Its text is for display.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stall {
    /// The follower's log does not sync, so it casts no votes. It still applies entries from memory.
    Log,
    /// The follower applies nothing, so its clients need another node.
    State,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self {
            Self::Log => "the log cannot be synced",
            Self::State => "committed entries cannot be applied",
        };
        write!(f, "the disk is stalled or full, and {what}: this member counts as down until that ends")
    }
}

/// Measures how long a position has not moved although it should.
#[derive(Debug)]
pub(crate) struct StallTimer {
    position: Option<u64>,
    ticked: Timestamp,
    elapsed: Duration,
}

impl StallTimer {
    pub(crate) const IDLE: Self = Self { position: None, ticked: Timestamp::ZERO, elapsed: Duration::ZERO };

    /// `position` is `None` if no progress is due. A pause of this node does not count, since reports of progress
    /// may be queued behind the tick.
    pub(crate) fn tick(&mut self, now: Timestamp, position: Option<u64>, settings: &Settings) {
        let interval = now.since(self.ticked);
        if position.is_none() || position != self.position {
            self.elapsed = Duration::ZERO;
        } else if interval <= settings.own_pause {
            self.elapsed += interval;
        }
        (self.position, self.ticked) = (position, now);
    }

    pub(crate) fn has_expired(&self, settings: &Settings) -> bool {
        mutant!(StallUnnoticed => false, else self.elapsed >= settings.follower_stall)
    }
}

/// A node's watch over its own disk.
#[derive(Debug)]
pub(crate) struct StallDetector {
    log: StallTimer,
    state: StallTimer,
}

impl StallDetector {
    pub(crate) const IDLE: Self = Self { log: StallTimer::IDLE, state: StallTimer::IDLE };

    /// Without a live leader no other node is known to do better, so nothing counts as a stall.
    pub(crate) fn tick<M: Machine>(&mut self, core: &Core<M>, follower: &Follower) {
        let (now, settings) = (core.now, &core.settings);
        let has_leader = follower.leader.is_some() && now.since(follower.heard) < settings.quorum_silence;
        let lags = |index| has_leader && index < follower.committed.max(core.committed);
        let is_syncing = core.persisted < core.persist;
        let log_waits = is_syncing && lags(core.log.durable());
        let state_waits =
            (is_syncing || core.disk_full) && lags(core.applied) && !core.integrity.is_damaged();
        self.log.tick(now, log_waits.then_some(core.persisted.0), settings);
        // If a disk has space and completes syncs, it is not what delays a large entry.
        let progress = core.applied.get() + if core.disk_full { 0 } else { core.persisted.0 };
        self.state.tick(now, state_waits.then_some(progress), settings);
    }

    pub(crate) fn stall(&self, settings: &Settings) -> Option<Stall> {
        if self.state.has_expired(settings) {
            return Some(Stall::State);
        }
        self.log.has_expired(settings).then_some(Stall::Log)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_restarts_the_timer_and_an_own_pause_does_not_count() {
        let (mut timer, settings) = (StallTimer::IDLE, Settings::default());
        let mut expires = |second, position| {
            timer.tick(Timestamp::ZERO + Duration::from_secs(second), position, &settings);
            timer.has_expired(&settings)
        };
        assert!(!(0..10).any(|second| expires(second, None)));
        assert!(![10, 11, 12, 60, 61, 62].into_iter().any(|second| expires(second, Some(1))));
        assert!(expires(63, Some(1)) && !expires(64, Some(2)));
    }
}
