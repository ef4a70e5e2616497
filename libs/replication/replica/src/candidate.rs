//! Taking over: promise, gather promises, adopt the best log, open the epoch
//! (docs/design/elections.md#takeover).
//!
//! Unlike in Raft, a candidate first adopts every entry that may be committed and only then leads, so the
//! election need not choose the node with the best log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::peer::{PeerMessage, Vote};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};

use crate::core::Core;
use crate::effects::{Degraded, Notice, PersistId};
use crate::input::Election;
use crate::leader::Leader;
use crate::machine::Machine;
use crate::pace::TOLERATED_RATIO;
use crate::pull::Puller;
use crate::time::Timestamp;

/// A node that campaigns to open an epoch.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) epoch: Epoch,
    /// The batch that makes its own promise durable. No request is sent before that.
    promised_by: PersistId,
    /// The voters that promised, each with the last entry of its log and the last commit that it knew.
    grants: BTreeMap<NodeId, Grant>,
    phase: Phase,
    requested: Option<Timestamp>,
    /// When the candidate last sent keepalives to the voters that have promised.
    last_keepalive: Timestamp,
    warned: Timestamp,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    last: EntryId,
    committed: LogIndex,
}

#[derive(Debug)]
enum Phase {
    /// Waiting for a quorum of promises, in the newest configuration of its log.
    Gathering,
    /// Pulling the best log among those promised, up to this entry.
    Adopting { source: NodeId, best: EntryId },
    /// The candidate's own log is the best, and it waits until all of that is durable.
    Syncing,
}

impl Candidate {
    /// A node that has just promised `epoch` itself.
    pub(crate) fn new<M: Machine>(core: &Core<M>, epoch: Epoch) -> Self {
        Self {
            epoch,
            promised_by: PersistId(core.persist.0 + 1),
            grants: BTreeMap::new(),
            phase: Phase::Gathering,
            requested: None,
            last_keepalive: core.now,
            warned: core.now,
        }
    }

    /// Records a member's promise and log position.
    pub(crate) fn on_granted<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        from: NodeId,
        epoch: Epoch,
        last: EntryId,
        committed: LogIndex,
    ) {
        if self.epoch != epoch {
            return;
        }
        if last.epoch >= epoch {
            return core.protocol_violation(from, "log contains entries of an epoch that was never opened");
        }
        self.grants.insert(from, Grant { last, committed });
    }

    /// Advances the takeover as far as possible. Returns the leader state once the epoch is opened.
    pub(crate) fn drive<M: Machine>(&mut self, core: &mut Core<M>, puller: &mut Puller) -> Option<Leader> {
        if mutant!(ContendsWhileInstalling => false, else puller.is_installing()) {
            // The log is about to be replaced, so it cannot be compared with other logs yet.
            return None;
        }
        if mutant!(AsksBeforeOwnPromise => false, else core.persisted < self.promised_by) {
            return None;
        }
        self.grants.insert(core.me, Grant { last: core.log.last_id(), committed: core.committed });
        if self.requested.is_none() {
            self.request_promises(core);
        }
        self.choose_log(core, puller);
        self.finish_adoption(core, puller);
        self.open(core)
    }

    /// Adopts the best log among a quorum of those that promised, or takes its own if that is the best.
    fn choose_log<M: Machine>(&mut self, core: &mut Core<M>, puller: &mut Puller) {
        let (configuration, last) = (core.configurations.latest(), core.log.last_id());
        if !matches!(self.phase, Phase::Gathering) || !self.has_quorum(core) {
            return;
        }
        core.syncs.promises_received(core.now, self.epoch);
        let (source, best) = self.best();
        let is_better = mutant!(BestLogByLength => best.index > last.index, BestLogNotAdopted => false,
            else best > last);
        let behind = is_better.then(|| (source, best.index.since(last.index)));
        self.phase = if behind.is_some() { Phase::Adopting { source, best } } else { Phase::Syncing };
        let (epoch, voters) = (self.epoch, configuration.voters.len());
        let granted = configuration.count(|voter| self.grants.contains_key(&voter));
        core.out.notice(Notice::Promises { epoch, granted, voters, behind });
        if behind.is_some() {
            puller.begin(core, source, epoch);
        }
    }

    /// Sends the request for a promise to every voter that has not given one.
    fn request_promises<M: Machine>(&mut self, core: &mut Core<M>) {
        let configuration = core.configurations.latest();
        self.requested = Some(core.now);
        if matches!(self.phase, Phase::Gathering) {
            core.syncs.promises_requested(core.now, self.epoch);
        }
        let voters = configuration.voters.iter().map(|voter| voter.node).chain(core.forgotten_voters());
        let missing: Vec<NodeId> = voters.filter(|voter| !self.grants.contains_key(voter)).collect();
        let (epoch, configuration) = (self.epoch, configuration.id);
        for voter in missing {
            core.out.send(voter, PeerMessage::Vote(Vote::Prepare { epoch, configuration }));
        }
    }

    /// A member became reachable. If its promise is missing, request it without waiting for the next round.
    pub(crate) fn on_peer_up(&mut self, node: NodeId) {
        if !self.grants.contains_key(&node) {
            self.requested = None;
        }
    }

    /// Ends the pull once the best log is adopted. That log may contain a new configuration, so the quorum is
    /// checked again: promises are counted in the newest configuration of the adopted log.
    fn finish_adoption<M: Machine>(&mut self, core: &Core<M>, puller: &mut Puller) {
        let last = core.log.last_id();
        if matches!(self.phase, Phase::Adopting { best, .. } if last >= best) {
            let is_best = self.has_quorum(core) && self.best().1 <= last;
            self.phase = if is_best { Phase::Syncing } else { Phase::Gathering };
            puller.cancel();
        }
    }

    /// Opens the epoch once the adopted log is durable.
    fn open<M: Machine>(&self, core: &mut Core<M>) -> Option<Leader> {
        if !matches!(self.phase, Phase::Syncing) || core.log.durable() < core.log.last() {
            return None;
        }
        if core.awaits_founders() {
            return None;
        }
        let epoch = self.epoch;
        let grants: Vec<(NodeId, EntryId)> = self
            .grants
            .iter()
            .filter(|(node, _)| **node != core.me)
            .map(|(&node, grant)| (node, grant.last))
            .collect();
        // A commit index applies only to the log that it came with. After a crash, a voter may know a commit
        // of a later epoch than this one (docs/decisions/0003-state-ahead-of-log.md).
        let is_prefix =
            |grant: &&Grant| mutant!(CommitOfOtherLogAdopted => true, else core.log.holds(grant.last));
        let committed = self.grants.values().filter(is_prefix).map(|grant| grant.committed).max();
        let opening = EntryId::new(epoch, core.log.last().next());
        let (now, compared) = (core.now, core.now + core.settings.compare);
        let mut leader = Leader::new(epoch, opening.index, &core.peers(), opening.index, now, compared);
        for (node, last) in grants {
            leader.expect(node, core.log.last_possible_match(last));
        }
        core.commit(committed.unwrap_or_default().min(core.log.last()));
        mutant!(OpeningSkipped => leader.skip_opening(),
            else core.append_own(Arc::new(Entry { id: opening, body: Body::Open.into() })));
        Some(leader)
    }

    /// The source of the pull is unresponsive: return to gathering promises.
    pub(crate) fn source_lost(&mut self) {
        if let Phase::Adopting { source, .. } = self.phase {
            self.grants.remove(&source);
            self.phase = Phase::Gathering;
            self.requested = None;
        }
    }

    /// This node was paused, so promises may be waiting to be read. The pause does not count for the timeout.
    pub(crate) fn resume(&mut self, now: Timestamp, pause: Duration) {
        self.warned = now.min(self.warned + pause);
    }

    pub(crate) fn tick<M: Machine>(&mut self, core: &mut Core<M>, puller: &Puller) {
        if let Some(degraded) = self.degradation(core, puller) {
            if puller.waiting(core.now) >= core.settings.sync_stall {
                core.disk_failed = Some(core.now);
            }
            self.warned = core.now;
            core.out.notice(Notice::Degraded(degraded));
        }
        if self.requested.is_some_and(|requested| core.now.since(requested) >= core.settings.resend) {
            self.request_promises(core);
        }
        self.send_keepalives(core);
    }

    /// Why this candidate should give up. No voter deposes it as long as its keepalives arrive.
    fn degradation<M: Machine>(&self, core: &Core<M>, puller: &Puller) -> Option<Degraded> {
        let (settings, waited) = (&core.settings, core.now.since(self.warned));
        let (heard, needed) = (self.heard(core), needed(core));
        if heard < needed {
            let allowance = core.syncs.candidate_allowance(core.now, settings.sync_stall);
            return (waited >= settings.quorum_silence + allowance)
                .then_some(Degraded::NoQuorum { heard, needed });
        }
        let stalled = match settings.election {
            // The shell limits the whole catch-up, because this election ignores logs.
            Election::External => core.syncs.waiting(core.now),
            Election::BuiltIn => core.syncs.waiting(core.now).max(puller.waiting(core.now)),
        };
        let mut limit = settings.sync_stall + core.syncs.stall_allowance(None);
        // Each promise has taken a sync, so these voters have shown how long one takes. A snapshot needs more.
        let has_promised = |voter| voter != core.me && self.grants.contains_key(&voter);
        if core.configuration().is_quorum(has_promised) && puller.waiting(core.now).is_zero() {
            limit = limit.min(settings.patience.saturating_add(core.syncs.promise_time() * TOLERATED_RATIO));
        }
        (stalled.min(waited) >= limit).then_some(Degraded::LogStalled(stalled))
    }

    /// Repeats the request to the voters that have promised, at the heartbeat interval. Catching up may take
    /// long, and a voter that hears nothing suspects this node. They reply with their promise, or with a
    /// higher one that fences this node.
    fn send_keepalives<M: Machine>(&mut self, core: &mut Core<M>) {
        let heartbeat = core.settings.heartbeat;
        let configuration = core.configurations.latest().id;
        if core.now.since(self.last_keepalive) < heartbeat {
            return;
        }
        self.last_keepalive = core.now;
        let epoch = self.epoch;
        for &node in self.grants.keys().filter(|&&node| node != core.me) {
            core.out.send(node, PeerMessage::Vote(Vote::Prepare { epoch, configuration }));
        }
    }
}

impl Candidate {
    /// The member whose log is being adopted.
    pub(crate) const fn source(&self) -> Option<NodeId> {
        match self.phase {
            Phase::Adopting { source, .. } => Some(source),
            Phase::Gathering | Phase::Syncing => None,
        }
    }

    /// The configuration changed, so there may be new voters to ask.
    pub(crate) const fn reconfigured(&mut self) {
        self.requested = None;
    }

    /// Whether enough voters have promised.
    fn has_quorum<M: Machine>(&self, core: &Core<M>) -> bool {
        self.heard(core) >= needed(core)
    }

    /// The number of voters that have promised.
    fn heard<M: Machine>(&self, core: &Core<M>) -> usize {
        let forgotten = core.forgotten_voters().filter(|voter| self.grants.contains_key(voter)).count();
        core.configurations.latest().count(|voter| self.grants.contains_key(&voter)) + forgotten
    }

    /// The node with the best log among those that promised, and its last entry.
    fn best(&self) -> (NodeId, EntryId) {
        let rank = |last: EntryId| {
            mutant!(BestLogByLength => (Epoch::ZERO, last.index),
                else (last.epoch, last.index))
        };
        let best = self.grants.iter().max_by_key(|(node, grant)| (rank(grant.last), **node));
        let (&node, grant) = best.expect("a quorum is never empty");
        (node, grant.last)
    }
}

/// The number of promises required. A quorum holds every committed entry, unless the voters were restored
/// from older copies: then any one of them may have the longest log, also one that this log does not know.
fn needed<M: Machine>(core: &Core<M>) -> usize {
    let configuration = core.configurations.latest();
    if core.restored_from_copies {
        configuration.voters.len() + core.forgotten_voters().count()
    } else {
        configuration.quorum()
    }
}
