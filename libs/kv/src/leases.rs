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
use quorumkv_protocol::{ErrorCode, LeaseId, Version};
use quorumkv_replica::{LeaderTurn, LeaseRequest, Reply, Timestamp, Token, Unreadable};

use crate::evaluate::end_lease;
use crate::newest::NewestState;
use crate::state::StateView;
use crate::timers::Timers;

const FIRST_LEASE: LeaseId = LeaseId::new(0);

/// A new leader's first checkpoint comes this soon, and the pauses double from there up to the interval.
/// Otherwise leaders that change more often than the interval would never log one.
const FIRST_CHECKPOINT: Duration = Duration::from_secs(2);

/// The leases of an established leader.
#[derive(Debug)]
pub(crate) struct Lessor {
    timers: Timers,
    /// Answers that are not certain yet, oldest first.
    /// Beyond [`Settings::reads`](quorumkv_replica::Settings::reads), requests
    /// are refused as overload.
    answers: VecDeque<PendingAnswer>,
    /// The last entry that changed a lease.
    last_change: Version,
    /// Leases that have ended and still have keys, each with the last entry that deleted some.
    ending: VecDeque<(Version, LeaseId)>,
    /// When the next pass of checkpoints is due on the timers' clock, and the lease that it has reached.
    checkpoint: (Timestamp, LeaseId),
}

/// An answer is true if this node still led when it was computed, and the entries that it has seen are committed.
#[derive(Debug)]
struct PendingAnswer {
    token: Token,
    answer: LeaseAnswer,
    computed: Timestamp,
    seen: Version,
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
        let first = turn.settings.lease_checkpoint.min(FIRST_CHECKPOINT);
        let checkpoint = (Timestamp::ZERO + first, FIRST_LEASE);
        Self { timers, answers: VecDeque::new(), last_change, ending, checkpoint }
    }

    /// The number of live leases.
    pub(crate) fn count(&self) -> usize {
        self.timers.len()
    }

    /// This leader logs the mutation at `version`.
    pub(crate) fn logged(&mut self, mutation: &Mutation, version: Version, now: Timestamp) {
        for control in &mutation.controls {
            match *control {
                Control::Settings(_) | Control::Access(_) => continue,
                Control::PutLease(Lease { id, phase: LeasePhase::Ending, .. }) => {
                    self.timers.remove(id);
                    self.ending.push_back((version, id));
                }
                Control::PutLease(Lease { id, ttl_ms, .. }) if self.timers.status(id).is_none() => {
                    self.timers.grant(id, ttl_ms, now);
                }
                Control::PutLease(_) => {}
                Control::RemoveLease(id) => self.timers.remove(id),
            }
            self.last_change = version;
        }
    }

    /// Handles a query. Returns the entry that has to be logged for it, at `next_version`.
    pub(crate) fn on_request(
        &mut self,
        LeaseRequest { token, query, deadline, .. }: LeaseRequest,
        next_version: Version,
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
            LeaseQuery::List { from, limit } => {
                let mut all = self.timers.statuses(from);
                let leases = all.by_ref().take((limit as usize).min(MAX_SCAN_ITEMS)).collect();
                (LeaseAnswer { leases, more: all.next().is_some() }, Vec::new())
            }
        };
        let mutation = put_leases(renewed);
        let seen = if mutation.is_some() { next_version } else { self.last_change };
        self.answers.push_back(PendingAnswer { token, answer, computed: turn.now, seen, deadline });
        mutation
    }

    /// Advances the timers, and sends the answers that have become certain.
    pub(crate) fn advance(&mut self, turn: &mut LeaderTurn) {
        self.timers.advance(mutant!(LeasesOnLocalClock => turn.now, else turn.confirmed));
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

    /// The earliest moment after `confirmed` that an answer waits to have confirmed.
    pub(crate) fn unconfirmed(&self, confirmed: Timestamp) -> Option<Timestamp> {
        let first = self.answers.partition_point(|pending| pending.computed <= confirmed);
        self.answers.get(first).map(|pending| pending.computed)
    }

    /// The leases whose keys have to be deleted.
    pub(crate) fn due(&self, applied: Version) -> impl Iterator<Item = LeaseId> {
        // Until its last deletes are applied, the state would list the keys of an ending lease again.
        let ending = self.ending.iter().take_while(move |&&(version, _)| version <= applied);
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
            self.timers.remove(id);
            let end = |lease| end_lease(lease, state, turn.settings.lease_keys_per_entry);
            return state.lease(id).map(end).transpose();
        }
        // Without checkpoints, takeovers would keep a lease with a long TTL alive for ever.
        let (due, from) = self.checkpoint;
        if mutant!(LeasesNotCheckpointed => true, else due > self.timers.clock()) {
            return Ok(None);
        }
        let interval = due.since(Timestamp::ZERO).min(turn.settings.lease_checkpoint);
        let (leases, next) = self.timers.checkpoint(from, MAX_EFFECTS, interval / 2);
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
