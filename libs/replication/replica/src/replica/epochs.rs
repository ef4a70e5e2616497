//! Epoch transitions: campaigning, promising, following, and stepping down.

use std::mem;

use quorumkv_mutants::mutant;
use quorumkv_protocol::peer::{PeerMessage, VoteReply};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};

use super::{Replica, Role};
use crate::candidate::Candidate;
use crate::effects::{LogRecord, Notice, Reply, StepDownReason};
use crate::input::Election;
use crate::machine::Machine;

impl<M: Machine> Replica<M> {
    /// An election has chosen this node.
    pub(super) fn nominate(&mut self, epoch: Epoch, by: Election) {
        if self.nomination.begin(&self.core, epoch, by) {
            self.campaign(epoch);
        }
    }

    /// Campaigns when a quorum has answered the nominee.
    pub(super) fn drive_nomination(&mut self) {
        if self.nomination.is_own() && !self.detector.is_leaderless(&self.core, self.heard()) {
            self.nomination.cancel();
        }
        if let Some(epoch) = self.nomination.drive(&mut self.core) {
            self.campaign(epoch);
        }
    }

    /// Starts a takeover.
    fn campaign(&mut self, epoch: Epoch) {
        if !self.core.is_voter() {
            return self.core.out.notice(Notice::NotAVoter);
        }
        if self.core.integrity.is_damaged() {
            return self.core.out.notice(Notice::SteppedDown { epoch, reason: StepDownReason::Damaged });
        }
        if epoch <= self.core.promise || epoch <= self.core.highest_seen {
            let promise = self.core.promise.max(self.core.highest_seen);
            return self.core.out.notice(Notice::EpochTooLow { promise });
        }
        self.promise(epoch);
        debug_assert!(self.core.out.effects.log.contains(&LogRecord::Promise(epoch)));
        self.role = Role::Candidate(Candidate::new(&self.core, epoch));
        self.core.out.notice(Notice::Campaigning { epoch });
    }

    /// A candidate asks for this replica's promise.
    pub(super) fn on_prepare(
        &mut self,
        from: NodeId,
        correlation: u64,
        epoch: Epoch,
        configuration: EntryId,
    ) {
        if !self.core.is_credible(from, epoch) {
            return;
        }
        if let Some(since) = self.core.excluded_by(from, configuration) {
            let not_member = PeerMessage::NotMember { since, named: configuration };
            return self.core.out.reply(from, correlation, not_member);
        }
        if !self.core.may_promise(configuration) {
            return;
        }
        if epoch < self.core.promise || (epoch == self.core.promise && !self.follows()) {
            return self.core.refuse_vote(from, correlation, epoch);
        }
        if epoch == self.core.promise {
            // The request is a repeated one, so the candidate is still alive.
            self.detector.on_leader_activity(self.core.now);
        }
        if self.puller.is_installing() {
            // A snapshot is about to replace the log, so its position cannot be reported. The candidate
            // retries.
            return;
        }
        if epoch > self.core.promise {
            self.promise(epoch);
            self.core.out.notice(Notice::Promised { epoch });
        }
        let last = mutant!(PromiseOmitsUnsynced => self.core.standing().last, else self.core.log.last_id());
        let granted = VoteReply::Granted { epoch, last, committed: self.core.committed }.into();
        mutant!(PromiseNotDurable => self.core.out.reply(from, correlation, granted),
            else self.core.out.reply_when_durable(from, correlation, granted));
    }

    /// A voter has promised `epoch`, and has this last entry.
    pub(super) fn on_granted(&mut self, from: NodeId, epoch: Epoch, last: EntryId, committed: LogIndex) {
        let Role::Candidate(candidate) = &mut self.role else {
            return self.core.syncs.promises_received(self.core.now, epoch);
        };
        // An older copy has forgotten the epochs that it opened later. Its next campaign has a higher one.
        let is_spent = self.core.restored_from_copies && candidate.epoch == epoch && last.epoch == epoch;
        if mutant!(CopyReopensEpoch => false, else is_spent) {
            return self.step_down(StepDownReason::Fenced { by: epoch });
        }
        candidate.on_granted(&mut self.core, from, epoch, last, committed);
    }

    /// Follows the leader of an epoch that is not below the promise. Returns false if that is this node
    /// itself.
    pub(super) fn follow(&mut self, leader: NodeId, epoch: Epoch) -> bool {
        if epoch > self.core.promise {
            self.promise(epoch);
        } else if !self.follows() {
            self.core.protocol_violation(leader, "message carries an epoch that this node leads");
            return false;
        }
        self.nomination.on_leader();
        self.follower.on_leader_message(&mut self.core, leader, epoch);
        true
    }

    /// Promises `epoch` and steps down. The promise is durable before any later acknowledgement.
    fn promise(&mut self, epoch: Epoch) {
        assert!(epoch > self.core.promise, "a promise never decreases");
        self.step_down(StepDownReason::Fenced { by: epoch });
        self.core.promise = epoch;
        self.core.highest_seen = self.core.highest_seen.max(epoch);
        self.follower.begin(self.core.now);
        self.detector.begin(self.core.now);
        self.puller.cancel();
        self.core.out.log(LogRecord::Promise(epoch));
    }

    /// Becomes a follower. Logged writes keep waiting: a later leader may still commit them.
    pub(super) fn step_down(&mut self, reason: StepDownReason) {
        let epoch = match mem::replace(&mut self.role, Role::Follower) {
            Role::Follower => return,
            Role::Candidate(candidate) => candidate.epoch,
            Role::Leader(leader) => leader.epoch,
        };
        self.puller.cancel();
        self.follower.leader = None;
        mutant!(SupersededAtStandDown => self.core.waiting.give_up(&mut self.core.out));
        let queued = self.core.queued.drain(..).map(|(token, ..)| token);
        for token in queued.chain(self.core.machine.stepped_down()) {
            self.core.out.answer(token, Reply::NotLeader { leader: None });
        }
        self.core.out.notice(Notice::SteppedDown { epoch, reason });
    }

    /// A peer has promised `promise`, which fences a node that asked it with a lower epoch. The promise of a
    /// node that is not a member is ignored, or it would fence one leader after the other.
    pub(super) fn on_promise_seen(&mut self, from: NodeId, epoch: Epoch, promise: Epoch) {
        if promise.is_plausible_after(self.core.highest_seen) {
            self.core.highest_seen = self.core.highest_seen.max(promise);
        }
        let leading = match &self.role {
            Role::Follower => return,
            Role::Candidate(candidate) => candidate.epoch,
            Role::Leader(leader) => leader.epoch,
        };
        if epoch == leading && promise > leading && self.core.configuration().member(from).is_some() {
            self.step_down(StepDownReason::Fenced { by: promise });
        }
    }
}
