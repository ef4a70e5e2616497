//! Membership changes, requested by a simulated administrator or caused by lost disks.
//!
//! A node that loses its disk is gone. The next node at its address has a new identity and asks to replace
//! it, as the daemon does. A disk is lost only if every configuration that may still become active keeps a
//! quorum of voters with disks; losses beyond that require a backup.

use std::collections::BTreeMap;
use std::time::Duration;

use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::membership::{Change, ChangeRequest, Configuration, Member};
use quorumkv_protocol::{ClientId, EntryId, NodeId, RequestId};
use quorumkv_replica::{Input, Membership, Reply, Token};

use crate::kvd::node::Node;
use crate::kvd::world::{Event, World};
use crate::model;
use crate::model::store::Store;

/// Maximum number of nodes in a run, including those that are gone.
const MAX_NODES: usize = 14;

/// The administrator's limits on voters and members.
const MAX_VOTERS: usize = 5;
const MAX_MEMBERS: usize = 7;

/// Tokens of the administrator's requests begin here.
const TOKENS: u64 = 1 << 32;

/// The administrator, and a global view of membership.
pub(crate) struct Members {
    pub(crate) first: Configuration,
    addresses: BTreeMap<NodeId, String>,
    /// Every configuration that was ever logged.
    logged: BTreeMap<EntryId, Configuration>,
    asked: u64,
    sequence: u64,
    /// The unanswered requests, by their tokens.
    open: BTreeMap<Token, (NodeId, ChangeRequest)>,
}

impl Members {
    pub(crate) fn new(first: Configuration) -> Self {
        let addresses = first.voters.iter().map(|voter| (voter.node, voter.address.clone())).collect();
        let logged = BTreeMap::from([(first.id, first.clone())]);
        Self { first, addresses, logged, asked: TOKENS, sequence: 0, open: BTreeMap::new() }
    }

    /// A node logged this configuration.
    pub(crate) fn logs(&mut self, configuration: &Configuration) {
        self.logged.insert(configuration.id, configuration.clone());
    }

    /// Drops the requests pending in a crashed node.
    pub(crate) fn node_died(&mut self, node: NodeId) {
        self.open.retain(|_, (asked, _)| *asked != node);
    }

    fn member(&self, node: NodeId) -> Member {
        Member { node, address: self.addresses[&node].clone() }
    }
}

impl World {
    /// The node that considers itself leader in the highest epoch.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let leads = |id: &NodeId| {
            let status = self.nodes[id].process.as_ref()?.replica.status();
            (status.role == NodeRole::Leader).then_some((status.promise, *id))
        };
        self.nodes.keys().filter_map(leads).max().map(|(_, id)| id)
    }

    /// The active configuration of a running node.
    pub(crate) fn configuration_of(&self, id: NodeId) -> Option<&Configuration> {
        Some(self.nodes[&id].process.as_ref()?.replica.configuration())
    }

    /// The administrator requests a random change, which may be invalid.
    pub(crate) fn request_random_change(&mut self) {
        // The administrator mostly knows the leader.
        let at = if self.chance(1, 10) { self.running() } else { self.leader().into_iter().collect() };
        if let Some(at) = self.pick(&at) {
            self.request_random_change_at(at);
        }
    }

    /// Sometimes requests a change from a node that is about to lead, often before it can accept one.
    pub(crate) fn request_early_change(&mut self, at: NodeId) {
        if self.plan.changes.is_some() && !self.healed && self.chance(1, 3) {
            self.request_random_change_at(at);
        }
    }

    fn request_random_change_at(&mut self, at: NodeId) {
        let Some(configuration) = self.configuration_of(at).cloned() else { return };
        let members: Vec<NodeId> = configuration.members().map(|member| member.node).collect();
        let learners: Vec<NodeId> = configuration.learners.iter().map(|learner| learner.node).collect();
        let change = match self.rng.u8(0..8) {
            0 | 1 if members.len() < MAX_MEMBERS => {
                self.non_member(&configuration).map(|node| Change::AddLearner(self.members.member(node)))
            }
            0..=4 if configuration.voters.len() < MAX_VOTERS => self.pick(&learners).map(Change::Promote),
            5 | 6 => self.pick(&members).map(Change::Remove),
            _ => match (self.pick(&members), self.non_member(&configuration)) {
                (Some(old), Some(new)) => Some(Change::Replace { old, new: self.members.member(new) }),
                _ => None,
            },
        };
        if let Some(change) = change {
            let force = self.chance(1, 4) && self.leaves_quorum(&configuration, &change);
            self.request_change(at, change, force);
        }
    }

    /// A running non-member, or a new node.
    fn non_member(&mut self, configuration: &Configuration) -> Option<NodeId> {
        let idle = |id: &NodeId| configuration.member(*id).is_none() && self.configuration_of(*id).is_some();
        let idle: Vec<NodeId> = self.nodes.keys().copied().filter(idle).collect();
        if self.nodes.len() < MAX_NODES && (idle.is_empty() || self.chance(1, 4)) {
            return Some(self.new_node(None));
        }
        self.pick(&idle)
    }

    /// Starts a node with an empty disk, at an address of its own or at that of a node that is gone.
    fn new_node(&mut self, address_of: Option<NodeId>) -> NodeId {
        let id = NodeId::new(self.nodes.len() as u64 + 1);
        let address = match address_of {
            Some(gone) => self.members.addresses[&gone].clone(),
            None => model::member(id).address,
        };
        self.members.addresses.insert(id, address);
        let store = Store::new(self.members.first.clone(), self.plan.results);
        self.nodes.insert(id, Node::new(store));
        self.note(|_| format!("{id} is new"));
        self.start(id);
        id
    }

    fn request_change(&mut self, at: NodeId, change: Change, force: bool) {
        self.members.sequence += 1;
        let (sequence, keeps_floor) = (self.members.sequence, self.rng.bool());
        let request = RequestId { client: ClientId::new(1_000_000), sequence };
        let floor = if keeps_floor { sequence.saturating_sub(5).max(1) } else { sequence };
        let since = self.invariants.committed_version();
        self.send_change(at, ChangeRequest { request, floor, since, change, force });
    }

    fn send_change(&mut self, at: NodeId, request: ChangeRequest) {
        if self.nodes[&at].process.is_none() {
            return;
        }
        self.members.asked += 1;
        let token = Token(self.members.asked);
        // A forced request was validated against the current configuration, so it is never retried.
        if !request.force && self.chance(1, 4) {
            let later = self.rng.u64(100..400_000);
            self.schedule(later, Event::RetryChange(request.clone()));
        }
        self.members.open.insert(token, (at, request.clone()));
        let deadline = self.time_at(at) + Duration::from_micros(self.rng.u64(50_000..1_500_000));
        self.input(at, Input::Change { token, request, dry_run: false, deadline });
    }

    /// Retries a request at the current leader.
    pub(crate) fn retry_change(&mut self, request: ChangeRequest) {
        if let Some(leader) = self.leader().filter(|_| !self.healed) {
            self.send_change(leader, request);
        }
    }

    /// A node answered the administrator. False if the answer is for another client.
    pub(crate) fn change_answered(&mut self, token: Token, reply: &Reply) -> bool {
        let Some((_, request)) = self.members.open.remove(&token) else { return false };
        self.note(|_| {
            format!(
                "the administrator gets the result of {:?}: {}",
                request.change,
                model::render::reply(reply)
            )
        });
        match reply {
            Reply::Written { .. } => {
                self.summary.changes += 1;
                self.invariants.change_acknowledged(&request);
            }
            Reply::Refused(_) => self.summary.refusals += 1,
            Reply::NotLeader { .. } | Reply::Failed { .. } => {}
            Reply::Read { .. }
            | Reply::Ready
            | Reply::Permitted
            | Reply::NotPermitted(_)
            | Reply::Lease(_)
            | Reply::NotUpgraded { .. } => {
                panic!("{token:?} was answered with something else: {reply:?}")
            }
        }
        true
    }

    /// A removed node exits. It may be restarted later.
    pub(crate) fn retire(&mut self, id: NodeId, since: EntryId) {
        self.invariants.removed(id, since);
        self.summary.removals += 1;
        self.crash(id);
        let is_member = |configuration: &Configuration| configuration.member(id).is_some();
        let again = self.leader().and_then(|leader| self.configuration_of(leader)).is_some_and(is_member);
        if again || (!self.healed && self.chance(1, 4)) {
            let delay = self.rng.u64(10_000..1_000_000);
            self.schedule(delay, Event::Restart(id));
        }
    }

    /// A node loses its disk. A new node starts at its address and asks to replace it.
    pub(crate) fn lose_a_disk(&mut self) {
        let present: Vec<NodeId> =
            self.nodes.iter().filter(|(_, node)| !node.gone).map(|(&id, _)| id).collect();
        let Some(id) = self.pick(&present) else { return };
        if self.nodes.len() >= MAX_NODES || !self.tolerates_loss_of(id) {
            return;
        }
        self.crash(id);
        self.summary.amnesias += 1;
        self.note(|_| format!("{id} has lost its disk"));
        self.mark_lost(id);
    }

    fn mark_lost(&mut self, id: NodeId) {
        self.node(id).gone = true;
        let delay = self.rng.u64(1_000..300_000);
        self.schedule(delay, Event::StartReplacement(id));
    }

    /// Corrupts a node's log. Recovery must detect this, and the node is then treated as lost.
    pub(crate) fn damage_a_log(&mut self) {
        let running = self.running();
        let Some(id) = self.pick(&running) else { return };
        if self.nodes.len() >= MAX_NODES || !self.tolerates_loss_of(id) {
            return;
        }
        self.crash(id);
        let mut rng = self.rng.fork();
        let node = self.node(id);
        let loses_segment = rng.clone().u8(0..3) == 0 && node.journal.lose_newest_segment();
        if !loses_segment && !node.journal.damage(&mut rng) {
            return self.start(id);
        }
        match node.journal.open() {
            Err(error) => {
                assert!(error.is_loss(), "damage is misreported: {error}");
                self.summary.log_damages += 1;
                self.note(|_| format!("{id} finds its log damaged: {error}"));
                self.mark_lost(id);
            }
            Ok(found) => {
                let is_harmless = node.disk.crash_to(&found);
                assert!(is_harmless, "damage of the log of {id} is not noticed: it holds {found:?}");
                self.start(id);
            }
        }
    }

    pub(crate) fn start_replacement(&mut self, gone: NodeId) {
        if self.nodes.len() < MAX_NODES {
            let id = self.new_node(Some(gone));
            self.schedule(1_000, Event::Rejoin(id));
        }
    }

    /// A non-member asks to replace the lost node that had its address.
    pub(crate) fn rejoin(&mut self, id: NodeId) {
        if self.nodes[&id].gone {
            return;
        }
        let again = self.rng.u64(50_000..400_000);
        self.schedule(again, Event::Rejoin(id));
        let Some(process) = &self.nodes[&id].process else { return };
        if process.replica.status().membership != Membership::Outsider {
            return;
        }
        let address = self.members.addresses[&id].clone();
        let Some(leader) = self.leader() else { return };
        let Some(configuration) = self.configuration_of(leader) else { return };
        let has_it = |member: &&Member| member.address == address && self.nodes[&member.node].gone;
        let old = configuration.members().find(has_it).map(|member| member.node);
        if let Some(old) = old {
            let new = self.members.member(id);
            self.request_change(leader, Change::Replace { old, new }, false);
        }
    }

    /// After healing, starts all members and removes lost ones that are not being replaced.
    pub(crate) fn reconcile_members(&mut self, leader: NodeId) {
        for node in self.all() {
            let configuration = self.configuration_of(leader);
            if configuration.is_some_and(|configuration| configuration.member(node).is_some()) {
                self.start(node);
            }
        }
        let Some(configuration) = self.configuration_of(leader) else { return };
        let is_replaced = |node: NodeId| configuration.replacements.iter().any(|one| one.old == node);
        let gone = configuration
            .members()
            .map(|member| member.node)
            .find(|&node| self.nodes[&node].gone && !is_replaced(node));
        if let Some(gone) = gone {
            self.request_change(leader, Change::Remove(gone), false);
        }
    }

    /// Whether every possible configuration keeps a quorum with disks if this node loses its own. A pending
    /// change that is not yet logged could add another configuration.
    fn tolerates_loss_of(&self, id: NodeId) -> bool {
        let keeps = |voter: NodeId| voter != id && !self.nodes[&voter].gone;
        self.members.open.is_empty()
            && self.possible_configurations().all(|configuration| configuration.is_quorum(keeps))
    }

    /// The latest committed configuration, and all that may still be committed.
    fn possible_configurations(&self) -> impl Iterator<Item = &Configuration> {
        let committed = self.invariants.committed_configuration().id;
        self.members.logged.values().filter(move |configuration| {
            let index = configuration.id.index.get();
            configuration.id == committed || index > self.invariants.committed_entries()
        })
    }

    /// Whether a forced change leaves a recoverable quorum.
    fn leaves_quorum(&self, configuration: &Configuration, change: &Change) -> bool {
        let mut next = configuration.clone();
        match change {
            Change::Remove(node) => next.voters.retain(|voter| voter.node != *node),
            Change::Promote(node) => next.voters.push(self.members.member(*node)),
            Change::AddLearner(_) | Change::Replace { .. } => {}
        }
        next.is_quorum(|voter| !self.nodes[&voter].gone)
    }
}
