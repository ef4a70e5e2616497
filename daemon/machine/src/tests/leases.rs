//! When leases end: on time with any heartbeat and any disk, and not during an outage.

use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::lease::{Lease, LeasePhase, LeaseQuery};
use quorumkv_protocol::mutation::{Body, Control, Entry, Mutation};
use quorumkv_protocol::{EntryId, Epoch, LeaseId, LogIndex, NodeId};
use quorumkv_replica::{
    LeaderTurn, LeaseRequest, Log, Machine, Recovered, Reply, Settings, Timestamp, Token,
};

use super::State;
use crate::Keyed;
use crate::served_time::SlowCommit;
use crate::timers::Timers;

const TICK: Duration = Duration::from_millis(50);

/// A leader that has taken over the leases from 1 on, and logs what becomes due.
struct Leader {
    machine: Keyed<State>,
    log: Log,
    now: Timestamp,
    /// The end of the log at the start of the last [`sync`](Self::sync).
    committed: LogIndex,
    /// The time that the machine last asked to have confirmed.
    requested: Timestamp,
    replies: Vec<(Token, Reply)>,
    /// The logged changes of leases, each with its millisecond.
    logged: Vec<(u64, Control)>,
}

fn state(leases: u64, ttl_ms: u64) -> State {
    let lease = |id| Lease { id: LeaseId::new(id), ttl_ms, phase: LeasePhase::Fresh };
    State { leases: (1..=leases).map(lease).collect(), ..State::default() }
}

fn append(machine: &mut Keyed<State>, log: &mut Log, mutation: Mutation) {
    let id = EntryId::new(Epoch::new(1, NodeId::new(1)), log.last().next());
    let entry = Arc::new(Entry { id, body: Body::Write(mutation).into() });
    machine.appended(&entry);
    log.append(entry);
}

impl Leader {
    fn new(state: State) -> Self {
        let (machine, log, now) = (Keyed::new(state), Log::recover(&Recovered::fresh()), Timestamp::ZERO);
        let (committed, replies, logged) = (log.last(), Vec::new(), Vec::new());
        let mut leader = Self { machine, log, now, committed, requested: now, replies, logged };
        leader.turn(|_| ());
        leader
    }

    /// One turn of a healthy leader, but for what `fault` changes.
    fn turn(&mut self, fault: impl FnOnce(&mut LeaderTurn)) {
        let settings = Settings::default();
        let mut turn = LeaderTurn {
            now: self.now,
            confirmed: self.now,
            requests_taken: self.now,
            committed: self.log.last(),
            has_capacity: true,
            is_disk_full: false,
            can_upgrade: false,
            settings: &settings,
            replies: &mut self.replies,
            unconfirmed: None,
        };
        fault(&mut turn);
        while let Ok(Some(mutation)) = self.machine.lead(&self.log, &mut turn) {
            let at = self.now.as_micros() / 1000;
            self.logged.extend(mutation.controls.iter().map(|control| (at, control.clone())));
            append(&mut self.machine, &mut self.log, mutation);
        }
        self.requested = turn.unconfirmed.unwrap_or(self.requested);
    }

    /// Lets time pass up to this second. `fault` also gets the time of the last extra heartbeat.
    fn run_until(&mut self, second: u64, fault: impl Fn(&mut LeaderTurn, Timestamp)) {
        while self.now.as_micros() < second * 1_000_000 {
            self.now = self.now + TICK;
            let requested = self.requested;
            self.turn(|turn| fault(turn, requested));
        }
    }

    /// Commits the log after a sync of so many milliseconds. A client writes during it.
    fn sync(&mut self, ms: u64, fault: impl Fn(&mut LeaderTurn)) {
        let (synced, end) = (self.log.last(), self.now + Duration::from_millis(ms));
        append(&mut self.machine, &mut self.log, Mutation::default());
        while self.now < end {
            self.now = self.now + TICK;
            let committed = if self.now < end { self.committed } else { synced };
            self.turn(|turn| {
                turn.committed = committed;
                fault(turn);
            });
        }
        self.committed = synced;
    }

    /// The millisecond at which a lease has expired.
    fn end_of(&self, lease: u64) -> Option<u64> {
        let expiry = Control::RemoveLease(LeaseId::new(lease));
        self.logged.iter().find(|(_, control)| *control == expiry).map(|&(at, _)| at)
    }

    /// The seconds at which lease 1 was checkpointed.
    fn checkpoints(&self) -> Vec<u64> {
        let is_first = |control: &Control| matches!(control, Control::PutLease(lease) if lease.id.get() == 1);
        self.logged.iter().filter(|(_, control)| is_first(control)).map(|(at, _)| at / 1000).collect()
    }

    /// Whether a renewal of lease 1 succeeds.
    fn renews(&mut self) -> bool {
        let query = LeaseQuery::Renew { leases: vec![LeaseId::new(1)] };
        let request = LeaseRequest {
            token: Token(1),
            query,
            actor: quorumkv_protocol::access::Actor::Anonymous,
            deadline: self.now + TICK,
        };
        self.machine.on_lease_request(request).expect("the machine has leases");
        self.turn(|_| ());
        self.turn(|_| ());
        matches!(self.replies.pop(), Some((_, Reply::Lease(answer))) if answer.leases.len() == 1)
    }
}

#[test]
fn a_lease_ends_on_time_without_regular_heartbeats() {
    let mut leader = Leader::new(state(1, 5_000));
    leader.run_until(6, |turn, requested| turn.confirmed = requested);
    assert_eq!(leader.end_of(1), Some(5_050));
}

#[test]
fn backpressure_counts_half_a_second() {
    let mut leader = Leader::new(state(1, 2_000));
    leader.run_until(10, |turn, _| turn.requests_taken = Timestamp::ZERO);
    leader.run_until(20, |_, _| ());
    assert_eq!(leader.end_of(1), Some(11_550));
}

#[test]
fn a_stalled_log_counts_half_a_second() {
    let mut leader = Leader::new(state(1, 4_000));
    // The first checkpoint, after two seconds, is not committed.
    let committed = leader.log.last();
    leader.run_until(10, |turn, _| turn.committed = committed);
    leader.run_until(20, |_, _| ());
    assert_eq!(leader.end_of(1), Some(11_600));
}

#[test]
fn slow_disks_add_only_a_few_commits_to_a_lease() {
    for sync in [600, 1_500, 4_000] {
        let mut leader = Leader::new(state(1, 60_000));
        for _ in 0..100_000 / sync {
            leader.sync(sync, |_| ());
        }
        let end = leader.end_of(1);
        // Each probe waits for two syncs here.
        assert!(end.is_some_and(|end| (60_000..=60_000 + 7 * sync).contains(&end)), "{end:?} with {sync}");
    }
}

#[test]
fn a_slow_commit_does_not_count_against_a_holder_that_waits_for_it() {
    let at = |second| Timestamp::ZERO + Duration::from_secs(second);
    let commit = |second| SlowCommit { since: at(second), uncounted: Duration::from_millis(4_500) };
    let mut timers = Timers::new(at(0), state(2, 3_000).leases.into_iter());
    timers.renew(LeaseId::new(1), at(1));
    timers.advance(at(1));
    timers.advance(at(6));
    timers.count(commit(1));
    assert_eq!(timers.due().collect::<Vec<_>>(), [LeaseId::new(2)]);
    timers.advance(at(11));
    timers.count(commit(6));
    assert_eq!(timers.due().count(), 2);
}

#[test]
fn a_stall_counts_as_far_as_the_next_slow_commit_shows_it_to_be_the_pace() {
    let mut leader = Leader::new(state(1, 10_000));
    for sync in [100, 100, 100, 60_000, 100, 100, 100, 700, 100, 100, 100] {
        leader.sync(sync, |_| ());
    }
    assert_eq!(leader.end_of(1), None);
}

#[test]
fn outages_do_not_count_as_slow_commits() {
    let faults: [fn(&mut LeaderTurn, Timestamp); 2] =
        [|turn, began| turn.confirmed = began, |turn, began| turn.requests_taken = began];
    for fault in faults {
        let mut leader = Leader::new(state(1, 10_000));
        for _ in 0..8 {
            let began = leader.now;
            leader.sync(30_000, |turn| fault(turn, began));
            leader.sync(100, |_| ());
        }
        assert_eq!(leader.end_of(1), None);
    }
}

#[test]
fn answers_that_queued_up_during_an_outage_expire_nothing() {
    let mut leader = Leader::new(state(1, 1_000));
    leader.run_until(3, |turn, _| turn.confirmed = Timestamp::ZERO);
    for heartbeat in 1..=60 {
        leader.turn(|turn| turn.confirmed = Timestamp::ZERO + TICK * heartbeat);
    }
    assert!(leader.renews());
}

#[test]
fn a_lease_with_unreadable_keys_stays_live_and_delays_no_other() {
    let mut leader = Leader::new(State { unreadable: Some(LeaseId::new(1)), ..state(2, 1_000) });
    leader.run_until(3, |_, _| ());
    assert_eq!([leader.end_of(1), leader.end_of(2)], [None, Some(1_050)]);
    assert!(leader.renews());
}

#[test]
fn a_new_leader_soon_checkpoints_a_lease_that_is_not_renewed() {
    let mut leader = Leader::new(state(1, 3_600_000));
    leader.run_until(200, |_, _| ());
    assert_eq!(leader.checkpoints(), (2..=200).step_by(2).collect::<Vec<_>>());
}

#[test]
fn checkpoints_of_many_leases_are_rarer() {
    let mut leader = Leader::new(state(50_000, 3_600_000));
    leader.run_until(19, |_, _| ());
    assert_eq!(leader.checkpoints(), [2, 4, 8, 13, 18]);
}

#[test]
fn frequent_renewals_are_not_logged() {
    let mut leader = Leader::new(state(1, 10_000));
    for second in (3..60).step_by(3) {
        leader.run_until(second, |_, _| ());
        assert!(leader.renews());
    }
    assert!(leader.checkpoints().iter().all(|&second| second < 10), "{:?}", leader.checkpoints());
}

#[cfg(debug_assertions)]
#[test]
fn the_deliberate_bugs_are_detected() {
    use quorumkv_mutants::{Mutant, switch_for_this_thread};
    let tests: [(_, fn()); 6] = [
        (Mutant::SlowCommitsLengthenLeases, slow_disks_add_only_a_few_commits_to_a_lease),
        (Mutant::AwaitedCommitShortensLease, a_slow_commit_does_not_count_against_a_holder_that_waits_for_it),
        (Mutant::StallCountsAsPace, a_stall_counts_as_far_as_the_next_slow_commit_shows_it_to_be_the_pace),
        (Mutant::LeasesWaitForHeartbeats, a_lease_ends_on_time_without_regular_heartbeats),
        (Mutant::LateAnswersExpireLeases, answers_that_queued_up_during_an_outage_expire_nothing),
        (Mutant::UnreadableLeaseForgotten, a_lease_with_unreadable_keys_stays_live_and_delays_no_other),
    ];
    for (bug, test) in tests {
        switch_for_this_thread(Some(bug));
        assert!(std::panic::catch_unwind(test).is_err(), "{bug:?}");
    }
}
