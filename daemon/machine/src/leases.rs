//! A leader's work for leases: renewals, expiries and checkpoints (docs/design/leases.md).
//!
//! An expiry is evaluated like any write, against the newest state, and is an entry of this leader's own epoch. If
//! a later leader has renewed the lease, that entry can no longer be committed.

use std::collections::VecDeque;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::client::MAX_SCAN_ITEMS;
use quorumkv_protocol::lease::{Lease, LeaseAnswer, LeasePhase, LeaseQuery};
use quorumkv_protocol::mutation::{Control, MAX_EFFECTS, Mutation};
use quorumkv_protocol::{ErrorCode, LeaseId, LogIndex};
use quorumkv_replica::{LeaderTurn, LeaseRequest, Reply, Timestamp, Token, Unreadable};

use crate::evaluate::end_lease;
use crate::newest::NewestState;
use crate::served_time::ServedTime;
use crate::state::StateView;
use crate::timers::Timers;

const FIRST_LEASE: LeaseId = LeaseId::new(0);

/// Checkpoints log at most one lease in this time, until their interval reaches its maximum.
const CHECKPOINT_PACE: Duration = Duration::from_micros(100);
const MAX_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);

/// A leader with leases has its time confirmed this often, even if heartbeats are rarer. The timers would take
/// their interval for an outage.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(250);

/// The pause before the expiry of a lease with unreadable keys is retried.
const EXPIRY_RETRY: Duration = Duration::from_secs(10);

/// The leases of an established leader.
#[derive(Debug)]
pub(crate) struct Lessor {
    timers: Timers,
    served: ServedTime,
    /// Answers that are not certain yet, oldest first.
    /// Beyond [`Settings::reads`](quorumkv_replica::Settings::reads), requests
    /// are refused as overload.
    answers: VecDeque<PendingAnswer>,
    /// The last entry that granted, renewed or ended a lease.
    last_change: LogIndex,
    /// Leases that have ended and still have keys, each with the last entry that deleted some.
    ending: VecDeque<(LogIndex, LeaseId)>,
    /// When the next pass of checkpoints is due on the timers' clock, and the lease that it has reached.
    checkpoint: (Timestamp, LeaseId),
}

/// An answer is true if this node still led when it was computed, and the entries that it has seen are committed.
#[derive(Debug)]
struct PendingAnswer {
    token: Token,
    answer: LeaseAnswer,
    computed: Timestamp,
    seen: LogIndex,
    deadline: Timestamp,
}

impl Lessor {
    /// Takes over the leases of the newest state: the applied state alone may lack grants and renewals that the
    /// previous leader has answered.
    pub(crate) fn new<S: StateView>(state: &NewestState<S>, turn: &LeaderTurn) -> Self {
        let last_change = state.log.last();
        let mut ending = VecDeque::new();
        let note_ending = |lease: &Lease| {
            if lease.phase == LeasePhase::Ending {
                ending.push_back((last_change, lease.id));
            }
        };
        let timers = Timers::new(turn.now, state.leases().inspect(note_ending));
        let checkpoint = (Timestamp::ZERO + turn.settings.lease_checkpoint, FIRST_LEASE);
        let served = ServedTime::new(turn.now);
        Self { timers, served, answers: VecDeque::new(), last_change, ending, checkpoint }
    }

    /// The number of live leases.
    pub(crate) fn count(&self) -> usize {
        self.timers.len()
    }

    /// This leader logs the mutation at `index`.
    pub(crate) fn logged(&mut self, mutation: &Mutation, index: LogIndex, now: Timestamp) {
        for control in &mutation.controls {
            match *control {
                Control::Settings(_)
                | Control::Access(_)
                | Control::PutLease(Lease { phase: LeasePhase::Checkpointed { .. }, .. }) => continue,
                Control::PutLease(Lease { id, phase: LeasePhase::Ending, .. }) => {
                    self.timers.remove(id);
                    self.ending.push_back((index, id));
                }
                Control::PutLease(Lease { id, ttl_ms, .. }) if self.timers.status(id).is_none() => {
                    self.timers.grant(id, ttl_ms, now);
                }
                Control::PutLease(_) => {}
                Control::RemoveLease(id) => self.timers.remove(id),
            }
            self.last_change = index;
        }
    }

    /// The leases whose ids a query would tell its author.
    pub(crate) fn revealed_by(&self, query: &LeaseQuery) -> impl Iterator<Item = LeaseId> {
        let (from, limit) = match *query {
            LeaseQuery::List { from, limit } if limit > 1 => (from, (limit as usize).min(MAX_SCAN_ITEMS)),
            LeaseQuery::List { .. } | LeaseQuery::Renew { .. } => (FIRST_LEASE, 0),
        };
        self.timers.statuses(from).take(limit).map(|status| status.id)
    }

    /// Handles a query. Returns the entry that has to be logged for it, at `next_index`.
    pub(crate) fn on_request(
        &mut self,
        LeaseRequest { token, query, actor, deadline }: LeaseRequest,
        next_index: LogIndex,
        turn: &mut LeaderTurn,
    ) -> Option<Mutation> {
        if self.answers.len() >= turn.settings.reads {
            turn.replies.push((token, Reply::failed(ErrorCode::Overloaded)));
            return None;
        }
        let (answer, renewed) = match query {
            LeaseQuery::Renew { leases } => {
                let renewed: Vec<Lease> =
                    leases.iter().filter_map(|&id| self.timers.renew(id, turn.now)).collect();
                let leases = leases.iter().filter_map(|&id| self.timers.status(id)).collect();
                (LeaseAnswer { leases, more: false }, renewed)
            }
            // This is how clients ask for one lease. The next one is none of their business.
            LeaseQuery::List { from, limit: 1 } if actor.identity().is_some() => {
                (LeaseAnswer { leases: Vec::from_iter(self.timers.status(from)), more: false }, Vec::new())
            }
            LeaseQuery::List { from, limit } => {
                let mut all = self.timers.statuses(from);
                let leases = all.by_ref().take((limit as usize).min(MAX_SCAN_ITEMS)).collect();
                (LeaseAnswer { leases, more: all.next().is_some() }, Vec::new())
            }
        };
        let mutation = put_leases(renewed);
        let seen = if mutation.is_some() { next_index } else { self.last_change };
        self.answers.push_back(PendingAnswer { token, answer, computed: turn.now, seen, deadline });
        mutation
    }

    /// Advances the timers, and sends the answers that have become certain. The log ends with `last`.
    pub(crate) fn advance(&mut self, turn: &mut LeaderTurn, last: LogIndex) {
        let (served, slow_commit) = self.served.advance(turn, last);
        self.timers.advance(served);
        if let Some(commit) = slow_commit {
            self.timers.count(commit);
        }
        let is_certain = |pending: &PendingAnswer| {
            mutant!(RenewalNotConfirmed => true, else pending.computed <= turn.confirmed)
                && mutant!(LeaseAnswerNotCommitted => true, else pending.seen <= turn.committed)
        };
        while let Some(pending) =
            self.answers.pop_front_if(|first| is_certain(first) || first.deadline <= turn.now)
        {
            let reply = match is_certain(&pending) {
                true => Reply::Lease(pending.answer),
                false => Reply::failed(ErrorCode::NoQuorum),
            };
            turn.replies.push((pending.token, reply));
        }
    }

    /// The earliest moment that an answer, or else the timers, wait to have confirmed.
    pub(crate) fn unconfirmed(&self, turn: &LeaderTurn) -> Option<Timestamp> {
        let first = self.answers.partition_point(|pending| pending.computed <= turn.confirmed);
        let timers_wait = self.count() > 0 && turn.now.since(turn.confirmed) >= CONFIRMATION_INTERVAL;
        let for_timers = mutant!(LeasesWaitForHeartbeats => None, else timers_wait.then_some(turn.now));
        self.answers.get(first).map(|pending| pending.computed).or(for_timers)
    }

    /// The leases whose keys have to be deleted.
    pub(crate) fn due(&self, applied: LogIndex) -> impl Iterator<Item = LeaseId> {
        // Until its last deletes are applied, the state would list the keys of an ending lease again.
        let ending = self.ending.iter().take_while(move |&&(index, _)| index <= applied);
        ending.map(|&(_, id)| id).chain(self.timers.due())
    }

    /// The next entry that time has made due, if any.
    pub(crate) fn next_entry<S: StateView>(
        &mut self,
        state: &NewestState<S>,
        turn: &LeaderTurn,
    ) -> Result<Option<Mutation>, Unreadable> {
        let next = self.due(state.overlay.applied()).next();
        if let Some(id) = next.filter(|&id| state.state.take_read_ahead(id)) {
            self.ending.pop_front_if(|&mut (_, ending)| ending == id);
            let end = |lease| end_lease(lease, state, turn.settings.lease_keys_per_entry);
            let expiry = state.lease(id).map(end).transpose();
            // A lease is live until its end is logged. Only a sole voter continues to lead with a damaged state.
            if mutant!(UnreadableLeaseForgotten => false, else expiry.is_err()) {
                self.timers.postpone(id, EXPIRY_RETRY);
            } else {
                self.timers.remove(id);
            }
            return expiry;
        }
        // Without checkpoints, takeovers would keep a lease with a long TTL alive for ever.
        let (due, from) = self.checkpoint;
        if mutant!(LeasesNotCheckpointed => true, else due > self.timers.clock()) {
            return Ok(None);
        }
        // A new leader starts with short intervals, or leaders that change often would never log a checkpoint.
        let (tenure, shortest) = (due.since(Timestamp::ZERO), turn.settings.lease_checkpoint);
        let paced = CHECKPOINT_PACE * u32::try_from(self.count()).unwrap_or(u32::MAX);
        let interval = paced.min(MAX_CHECKPOINT_INTERVAL).max(shortest).min(tenure);
        // The renewal after a checkpoint has to be logged, so leases that are renewed often get none.
        let idle = (interval / 2).max(shortest * 2).min(tenure / 2);
        let (leases, next) = self.timers.checkpoint(from, MAX_EFFECTS, idle);
        self.checkpoint = next.map_or((self.timers.clock() + interval, FIRST_LEASE), |next| (due, next));
        Ok(put_leases(leases))
    }

    /// The requests that this node can no longer answer, because it has stepped down.
    pub(crate) fn into_unanswered(self) -> impl Iterator<Item = Token> {
        self.answers.into_iter().map(|pending| pending.token)
    }
}

fn put_leases(leases: Vec<Lease>) -> Option<Mutation> {
    let controls: Vec<Control> = leases.into_iter().map(Control::PutLease).collect();
    (!controls.is_empty()).then(|| Mutation { controls, ..Mutation::default() })
}
