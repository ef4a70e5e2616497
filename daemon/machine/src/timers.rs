//! The timers of leases, which only a leader has (docs/design/leases.md).
//!
//! They run on [served time](crate::served_time), at which a quorum had promised no later epoch. A timer that starts
//! at served time *t* can be trusted, because every later leader starts its own timers after *t*. And nothing expires
//! for the time in which no client could renew.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::LeaseId;
use quorumkv_protocol::lease::{Lease, LeasePhase, LeaseStatus};
use quorumkv_replica::Timestamp;

use crate::served_time::{MAX_STEP, SlowCommit};

/// The timers of all live leases.
#[derive(Debug)]
pub(crate) struct Timers {
    /// The time that has counted in this epoch.
    clock: Timestamp,
    /// The served time at which `clock` was advanced.
    served: Timestamp,
    timers: BTreeMap<LeaseId, Timer>,
    /// The running timers by their deadlines on `clock`.
    deadlines: BTreeSet<(Timestamp, LeaseId)>,
    /// The stopped timers, each with the moment of its grant or renewal.
    restarts: BTreeSet<(Timestamp, LeaseId)>,
}

#[derive(Clone, Copy, Debug)]
struct Timer {
    ttl_ms: u64,
    state: TimerState,
    /// Whether the log has less than the whole TTL for the next leader.
    is_checkpointed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TimerState {
    /// The timer starts with the whole TTL when this moment is served. Until then the lease is not due.
    Stopped { since: Timestamp },
    /// The lease is due when the clock reaches the deadline. The timer has run from the served time `started`.
    Running { deadline: Timestamp, started: Timestamp },
}

impl Timers {
    /// The timers of a new leader. The previous one may have renewed each lease until `now`.
    pub(crate) fn new(now: Timestamp, leases: impl Iterator<Item = Lease>) -> Self {
        let (mut timers, mut deadlines) = (BTreeMap::new(), BTreeSet::new());
        for Lease { id, ttl_ms, phase } in leases {
            let remaining_ms = match phase {
                LeasePhase::Fresh => mutant!(TakeoverShortensLeases => ttl_ms / 4, else ttl_ms),
                LeasePhase::Checkpointed { remaining_ms } => remaining_ms,
                LeasePhase::Ending => continue,
            };
            let deadline = Timestamp::ZERO + Duration::from_millis(remaining_ms);
            let is_checkpointed = phase != LeasePhase::Fresh;
            let state = TimerState::Running { deadline, started: now };
            timers.insert(id, Timer { ttl_ms, state, is_checkpointed });
            deadlines.insert((deadline, id));
        }
        Self { clock: Timestamp::ZERO, served: now, timers, deadlines, restarts: BTreeSet::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.timers.len()
    }

    /// The time that has counted in this epoch.
    pub(crate) const fn clock(&self) -> Timestamp {
        self.clock
    }

    /// Advances to a served time.
    pub(crate) fn advance(&mut self, served: Timestamp) {
        let step = served.since(self.served);
        self.clock = self.clock + mutant!(PauseExpiresLeases => step, else step.min(MAX_STEP));
        self.served = self.served.max(served);
        for (_, id) in self.restarts.extract_if(..=(served, LeaseId::new(u64::MAX)), |_| true) {
            let timer = self.timers.get_mut(&id).expect("a stopped timer exists");
            let deadline = self.clock + Duration::from_millis(timer.ttl_ms);
            timer.state = TimerState::Running { deadline, started: served };
            self.deadlines.insert((deadline, id));
        }
    }

    /// Counts the rest of a slow commit against the timers that ran before it. The holder of a timer that started
    /// with it may have waited for it, to be answered.
    pub(crate) fn count(&mut self, SlowCommit { since, uncounted }: SlowCommit) {
        self.clock = self.clock + uncounted;
        for (&id, timer) in &mut self.timers {
            if let TimerState::Running { deadline, started } = &mut timer.state
                && mutant!(AwaitedCommitShortensLease => *started > since, else *started >= since)
            {
                self.deadlines.remove(&(*deadline, id));
                *deadline = *deadline + uncounted;
                self.deadlines.insert((*deadline, id));
            }
        }
    }

    /// Adds the timer of a lease that is granted `now`.
    pub(crate) fn grant(&mut self, id: LeaseId, ttl_ms: u64, now: Timestamp) {
        self.timers
            .insert(id, Timer { ttl_ms, state: TimerState::Stopped { since: now }, is_checkpointed: false });
        self.restarts.insert((now, id));
    }

    /// Renews a lease, if it is live. Returns the lease as it has to be logged, if the next leader would otherwise
    /// count less than its TTL.
    pub(crate) fn renew(&mut self, id: LeaseId, now: Timestamp) -> Option<Lease> {
        let timer = self.remove_timer(id)?;
        self.grant(id, timer.ttl_ms, now);
        let must_log = mutant!(RenewalKeepsCheckpoint => false, else timer.is_checkpointed);
        must_log.then_some(Lease { id, ttl_ms: timer.ttl_ms, phase: LeasePhase::Fresh })
    }

    /// Makes a lease due again after this time, or after its TTL if that is shorter.
    pub(crate) fn postpone(&mut self, id: LeaseId, by: Duration) {
        let Some(timer) = self.remove_timer(id) else { return };
        let deadline = self.clock + by.min(Duration::from_millis(timer.ttl_ms));
        let state = TimerState::Running { deadline, started: self.served };
        self.timers.insert(id, Timer { state, ..timer });
        self.deadlines.insert((deadline, id));
    }

    pub(crate) fn remove(&mut self, id: LeaseId) {
        self.remove_timer(id);
    }

    fn remove_timer(&mut self, id: LeaseId) -> Option<Timer> {
        let timer = self.timers.remove(&id)?;
        match timer.state {
            TimerState::Running { deadline, .. } => self.deadlines.remove(&(deadline, id)),
            TimerState::Stopped { since } => self.restarts.remove(&(since, id)),
        };
        Some(timer)
    }

    /// The leases whose time is up, earliest first.
    pub(crate) fn due(&self) -> impl Iterator<Item = LeaseId> {
        self.deadlines.iter().take_while(|(deadline, _)| *deadline <= self.clock).map(|&(_, id)| id)
    }

    pub(crate) fn status(&self, id: LeaseId) -> Option<LeaseStatus> {
        self.timers.get(&id).map(|timer| timer.status(id, self.clock))
    }

    /// The live leases from this id on.
    pub(crate) fn statuses(&self, from: LeaseId) -> impl Iterator<Item = LeaseStatus> {
        self.timers.range(from..).map(|(&id, timer)| timer.status(id, self.clock))
    }

    /// Examines up to `limit` leases from this id on. Returns checkpoints of those that have not been renewed for
    /// `idle`, and the id to continue with.
    pub(crate) fn checkpoint(
        &mut self,
        from: LeaseId,
        limit: usize,
        idle: Duration,
    ) -> (Vec<Lease>, Option<LeaseId>) {
        let mut timers = self.timers.range_mut(from..);
        let checkpoint = |(&id, timer): (&LeaseId, &mut Timer)| {
            let LeaseStatus { ttl_ms, remaining_ms, .. } = timer.status(id, self.clock);
            let is_idle = Duration::from_millis(ttl_ms.saturating_sub(remaining_ms)) >= idle;
            timer.is_checkpointed |= is_idle;
            is_idle.then_some(Lease { id, ttl_ms, phase: LeasePhase::Checkpointed { remaining_ms } })
        };
        let leases = timers.by_ref().take(limit).filter_map(checkpoint).collect();
        (leases, timers.next().map(|(&id, _)| id))
    }
}

impl Timer {
    fn status(&self, id: LeaseId, clock: Timestamp) -> LeaseStatus {
        let remaining_ms = match self.state {
            TimerState::Stopped { .. } => self.ttl_ms,
            // Rounded up: a checkpoint must never shorten a lease.
            TimerState::Running { deadline, .. } => {
                deadline.as_micros().saturating_sub(clock.as_micros()).div_ceil(1000)
            }
        };
        LeaseStatus { id, ttl_ms: self.ttl_ms, remaining_ms }
    }
}
