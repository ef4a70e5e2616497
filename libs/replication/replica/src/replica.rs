//! The replica: dispatches each input to the responsible component.
//!
//! Only this module knows all roles. A role borrows the [`Core`] that all share, and can change nothing else.
//! The files below `replica/` handle the events that concern several parts at once.

use std::sync::Arc;

use quorumkv_mutants::mutant;
use quorumkv_protocol::access::{Actor, Denial};
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::membership::{ChangeRequest, Refusal};
use quorumkv_protocol::peer::{
    AppendReply, HeartbeatReply, PeerEnvelope, PeerMessage, Propagate, PropagateReply, Vote, VoteReply,
};
use quorumkv_protocol::{EntryId, Epoch, ErrorCode, NodeId};

use crate::candidate::Candidate;
use crate::core::Core;
use crate::effects::{Damage, Effects, LogPurpose, LogRead, Reply, StepDownReason, Token};
use crate::election::Candidacy;
use crate::failure_detector::FailureDetector;
use crate::follower::Follower;
use crate::input::{Election, Input, Recovered, Settings};
use crate::leader::Leader;
use crate::machine::{LeaseRequest, Machine};
use crate::nomination::Nomination;
use crate::pull::Puller;
use crate::push::Pusher;
use crate::reads::Reader;
use crate::samples::Samples;
use crate::stall::StallDetector;
use crate::time::Timestamp;

mod entries;
mod epochs;
mod membership;
mod restoring;
mod status;

pub use status::{Load, Membership, PeerProgress, Status};

/// A replica of a state machine: it consumes [`Input`]s and produces [`Effects`].
///
/// The shell calls [`handle`](Self::handle) for every pending event and then [`flush`](Self::flush) once,
/// which batches the work: one append for many writes, one sample for many reads.
pub struct Replica<M: Machine> {
    core: Core<M>,
    role: Role,
    /// This node's knowledge as a follower. Some of it outlasts other roles.
    follower: Follower,
    deferred: Option<entries::DeferredAppend<M>>,
    detector: FailureDetector,
    candidacy: Candidacy,
    nomination: Nomination,
    puller: Puller,
    pusher: Pusher,
    /// A new base of the log, which waits for the snapshot that has allowed it.
    early_base: Option<EntryId>,
    reader: Reader,
    samples: Samples,
    stalls: StallDetector,
}

/// The replica's role in the epoch in `promise`.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a replica has only one")]
enum Role {
    Follower,
    Candidate(Candidate),
    Leader(Leader),
}

impl<M: Machine> Replica<M> {
    /// Creates a replica from its recovered log. Unless the log's configuration includes it, it promises
    /// nothing and answers no samples until a leader adds it. A node that lost its disk must start with a new
    /// identity, because it has forgotten its promises and votes.
    ///
    /// # Panics
    /// If `recovered` contradicts itself or the machine.
    pub fn new(me: NodeId, recovered: &Recovered<M::Payload>, machine: M, settings: Settings) -> Self {
        Self {
            core: Core::recover(me, recovered, machine, settings),
            role: Role::Follower,
            follower: Follower::default(),
            deferred: None,
            detector: FailureDetector::default(),
            candidacy: Candidacy::default(),
            nomination: Nomination::default(),
            puller: Puller::default(),
            pusher: Pusher::default(),
            early_base: None,
            reader: Reader::default(),
            samples: Samples::default(),
            stalls: StallDetector::default(),
        }
    }

    /// Handles an event that occurred at `now`.
    pub fn handle(&mut self, now: Timestamp, input: Input<M::Payload, M::Request>) {
        self.core.now = self.core.now.max(now);
        match input {
            Input::Tick => self.tick(),
            Input::RequestsTaken(until) => self.core.requests_taken = until,
            Input::Message { from, envelope } => self.receive(from, envelope),
            Input::PeerUp(node) => {
                self.core.links.insert(node);
                if let Role::Candidate(candidate) = &mut self.role {
                    candidate.on_peer_up(node);
                }
            }
            Input::PeerProtocol { node, protocol } => self.core.set_peer_protocol(node, protocol),
            Input::PeerDown(node) => self.peer_down(node),
            Input::PeerHeard(node) => self.peer_heard(node),
            Input::PeerRefused(node) => {
                if self.detector.on_refused(&self.core, node) {
                    self.check_leader();
                }
            }
            Input::Persisted(id) => self.core.persisted(id),
            Input::Applied(index) => {
                self.mark_applied(index);
                self.resume_appends();
            }
            Input::Trimmed(base) => self.trimmed(base),
            Input::Elected { counter } => {
                self.nominate(Epoch::new(counter, self.core.me), Election::External);
            }
            Input::StepDown => {
                self.nomination.cancel();
                self.step_down(StepDownReason::Requested);
            }
            Input::OnlyCopies(voters) => {
                self.core.restored_from_copies = true;
                self.core.witnessed_voters = voters;
            }
            Input::DiskFull(full) => self.core.disk_full = full,
            Input::Dialing(silence) => self.detector.dialing = silence,
            Input::Loading(progress) => self.core.loading = progress,
            Input::Write { token, request, deadline } => self.write(token, request, deadline),
            Input::Lease { token, query, actor, deadline } => {
                self.lease_request(LeaseRequest { token, query, actor, deadline });
            }
            Input::Change { token, request, dry_run, deadline } => {
                self.change(token, &request, dry_run, deadline);
            }
            Input::Read { token, key, evidence, deadline } => {
                self.reader.read(&mut self.core, token, key, evidence, deadline);
            }
            Input::Barrier { token, deadline } => self.reader.barrier(&mut self.core, token, deadline),
            Input::LogRead { read, entries } => self.log_read(&read, entries),
            Input::ChunkRead { to, chunk } => self.pusher.on_read(&mut self.core, to, chunk),
            Input::ChunkWritten { snapshot, next } => {
                self.puller.chunk_written(&mut self.core, snapshot, next);
            }
            Input::ChunkRejected { .. } => self.puller.chunk_rejected(),
            Input::Installed { snapshot } => {
                self.installed(snapshot);
                self.resume_appends();
            }
            Input::Digested { epoch, round, digest, next } => self.digested(epoch, round, digest, next),
            Input::StateDamaged => self.core.integrity.found(Damage::Unreadable),
            Input::StateChecked { is_intact } => self.state_checked(is_intact),
        }
    }

    /// The effects of all inputs since the last call. `entropy` is a random number.
    pub fn flush(&mut self, entropy: u64) -> Effects<M::Payload> {
        self.drive_nomination();
        if let Role::Candidate(candidate) = &mut self.role
            && let Some(leader) = candidate.drive(&mut self.core, &mut self.puller)
        {
            self.role = Role::Leader(leader);
            // The adopted log lacks this node's promotion, and a leader promotes only others.
            if mutant!(LearnerLeads => false, else self.core.configuration().is_learner(self.core.me)) {
                self.step_down(StepDownReason::Learner);
            }
        }
        if let Role::Leader(leader) = &mut self.role
            && leader.drive(&mut self.core)
        {
            self.reader.restart(&mut self.core);
        }
        self.leave_if_removed();
        if self.core.removed.is_some() {
            self.step_down(StepDownReason::Removed);
        }
        self.reader.drive(&mut self.core, entropy);
        self.samples.drive(&mut self.core);
        self.act_on_damage();
        self.core.take_effects()
    }

    /// Appends a payload that the shell has evaluated. Returns it if this node does not lead an established
    /// epoch.
    ///
    /// # Errors
    /// The payload: nothing was logged.
    pub fn propose(&mut self, now: Timestamp, payload: M::Payload) -> Result<EntryId, M::Payload> {
        self.core.now = self.core.now.max(now);
        let leads = matches!(&self.role, Role::Leader(leader) if leader.is_established());
        if !leads || self.core.removed.is_some() {
            return Err(payload);
        }
        let entry = self.core.next_entry(payload);
        let id = entry.id;
        self.core.append_own(entry);
        Ok(id)
    }

    /// Whether the backlog of unapplied entries is within its limit. [`Self::propose`] does not check this.
    pub const fn has_capacity(&self) -> bool {
        !self.core.is_full()
    }

    /// Checks that an actor may change the members after everything in the log, committed or not.
    ///
    /// # Errors
    /// The reason for which it may not.
    pub fn authorize_change(&mut self, actor: &Actor) -> Result<(), Denial> {
        self.core.machine.authorize_change(actor, &self.core.log)
    }

    /// The state machine.
    pub const fn machine(&self) -> &M {
        &self.core.machine
    }

    fn receive(&mut self, from: NodeId, envelope: PeerEnvelope<M::Payload>) {
        // A sender that is not a member here may be one in a configuration that this log does not have yet.
        if from == self.core.me {
            return self.core.protocol_violation(from, "peer has this node's id");
        }
        let correlation = envelope.correlation;
        match envelope.body {
            PeerMessage::Vote(Vote::Prepare { epoch, configuration }) => {
                self.on_prepare(from, correlation, epoch, configuration);
            }
            PeerMessage::Vote(Vote::Write(append)) => {
                self.on_append(from, correlation, append, |reply| VoteReply::Write(reply).into());
            }
            PeerMessage::VoteReply(VoteReply::Granted { epoch, last, committed }) => {
                self.on_granted(from, epoch, last, committed);
            }
            PeerMessage::VoteReply(VoteReply::Write(reply)) => self.on_append_reply(from, &reply),
            PeerMessage::VoteReply(VoteReply::Refused { epoch, promise })
            | PeerMessage::PropagateReply(PropagateReply::Refused { epoch, promise }) => {
                self.on_promise_seen(from, epoch, promise);
            }
            PeerMessage::Propagate(Propagate::Committed { epoch, committed }) => {
                self.on_committed(from, epoch, committed);
            }
            PeerMessage::Propagate(Propagate::Entries(append)) => {
                self.on_append(from, correlation, append, |reply| PropagateReply::Entries(reply).into());
            }
            PeerMessage::Propagate(Propagate::Restore { epoch }) => self.on_restore(from, epoch),
            PeerMessage::Propagate(Propagate::Fetch { epoch, after, resume, whole }) => {
                self.on_fetch(from, correlation, epoch, after, resume, whole);
            }
            PeerMessage::Propagate(Propagate::Differs { epoch, round, right }) => {
                if epoch == self.core.promise && epoch.node() == from && self.follows() {
                    self.core.integrity.differs(epoch, round, right);
                }
            }
            PeerMessage::PropagateReply(PropagateReply::Entries(reply)) => {
                self.on_append_reply(from, &reply);
            }
            PeerMessage::PropagateReply(PropagateReply::Fetched { epoch, previous, entries }) => {
                self.on_fetched(from, epoch, previous, entries);
            }
            PeerMessage::PropagateReply(PropagateReply::Chunk { epoch, chunk }) => {
                if let Some(later) = self.puller.on_chunk(&mut self.core, from, epoch, chunk) {
                    self.on_promise_seen(from, epoch, later);
                }
            }
            PeerMessage::PropagateReply(PropagateReply::Unavailable { epoch }) => {
                self.puller.on_unavailable(from, epoch);
            }
            PeerMessage::ReadSample(sample) => {
                self.samples.on_sample(&mut self.core, from, correlation, sample);
            }
            PeerMessage::ReadSampleReply(reply) => {
                self.reader.on_sample_reply(&mut self.core, from, correlation, reply);
            }
            PeerMessage::Heartbeat(heartbeat) => self.on_heartbeat(from, correlation, &heartbeat),
            PeerMessage::HeartbeatReply(reply) => self.on_heartbeat_reply(from, correlation, &reply),
            PeerMessage::NotMember { since, named } => self.on_not_member(since, named),
            PeerMessage::Doubt { epoch } => {
                let heard = self.heard();
                self.detector.on_suspicion(&mut self.core, from, epoch, heard);
            }
            PeerMessage::Leaderless { promise, last } => {
                self.candidacy.on_leaderless(&mut self.core, from, promise, last);
                self.check_leader();
            }
            PeerMessage::Ping => self.nomination.on_ping(&mut self.core, from, correlation),
            PeerMessage::Pong => self.nomination.on_pong(from, correlation),
            // These concern only the state, so kvd's shell handles them.
            PeerMessage::Rows { .. } | PeerMessage::RowsReply { .. } => {}
        }
    }

    fn tick(&mut self) {
        self.core.waiting.expire(self.core.now, &mut self.core.out);
        let is_established = matches!(&self.role, Role::Leader(leader) if leader.is_established());
        self.core.expire_queued(is_established);
        let pause = self.detector.since_tick(self.core.now);
        if mutant!(OwnPauseIsSilence => false, else pause > self.core.settings.own_pause) {
            match &mut self.role {
                Role::Follower => {}
                Role::Candidate(candidate) => candidate.resume(self.core.now, pause),
                Role::Leader(leader) => leader.resume(&self.core, pause),
            }
        }
        match &mut self.role {
            Role::Follower => {}
            Role::Candidate(candidate) => candidate.tick(&mut self.core, &self.puller),
            Role::Leader(leader) => leader.tick(&mut self.core, &self.detector),
        }
        self.nomination.tick(pause, &self.core.settings);
        self.core.machine.tick(self.core.now);
        self.tick_membership();
        self.detector.tick(self.core.now);
        let heard = self.heard();
        self.detector.tick_reach(&self.core, heard);
        self.check_leader();
        self.tick_pull();
        self.stalls.tick(&self.core, &self.follower);
        self.reader.tick(&mut self.core);
    }

    /// Triggers an election, external or built-in, if the leader has failed.
    fn check_leader(&mut self) {
        let heard = self.heard();
        let is_leaderless = self.detector.is_leaderless(&self.core, heard);
        match self.core.settings.election {
            Election::External => {
                self.detector.suspect(&mut self.core, heard);
                self.candidacy.watch(&mut self.core, is_leaderless);
            }
            Election::BuiltIn => {
                if let Some(epoch) = self.candidacy.poll(&mut self.core, is_leaderless) {
                    self.nominate(epoch, Election::BuiltIn);
                }
            }
        }
    }

    /// Whether this node is a follower.
    const fn follows(&self) -> bool {
        matches!(self.role, Role::Follower)
    }

    /// When the leader was last heard, if this node follows.
    fn heard(&self) -> Option<Timestamp> {
        self.follows().then_some(self.follower.heard)
    }

    /// A node is alive, but its next heartbeat or reply is delayed by a large message or a long step.
    fn peer_heard(&mut self, node: NodeId) {
        self.puller.on_heard(node, self.core.now);
        if node == self.core.promise.node() {
            self.detector.on_leader_activity(self.core.now);
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.heard(node, self.core.now);
        }
    }

    fn peer_down(&mut self, node: NodeId) {
        self.core.links.remove(&node);
        self.pusher.end(node);
        self.nomination.on_peer_down(node);
        // It would count as a sign of life.
        self.deferred.take_if(|deferred| deferred.from == node);
        if let Role::Leader(leader) = &mut self.role {
            leader.on_peer_down(node);
        }
        self.reader.on_peer_down(node);
    }

    /// Handles a client's write.
    fn write(&mut self, token: Token, request: M::Request, deadline: Timestamp) {
        match &mut self.role {
            _ if self.core.removed.is_some() => self.core.refuse(token, ErrorCode::NotMember),
            Role::Follower => self.core.out.answer(token, Reply::NotLeader { leader: self.follower.leader }),
            Role::Leader(leader) if leader.is_established() => {
                leader.on_write(&mut self.core, token, request, deadline);
            }
            Role::Candidate(_) | Role::Leader(_) => self.core.queue(token, request, deadline),
        }
    }

    /// Handles a client's request to renew or list leases.
    fn lease_request(&mut self, request: LeaseRequest) {
        let token = request.token;
        match &self.role {
            _ if self.core.removed.is_some() => self.core.refuse(token, ErrorCode::NotMember),
            Role::Leader(leader) if leader.is_established() => {
                if self.core.machine.on_lease_request(request).is_err() {
                    self.core.refuse(token, ErrorCode::UnsupportedVersion);
                }
            }
            Role::Follower | Role::Candidate(_) | Role::Leader(_) => {
                self.core.out.answer(token, Reply::NotLeader { leader: self.follower.leader });
            }
        }
    }

    /// Handles a membership change request.
    fn change(&mut self, token: Token, request: &ChangeRequest, dry_run: bool, deadline: Timestamp) {
        match &mut self.role {
            _ if self.core.removed.is_some() => self.core.refuse(token, ErrorCode::NotMember),
            Role::Follower => self.core.out.answer(token, Reply::NotLeader { leader: self.follower.leader }),
            Role::Candidate(_) => {
                self.core.out.answer(token, Reply::Refused(Refusal::EpochNotCommitted));
            }
            Role::Leader(leader) => {
                if leader.change(&mut self.core, token, request, dry_run, deadline) {
                    self.reader.restart(&mut self.core);
                }
            }
        }
    }

    /// Handles entries that were read from disk.
    fn log_read(&mut self, read: &LogRead, entries: Vec<Arc<Entry<M::Payload>>>) {
        match (&read.purpose, &mut self.role) {
            (&LogPurpose::Fetch { correlation, epoch }, _) => {
                self.core.serve_fetched(read.to, correlation, epoch, entries);
            }
            (LogPurpose::Stream { epoch }, Role::Leader(leader)) if leader.epoch == *epoch => {
                leader.on_log_read(&mut self.core, read, entries);
            }
            (LogPurpose::Stream { .. }, _) => {}
        }
    }

    /// A replica answered an append.
    fn on_append_reply(&mut self, from: NodeId, reply: &AppendReply) {
        if let Role::Leader(leader) = &mut self.role {
            leader.on_append_reply(&mut self.core, from, reply);
        }
    }

    /// A replica answered a heartbeat.
    fn on_heartbeat_reply(&mut self, from: NodeId, correlation: u64, reply: &HeartbeatReply) {
        self.on_promise_seen(from, reply.epoch, reply.promise);
        if let Role::Leader(leader) = &mut self.role {
            leader.on_heartbeat_reply(&mut self.core, from, correlation, reply);
        }
    }
}
