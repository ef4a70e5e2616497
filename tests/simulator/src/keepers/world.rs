//! One run: servers, clients and faults, in event order.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;
use quorumkv_keeper::core::state::State;
use quorumkv_keeper::core::txn::LoggedTxn;
use quorumkv_keeper::core::{ConnectionId, Keeper};
use quorumkv_protocol::{EntryId, NodeId};

use super::Summary;
use super::clients::{Client, Role};
use super::connections::ClientConnection;
use super::forwarding::{ForwardingLink, LinkMessage};
use super::history::History;
use super::members::{Machines, list};
use super::operator::Operator;
use super::servers::Server;
use super::succession::Succession;
use crate::cluster::{Cluster, ClusterEvent};
use crate::model::render;
use crate::network::Network;
use crate::queue::Queue;

/// The duration of the faults, in microseconds.
const CHAOS: u64 = 20_000_000;

/// How long clients continue afterwards, and must be served again.
const RECOVERY: u64 = 10_000_000;

/// The time limit after the faults for reaching the operator's target membership.
const SETTLED: u64 = 60_000_000;

/// The time limit after the last request for all servers to agree.
const AGREE_WITHIN: u64 = 3_000_000;

/// The tick interval of a server's replica.
const HEARTBEAT: u64 = 10_000;

/// The tick interval of a server's keeper.
pub(super) const TICK: u64 = 100_000;

/// A scheduled event. Work that a server began before it was killed carries its old incarnation, and is
/// discarded.
pub(super) enum Event {
    Heartbeat(NodeId, u64),
    Tick(NodeId, u64),
    /// The operator restarts a server, so that it reads its new list.
    Restart(NodeId),
    SwitchOff(NodeId),
    /// A server without an ensemble exchanges introductions.
    Introduce(NodeId, u64),
    /// A server compares its data with that of the others.
    Survey(NodeId, u64),
    /// The leader discovers a server at a target address.
    Found(NodeId, u64, NodeId),
    /// A message arrives over a forwarding link.
    LinkMessage(u64, LinkMessage),
    /// A server retries opening a link to this leader.
    RetryLink(NodeId, u64, NodeId),
    /// A follower notices that its link is closed.
    LinkClosed(NodeId, u64, u64),
    ClientStep(usize),
    ToServer(ConnectionId, Bytes),
    ToClient(ConnectionId, Bytes),
    /// The client notices that its connection has ended.
    ConnectionClosed(ConnectionId),
    /// The server notices it.
    ClientGone(ConnectionId),
    FeedPackets(NodeId, u64, ConnectionId),
    Fault,
    Cluster(ClusterEvent<Keeper>),
}

pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) now: u64,
    pub(super) summary: Summary,
    /// All servers that have ever existed.
    pub(super) servers: BTreeMap<NodeId, Server>,
    pub(super) machines: Machines,
    pub(super) operator: Operator,
    /// Whether servers run in read-only mode when they have no leader.
    pub(super) read_only_mode: bool,
    /// Snapshots that were offered to others.
    pub(super) snapshots: BTreeMap<EntryId, State>,
    pub(super) network: Network,
    pub(super) links: BTreeMap<u64, ForwardingLink>,
    pub(super) link_names: u64,
    pub(super) connections: BTreeMap<ConnectionId, ClientConnection>,
    pub(super) connection_names: u64,
    pub(super) clients: Vec<Client>,
    pub(super) history: History,
    /// Present from the start of the recovery.
    pub(super) succession: Option<Succession>,
    /// Whether clients have stopped sending requests.
    pub(super) clients_are_idle: bool,
    /// Whether they do not even connect.
    pub(super) clients_are_away: bool,
    /// Whether a link that is blocked stays open, and drops what is sent.
    pub(super) links_fail_silently: bool,
    /// A server that handles no ticks until this time, and sends keepalives instead.
    pub(super) busy: Option<(NodeId, u64)>,
    pub(super) healed: bool,
    /// The leader whose death is the only remaining fault, so that no other server may close a connection.
    pub(super) sole_victim: Option<NodeId>,
    events: Queue<Event>,
    pub(super) is_traced: bool,
}

impl World {
    pub(super) fn new(seed: u64, is_traced: bool) -> Self {
        let mut rng = Rng::with_seed(seed);
        let count = [3, 3, 5, 1][rng.usize(0..4)];
        let mut clients: Vec<Client> = (0..rng.usize(2..6))
            .map(|name| Client::new(name, Role::Writer { accepts_stale: rng.bool() }))
            .collect();
        if rng.bool() {
            clients.push(Client::new(clients.len(), Role::Operator));
        }
        let read_only_mode = rng.bool();
        Self {
            rng,
            now: 1_000_000,
            summary: Summary::default(),
            servers: BTreeMap::new(),
            machines: Machines::default(),
            operator: Operator::new((1..=count).collect()),
            read_only_mode,
            snapshots: BTreeMap::new(),
            network: Network::default(),
            links: BTreeMap::new(),
            link_names: 0,
            connections: BTreeMap::new(),
            connection_names: 0,
            clients,
            history: History::default(),
            succession: None,
            clients_are_idle: false,
            clients_are_away: false,
            links_fail_silently: false,
            busy: None,
            healed: false,
            sole_victim: None,
            events: Queue::new(),
            is_traced,
        }
    }

    pub(super) fn run(&mut self) -> Summary {
        let first = self.operator.target.clone();
        if first.len() == 1 {
            self.new_single();
        } else {
            let longest = [1, 2_000_000][self.rng.usize(0..2)];
            for &number in &first {
                let id = self.add_machine(number, list(&first));
                let delay = self.rng.u64(0..longest);
                self.later(delay, ClusterEvent::Start(id));
            }
        }
        for client in 0..self.clients.len() {
            self.schedule(1_000, Event::ClientStep(client));
        }
        self.schedule(500_000, Event::Fault);
        self.later(100_000, ClusterEvent::Save);
        self.run_until(CHAOS);
        self.healed = true;
        self.heal();
        self.run_until(CHAOS + RECOVERY / 2);
        while !self.operator.is_served || !self.is_target_reached() {
            assert!(
                self.now < CHAOS + SETTLED,
                "the operator never gets the servers {:?}",
                self.operator.target
            );
            self.run_until(self.now + RECOVERY / 10);
        }
        let settled = self.now;
        // Two voters need each other, even if an unwanted server still runs.
        if self.operator.target.len() > 2 {
            let leader = self.leader().expect("without faults there is a leader");
            self.sole_victim = Some(leader);
            self.kill_for_a_while(leader);
        }
        self.run_until(settled + RECOVERY / 2);
        for client in &self.clients {
            client.expect_answers(self.now);
        }
        self.clients_are_idle = true;
        self.run_until(settled + RECOVERY / 2 + AGREE_WITHIN);
        self.expect_one_tree();
        self.play_scenario();
        self.play_recovery();
        self.summary.fingerprint = self.rng.u64(..);
        self.summary
    }

    pub(super) fn run_until(&mut self, end: u64) {
        while let Some((time, event)) = self.events.pop_until(end) {
            self.now = time;
            self.handle_event(event);
        }
        self.now = end;
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Heartbeat(id, incarnation) if self.lives(id, incarnation) => {
                self.expect_current(id);
                self.heartbeat(id);
                self.schedule(HEARTBEAT, Event::Heartbeat(id, incarnation));
            }
            Event::Tick(id, incarnation) if self.lives(id, incarnation) => {
                self.tick(id);
                self.schedule(TICK, Event::Tick(id, incarnation));
            }
            Event::Restart(id) => {
                self.crash(id);
                self.later(10_000, ClusterEvent::Start(id));
            }
            Event::Survey(id, incarnation) => self.on_survey(id, incarnation),
            Event::SwitchOff(id) => self.switch_off(id),
            Event::Introduce(id, incarnation) => {
                let server = &self.servers[&id];
                if server.bootstrap.is_some() && server.incarnation == incarnation {
                    self.introduce(id);
                }
            }
            Event::Found(id, incarnation, found) if self.lives(id, incarnation) => {
                self.found(id, found);
            }
            Event::LinkMessage(link, message) => self.on_link_message(link, message),
            Event::RetryLink(id, incarnation, leader) => {
                let is_wanted =
                    self.servers[&id].process.as_ref().is_some_and(|it| it.leader == Some(leader));
                if self.lives(id, incarnation) && is_wanted && !self.has_link(id) {
                    self.open_link(id, leader);
                }
            }
            Event::LinkClosed(id, incarnation, link) if self.lives(id, incarnation) => {
                self.on_link_closed(id, link);
            }
            Event::ClientStep(client) => self.client_step(client),
            Event::ToServer(connection, packet) => self.packet_arrives(connection, packet),
            Event::ToClient(connection, packets) => self.answers_arrive(connection, &packets),
            Event::ConnectionClosed(connection) => self.on_connection_closed(connection),
            Event::ClientGone(connection) => self.client_gone(connection),
            Event::FeedPackets(id, incarnation, connection) if self.lives(id, incarnation) => {
                self.feed_packets(id, connection);
            }
            Event::Heartbeat(..)
            | Event::Tick(..)
            | Event::Found(..)
            | Event::LinkClosed(..)
            | Event::FeedPackets(..) => {}
            Event::Fault => self.fault(),
            Event::Cluster(event) => self.on_cluster_event(event),
        }
    }

    fn fault(&mut self) {
        if self.healed {
            return;
        }
        let id = self.any_server();
        match self.rng.u32(0..13) {
            0..=2 => self.kill_for_a_while(id),
            3 => {
                let leader = self.leader().unwrap_or(id);
                self.kill_for_a_while(leader);
            }
            4 => self.ids().into_iter().for_each(|id| self.kill_for_a_while(id)),
            5 | 6 => self.cut_off(id, |rng| rng.u64(100_000..3_000_000)),
            7 => self.sever_any(),
            8 => {
                let links: Vec<u64> = self.links.keys().copied().collect();
                if let Some(&link) = links.last() {
                    self.break_link(link);
                }
            }
            9 => self.lose_disk(id),
            10 | 11 => {
                let client = self.rng.usize(0..self.clients.len());
                self.client_leaves(client);
            }
            _ => {
                let client = self.rng.usize(0..self.clients.len());
                self.silence(client);
            }
        }
        let next = self.rng.u64(50_000..2_000_000);
        self.schedule(next, Event::Fault);
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        let is_leader =
            |server: &Server| server.process.as_ref().is_some_and(|process| process.keeper.is_leader());
        self.servers.iter().find(|(_, server)| is_leader(server)).map(|(&id, _)| id)
    }

    pub(super) fn server(&mut self, id: NodeId) -> &mut Server {
        self.servers.get_mut(&id).expect("the server exists")
    }

    pub(super) fn schedule(&mut self, delay: u64, event: Event) {
        self.events.push(self.now + delay, event);
    }

    /// Records entries that a server has learned to be committed.
    pub(super) fn committed(
        &mut self,
        id: NodeId,
        entries: &[Arc<quorumkv_protocol::entry::Entry<LoggedTxn>>],
    ) {
        if let Some((ensemble, succession)) = self.ensemble_of(id).zip(self.succession.as_mut()) {
            let history = succession.histories.entry(ensemble).or_default();
            return entries.iter().for_each(|entry| history.committed(id, entry));
        }
        let before = self.history.members.clone();
        for entry in entries {
            self.history.committed(id, entry);
        }
        let Some(members) = self.history.members.as_ref().filter(|_| self.history.members != before) else {
            return;
        };
        self.note(|| render::configuration(members));
        self.operator.check(before.as_ref(), members);
    }

    /// Checks that all servers have applied identical states.
    pub(super) fn expect_one_tree(&self) {
        let ids = self.ids();
        let state = |id: &NodeId| self.servers[id].process.as_ref().expect("all run again").keeper.state();
        let states: Vec<_> = ids.iter().map(|id| (id, state(id))).collect();
        for (id, state) in &states[1..] {
            assert!(*state == states[0].1, "{id} and {} differ at the end", states[0].0);
        }
    }
}
