//! The liveness phase: all faults heal, and the cluster must make progress.

use quorumkv_protocol::NodeId;
use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::membership::Member;
use quorumkv_replica::{Input, Membership, Status};

use crate::kvd::plan::Plan;
use crate::kvd::world::World;
use crate::model::render;

/// Polling interval, in microseconds.
const STEP: u64 = 50_000;

/// Polls after which the election replaces a candidate that is not established or cannot serve.
const MAX_POLLS_PER_CANDIDATE: u64 = 40;

/// After each such number of polls, candidates get that time once more. A real one is never replaced for being slow, and
/// it may have to wait for a snapshot.
const POLLS_PER_EXTENSION: u64 = 7 * MAX_POLLS_PER_CANDIDATE;

/// Recovery deadline in microseconds, excluding the time to replicate all entries one by one.
const RECOVER_WITHIN: u64 = 30_000_000;

/// Maximum follower lag, in entries, while clients are active.
const LAG: u64 = 20;

impl World {
    /// Heals all faults, elects a leader, and requires that all nodes converge, all requests are answered and
    /// new requests succeed. In some runs the cluster must first become healthy under client load.
    pub(crate) fn heal_and_demand_progress(&mut self) {
        self.heal();
        self.elect_a_voter();
        if self.plan.some_go_on {
            self.note(|_| "clients go on".to_owned());
            if self.plan.damages.is_some() {
                self.damage_some();
            }
            self.recover(Self::is_healthy);
        }
        self.clients_stopped = true;
        self.note(|_| "clients rest".to_owned());
        if self.plan.workload.is_some() {
            self.settle_applications();
        }
        let is_quiescent = |world: &Self, leader| {
            world.is_quiescent(leader) && world.unlinked().next().is_none() && world.now > world.delayed_until
        };
        let mut leader = self.recover(is_quiescent);
        if self.plan.damages.is_some() {
            // A comparison in progress may still detect corruption that has since been overwritten.
            self.run_until(self.now + self.plan.comparison());
            leader = self.recover(is_quiescent);
        }
        self.assert_serves(leader);
        self.invariants.check_agreement(&self.nodes, &self.away);
    }

    /// Waits for a leader that satisfies `is_recovered`.
    pub(crate) fn recover(&mut self, is_recovered: impl Fn(&Self, NodeId) -> bool) -> NodeId {
        // Active clients roughly double the entries to replicate.
        let times = if self.clients_stopped { 1 } else { 2 };
        let end = self.now + RECOVER_WITHIN + self.invariants.committed_entries() * self.plan.entry() * times;
        let mut resigned = Vec::new();
        for step in 1.. {
            // Let work in progress take effect before polling.
            self.run_until(self.now + STEP);
            let polls_per_candidate = MAX_POLLS_PER_CANDIDATE * (1 + step / POLLS_PER_EXTENSION);
            match self.leader() {
                // A leader that stays partitioned may not have noticed yet.
                Some(leader) if !self.away.contains(&leader) && is_recovered(self, leader) => return leader,
                Some(leader) if self.is_accepted(leader) => self.reconcile_members(leader),
                _ if step % polls_per_candidate == 0 => self.elect_in_turn(&mut resigned),
                _ => {}
            }
            assert!(self.now < end, "the cluster does not recover: {}", self.describe());
        }
        unreachable!("there is an end to it")
    }

    fn heal(&mut self) {
        self.healed = true;
        self.network.blocked.clear();
        self.network.slow.clear();
        (self.plan.delayed, self.plan.duplicated) = (0, 0);
        self.plan.task = self.plan.task.min(self.plan.sync);
        self.plan.store = self.plan.store.min(self.plan.task.max(self.plan.apply));
        // Throttle clients so that a lagging node can catch up.
        self.plan.pause = self.plan.pause.max(self.plan.entry() * self.plan.clients * 4);
        self.keep_minority_down();
        for id in self.old_nodes() {
            self.upgrade(id);
        }
        let now = self.now;
        for id in self.all() {
            self.node(id).slow = false;
            self.node(id).clock.heal(now);
            self.node(id).journal.heal_syncs();
            if !self.away.contains(&id) {
                self.start(id);
            }
        }
        self.note(|_| "everything heals".to_owned());
    }

    /// With static membership, a minority may remain stopped or partitioned.
    fn keep_minority_down(&mut self) {
        let voters = self.invariants.committed_configuration().voters.iter();
        let voters: Vec<NodeId> = voters.map(|voter| voter.node).collect();
        let Plan { changes, amnesias, log_damages, damages, .. } = &self.plan;
        let is_disturbed = [changes, amnesias, log_damages, damages].iter().any(|every| every.is_some());
        if is_disturbed || !self.plan.some_stay_away {
            return;
        }
        let most = (voters.len() - 1) / 2;
        let away: Vec<NodeId> = voters.iter().copied().filter(|_| self.rng.bool()).take(most).collect();
        for &id in &away {
            if self.rng.bool() {
                self.crash(id);
            }
            let others = voters.iter().filter(|&&other| other != id);
            self.network.blocked.extend(others.flat_map(|&other| [(id, other), (other, id)]));
        }
        self.note(|_| format!("these stay down: {away:?}"));
        self.summary.majorities += u64::from(!away.is_empty());
        self.away.extend(away);
    }

    pub(crate) fn elect_a_voter(&mut self) {
        self.elect_in_turn(&mut Vec::new());
    }

    /// Elects a voter that has not had its turn. In ZooKeeper, a node that resigns enrols behind the others, so
    /// one that cannot lead is not elected again and again.
    fn elect_in_turn(&mut self, resigned: &mut Vec<NodeId>) {
        if self.elects_itself() {
            return;
        }
        let votes = |(id, status): (NodeId, Status)| (status.membership == Membership::Voter).then_some(id);
        let mut voters: Vec<NodeId> = self.statuses().filter_map(votes).collect();
        if voters.iter().all(|voter| resigned.contains(voter)) {
            resigned.clear();
        }
        voters.retain(|voter| !resigned.contains(voter));
        let Some(chosen) = self.pick(&voters) else { return };
        resigned.push(chosen);
        let seen = self.statuses().map(|(_, status)| status.highest_seen.counter()).max();
        self.counter = self.counter.max(seen.unwrap_or(0)) + 1;
        let counter = self.counter;
        self.input(chosen, Input::Elected { counter });
    }

    /// Whether a leader can serve: it is a voter, and no member has promised a later epoch.
    fn is_accepted(&self, leader: NodeId) -> bool {
        let Some(process) = &self.nodes[&leader].process else { return false };
        let (configuration, promise) = (process.replica.configuration(), process.replica.status().promise);
        let follows =
            |(id, status): (NodeId, Status)| configuration.member(id).is_none() || status.promise <= promise;
        configuration.is_voter(leader) && self.statuses().all(follows)
    }

    fn statuses(&self) -> impl Iterator<Item = (NodeId, Status)> {
        let here = self.nodes.iter().filter(|(id, _)| !self.away.contains(id));
        here.filter_map(|(&id, node)| Some((id, node.process.as_ref()?.replica.status())))
    }

    /// Whether all members follow the leader with bounded lag and an intact state, under client load.
    fn is_healthy(&self, leader: NodeId) -> bool {
        let Some(process) = &self.nodes[&leader].process else { return false };
        let (configuration, leading) = (process.replica.configuration(), process.replica.status());
        let follows = |(id, status): (NodeId, Status)| match configuration.member(id) {
            Some(_) => {
                let is_current = status.promise == leading.promise && status.leader == Some(leader);
                is_current && !status.restoring && !status.damaged && status.lag <= LAG
            }
            None => status.membership == Membership::Outsider,
        };
        self.is_accepted(leader)
            && configuration.replacements.is_empty()
            && configuration.members().all(|member| self.is_intact(member))
            && self.statuses().all(follows)
    }

    /// Whether the cluster is quiescent: one leader, all other members caught up, and no pending request. A
    /// node that promised a higher, abandoned epoch is no follower: it will fence the leader. No replacement
    /// is pending, no member has lost its disk, and no node wrongly considers itself a member.
    pub(crate) fn is_quiescent(&self, leader: NodeId) -> bool {
        let Some(process) = &self.nodes[&leader].process else { return false };
        let (configuration, leading) = (process.replica.configuration(), process.replica.status());
        let agrees = |(id, status): (NodeId, Status)| {
            let role = if id == leader { NodeRole::Leader } else { NodeRole::Follower };
            let follows = status.role == role && status.promise == leading.promise;
            let is_intact = !status.restoring && !status.damaged;
            follows && is_intact && status.last == leading.last && status.applied == leading.last.index
        };
        let is_quiescent = |(id, status): (NodeId, Status)| match configuration.member(id) {
            Some(_) => agrees((id, status)),
            None => status.membership == Membership::Outsider,
        };
        configuration.replacements.is_empty()
            && configuration.members().all(|member| self.is_intact(member))
            && self.statuses().all(is_quiescent)
            && self.clients.unanswered() == 0
    }

    /// Whether a member is running with an intact state, or is deliberately unavailable.
    fn is_intact(&self, member: &Member) -> bool {
        let process = self.nodes[&member.node].process.as_ref();
        self.away.contains(&member.node)
            || process.is_some_and(|process| self.invariants.matches_committed_log(process))
    }

    /// The pairs of members without a healthy connection.
    fn unlinked(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        let pairs =
            self.available_members().flat_map(|one| self.available_members().map(move |other| (one, other)));
        pairs.filter(|&(one, other)| one != other && !self.network.is_sound((one, other)))
    }

    fn available_members(&self) -> impl Iterator<Item = NodeId> {
        let members = self.invariants.committed_configuration().members().map(|member| member.node);
        members.filter(|member| !self.away.contains(member))
    }

    /// A write at the leader, and then a read at every member, must succeed.
    fn assert_serves(&mut self, leader: NodeId) {
        // The leader learns only from a later heartbeat that a disk is no longer full.
        let may_be_full = self.applications.was_disturbed_after(self.now.saturating_sub(1_000_000));
        let mut write = self.demand(leader, true);
        self.run_until(self.now + 2_500_000);
        if may_be_full && !self.clients.history.has_ended(write) {
            write = self.demand(leader, true);
            self.run_until(self.now + 2_500_000);
        }
        assert!(self.clients.history.has_ended(write), "a write fails without faults: {}", self.describe());
        let members: Vec<NodeId> = self.available_members().collect();
        let reads: Vec<_> = members.into_iter().map(|id| self.demand(id, false)).collect();
        self.run_until(self.now + 2_500_000);
        for read in reads {
            assert!(self.clients.history.has_ended(read), "a read fails without faults: {}", self.describe());
        }
        assert!(self.is_quiescent(leader), "the cluster is unstable without faults: {}", self.describe());
    }

    fn describe(&self) -> String {
        let account = |(id, status): (NodeId, Status)| {
            let configuration = self.configuration_of(id).map(render::configuration);
            format!("{id}: {status:?} {}", configuration.unwrap_or_default())
        };
        let nodes: Vec<String> = self.statuses().map(account).collect();
        let (waiting, unlinked) = (self.clients.unanswered(), self.unlinked().collect::<Vec<_>>());
        format!("{waiting} requests wait, not linked: {unlinked:?}\n{}", nodes.join("\n"))
    }
}
