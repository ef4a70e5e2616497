//! The event loop of one run: nodes, network, clients and faults.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use fastrand::Rng;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::ChangeRequest;
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::peer::{PeerEnvelope, SnapshotPosition};
use quorumkv_replica::{Election, Input, LogRead, PersistId, Timestamp, Token};

use crate::kvd::applications::{Applications, Replay, WITH_GAPS};
use crate::kvd::clients::Clients;
use crate::kvd::faults::{Fault, Occurrence};
use crate::kvd::invariants::Invariants;
use crate::kvd::members::Members;
use crate::kvd::node::Node;
use crate::kvd::plan::Plan;
use crate::kvd::shrink::Reduction;
use crate::kvd::summary::Summary;
use crate::model::configuration;
use crate::model::store::Store;
use crate::network::{ConnectionId, Network, Pair, Way};
use crate::queue::Queue;
use crate::simulation::Trace;

/// One run in this many uses the built-in election.
const OWN_ELECTIONS: u64 = 4;

/// In these of eight runs, timeouts allow for slow syncs and pauses. In the others they are fixed, which
/// interrupts more takeovers: safety must not depend on timeouts.
const ADAPTIVE_TIMEOUTS: [u64; 3] = [1, 3, 7];

/// A scheduled event. A node's work carries its incarnation, and is discarded after a crash.
#[derive(Debug)]
pub(crate) enum Event {
    Tick(NodeId, u64),
    /// The node handles its queued inputs.
    Wake(NodeId, u64),
    Arrival {
        pair: Pair,
        id: ConnectionId,
        way: Way,
        envelope: PeerEnvelope<Mutation>,
    },
    /// The initiator of a connection notices that it is broken.
    Break(Pair, ConnectionId),
    Connect(Pair),
    Synced(NodeId, u64, PersistId),
    /// The oldest of the node's jobs is done.
    JobDone(NodeId, u64),
    LogRead(NodeId, u64, LogRead),
    ReadChunk(NodeId, u64, NodeId, Option<SnapshotPosition>),
    Report(NodeId, u64, Input),
    ClientStep(u64),
    ClientArrives(Token),
    ClientTimeout(Token),
    Replay(Box<Replay>),
    /// A watcher reads from its stream.
    Watch(u8),
    Fault(Occurrence),
    Restart(NodeId),
    /// A new node starts where one has lost its disk.
    StartReplacement(NodeId),
    /// A non-member may ask to join.
    Rejoin(NodeId),
    RetryChange(ChangeRequest),
    Unblock(Vec<Pair>),
    HealDisk(NodeId),
    HealLink(Pair),
    HealClock(NodeId),
    /// A node is notified of its election, with this counter.
    Elected(NodeId, u64),
}

/// The whole simulated system.
pub(crate) struct World {
    pub(crate) rng: Rng,
    pub(crate) plan: Plan,
    pub(crate) now: u64,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) network: Network,
    pub(crate) clients: Clients,
    pub(crate) applications: Applications,
    pub(crate) members: Members,
    pub(crate) invariants: Invariants,
    pub(crate) summary: Summary,
    /// The highest epoch counter that the election has issued.
    pub(crate) counter: u64,
    /// Whether the fault phase is over.
    pub(crate) healed: bool,
    /// When the last message of the fault phase arrives. Until then, it delays those behind it.
    pub(crate) delayed_until: u64,
    /// Whether clients have stopped issuing requests.
    pub(crate) clients_stopped: bool,
    events: Queue<Event>,
    /// Nodes that remain unavailable after healing.
    pub(crate) away: BTreeSet<NodeId>,
    trace: Trace,
    hash: u64,
    pub(crate) seed: u64,
    /// Whether upgraded nodes count versions.
    pub(crate) counts_versions: bool,
    /// The parts that are left out of this run.
    pub(crate) reduction: Reduction,
    /// Number of faults scheduled, by kind.
    pub(crate) occurred: BTreeMap<Fault, u32>,
    /// The faults actually injected.
    pub(crate) happened: Vec<Occurrence>,
}

impl World {
    pub(crate) fn new(seed: u64, trace: Trace, reduction: &Reduction) -> Self {
        let (counts_versions, seed) = (seed & WITH_GAPS == 0, seed & !WITH_GAPS);
        let (plan, rng) = Plan::of_seed(seed);
        let applications = Applications::new(seed);
        // The lowest bit has chosen the workload.
        let (mut plan, seed) = (plan.reduced(reduction), seed / 2);
        if seed % OWN_ELECTIONS == OWN_ELECTIONS - 1 {
            plan.settings.election = Election::BuiltIn;
        }
        if !ADAPTIVE_TIMEOUTS.contains(&(seed % 8)) {
            (plan.settings.slowest_sync, plan.settings.own_pause) = (Duration::ZERO, Duration::MAX);
        }
        let configuration = configuration(plan.nodes);
        let mut world = Self {
            now: 0,
            nodes: configuration
                .voters
                .iter()
                .map(|member| (member.node, Node::new(Store::new(configuration.clone(), plan.results))))
                .collect(),
            network: Network::default(),
            clients: Clients::new(plan.clients),
            applications,
            members: Members::new(configuration.clone()),
            invariants: Invariants::new(&configuration, plan.results),
            summary: Summary::default(),
            counter: 0,
            healed: false,
            delayed_until: 0,
            clients_stopped: false,
            events: Queue::new(),
            away: BTreeSet::new(),
            trace,
            hash: 0xcbf2_9ce4_8422_2325,
            rng,
            plan,
            seed,
            counts_versions,
            reduction: reduction.clone(),
            occurred: BTreeMap::new(),
            happened: Vec::new(),
        };
        world.note(|world| format!("{:?}", world.plan));
        world
    }

    /// Runs both phases.
    pub(crate) fn run(&mut self) -> Summary {
        for node in self.all() {
            self.start(node);
        }
        for client in 0..self.plan.clients {
            self.schedule(1000, Event::ClientStep(client));
        }
        if self.plan.workload.is_some() {
            self.start_watchers();
        }
        self.schedule_faults();
        let end = self.plan.chaos;
        self.run_until(end);
        self.heal_and_demand_progress();
        self.invariants.check_history(&self.clients.history);
        self.summary.undecided += self.clients.operations.check();
        self.summary.commits = self.invariants.committed_entries();
        self.summary.replacements = self.invariants.replacements();
        self.summary.micros = self.now;
        self.summary.fingerprint = self.hash;
        self.summary.clone()
    }

    pub(crate) fn run_until(&mut self, end: u64) {
        while let Some((time, event)) = self.events.pop_until(end) {
            self.now = time;
            self.summary.events += 1;
            self.dispatch(event);
        }
        self.now = end;
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Tick(node, incarnation) => {
                if self.nodes[&node].is_running(incarnation) {
                    self.input(node, Input::Tick);
                    self.schedule(self.plan.tick, Event::Tick(node, incarnation));
                }
            }
            Event::Wake(node, incarnation) => self.wake(node, incarnation),
            Event::Arrival { pair, id, way, envelope } => self.arrive(pair, id, way, envelope),
            Event::Break(pair, id) => {
                if self.network.connection(pair) == Some(id) {
                    self.sever(pair);
                }
            }
            Event::Connect(pair) => self.connect(pair),
            Event::Synced(node, incarnation, batch) => self.synced(node, incarnation, batch),
            Event::JobDone(node, incarnation) => self.job_done(node, incarnation),
            Event::LogRead(node, incarnation, read) => self.log_read(node, incarnation, read),
            Event::ReadChunk(node, incarnation, to, resume) => self.read_chunk(node, incarnation, to, resume),
            Event::Report(node, incarnation, input) => {
                if self.nodes[&node].is_running(incarnation) {
                    self.input(node, input);
                }
            }
            Event::ClientStep(client) => self.client_step(client),
            Event::ClientArrives(token) => self.client_arrives(token),
            Event::ClientTimeout(token) => self.client_timeout(token),
            Event::Replay(replay) => self.replay(*replay),
            Event::Watch(watcher) => self.watcher_step(watcher),
            Event::Fault(fault) => self.fault(fault),
            Event::Restart(node) => self.start(node),
            Event::StartReplacement(gone) => self.start_replacement(gone),
            Event::Rejoin(node) => self.rejoin(node),
            Event::RetryChange(request) => self.retry_change(request),
            Event::Unblock(pairs) => {
                let stays = |node: &NodeId| self.away.contains(node);
                for pair in pairs.iter().filter(|pair| !stays(&pair.0) && !stays(&pair.1)) {
                    self.network.blocked.remove(pair);
                }
            }
            Event::HealDisk(node) => self.node(node).slow = false,
            Event::HealLink(pair) => {
                self.network.slow.remove(&pair);
            }
            Event::HealClock(node) => {
                let now = self.now;
                self.node(node).clock.heal(now);
            }
            Event::Elected(node, counter) => self.elected(node, counter),
        }
    }

    pub(crate) fn schedule(&mut self, delay: u64, event: Event) {
        self.events.push(self.now + delay, event);
    }

    /// Whether the voters elect by themselves.
    pub(crate) const fn elects_itself(&self) -> bool {
        matches!(self.plan.settings.election, Election::BuiltIn)
    }

    /// The time on the clock of a node.
    pub(crate) fn time_at(&self, node: NodeId) -> Timestamp {
        self.nodes[&node].clock.read(self.now)
    }

    /// All nodes, including lost ones.
    pub(crate) fn all(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    pub(crate) fn node(&mut self, node: NodeId) -> &mut Node {
        self.nodes.get_mut(&node).expect("the node exists")
    }

    /// Nodes that run.
    pub(crate) fn running(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|(_, node)| node.process.is_some()).map(|(&id, _)| id).collect()
    }

    /// Returns true with probability `times / of`.
    pub(crate) fn chance(&mut self, times: u64, of: u64) -> bool {
        self.rng.u64(0..of) < times
    }

    /// Appends a line to the trace, if tracing is on.
    pub(crate) fn note(&mut self, line: impl FnOnce(&Self) -> String) {
        if matches!(self.trace, Trace::Off) {
            return;
        }
        let line = line(self);
        if line.is_empty() {
            return;
        }
        let text = format!("{:>9} {line}", self.now);
        if matches!(self.trace, Trace::Print) {
            // The reader may have closed the pipe.
            let _ = writeln!(std::io::stdout(), "{text}");
        }
        for byte in text.bytes() {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        }
    }
}
