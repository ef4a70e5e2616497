//! One run: the event loop over brokers, clients and faults.

use std::collections::BTreeMap;

use fastrand::Rng;
use quorumkv_broker::core::{Core, Input};
use quorumkv_broker::wire::{Request, Response};
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{EntryId, NodeId};
use quorumkv_replica as replica;

use super::Summary;
use super::admins::SETTINGS;
use super::clients::{Call, Client, Role};
use super::compaction;
use super::consumers::Consumer;
use super::history::{History, PARTITIONS};
use super::ledger::Ledger;
use super::members::Member as GroupMember;
use super::producers::Producer;
use super::servers::{Checkpoint, Server};
use super::startup::Site;
use crate::cluster::{Cluster, ClusterEvent};
use crate::network::{Network, Pair};
use crate::queue::Queue;

/// Duration of the fault phase, in microseconds.
const CHAOS: u64 = 20_000_000;

/// Duration of the recovery phase, by the end of which all clients must be served.
const RECOVERY: u64 = 10_000_000;

/// How long after the last request all brokers must have converged.
const AGREE_WITHIN: u64 = 3_000_000;

/// The tick interval.
const TICK: u64 = 20_000;

/// How often the leader reconciles the members.
const MEMBERSHIP_INTERVAL: u64 = 1_000_000;

/// The broker id is the highest byte of a node id.
const NUMBER_SHIFT: u32 = 56;

/// A scheduled event. A broker's work carries its incarnation, and is discarded if the broker has crashed
/// since.
pub(super) enum Event {
    Tick(NodeId, u64),
    Reconcile(NodeId, u64),
    Compact(NodeId, u64),
    ClientStep(usize),
    ToBroker(NodeId, u64, Call, i16, Box<Request>),
    ToClient(Call, Option<Box<Response>>),
    Fault,
    /// The registry task with this session continues.
    Registry(NodeId, u64),
    /// A broker looks at the findings of its registry task.
    Follow(NodeId, u64),
    /// The session of a killed broker expires.
    Expire(u64),
    /// The ledger sends a record.
    Write,
    Cluster(ClusterEvent<Core>),
}

pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) now: u64,
    pub(super) summary: Summary,
    /// All brokers that ever existed, by node id.
    pub(super) servers: BTreeMap<NodeId, Server>,
    /// The current node of each broker id.
    pub(super) machines: BTreeMap<u8, NodeId>,
    /// Checkpoints that were offered to others.
    pub(super) snapshots: BTreeMap<EntryId, Checkpoint>,
    pub(super) network: Network,
    pub(super) clients: Vec<Client>,
    /// Counts connections and requests of clients.
    pub(super) names: u64,
    pub(super) history: History,
    /// Whether clients have stopped sending requests.
    pub(super) clients_stopped: bool,
    pub(super) healed: bool,
    /// The topic's `min.insync.replicas`.
    pub(super) min_in_sync: usize,
    /// Whether the topic is compacted.
    pub(super) is_compacted: bool,
    /// Since when each follower has been cut off from its leader.
    pub(super) silent_since: BTreeMap<Pair, u64>,
    /// The initial members.
    pub(super) first: Configuration,
    /// Whether the disaster has begun. From then on brokers start through the registry, and only the ledger
    /// writes.
    pub(super) is_in_disaster: bool,
    pub(super) site: Site,
    pub(super) ledger: Ledger,
    events: Queue<Event>,
    pub(super) trace: bool,
}

/// The broker id that a node id contains.
pub(super) fn number(node: NodeId) -> u8 {
    u8::try_from(node.get() >> NUMBER_SHIFT).expect("it is one byte")
}

pub(super) fn address(number: u8) -> String {
    format!("h{number}:1")
}

impl World {
    pub(super) fn new(seed: u64, trace: bool) -> Self {
        let mut rng = Rng::with_seed(seed);
        let count = [3, 3, 5, 1][rng.usize(0..4)];
        let machines: BTreeMap<u8, NodeId> =
            (1..=count).map(|number| (number, identity(number, 0))).collect();
        let member = |(&number, &node)| Member { node, address: address(number) };
        let first = Configuration::first(machines.iter().map(member).collect());
        let servers = machines.iter().map(|(&number, &node)| (node, Server::new(number, first.clone())));
        let mut clients = Vec::new();
        for name in 0..rng.usize(3..8) {
            let partition = rng.i32(0..PARTITIONS);
            let id = if rng.u32(0..4) == 0 { -1 } else { i64::try_from(name).expect("there are few") };
            clients.push(Client::new(
                name,
                if name % 2 == 0 {
                    Role::Producer(Producer::new(id, partition))
                } else {
                    Role::Consumer(Consumer::new(partition))
                },
            ));
        }
        let members =
            (0..rng.usize(1..4)).map(|at| GroupMember::new(rng.bool().then(|| format!("static{at}"))));
        for role in members.map(Role::Member).chain(SETTINGS.map(Role::Admin)) {
            clients.push(Client::new(clients.len(), role));
        }
        Self {
            min_in_sync: [1, 1, 2, 4][rng.usize(0..4)],
            is_compacted: seed % 4 == 3,
            silent_since: BTreeMap::new(),
            rng,
            now: 1_000_000,
            summary: Summary::default(),
            servers: servers.collect(),
            machines,
            snapshots: BTreeMap::new(),
            network: Network::default(),
            clients,
            names: 0,
            history: History::new(first.clone()),
            clients_stopped: false,
            healed: false,
            first,
            is_in_disaster: false,
            site: Site::default(),
            ledger: Ledger::default(),
            events: Queue::new(),
            trace,
        }
    }

    pub(super) fn run(&mut self) -> Summary {
        for id in self.ids() {
            let delay = self.rng.u64(0..1_000_000);
            self.later(delay, ClusterEvent::Start(id));
        }
        for client in 0..self.clients.len() {
            self.schedule(1_000, Event::ClientStep(client));
        }
        self.schedule(500_000, Event::Fault);
        self.later(100_000, ClusterEvent::Save);
        self.run_until(CHAOS);
        self.healed = true;
        self.heal();
        self.run_until(CHAOS + RECOVERY);
        for client in &self.clients {
            client.expect_service(self.now);
        }
        self.expect_expiry();
        self.clients_stopped = true;
        self.run_until(CHAOS + RECOVERY + AGREE_WITHIN);
        self.expect_one_state();
        self.expect_all_in_sync();
        self.play_disaster();
        self.summary.fingerprint = self.rng.u64(..);
        self.summary
    }

    pub(super) fn run_until(&mut self, end: u64) {
        while let Some((time, event)) = self.events.pop_until(end) {
            self.now = time;
            self.dispatch(event);
        }
        self.now = end;
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Tick(id, incarnation) if self.lives(id, incarnation) => {
                self.tell_replica(id, replica::Input::Tick);
                self.input_core(id, Input::Tick);
                self.report_progress(id);
                self.schedule(TICK, Event::Tick(id, incarnation));
            }
            Event::Reconcile(id, incarnation) if self.lives(id, incarnation) => {
                self.reconcile_members(id);
                self.expire(id);
                self.schedule(MEMBERSHIP_INTERVAL, Event::Reconcile(id, incarnation));
            }
            Event::Compact(id, incarnation) if self.lives(id, incarnation) => {
                self.compact(id);
                self.schedule(compaction::INTERVAL, Event::Compact(id, incarnation));
            }
            Event::ToBroker(id, incarnation, call, version, request)
                if self.lives(id, incarnation) && self.arrives(call) =>
            {
                self.on_request(id, call, version, *request);
            }
            Event::Follow(id, incarnation) if self.lives(id, incarnation) => {
                self.follow_registry(id, incarnation);
            }
            Event::Tick(..)
            | Event::Reconcile(..)
            | Event::Compact(..)
            | Event::ToBroker(..)
            | Event::Follow(..) => {}
            Event::ClientStep(_) | Event::ToClient(..) if self.is_in_disaster => {}
            Event::Registry(id, session) => self.poll_registry(id, session),
            Event::Expire(session) => self.site.zookeeper.close(session),
            Event::Write => self.write(),
            Event::ClientStep(client) => self.client_step(client),
            Event::ToClient(call, response) => self.on_response(call, response.map(|response| *response)),
            Event::Fault => self.fault(),
            Event::Cluster(event) => self.on_cluster_event(event),
        }
    }

    /// All brokers have identical state, and identical records unless each compacts its own.
    fn expect_one_state(&self) {
        let ids = self.ids();
        let held = |id: &NodeId| self.servers[id].process.as_ref().expect("all run again");
        for id in &ids[1..] {
            let (first, other) = (held(&ids[0]), held(id));
            assert!(first.core.state() == other.core.state(), "{id} and {} differ at the end", ids[0]);
            assert!(
                self.is_compacted || first.records == other.records,
                "{id} and {} have other records at the end",
                ids[0]
            );
        }
        if self.is_compacted {
            for id in ids {
                self.expect_compaction(id);
            }
        }
    }

    /// On the leader, adds every running broker as a member, as the real server does.
    fn reconcile_members(&mut self, id: NodeId) {
        let Some(process) = self.servers[&id].process.as_ref().filter(|process| process.core.leads()) else {
            return;
        };
        let changes = self.site.membership_changes(id, process).unwrap_or_else(|| {
            let found = self.registered().map(|(number, node)| (number, address(number), node)).collect();
            process.core.membership_changes(id, found)
        });
        for change in changes {
            self.change(id, change);
        }
    }

    /// The running brokers.
    pub(super) fn registered(&self) -> impl Iterator<Item = (u8, NodeId)> {
        let runs = |(_, id): &(&u8, &NodeId)| self.servers[id].process.is_some();
        self.machines.iter().filter(runs).map(|(&number, &id)| (number, id))
    }

    pub(super) fn server(&mut self, id: NodeId) -> &mut Server {
        self.servers.get_mut(&id).expect("the broker exists")
    }

    pub(super) fn schedule(&mut self, delay: u64, event: Event) {
        self.events.push(self.now + delay, event);
    }
}

pub(super) const fn identity(number: u8, machine: u64) -> NodeId {
    NodeId::new(((number as u64) << NUMBER_SHIFT) | (machine + 1))
}
