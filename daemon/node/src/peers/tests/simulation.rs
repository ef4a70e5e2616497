//! Participants under crashes, partitions and changes of members, from seeds.
//!
//! Safety: no generation has two runs of one node, and the keepers' own assertions hold. Liveness: once a quorum of
//! the best log's voters is connected, each of them can open a session, and no further generation is formed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use quorumkv_keeper::core::ConnectionId;
use quorumkv_keeper::memory::Timing;
use quorumkv_mutants::{Mutant, switch_for_this_thread};
use quorumkv_protocol::hello::VERSIONS;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{Epoch, NodeId};
use quorumkv_replica::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{CLUSTER, address, configuration};
use crate::peers::announcement::{Announcement, Incarnation, Message, ReplicaReport};
use crate::peers::directory::Directory;
use crate::peers::generation::GenerationId;
use crate::peers::participant::{Effect, Input, LinkId, Participant};

const STEP: Duration = Duration::from_millis(20);
const NODES: u64 = 5;

pub(super) struct World {
    random: StdRng,
    step: Duration,
    pub(super) now: Timestamp,
    pub(super) running: BTreeMap<u64, Participant>,
    /// The newest configuration in each node's log, which outlives its process.
    logs: BTreeMap<u64, Configuration>,
    /// The connection that the first node has dialed to the second.
    links: BTreeMap<(u64, u64), LinkId>,
    /// What is on its way to a node on a connection. `None` is the end of the connection.
    pub(super) wire: BTreeMap<(u64, LinkId), VecDeque<Option<Message>>>,
    cut: BTreeSet<(u64, u64)>,
    last_id: u64,
    answered: BTreeSet<ConnectionId>,
    served: BTreeMap<(GenerationId, u64), Incarnation>,
}

impl World {
    pub(super) fn new(seed: u64, voters: &[u64]) -> Self {
        let mut world = Self {
            random: StdRng::seed_from_u64(seed),
            step: STEP,
            now: Timestamp::ZERO,
            running: BTreeMap::new(),
            logs: (1..=NODES).map(|node| (node, configuration(0, voters))).collect(),
            links: BTreeMap::new(),
            wire: BTreeMap::new(),
            cut: BTreeSet::new(),
            last_id: 0,
            answered: BTreeSet::new(),
            served: BTreeMap::new(),
        };
        voters.iter().for_each(|&node| world.start(node));
        world
    }

    fn start(&mut self, node: u64) {
        self.crash(node);
        let mut own = Announcement::new(NodeId::new(node), Incarnation(self.random.random()), address(node));
        own.directory = Some(Directory::new(CLUSTER, Configuration::UNKNOWN));
        self.running.insert(node, Participant::new(own, Timing { heartbeat: STEP * 5, failover: STEP * 25 }));
        self.log(node, self.logs[&node].clone());
    }

    fn crash(&mut self, node: u64) {
        self.running.remove(&node);
        for other in 1..=NODES {
            self.disconnect((node, other));
            self.disconnect((other, node));
        }
        self.wire.retain(|(to, _), _| *to != node);
    }

    /// Loses an arbitrary tail of the messages. Each side notices the end in its own time.
    fn disconnect(&mut self, ends: (u64, u64)) {
        let Some(link) = self.links.remove(&ends) else { return };
        for node in [ends.0, ends.1] {
            let queue = self.wire.entry((node, link)).or_default();
            queue.truncate(self.random.random_range(0..=queue.len()));
            queue.push_back(None);
        }
    }

    fn log(&mut self, node: u64, configuration: Configuration) {
        self.logs.insert(node, configuration.clone());
        if let Some(participant) = self.running.get_mut(&node) {
            participant.own.replica =
                Some(ReplicaReport { last_epoch: Epoch::ZERO, configuration, leader: None });
            self.handle(node, Input::Changed);
        }
    }

    fn handle(&mut self, node: u64, input: Input) {
        let Some(participant) = self.running.get_mut(&node) else { return };
        for effect in participant.handle(self.now, self.random.random(), input) {
            match effect {
                Effect::Send(link, message) => {
                    if let Message::Keeper(generation, _) = message {
                        let run = participant.own.incarnation;
                        let first = *self.served.entry((generation, node)).or_insert(run);
                        assert_eq!(first, run, "a keeper has returned to its ensemble without its memory");
                    }
                    if let Some(((from, to), _)) = self.links.iter().find(|(_, id)| **id == link) {
                        self.wire.entry((from + to - node, link)).or_default().push_back(Some(message));
                    }
                }
                Effect::Reply(client, _) => drop(self.answered.insert(client)),
                Effect::CloseClient(_) | Effect::Announced => {}
            }
        }
    }

    pub(super) fn run(&mut self, steps: u32) {
        for _ in 0..steps {
            self.now = self.now + self.step;
            let nodes: Vec<u64> = self.running.keys().copied().collect();
            for (from, to) in nodes.iter().flat_map(|&from| nodes.iter().map(move |&to| (from, to))) {
                let may_connect =
                    from != to && !self.cut.contains(&(from, to)) && !self.links.contains_key(&(from, to));
                if may_connect && self.random.random_bool(0.5) {
                    self.last_id += 1;
                    let link = LinkId(self.last_id);
                    self.links.insert((from, to), link);
                    self.handle(from, Input::Connected(link, VERSIONS.highest));
                    self.handle(to, Input::Connected(link, VERSIONS.highest));
                }
            }
            for (node, link) in self.wire.keys().copied().collect::<Vec<_>>() {
                if self.random.random_bool(0.7) {
                    for message in self.wire.remove(&(node, link)).unwrap_or_default() {
                        self.handle(
                            node,
                            message.map_or(Input::Disconnected(link), |it| Input::Received(link, it)),
                        );
                    }
                }
            }
            nodes.into_iter().for_each(|node| self.handle(node, Input::Tick));
        }
    }

    /// Asks for a session, which the ensemble has to commit.
    fn open_session(&mut self, node: u64) -> ConnectionId {
        self.last_id += 1;
        let client = ConnectionId(self.last_id);
        let request =
            [&[0; 12][..], &6000_u32.to_be_bytes(), &[0; 8], &16_u32.to_be_bytes(), &[0; 17]].concat();
        self.handle(node, Input::ClientOpened(client, [7; 16]));
        self.handle(node, Input::ClientPacket(client, request.into()));
        client
    }

    fn best_log(&self) -> Option<Configuration> {
        self.running.keys().map(|node| &self.logs[node]).max_by_key(|it| it.id).cloned()
    }

    fn generations(&self) -> BTreeSet<Option<GenerationId>> {
        self.running.values().map(|it| it.own.generation.as_ref().map(|generation| generation.id)).collect()
    }

    fn inject_fault(&mut self, version: u64) {
        let (node, other) = (self.random.random_range(1..=NODES), self.random.random_range(1..=NODES));
        match self.random.random_range(0..9) {
            0 => self.crash(node),
            1 | 2 => self.start(node),
            3 => self.disconnect((node, other)),
            4 => {
                for ends in [(node, other), (other, node)] {
                    self.cut.insert(ends);
                    self.disconnect(ends);
                }
            }
            5 => self.cut.clear(),
            6 => {
                let is_voter = |it: &u64| self.logs[&node].is_voter(NodeId::new(*it)) != (*it == other);
                let voters: Vec<u64> = (1..=NODES).filter(is_voter).collect();
                if !voters.is_empty() {
                    self.log(node, configuration(version, &voters));
                }
            }
            7 => self.log(node, self.logs[&other].clone()),
            _ => drop(self.open_session(node)),
        }
    }

    fn assert_available(&mut self) {
        self.run(200);
        let (members, settled) = (self.best_log().expect("a node runs"), self.generations());
        assert_eq!(settled.len(), 1, "the nodes agree on a generation");
        let ensemble =
            self.running.values().find_map(|it| it.own.generation.clone()).expect("a generation").members;
        let is_in_both =
            |node: &u64| members.is_voter(NodeId::new(*node)) && ensemble.is_voter(NodeId::new(*node));
        let voters: Vec<u64> = self.running.keys().copied().filter(is_in_both).collect();
        assert!(!voters.is_empty(), "some voter can be elected");
        let clients: Vec<_> = voters.into_iter().map(|node| self.open_session(node)).collect();
        self.run(100);
        assert!(clients.iter().all(|client| self.answered.contains(client)), "each of them gets a session");
        assert_eq!(self.generations(), settled, "the generation lasts");
    }
}

fn simulate(seed: u64) {
    println!("seed {seed}");
    let mut world = World::new(seed, &(1..=1 + seed % NODES).collect::<Vec<_>>());
    for version in 1..40 {
        world.inject_fault(version);
        let steps = world.random.random_range(0..20);
        world.run(steps);
    }
    world.cut.clear();
    while !world.best_log().is_some_and(|it| it.is_quorum(|node| world.running.contains_key(&node.get()))) {
        let node = world.random.random_range(1..=NODES);
        world.start(node);
    }
    world.assert_available();
}

#[test]
fn the_keepers_are_available_whenever_a_quorum_of_the_nodes_is() {
    let seeds = std::env::var("KV_TEST_MESH_SEEDS").map_or(40, |seeds| seeds.parse().expect("a number"));
    (0..seeds).for_each(simulate);
}

#[test]
fn a_configuration_that_was_lost_with_its_node_is_given_up() {
    let mut world = World::new(0, &[1, 2, 3]);
    world.run(50);
    world.log(1, configuration(1, &[1, 2, 3, 4]));
    world.run(50);
    assert_eq!(world.running[&2].own.generation.as_ref().map(|it| it.members.quorum()), Some(3));
    world.crash(1);
    world.assert_available();
}

#[test]
fn keepers_that_are_too_slow_to_suspect_their_leader_form_a_new_ensemble() {
    let mut world = World::new(0, &[1, 2, 3]);
    world.run(50);
    let (&leader, _) = world.running.iter().find(|(_, it)| it.leads_keepers()).expect("a leader");
    world.crash(leader);
    world.step = STEP * 6;
    world.assert_available();
}

#[test]
#[should_panic = "without its memory"]
fn a_keeper_that_rejoins_without_its_memory_is_found() {
    switch_for_this_thread(Some(Mutant::KeeperRejoinsWithoutMemory));
    let mut world = World::new(0, &[1, 2, 3]);
    world.run(50);
    world.start(2);
    world.run(50);
}
