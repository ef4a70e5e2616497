//! The servers of an ensemble: bootstrap, machines that are added and removed, and lost disks.
//!
//! A server has a number, which the operator assigns. Its identity belongs to its disk. So one that returns
//! without its disk is another server with the same number.

use std::collections::BTreeMap;

use quorumkv_keeper::core::ensemble::{Introduction, Servers, Step, introduce};
use quorumkv_keeper::core::state::State;
use quorumkv_keeper::storage::{Ensemble, Identity, InitialMember};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ClusterId, NodeId};

use super::servers::Server;
use super::world::{Event, World};
use crate::cluster::Cluster;

/// The random part of a node id is below the server's number.
const NUMBER_SHIFT: u32 = 56;

/// The number of a server that starts standalone, whose node id has none.
const STANDALONE: u8 = 1;

/// The placeholder address of a server without a list.
const NO_ADDRESS: &str = "localhost:0";

/// The machines, and facts about the ensemble that no single server knows.
#[derive(Default)]
pub(super) struct Machines {
    /// The existing servers, by number.
    pub(super) at: BTreeMap<u8, NodeId>,
    /// The number of machines created so far.
    count: u64,
    /// The id of the only ensemble.
    ensemble: Option<ClusterId>,
}

/// The server list with these numbers.
pub(super) fn list<'a>(numbers: impl IntoIterator<Item = &'a u8>) -> Servers {
    let text: String = numbers.into_iter().map(|n| format!("server.{n}=h{n}:1:2;3 ")).collect();
    text.parse().expect("it is a list")
}

/// The number of a server with this identity.
pub(super) fn number(node: NodeId) -> u8 {
    match u8::try_from(Identity::server_of(node)) {
        Ok(0) => STANDALONE,
        number => number.expect("it is one byte"),
    }
}

impl World {
    /// Starts a standalone server, without a list.
    pub(super) fn new_single(&mut self) {
        let node = NodeId::new(self.next_machine());
        self.add_standalone(node, None);
        self.start(node);
    }

    /// Starts a server that forces a new ensemble from a rescued state.
    pub(super) fn new_rescued(&mut self, number: u8, mut state: State) {
        let node = self.next_node(number);
        self.add_standalone(node, Some(self.list_for_new()));
        let server = self.server(node);
        state.members = server.storage.saved[0].members.clone();
        server.storage.saved = [state.clone(), state];
        self.start(node);
    }

    pub(super) fn add_standalone(&mut self, node: NodeId, list: Option<Servers>) {
        let id = ClusterId::new(self.machines.count);
        let members = vec![InitialMember { node, address: NO_ADDRESS.to_owned() }];
        let ensemble = Ensemble { id, members };
        self.history.members = Some(ensemble.configuration());
        let ensemble = Some(ensemble);
        self.machines.ensemble = Some(id);
        let identity = Identity { node, ensemble, has_begun: true, has_log: false };
        self.machines.at.insert(number(node), node);
        self.servers.insert(node, Server::new(number(node), identity, list));
    }

    pub(super) fn next_node(&mut self, number: u8) -> NodeId {
        NodeId::new((u64::from(number) << NUMBER_SHIFT) | self.next_machine())
    }

    fn next_machine(&mut self) -> u64 {
        self.machines.count += 1;
        self.machines.count
    }

    /// Starts a server with an empty disk.
    pub(super) fn new_machine(&mut self, number: u8, list: Servers) {
        let node = self.add_machine(number, list);
        self.start(node);
    }

    pub(super) fn add_machine(&mut self, number: u8, list: Servers) -> NodeId {
        let node = self.next_node(number);
        let identity = Identity { node, ensemble: None, has_begun: false, has_log: false };
        self.machines.at.insert(number, node);
        self.servers.insert(node, Server::new(number, identity, Some(list)));
        self.note(|| format!("{node} is new: server {number}"));
        node
    }

    pub(super) fn machine(&self, number: u8) -> Option<NodeId> {
        self.machines.at.get(&number).copied()
    }

    /// Removes a server permanently.
    pub(super) fn abandon(&mut self, id: NodeId) {
        self.crash(id);
        self.machines.at.retain(|_, machine| *machine != id);
        self.note(|| format!("{id} fails permanently"));
    }

    /// Exchanges introductions, until this server belongs to an ensemble.
    pub(super) fn introduce(&mut self, id: NodeId) {
        let Some(list) = self.servers[&id].list.clone() else { return };
        let own = self.servers[&id].number;
        for number in list.0.into_keys().filter(|&number| number != own) {
            let Some(other) = self.machine(number).filter(|&other| self.network.permits((id, other))) else {
                continue;
            };
            if self.rng.u32(0..4) > 0
                && let Some(introduction) = self.introduction(other)
                && let Some(bootstrap) = &mut self.server(id).bootstrap
            {
                bootstrap.on_introduction(introduction);
            }
        }
        let fresh = self.rng.u64(..);
        let server = self.server(id);
        let Some(bootstrap) = &mut server.bootstrap else { return };
        match bootstrap.step(fresh) {
            Step::Persist(identity) => {
                bootstrap.persisted(identity.clone());
                server.identity = identity;
            }
            Step::Begin(identity) => return self.begin(id, identity),
            Step::Wait(_) | Step::ListMismatch(_) | Step::NotMember(_) => {}
        }
        let incarnation = server.incarnation;
        let next = self.rng.u64(20_000..200_000);
        self.schedule(next, Event::Introduce(id, incarnation));
    }

    fn introduction(&self, id: NodeId) -> Option<Introduction> {
        let server = &self.servers[&id];
        if let Some(bootstrap) = &server.bootstrap {
            return Some(bootstrap.introduction());
        }
        let members = &server.process.as_ref()?.keeper.state().members;
        // A server without a list has no peer port.
        let list = server.list.as_ref()?;
        Some(introduce(server.number, &list.addresses(), &server.identity, members))
    }

    fn begin(&mut self, id: NodeId, identity: Identity) {
        let ensemble = identity.ensemble.as_ref().expect("a founder knows the other founders");
        // An ensemble that has committed nothing ends with the disks of the servers that have begun it.
        let has_begun = |machine: &NodeId| self.servers[machine].identity.has_begun;
        if self.history.is_empty() && !self.machines.at.values().any(has_begun) {
            (self.machines.ensemble, self.history.members) = (None, None);
        }
        let known = *self.machines.ensemble.get_or_insert(ensemble.id);
        assert!(known == ensemble.id, "{id} begins another ensemble than others");
        self.note(|| format!("{id} takes part, and knows {:?}", ensemble.members));
        self.history.members.get_or_insert_with(|| ensemble.configuration());
        let server = self.server(id);
        server.begin(identity);
        self.start(id);
    }

    /// The leader advances the membership towards its target, as the real server does.
    pub(super) fn reconcile_members(&mut self, id: NodeId) {
        let server = &self.servers[&id];
        let Some((process, _)) = server.process.as_ref().zip(server.list.as_ref()) else { return };
        let Some(target) = process.keeper.target_members() else { return };
        let members = &process.keeper.state().members;
        let (own, incarnation) = (server.number, server.incarnation);
        let changes = process.keeper.steps().into_iter().chain(target.change_for(members, own, id));
        for change in changes.collect::<Vec<_>>() {
            self.change(id, change);
        }
        for number in target.servers.keys().copied().filter(|&number| number != own) {
            let found = self.machine(number).filter(|&other| self.network.permits((id, other)));
            if let Some(found) = found.filter(|&found| self.introduction(found).is_some()) {
                let delay = self.rng.u64(500..50_000);
                self.schedule(delay, Event::Found(id, incarnation, found));
            }
        }
    }

    /// The leader has discovered a server at a target address.
    pub(super) fn found(&mut self, id: NodeId, found: NodeId) {
        let list = self.introduction(found).map(|introduction| introduction.servers);
        let Some(process) = &mut self.server(id).process else { return };
        if let Some(list) = list {
            process.keeper.report_list(number(found), list);
        }
        let target = process.keeper.target_members();
        let change = target
            .and_then(|target| target.change_for(&process.keeper.state().members, number(found), found));
        if let Some(change) = change {
            self.change(id, change);
        }
    }

    /// Replaces a server with one that has an empty disk, if the ensemble can tolerate that.
    pub(super) fn lose_disk(&mut self, id: NodeId) {
        if !self.can_lose(id) {
            return;
        }
        self.summary.disks_lost += 1;
        let list = self.list_for_new();
        self.abandon(id);
        self.new_machine(number(id), list);
    }

    /// Whether every configuration that may still take effect keeps a majority with disks.
    fn can_lose(&self, id: NodeId) -> bool {
        if self.machines.ensemble.is_none() {
            return true;
        }
        let there = self.ids();
        let bears = |members: &Configuration| {
            members.voters.len() > 2 && members.members().all(|member| there.contains(&member.node))
        };
        let bearable = |id: &NodeId| match &self.servers[id] {
            Server { process: Some(it), .. } => {
                bears(it.driver.replica.configuration()) && bears(it.driver.replica.committed_configuration())
            }
            // A server that does not run may have logged a configuration that no other knows.
            server => server.bootstrap.is_some(),
        };
        let committed = self.history.members.as_ref().is_some_and(bears);
        committed && self.servers[&id].list.is_some() && there.iter().all(bearable)
    }
}
