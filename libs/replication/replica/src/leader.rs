//! The leader role: evaluates and commits writes, and sends heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::peer::{Heartbeat, HeartbeatReply, PeerMessage, Propagate};
use quorumkv_protocol::{Encoded, EntryId, Epoch, ErrorCode, LogIndex, NodeId};

use crate::admission::{InFlightValues, value_bytes};
use crate::comparison::Comparison;
use crate::core::Core;
use crate::effects::{Degraded, Notice, Reply, Token};
use crate::failure_detector::FailureDetector;
use crate::machine::{Machine, Request};
use crate::pace::Pace;
use crate::progress::{Phase, Progress};
use crate::rounds::Rounds;
use crate::stage::Stall;
use crate::stall::StallTimer;
use crate::time::Timestamp;

/// The leader of an epoch.
#[derive(Debug)]
pub(crate) struct Leader {
    pub(crate) epoch: Epoch,
    /// The index of the epoch's opening entry.
    pub(crate) opening: LogIndex,
    pub(crate) established: bool,
    /// All other members, and those that are being removed.
    pub(crate) progress: BTreeMap<NodeId, Progress>,
    heartbeat_due: Timestamp,
    pub(crate) rounds: Rounds,
    warned: Timestamp,
    /// The end of the last pause that excuses a stall of the log.
    resumed: Timestamp,
    pace: Pace,
    pub(crate) in_flight: InFlightValues,
    pub(crate) comparison: Comparison,
}

impl Leader {
    pub(crate) fn new(
        epoch: Epoch,
        opening: LogIndex,
        peers: &[NodeId],
        next: LogIndex,
        now: Timestamp,
        compared: Timestamp,
    ) -> Self {
        let progress = peers.iter().map(|&peer| (peer, Progress::new(next, now))).collect();
        Self {
            epoch,
            opening,
            established: false,
            progress,
            heartbeat_due: now,
            rounds: Rounds::default(),
            warned: now,
            resumed: now,
            pace: Pace::default(),
            in_flight: InFlightValues::default(),
            comparison: Comparison::new(compared),
        }
    }

    /// Starts probing a replica's log at `here`; `None` means before the start of the leader's log.
    pub(crate) fn expect(&mut self, node: NodeId, here: Option<EntryId>) {
        if let Some(progress) = self.progress.get_mut(&node) {
            progress.probe_after(here.unwrap_or(EntryId::ZERO));
        }
    }

    /// Updates the tracked peers for the configuration in the last log entry.
    pub(crate) fn reconfigured<M: Machine>(&mut self, core: &Core<M>) {
        let (configuration, last) = (core.configuration(), core.log.last());
        for (&node, progress) in &mut self.progress {
            let is_member = configuration.member(node).is_some();
            progress.leaving = (!is_member).then(|| progress.leaving.unwrap_or(last));
        }
        for member in configuration.members().filter(|member| member.node != core.me) {
            self.progress.entry(member.node).or_insert_with(|| Progress::new(last, core.now));
        }
    }

    /// Whether the opening entry is committed.
    pub(crate) const fn is_established(&self) -> bool {
        self.established
    }
}

impl<M: Machine> Core<M> {
    /// Fails queued writes whose deadline has passed. None of them was logged.
    pub(crate) fn expire_queued(&mut self, is_established: bool) {
        let code = if is_established { ErrorCode::Overloaded } else { ErrorCode::NoQuorum };
        for (token, ..) in self.queued.extract_if(.., |&mut (_, _, deadline)| deadline <= self.now) {
            self.out.answer(token, Reply::failed(code));
        }
    }

    /// Creates the leader's next entry.
    pub(crate) fn next_entry(&mut self, payload: M::Payload) -> Arc<Entry<M::Payload>> {
        let id = EntryId::new(self.promise, self.log.last().next());
        Arc::new(Entry { id, body: Encoded::new(Body::Write(payload), &mut self.bodies) })
    }
}

impl Leader {
    /// Proposes a write on an established leader, or queues it for admission.
    pub(crate) fn on_write<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        token: Token,
        request: M::Request,
        deadline: Timestamp,
    ) {
        let bytes = value_bytes(&request);
        if !core.is_large(bytes) {
            self.propose(core, token, request, deadline);
        } else if core.handle_retry(token, request.id(), request.since(), deadline) {
            // A retry of a logged request.
        } else if deadline <= core.now {
            core.refuse(token, ErrorCode::Overloaded);
        } else if core.queued.is_empty() && self.in_flight.has_capacity(core, bytes) {
            self.propose(core, token, request, deadline);
        } else {
            core.queue(token, request, deadline);
        }
    }

    /// Proposes queued writes as far as the window allows.
    pub(crate) fn admit<M: Machine>(&mut self, core: &mut Core<M>) {
        self.in_flight.committed(core.committed, core.now);
        if !self.is_established() {
            return;
        }
        // A write with less time left than the last commit took would probably end with an unknown outcome.
        let expected_commit = core.now + self.in_flight.last_latency;
        while core
            .queued
            .first()
            .is_some_and(|(_, request, _)| self.in_flight.has_capacity(core, value_bytes(request)))
        {
            let (token, request, deadline) = core.queued.remove(0);
            if deadline > expected_commit {
                self.propose(core, token, request, deadline);
            } else {
                core.refuse(token, ErrorCode::Overloaded);
            }
        }
    }

    /// Appends a request to the log, unless it is a retry or is not permitted.
    pub(crate) fn propose<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        token: Token,
        request: M::Request,
        deadline: Timestamp,
    ) {
        mutant!(RightsBeforeKnownResult => if !core.authorize(token, &request) { return });
        // A retry gets its first result even if the user has lost the right since.
        if core.handle_retry(token, request.id(), request.since(), deadline)
            || !core.authorize(token, &request)
        {
            return;
        }
        if core.is_full() {
            return core.refuse(token, ErrorCode::Overloaded);
        }
        if request.value_bytes().is_some() && self.refuses_growth(core) {
            return core.refuse(token, ErrorCode::DiskFull);
        }
        let members = core.members_below(request.protocol());
        if !members.is_empty() {
            return core.out.answer(token, Reply::NotUpgraded { members });
        }
        let (asked, bytes) = (request.id(), value_bytes(&request));
        let is_large = core.is_large(bytes);
        let Ok(payload) = core.machine.evaluate(request, &core.log, core.now, &core.settings) else {
            return core.cannot_evaluate(token);
        };
        let entry = core.next_entry(payload);
        let id = entry.id;
        if is_large {
            self.in_flight.add(id.index, bytes, core.now);
        }
        core.append_own(Arc::clone(&entry));
        mutant!(RejectionAnsweredEarly => if let reply @ Reply::Written { outcome: quorumkv_protocol::mutation::Outcome::Rejected(_), .. } = crate::waiting::written(&entry, &core.machine, &core.log) {
            return core.out.answer(token, reply);
        });
        mutant!(AnsweredBeforeCommit => core.out.answer(token, crate::waiting::written(&entry, &core.machine, &core.log)),
            else core.waiting.add(token, id, asked, deadline));
    }

    /// Advances the commit index and replicates to all peers. Returns true if the configuration changed.
    pub(crate) fn drive<M: Machine>(&mut self, core: &mut Core<M>) -> bool {
        self.advance_commit(core);
        self.admit(core);
        self.drive_machine(core);
        let is_reconfigured = self.drive_replacements(core);
        self.comparison.finish_round(core, self.epoch, self.progress.keys().copied());
        let peers: Vec<NodeId> = self
            .progress
            .keys()
            .copied()
            .filter(|&node| core.links.contains(&node) && !core.is_outdated(node))
            .collect();
        for peer in peers {
            self.replicate(core, peer);
        }
        // A reachable node whose removal is committed has been notified by now. An unreachable one will ask.
        self.progress.retain(|_, progress| progress.leaving.is_none_or(|removed| removed > core.committed));
        is_reconfigured
    }

    /// The commit rule: an entry of this epoch that is durable on a quorum commits everything up to it. Votes
    /// count in the newest configuration of the log, committed or not. The leader's own log counts when it is
    /// durable, and is not needed; if the leader has removed itself, it does not count.
    fn advance_commit<M: Machine>(&mut self, core: &mut Core<M>) {
        let configuration = mutant!(CountsInCommitted => core.configurations.committed(),
            else core.configurations.latest());
        let own = mutant!(LeaderCountsUnsynced => core.log.last(), else core.log.durable());
        let durable_at = |voter: &Member| match self.progress.get(&voter.node) {
            Some(progress) => progress.matched,
            None if voter.node == core.me => own,
            None => LogIndex::ZERO,
        };
        let mut durable: Vec<LogIndex> = configuration.voters.iter().map(durable_at).collect();
        mutant!(LearnersCount => durable.extend(configuration.learners.iter().map(durable_at)));
        durable.sort_unstable_by(|a, b| b.cmp(a));
        let index = durable[configuration.quorum() - 1];
        let is_own = mutant!(CommitsOldEpochByCounting => true, else index >= self.opening);
        if index <= core.committed || !is_own {
            return;
        }
        let (epoch, opening) = (self.epoch, self.opening);
        let newly_established = !self.established;
        self.established = true;
        core.commit(index);
        if newly_established {
            core.out.notice(Notice::Established { epoch, opening });
            // The upgrade precedes the waiting writes, so that a new cluster counts its versions from the first.
            if mutant!(FirstWritePrecedesUpgrade => false, else core.can_upgrade()) {
                self.drive_machine(core);
            }
        }
        // A leader whose own removal is committed takes no more writes.
        if newly_established && core.removed.is_none() {
            for (token, request, deadline) in std::mem::take(&mut core.queued) {
                if deadline > core.now {
                    self.on_write(core, token, request, deadline);
                } else {
                    core.refuse(token, ErrorCode::NoQuorum);
                }
            }
        }
    }

    /// A replica answered a heartbeat.
    pub(crate) fn on_heartbeat_reply<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        from: NodeId,
        correlation: u64,
        reply: &HeartbeatReply,
    ) {
        let resend = core.settings.resend;
        if reply.epoch != self.epoch {
            return;
        }
        let Some(progress) = self.progress.get_mut(&from) else { return };
        progress.heard = core.now;
        progress.reached = progress.reached.max(correlation);
        if reply.promise == self.epoch
            && let Some(sent) = self.rounds.sent(correlation)
        {
            progress.confirmed = progress.confirmed.max(mutant!(LeaseFromAnswer => core.now, else sent));
        }
        progress.applied = reply.applied;
        progress.disk_full = reply.disk_full;
        progress.damaged = reply.damaged;
        if let Some(compared) = reply.compared {
            self.comparison.on_reply(from, compared);
        }
        let Phase::Restoring { notified } = &mut progress.phase else { return };
        if reply.durable.index >= core.log.base().index && core.log.holds(reply.durable) {
            progress.probe_after(reply.durable);
        } else if !reply.restoring && core.now.since(*notified) >= resend {
            *notified = core.now;
            core.out.send(from, PeerMessage::Propagate(Propagate::Restore { epoch: self.epoch }));
        }
    }

    /// The link to a replica broke.
    pub(crate) fn on_peer_down(&mut self, node: NodeId) {
        if let Some(progress) = self.progress.get_mut(&node) {
            progress.disconnected();
            self.comparison.forget(node);
        }
    }

    /// Records a sign of life from a replica.
    pub(crate) fn heard(&mut self, node: NodeId, now: Timestamp) {
        if let Some(progress) = self.progress.get_mut(&node) {
            progress.heard = now;
        }
    }

    /// This node was paused. It has sent no heartbeats, and has yet to read replies and reports of its log.
    /// Recurring pauses must not hide a fault: each excuses only its own length of a replica's silence, and none
    /// excuses a sync that was overdue at the end of an earlier one.
    pub(crate) fn resume<M: Machine>(&mut self, core: &Core<M>, pause: Duration) {
        for progress in self.progress.values_mut() {
            progress.excuse(core.now, pause);
        }
        if !self.is_stall(core, core.syncs.waiting(self.resumed)) {
            self.resumed = core.now;
        }
    }

    pub(crate) fn tick<M: Machine>(&mut self, core: &mut Core<M>, detector: &FailureDetector) {
        let (now, settings, timeout) = (core.now, &core.settings, core.append_timeout());
        self.progress.values_mut().for_each(|progress| progress.await_arrival(now));
        for progress in self.progress.values_mut().filter(|progress| progress.is_stuck(now, timeout)) {
            progress.disconnected();
        }
        self.progress.values_mut().for_each(|progress| progress.tick(now, core.committed, settings));
        if now >= self.heartbeat_due {
            self.heartbeat_due = now + settings.heartbeat;
            if self.established && !self.progress.is_empty() {
                self.comparison.begin_round(core, self.epoch);
            }
            self.send_heartbeats(core);
        }
        self.check_pace(core);
        self.check_own_health(core, detector);
    }

    pub(crate) fn send_heartbeats<M: Machine>(&mut self, core: &mut Core<M>) {
        let heartbeat = Heartbeat {
            epoch: self.epoch,
            committed: core.committed,
            last: core.log.last(),
            compare: self.comparison.request(),
        };
        self.rounds.begin(core.out.last_correlation() + 1, core.now);
        for &node in self.progress.keys() {
            core.out.send(node, PeerMessage::Heartbeat(heartbeat.clone()));
        }
    }

    /// The latest time at which no later epoch can have been established: a quorum acknowledged a heartbeat
    /// sent at that time without having promised another epoch.
    pub(crate) fn lease<M: Machine>(&self, core: &Core<M>) -> Timestamp {
        let configuration = core.configurations.latest();
        let confirmed = |voter: &Member| match self.progress.get(&voter.node) {
            Some(progress) => progress.confirmed,
            None if voter.node == core.me => core.now,
            None => Timestamp::ZERO,
        };
        let mut confirmed: Vec<Timestamp> = configuration.voters.iter().map(confirmed).collect();
        confirmed.sort_unstable_by(|a, b| b.cmp(a));
        confirmed[configuration.quorum() - 1]
    }

    /// Reports a stage of this leader's writes that stands still, while the others could do without this node.
    fn check_pace<M: Machine>(&mut self, core: &mut Core<M>) {
        let allowance = core.syncs.stall_allowance(self.latency_of_others(core));
        let limit = core.settings.patience.saturating_add(allowance);
        if let Some(lagging) = self.progress.values_mut().find(|peer| peer.read.elapsed() >= limit) {
            lagging.read = StallTimer::IDLE;
            self.report_unreadable(core);
        }
        // A full disk has its own rule, which looks for a successor with space.
        let overdue = self.pace.tick(core, &self.progress, allowance).filter(|_| !core.disk_full);
        let Some((stage, waited)) = overdue else { return };
        core.stalled_at = stage.position(core).map(|position| (stage, position));
        (core.disk_failed, self.warned) = (Some(core.now), core.now);
        core.out.notice(Notice::Degraded(match stage {
            Stall::Log => Degraded::LogStalled(waited),
            Stall::State => Degraded::StateStalled(waited),
            Stall::Reads => Degraded::ReadsStalled(waited),
        }));
    }

    /// Reports a leader without a quorum or without space, and one whose log stalls while no quorum is ahead of it.
    fn check_own_health<M: Machine>(&mut self, core: &mut Core<M>, detector: &FailureDetector) {
        let silence = core.settings.quorum_silence;
        let configuration = core.configurations.latest();
        let needed = configuration.quorum();
        if core.now.since(self.warned) < silence {
            return;
        }
        let is_heard = |peer: &Progress| peer.silence(core.now) < silence;
        let takes_part = |voter| {
            self.progress.get(&voter).is_some_and(is_heard) && !detector.has_suspicion_of(voter, core.now)
        };
        let heard = configuration.count(|voter| voter == core.me || takes_part(voter));
        let is_excused = core.now.since(self.resumed) < silence;
        let degraded = match core.syncs.waiting(core.now) {
            _ if heard < needed => Degraded::NoQuorum { heard, needed },
            stalled if !is_excused && self.is_stall(core, stalled) => Degraded::LogStalled(stalled),
            _ if core.disk_full && self.has_voter_with_space(core) => Degraded::DiskFull,
            _ => return,
        };
        self.warned = core.now;
        core.out.notice(Notice::Degraded(degraded));
    }

    /// Whether a sync of this node's log that has taken so long is overdue.
    fn is_stall<M: Machine>(&self, core: &Core<M>, waiting: Duration) -> bool {
        let limit = core.settings.sync_stall;
        waiting >= limit && waiting >= limit + core.syncs.stall_allowance(self.latency_of_others(core))
    }

    /// How long a quorum of the other voters takes to acknowledge, if one is ahead of this node's disk.
    fn latency_of_others<M: Machine>(&self, core: &Core<M>) -> Option<Duration> {
        let configuration = core.configuration();
        let others = configuration.voters.iter().filter_map(|voter| self.progress.get(&voter.node));
        let ahead = others.filter(|peer| peer.matched > core.log.durable());
        let mut latencies: Vec<Duration> = ahead.filter_map(|peer| peer.latency).collect();
        latencies.sort_unstable();
        latencies.get(configuration.quorum() - 1).copied()
    }

    /// Whether another voter is up to date and has free disk space.
    fn has_voter_with_space<M: Machine>(&self, core: &Core<M>) -> bool {
        let has_space = |peer: &Progress| {
            !peer.disk_full
                && !peer.stall.has_expired(&core.settings)
                && core.now.since(peer.heard) < core.settings.quorum_silence
                && core.log.last().since(peer.matched) <= core.settings.catch_up
        };
        core.configuration().count(|voter| self.progress.get(&voter).is_some_and(has_space)) > 0
    }
}
