//! A keeper without a disk, sockets or clocks, for a program that carries the ensemble's messages itself.
//!
//! Its ensemble has fixed members, and its log counts as durable at once. That is sound only if **a keeper that was
//! dropped never returns to the same ensemble**. The program forms a new one instead, as it does when the members
//! change or the log is [full](MemoryKeeper::is_full).

mod lag;
mod links;

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_driver::{Driver, Host};
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::PeerEnvelope;
use quorumkv_replica::{self as replica, LogRecord, Notice, Outgoing, PersistId, Recovered, Task, Timestamp};
use serde::{Deserialize, Serialize};

use self::lag::Lag;
use self::links::{LinkMessage, Links};
use crate::core::state::State;
use crate::core::txn::LoggedTxn;
use crate::core::{ConnectionId, Effects, Input, Keeper, Now, Settings};

/// The number of entries at which the log is full. It is never trimmed, so that no member needs a snapshot.
const MAX_ENTRIES: u64 = 10_000;

/// The granularity of session timeouts.
const SESSION_TICK_MS: u32 = 200;

/// A longer step of the clock is a pause of the process, and expires no session.
const MAX_STEP: Duration = Duration::from_secs(1);

/// A message between two keepers. Those of one direction must stay in order, and a loss must be
/// [reported](Event::Interrupted).
#[derive(Debug, Serialize, Deserialize)]
pub struct Message(Body);

#[derive(Debug, Serialize, Deserialize)]
enum Body {
    Replica(PeerEnvelope<LoggedTxn>),
    /// For the forwarding link with the follower's serial number.
    Link(u64, LinkMessage),
}

/// The timing of the ensemble's own election.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// How long the leader may be silent.
    pub failover: Duration,
}

/// An input of a [`MemoryKeeper`].
#[derive(Debug)]
pub enum Event {
    /// Time has passed; due at least every 50 ms.
    Tick,
    /// This keeper should lead the new ensemble, without waiting for an election.
    Lead,
    /// Messages reach this member, which speaks this version of the protocol.
    Up(NodeId, u16),
    /// Messages to or from this member may have been lost. None reaches it until it is [up](Self::Up) again.
    Interrupted(NodeId),
    /// This member's process is gone.
    Refused(NodeId),
    /// A member has sent a message.
    Message(NodeId, Message),
    /// A client has connected. The bytes are random.
    Opened(ConnectionId, [u8; 16]),
    /// A client has sent a packet, here without its length.
    Packet(ConnectionId, Bytes),
    /// A client has disconnected.
    Closed(ConnectionId),
}

/// An effect of a [`MemoryKeeper`].
#[derive(Debug)]
pub enum Output {
    /// Send this to a member.
    Message(NodeId, Message),
    /// Send these bytes to a client.
    Reply(ConnectionId, Bytes),
    /// Disconnect a client.
    Close(ConnectionId),
}

/// One member of an ensemble.
pub struct MemoryKeeper {
    keeper: Keeper,
    driver: Driver<Keeper>,
    links: Links,
    lag: Lag,
    failover: Duration,
    /// The packets that each connection is not ready for.
    held: BTreeMap<ConnectionId, VecDeque<Bytes>>,
    paused_replies: Vec<ConnectionId>,
    persisted: Option<PersistId>,
    at: Timestamp,
    /// The time since the start, without pauses.
    awake: Duration,
    entropy: u64,
    outputs: Vec<Output>,
}

impl std::fmt::Debug for MemoryKeeper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemoryKeeper").field("status", &self.driver.replica.status()).finish_non_exhaustive()
    }
}

impl MemoryKeeper {
    /// The member `me` of a new ensemble.
    ///
    /// # Panics
    /// `me` is no member.
    #[must_use]
    pub fn new(me: NodeId, members: Configuration, timing: Timing, at: Timestamp) -> Self {
        let (server, _) = (1..).zip(members.members()).find(|(_, it)| it.node == me).expect("a member");
        let settings =
            Settings { server, node: me, max_session_ms: i32::MAX, ..Settings::with_tick(SESSION_TICK_MS) };
        let Timing { heartbeat, failover } = timing;
        let of_replica = replica::Settings {
            heartbeat,
            failover,
            patience: replica::Settings::patience_for(failover),
            cache_bytes: usize::MAX / 2,
            ..Default::default()
        };
        Self {
            keeper: Keeper::new(State::first(members.clone()), settings, reading(at, Duration::ZERO)),
            driver: Driver::with_settings(me, &Recovered::fresh(), members, of_replica),
            links: Links::default(),
            lag: Lag::default(),
            failover,
            held: BTreeMap::new(),
            paused_replies: Vec::new(),
            persisted: None,
            at,
            awake: Duration::ZERO,
            entropy: 0,
            outputs: Vec::new(),
        }
    }

    /// Whether this keeper leads its ensemble.
    #[must_use]
    pub const fn is_leader(&self) -> bool {
        self.keeper.is_leader()
    }

    /// Whether the requests of clients reach a leader.
    #[must_use]
    pub const fn has_leader(&self) -> bool {
        self.keeper.has_leader()
    }

    /// Whether a quorum is [up](Event::Up).
    #[must_use]
    pub fn reaches_quorum(&self) -> bool {
        self.driver.replica.status().reachable >= self.driver.replica.configuration().quorum()
    }

    /// Whether the log is so long that the ensemble should be replaced.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.driver.replica.status().last.index.get() >= MAX_ENTRIES
    }

    /// Handles an event, and returns all that follows from it.
    pub fn handle(&mut self, at: Timestamp, entropy: u64, event: Event) -> Vec<Output> {
        self.awake += at.since(self.at).min(MAX_STEP);
        (self.at, self.entropy) = (at, entropy);
        match event {
            Event::Tick => self.tick(),
            Event::Lead => self.driver.handle(at, replica::Input::Elected { counter: 1 }),
            Event::Up(node, protocol) => {
                self.driver.handle(at, replica::Input::PeerProtocol { node, protocol });
                self.driver.handle(at, replica::Input::PeerUp(node));
            }
            Event::Interrupted(node) => {
                self.driver.handle(at, replica::Input::PeerDown(node));
                self.break_links(node);
            }
            Event::Refused(node) => self.driver.handle(at, replica::Input::PeerRefused(node)),
            Event::Message(from, Message(Body::Replica(envelope))) => {
                self.driver.handle(at, replica::Input::Message { from, envelope });
            }
            Event::Message(from, Message(Body::Link(serial, message))) => self.on_link(from, serial, message),
            Event::Opened(connection, entropy) => {
                self.held.insert(connection, VecDeque::new());
                let address = (Ipv4Addr::LOCALHOST, 0).into();
                self.step(Input::Opened { connection, address, certificate: None, entropy });
            }
            Event::Packet(connection, packet) => {
                if let Some(held) = self.held.get_mut(&connection) {
                    held.push_back(packet);
                }
            }
            Event::Closed(connection) => {
                self.held.remove(&connection);
                self.step(Input::Closed { connection });
            }
        }
        while self.advance() {}
        std::mem::take(&mut self.outputs)
    }

    fn step(&mut self, input: Input) {
        self.keeper.handle(reading(self.at, self.awake), input);
    }

    fn tick(&mut self) {
        self.driver.handle(self.at, replica::Input::Tick);
        if self.lag.tick(self.driver.replica.lease(), self.at, self.failover) {
            self.driver.handle(self.at, replica::Input::StepDown);
        }
        self.driver.fail_barriers(reading(self.at, self.awake), &mut self.keeper);
        let silence = self.driver.leader().map(|_| self.at.since(self.driver.replica.status().leader_heard));
        // Their pings are not read.
        for (&connection, _) in self.held.iter().filter(|(_, held)| !held.is_empty()) {
            self.keeper.handle(reading(self.at, self.awake), Input::Alive { connection });
        }
        self.step(Input::LeaderSilence(silence.map_or(0, millis)));
        self.step(Input::Tick);
        self.request_link();
    }

    /// Executes the effects so far. Returns whether that has caused further inputs.
    fn advance(&mut self) -> bool {
        if let Some(age_ms) = self.driver.lease_age_ms(self.at) {
            self.step(Input::Lease(age_ms));
        }
        let Ok(()) = quorumkv_driver::run(self);
        let mut has_input = self.maintain_links();
        if let Some(batch) = self.persisted.take() {
            self.driver.handle(self.at, replica::Input::Persisted(batch));
            has_input = true;
        }
        if self.keeper.has_backlog() {
            self.step(Input::Committed(Vec::new()));
            self.driver.report_applied(self.at, &self.keeper);
            has_input = true;
        }
        for connection in std::mem::take(&mut self.paused_replies) {
            self.keeper.resume(connection);
            has_input = true;
        }
        for (&connection, held) in &mut self.held {
            while !self.keeper.is_busy(connection)
                && let Some(frame) = held.pop_front()
            {
                self.keeper.handle(reading(self.at, self.awake), Input::Frame { connection, frame });
                has_input = true;
            }
        }
        has_input
    }
}

impl Host<Keeper> for MemoryKeeper {
    type Error = Infallible;

    fn parts(&mut self) -> (&mut Driver<Keeper>, &mut Keeper) {
        (&mut self.driver, &mut self.keeper)
    }

    fn timestamp(&self) -> Timestamp {
        self.at
    }

    fn now(&mut self) -> Now {
        reading(self.at, self.awake)
    }

    fn entropy(&mut self) -> u64 {
        self.entropy
    }

    fn execute(&mut self, effects: Effects, _: &[LoggedTxn]) {
        let Effects { forwards, leader_replies, sends, closes, waiting, .. } = effects;
        self.send_over_links(forwards, leader_replies);
        self.outputs.extend(sends.into_iter().map(|(connection, bytes)| Output::Reply(connection, bytes)));
        self.held.retain(|connection, _| !closes.contains(connection));
        self.outputs.extend(closes.into_iter().map(Output::Close));
        self.paused_replies.extend(waiting);
    }

    fn send(&mut self, messages: Vec<Outgoing<LoggedTxn>>) {
        let output = |Outgoing { to, envelope }| Output::Message(to, Message(Body::Replica(envelope)));
        self.outputs.extend(messages.into_iter().map(output));
    }

    fn persist(
        &mut self,
        batch: Option<PersistId>,
        _: Vec<LogRecord<LoggedTxn>>,
        held: Vec<Outgoing<LoggedTxn>>,
    ) {
        self.persisted = batch.or(self.persisted);
        self.send(held);
    }

    // Tasks read the log from disk, or move snapshots. Every member has its whole log in memory.
    fn start(&mut self, _: Task) {}

    fn on_notice(&mut self, notice: &Notice) {
        if matches!(notice, Notice::SteppedDown { .. }) {
            self.close_served_links(|_| true);
        }
    }
}

/// The keeper's clocks. No client reads the timestamps of znodes, so there is no wall clock.
fn reading(at: Timestamp, awake: Duration) -> Now {
    Now { monotonic_ms: millis(awake), steady_ms: millis(at.since(Timestamp::ZERO)), wall_ms: 0 }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
