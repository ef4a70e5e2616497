//! Detects followers that answer heartbeats but cannot store what a quorum has committed
//! (docs/design/storage.md#full-and-stalled-disks). This concerns liveness only.

use std::time::Duration;

use quorumkv_mutants::mutant;

use crate::core::Core;
use crate::follower::Follower;
use crate::input::Settings;
use crate::machine::Machine;
use crate::stage::Stall;
use crate::time::Timestamp;

/// How much longer than other entries a large one may take to apply.
const LARGE_ENTRY_TIME: Duration = Duration::from_secs(5);

impl Stall {
    /// How far this stage has come.
    pub(crate) fn position<M: Machine>(self, core: &Core<M>) -> Option<u64> {
        match self {
            Self::Log => Some(core.log.durable().get()),
            Self::State => Some(core.applied.get()),
            Self::Reads => core.loading,
        }
    }
}

/// Measures how long a position has not moved although it should.
#[derive(Debug, Default)]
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

    pub(crate) const fn elapsed(&self) -> Duration {
        self.elapsed
    }

    pub(crate) fn has_expired(&self, settings: &Settings) -> bool {
        mutant!(StallUnnoticed => false, else self.elapsed >= settings.follower_stall)
    }
}

/// A node's watch over its own disk.
#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    log: StallTimer,
    /// Runs while nothing is applied, and the log or the free space shows that the disk is the cause.
    state: StallTimer,
    /// Runs while nothing is applied, for any cause.
    applying: StallTimer,
    reads: StallTimer,
    found: Option<Stall>,
}

impl StallDetector {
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
        let is_applying = has_leader && core.applied < core.committed && !core.integrity.is_damaged();
        self.applying.tick(now, is_applying.then_some(core.applied.get()), settings);
        self.reads.tick(now, core.loading.filter(|_| has_leader), settings);

        let limit = settings.follower_stall.saturating_add(core.syncs.append_allowance(now));
        self.found = if self.state.has_expired(settings)
            || self.applying.elapsed >= limit.saturating_add(LARGE_ENTRY_TIME)
        {
            Some(Stall::State)
        } else if self.log.has_expired(settings) {
            Some(Stall::Log)
        } else if self.reads.elapsed >= limit {
            Some(Stall::Reads)
        } else {
            // A former leader need not wait for these timers.
            let lasts =
                |&(stage, position): &(Stall, u64)| has_leader && stage.position(core) == Some(position);
            core.stalled_at.filter(lasts).map(|(stage, _)| stage)
        };
    }

    pub(crate) const fn stall(&self) -> Option<Stall> {
        self.found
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
