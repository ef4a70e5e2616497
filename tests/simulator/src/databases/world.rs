//! One run: servers, databases, clients and faults, in the order in which things happen.

use std::collections::BTreeMap;
use std::io::Write;

use fastrand::Rng;
use quorumkv_sequel::core::ballot::{Ballot, BallotSubject};
use quorumkv_sequel::core::numbering::Attempt;
use quorumkv_sequel::core::outcomes::Record;
use quorumkv_sequel::core::turn::Decision;
use quorumkv_sequel::core::{Hold, Input, Step};

use super::Summary;
use super::clients::{Call, Client};
use super::history::History;
use super::log::{Log, Node, Session};
use super::numbering::Append;
use super::servers::{Scope, Server};
use super::turns::Turn;
use crate::queue::Queue;

/// The duration of the fault phase, in microseconds.
const CHAOS: u64 = 12_000_000;

/// The duration of the recovery phase, in which clients have to be served again. A server may back off for 5
/// s after a fault, and then has to replay all that it has missed, with a transaction for each turn.
const RECOVERY: u64 = 11_000_000;

/// The time after the last request within which all databases converge. A gap in the log takes 2 s to
/// resolve.
const AGREE_WITHIN: u64 = 5_000_000;

/// The interval between timer ticks.
const TICK: u64 = 100_000;

/// The interval at which servers publish their progress.
const PUBLISH: u64 = 1_000_000;

/// A scheduled event.
pub(super) enum Event {
    Tick(usize, u64),
    Start(usize),
    KillHolder(usize, u64),
    Connect(usize, u64),
    Create(Append, Attempt),
    ReadRecord(Session, u64),
    Propose(Session, Vec<(u64, Record)>),
    ReadDecision(Session, u64),
    Decide(Session, u64, Decision, Option<Record>),
    Inquire { session: Session, position: u64, sender: u64 },
    Turn(Box<Turn>),
    CommitTurn(Box<Turn>),
    Look(Session, u64),
    Explain(Session, u64),
    Open(usize, u64),
    Run(usize, u64, Vec<Step>),
    Tell(usize, Scope, Box<Input>),
    Consult { id: usize, connection: u64, subject: BallotSubject, looks: u32 },
    EndHold,
    DatabaseUp(usize),
    EndOrphan(usize),
    ClientStep(usize),
    Ask(usize, Call),
    Told(Call, bool),
    Publish,
    Fault,
}

/// A coincidence that some seeds bring about, because random faults seldom do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Aim {
    None,
    /// A database crashes just after a turn was ordered, loses nothing but the value of its sequence,
    /// and fails its next transaction.
    CrashBeforeTurn,
    /// Databases deviate most of the time.
    Deviations,
    /// All databases are down at first, while the log is empty. No other fault follows.
    StartsDown,
    /// The first statement of a session whose server was killed arrives just after the restart.
    Stragglers,
}

pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) now: u64,
    pub(super) summary: Summary,
    pub(super) log: Log,
    pub(super) servers: Vec<Server>,
    pub(super) clients: Vec<Client>,
    pub(super) history: History,
    /// By the position and the time of their requests.
    pub(super) ballots: BTreeMap<(u64, i64), Ballot>,
    pub(super) hold: Option<Hold>,
    /// The last batch that each process has in the log.
    pub(super) last_batches: BTreeMap<(usize, u64), u64>,
    /// Whether clients have stopped sending requests.
    pub(super) clients_stopped: bool,
    /// Whether they also hold transactions open. Without those, transactions have more batches.
    pub(super) has_turns: bool,
    /// How many of four writes are ordered as 0.3.0 does.
    pub(super) older_share: u32,
    pub(super) aim: Aim,
    pub(super) healed: bool,
    pub(super) is_told: bool,
    /// Counts connections and requests.
    names: u64,
    events: Queue<Event>,
}

impl World {
    pub(super) fn new(seed: u64, is_told: bool) -> Self {
        let mut rng = Rng::with_seed(seed);
        // ZooKeeper's numbers wrap at 2^31, and positions outgrow them at 2^32.
        let wraps = [0, 1 << 31, 1 << 31, 1 << 32][rng.usize(0..4)];
        let first = if wraps == 0 { 0 } else { wraps - rng.u64(1..400) };
        let counter_end = if rng.u32(0..3) == 0 { first + rng.u64(1..300) } else { u64::MAX };
        let count = [1, 2, 3, 3, 5][rng.usize(0..5)];
        let servers = (0..count).map(|_| Server::new(first, rng.i64(0..100_000_000))).collect();
        let clients = (0..rng.usize(2..7)).map(|_| Client::new(rng.usize(0..count))).collect();
        Self {
            has_turns: rng.u32(0..3) > 0,
            older_share: [0, 0, 2, 4][rng.usize(0..4)],
            rng,
            now: 0,
            summary: Summary::default(),
            log: Log::new(first, counter_end),
            servers,
            clients,
            history: History::default(),
            ballots: BTreeMap::new(),
            hold: None,
            last_batches: BTreeMap::new(),
            clients_stopped: false,
            aim: match seed % 64 {
                26..42 => Aim::Deviations,
                42..47 => Aim::CrashBeforeTurn,
                47 => Aim::StartsDown,
                48.. => Aim::Stragglers,
                _ => Aim::None,
            },
            healed: false,
            is_told,
            names: 0,
            events: Queue::new(),
        }
    }

    pub(super) fn run(&mut self) -> Summary {
        for id in 0..self.servers.len() {
            let delay = self.rng.u64(0..500_000);
            self.schedule(delay, Event::Start(id));
            if self.aim == Aim::StartsDown {
                self.servers[id].database.is_up = false;
                self.schedule(CHAOS / 3, Event::DatabaseUp(id));
            }
        }
        for client in 0..self.clients.len() {
            self.schedule(1_000, Event::ClientStep(client));
        }
        self.schedule(if self.aim == Aim::StartsDown { CHAOS } else { 500_000 }, Event::Fault);
        self.schedule(PUBLISH, Event::Publish);
        self.run_until(CHAOS);
        self.heal();
        self.run_until(CHAOS + RECOVERY);
        for (name, client) in self.clients.iter().enumerate() {
            client.expect_service(name, self.now);
        }
        self.clients_stopped = true;
        self.run_until(CHAOS + RECOVERY + AGREE_WITHIN);
        self.expect_one_state();
        self.summary.lost = self.servers.iter().map(|server| server.database.lost).sum();
        self.summary.fingerprint = self.rng.u64(..);
        self.summary
    }

    fn run_until(&mut self, end: u64) {
        while let Some((time, event)) = self.events.pop_until(end) {
            self.now = time;
            self.handle_event(event);
        }
        self.now = end;
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Tick(id, incarnation) => {
                if self.lives(id, incarnation) {
                    self.feed_core(id, Input::Tick);
                    self.schedule(TICK, Event::Tick(id, incarnation));
                }
            }
            Event::Start(id) => self.start(id),
            Event::KillHolder(id, incarnation) => {
                if self.lives(id, incarnation) && !self.healed {
                    self.summary.holder_kills += 1;
                    self.kill_for_a_while(id);
                }
            }
            Event::Connect(id, incarnation) => {
                if self.lives(id, incarnation) {
                    self.connect(id);
                }
            }
            Event::Create(append, attempt) => self.attempt(append, attempt),
            Event::ReadRecord(session, position) => self.read_record(session, position),
            Event::Propose(session, proposal) => self.propose(session, &proposal),
            Event::ReadDecision(session, position) => self.read_decision(session, position),
            Event::Decide(session, position, decision, record) => {
                self.decide(session, position, decision, record);
            }
            Event::Inquire { session, position, sender } => self.inquire(session, position, sender),
            Event::Turn(turn) => self.turn_step(*turn),
            Event::CommitTurn(turn) => self.commit_turn(&turn),
            Event::Look(session, position) => self.read(session, position),
            Event::Explain(session, position) => self.explain(session, position),
            Event::Open(id, incarnation) => {
                if self.lives(id, incarnation) {
                    self.open(id);
                }
            }
            Event::Run(id, connection, steps) => {
                if self.servers[id].has(Scope::Connection(connection)) {
                    self.execute(id, connection, steps);
                }
            }
            Event::Tell(id, scope, input) => {
                if self.servers[id].has(scope) {
                    self.feed_core(id, *input);
                }
            }
            Event::Consult { id, connection, subject, looks } => {
                if self.servers[id].has(Scope::Connection(connection)) {
                    self.consult(id, connection, subject, looks);
                }
            }
            Event::EndHold => self.end_hold(),
            Event::DatabaseUp(id) => self.servers[id].database.is_up = true,
            Event::EndOrphan(id) => self.end_orphan(id),
            Event::ClientStep(client) => self.client_step(client),
            Event::Ask(id, call) => self.asked(id, call),
            Event::Told(call, is_served) => self.on_response(call, is_served),
            Event::Publish => self.publish(),
            Event::Fault => self.fault(),
        }
    }

    fn fault(&mut self) {
        if self.healed {
            return;
        }
        let id = self.rng.usize(0..self.servers.len());
        if self.aim == Aim::Deviations {
            self.deviate(id);
        }
        match self.rng.u32(0..17) {
            0 | 1 => self.kill_for_a_while(id),
            2 => (0..self.servers.len()).for_each(|id| self.kill_for_a_while(id)),
            3..=5 => self.cut_off(id),
            6 => (0..self.servers.len()).for_each(|id| self.cut_off(id)),
            7 | 8 => self.crash_database(id),
            9 => self.servers[id].full_until = self.now + self.rng.u64(0..2_000_000),
            10 => {
                for _ in 0..self.rng.u32(1..4) {
                    // Such a znode takes a number only from the counter.
                    if self.log.end < self.log.counter_end {
                        self.append(Node::Other);
                    }
                }
            }
            14 | 15 => self.deviate(id),
            12 => self.begin_hold(),
            16 => {
                let position = self.servers[id].process.as_ref().map_or(0, |process| process.core.position());
                self.feed_core(id, Input::Stalled(position));
            }
            11 => {
                self.note(|| format!("the clock of server {id} jumps"));
                self.servers[id].ahead = self.rng.i64(0..1_000_000_000);
            }
            _ => {
                for _ in 0..self.rng.u32(1..800) {
                    self.log.has_marker |= self.log.end >= self.log.counter_end;
                    self.append(Node::Request(b"somebody else's".to_vec()));
                }
            }
        }
        let next = self.rng.u64(50_000..1_500_000);
        self.schedule(next, Event::Fault);
    }

    fn kill_for_a_while(&mut self, id: usize) {
        self.kill(id);
        let back = self.rng.u64(10_000..2_000_000);
        self.schedule(back, Event::Start(id));
    }

    fn heal(&mut self) {
        self.note(|| "faults end".to_owned());
        self.healed = true;
        for id in 0..self.servers.len() {
            (self.servers[id].full_until, self.servers[id].ahead) = (0, 0);
            self.servers[id].deviates_until = 0;
            self.servers[id].database.is_up = true;
            self.start(id);
        }
    }

    /// Each server publishes its durable position, and the log is trimmed.
    fn publish(&mut self) {
        for (id, server) in self.servers.iter_mut().enumerate() {
            if server.can_be_read()
                && let Some(process) = &server.process
            {
                server.durable = process.core.durable();
                server.reached = server.reached.max(process.core.position());
                let durable = server.database.durable();
                assert!(server.durable <= durable, "server {id} has only {durable} on disk");
            }
        }
        let durable: Vec<u64> = self.servers.iter().map(|server| server.durable).collect();
        self.summary.deleted += self.log.trim(&durable);
        self.schedule(PUBLISH, Event::Publish);
    }

    /// Checks that all databases are equal and contain every acknowledged write, and that no request is
    /// pending.
    fn expect_one_state(&self) {
        let first = &self.servers[0].database.content;
        for (id, server) in self.servers.iter().enumerate() {
            let content = &server.database.content;
            assert!(
                content.executed == first.executed,
                "servers 0 and {id} have executed different requests"
            );
            assert!(content.names == first.names, "servers 0 and {id} have other named results");
            let calls = &server.process.as_ref().expect("all run").calls;
            assert!(calls.is_empty(), "server {id} never answers {:?}", calls.first_key_value());
        }
        self.history.expect_all(first);
    }

    fn lives(&self, id: usize, incarnation: u64) -> bool {
        self.servers[id].has(Scope::Process(incarnation))
    }

    /// A unique id.
    pub(super) const fn name(&mut self) -> u64 {
        self.names += 1;
        self.names
    }

    pub(super) fn schedule(&mut self, delay: u64, event: Event) {
        self.events.push(self.now + delay, event);
    }

    pub(super) fn note(&self, line: impl FnOnce() -> String) {
        if self.is_told {
            // The reader may have closed the pipe.
            let _ = writeln!(std::io::stdout(), "{:>9} {}", self.now, line());
        }
    }
}
