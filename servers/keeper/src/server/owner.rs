//! The owner of the keeper and its storage: the only task that touches them.

mod clients;
mod ensemble;
mod event;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorumkv_node::Member;
use quorumkv_replica::{self as replica, PersistId};
use quorumkv_server::logging::LogLimit;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

pub(super) use self::event::Event;
use super::PeerEvent;
use super::admin::Measured;
use super::clock::Clock;
use super::connection::{Link, Peer};
use super::disks::Disks;
use super::four_letter::{self, Facts};
use super::frames::Charge;
use super::lanes::{Lane, LaneEvent};
use super::locator::Locator;
use super::newcomers::Search;
use super::notices::Notices;
use super::outbox::Total;
use super::tasks::Done;
use crate::core::{ConnectionId, Input, Keeper, Settings, Tell};
use crate::state::State;
use crate::storage::Storage;
use crate::txn::Logged;

/// The most events to handle before their effects are carried out.
const MAX_EVENTS_PER_TURN: usize = 1024;

/// How often a replica with others beside it is told the time.
const HEARTBEAT: Duration = Duration::from_millis(10);

/// After so long without a leader, people should know.
const WARN_WITHOUT_LEADER: Duration = Duration::from_secs(3);

/// How long a stopping server waits for its last transactions to become durable.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The queues of events.
pub(super) struct Sources {
    pub(super) events: mpsc::Receiver<Event>,
    /// Messages of other servers. They are always taken: the others would think that this server is gone.
    pub(super) peers: mpsc::Receiver<PeerEvent>,
    /// The last batch of the log that is durable.
    pub(super) durable: watch::Receiver<PersistId>,
    /// Set when the storage has failed: the reason.
    pub(super) failure: watch::Receiver<Option<String>>,
    pub(super) stopping: CancellationToken,
}

/// Owns the keeper, its storage, and the handles of the connections.
#[derive(Debug)]
pub(super) struct Owner {
    keeper: Keeper,
    storage: Storage,
    member: Member<Logged>,
    /// The way to the leader, if that is another server.
    lane: Option<Lane>,
    /// How many ways there have been.
    lane_number: u64,
    /// The ways of other servers to this one.
    lanes: HashMap<u32, mpsc::Sender<Vec<Tell>>>,
    /// Clients' requests for a fresh state that could not be fulfilled yet.
    unsynced: Vec<u64>,
    newcomers: Search,
    locator: Locator,
    disks: Disks,
    /// When the leader was last heard, and the ticks since.
    silence: (replica::Timestamp, u32),
    foreign: LogLimit,
    /// Since when there is no leader, and whether that was said.
    unled: Option<(Instant, bool)>,
    /// For lanes.
    events: mpsc::Sender<Event>,
    /// The reports of the replica's tasks. They are always taken, since there may be no room for requests
    /// until they are.
    done: (mpsc::Sender<Done>, mpsc::Receiver<Done>),
    connections: HashMap<ConnectionId, Connection>,
    /// Connections with packets that have to wait.
    stalled: BTreeSet<ConnectionId>,
    /// The first of them in the next turn.
    turn: ConnectionId,
    /// The last transaction that was handed to the replica.
    logged: i64,
    /// The last batch of the log that is durable, as far as the replica knows.
    persisted: PersistId,
    clock: Clock,
    tick: Duration,
    facts: Facts,
    notices: Notices,
    /// The bytes that wait for all connections together.
    outboxes: Arc<Total>,
}

#[derive(Debug)]
struct Connection {
    address: SocketAddr,
    link: Arc<Link>,
    /// Packets that have to wait, and their memory. While there are any, nothing is read from the connection.
    held: VecDeque<Bytes>,
    charge: Option<Charge>,
    /// Whether it has more answers than its outbox had room for.
    is_waiting: bool,
}

impl Owner {
    pub(super) fn new(
        state: State,
        storage: Storage,
        member: Member<Logged>,
        settings: Settings,
        facts: Facts,
        outboxes: Arc<Total>,
        events: mpsc::Sender<Event>,
    ) -> Self {
        let tick = Duration::from_millis(u64::from(settings.tick_ms / 4).clamp(5, 100));
        let mut clock = Clock::new();
        let logged = state.tree.last_zxid();
        let settings = Settings { node: member.peers.me, ..settings };
        let keeper = Keeper::new(state, settings, clock.now());
        let (connections, stalled) = (HashMap::new(), BTreeSet::new());
        let (turn, notices) = (ConnectionId(0), Notices::default());
        Self {
            keeper,
            storage,
            member,
            lane: None,
            lane_number: 0,
            lanes: HashMap::new(),
            unsynced: Vec::new(),
            newcomers: Search::default(),
            locator: Locator::default(),
            disks: Disks::default(),
            silence: (replica::Timestamp::ZERO, 0),
            foreign: LogLimit::default(),
            unled: None,
            events,
            done: mpsc::channel(MAX_EVENTS_PER_TURN),
            connections,
            stalled,
            turn,
            logged,
            persisted: PersistId::default(),
            clock,
            tick,
            facts,
            notices,
            outboxes,
        }
    }

    /// Runs until the server is told to stop, or until the storage fails. Returns the storage, to be closed.
    pub(super) async fn run(mut self, mut sources: Sources) -> Storage {
        let mut tick = interval(self.tick);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut heartbeat = interval(self.heartbeat());
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut events = Vec::with_capacity(MAX_EVENTS_PER_TURN);
        let mut messages = Vec::with_capacity(MAX_EVENTS_PER_TURN);
        let mut done = Vec::new();
        let (mut more, mut until_tick, mut kept_up) = (false, None, true);
        loop {
            // No new requests are accepted before the log has room for them, and before all durable
            // transactions were reported.
            let is_behind = self.keeper.is_behind();
            let keeps_up = self.storage.keeps_up() && self.member.replica.has_capacity() && !is_behind;
            if keeps_up && !kept_up {
                // Events that arrived while none were accepted count as well.
                until_tick = until_tick.map(|_| sources.events.len());
            }
            kept_up = keeps_up;
            tokio::select! {
                changed = sources.durable.changed() => {
                    if changed.is_err() {
                        break;
                    }
                }
                _ = sources.peers.recv_many(&mut messages, MAX_EVENTS_PER_TURN) => {}
                _ = self.done.1.recv_many(&mut done, MAX_EVENTS_PER_TURN) => {}
                _ = heartbeat.tick() => self.member.handle(replica::Input::Tick),
                count = sources.events.recv_many(&mut events, MAX_EVENTS_PER_TURN), if keeps_up => {
                    assert!(count > 0, "the server itself holds a sender");
                }
                _ = tick.tick() => {
                    until_tick.get_or_insert_with(|| sources.events.len());
                    let is_full = self.storage.is_nearly_full();
                    self.disks.report(self.member.peers.me, is_full);
                    self.member.handle(replica::Input::DiskFull(is_full));
                }
                // The tasks that send the events may need this very thread.
                () = tokio::task::yield_now(), if is_behind || (more && keeps_up) => {}
                () = sources.stopping.cancelled() => break,
                _ = sources.failure.wait_for(Option::is_some) => return self.storage,
            }
            let turn_began = Instant::now();
            // News of durable records comes first. So committed transactions are reported at once, and a
            // request that follows this server's vote finds the entry durable here.
            self.on_durable(&mut sources.durable);
            for message in messages.drain(..) {
                self.on_peer(message);
            }
            for done in done.drain(..) {
                self.on_done(done);
            }
            // Sessions expire only after everything was handled that their clients had sent before the tick,
            // however long that took.
            until_tick = until_tick.map(|waiting: usize| waiting.saturating_sub(events.len()));
            for event in events.drain(..) {
                self.on_event(event);
            }
            if keeps_up && until_tick == Some(0) {
                until_tick = None;
                self.tick();
            }
            self.carry_out();
            more = if keeps_up { self.go_on() } else { !self.stalled.is_empty() };
            if turn_began.elapsed() > HEARTBEAT {
                // The tasks that send and receive heartbeats may need this very thread.
                tokio::task::yield_now().await;
            }
        }
        self.finish(sources).await
    }

    fn tick(&mut self) {
        // Nothing is read from these clients, not even pings. They wait for this server, or have to read what
        // they are sent.
        for (id, connection) in self.stalled.iter().filter_map(|id| Some((*id, self.connections.get(id)?))) {
            let outbox = &connection.link.outbox;
            if outbox.has_room() || outbox.has_moved() {
                self.keeper.handle(self.clock.now(), Input::Alive { connection: id });
            }
        }
        for number in std::mem::take(&mut self.unsynced) {
            self.keeper.handle(self.clock.now(), Input::Synced(number, false));
        }
        self.measure_silence();
        self.keeper.handle(self.clock.now(), Input::Tick);
        self.locate_members();
        self.arrange_members();
        self.tell_of_no_leader();
        self.keeper.handle(self.clock.now(), Input::DiskFull(self.refuses_growth()));
    }

    /// Says it once if this server has had no leader for some time.
    fn tell_of_no_leader(&mut self) {
        if self.keeper.is_led() {
            self.unled = None;
            return;
        }
        let (since, is_told) = self.unled.get_or_insert_with(|| (Instant::now(), false));
        if *is_told || since.elapsed() < WARN_WITHOUT_LEADER {
            return;
        }
        *is_told = true;
        let (reached, servers) =
            (self.member.replica.status().reachable, self.member.replica.configuration().voters.len());
        let only_reads = self.keeper.is_read_only();
        if !self.member.has_place(&self.keeper.state().members) {
            tracing::info!(
                "this server has no vote, and no leader yet: it has to get all data, or first to be added with `reconfig`"
            );
        } else if reached * 2 <= servers {
            tracing::warn!(
                reached,
                servers,
                only_reads,
                "there is no leader: a majority of the servers has to reach each other, at the addresses of --servers"
            );
        } else {
            tracing::warn!(
                reached,
                servers,
                only_reads,
                "there is no leader for this server, though it reaches others: their logs say whether they refuse it"
            );
        }
    }

    /// How often the replica is told the time. A single server has no others to watch.
    fn heartbeat(&self) -> Duration {
        let has_list = self.facts.settings.ensemble.is_some();
        if self.keeper.is_alone() && !has_list { self.tick } else { HEARTBEAT }
    }

    /// Waits until everything accepted is committed, and answers it.
    async fn finish(mut self, mut sources: Sources) -> Storage {
        let until = tokio::time::Instant::now() + STOP_TIMEOUT;
        self.carry_out();
        while self.keeper.is_behind() || self.keeper.tree().last_zxid() < self.logged {
            self.storage.keeps_up();
            if sources.failure.borrow().is_some() || tokio::time::Instant::now() >= until {
                break;
            }
            if !self.keeper.is_behind() {
                tokio::select! {
                    _ = sources.durable.changed() => {}
                    Some(message) = sources.peers.recv() => self.member.on_peer(message),
                    () = sleep(HEARTBEAT) => self.member.handle(replica::Input::Tick),
                }
            }
            self.on_durable(&mut sources.durable);
            self.carry_out();
        }
        // Continues with packets that were too much for one turn.
        while !self.keeper.is_behind() && self.stalled.clone().into_iter().any(|id| self.resume(id)) {
            self.carry_out();
        }
        for connection in self.connections.values() {
            connection.link.outbox.close();
        }
        self.storage
    }

    fn on_durable(&mut self, durable: &mut watch::Receiver<PersistId>) {
        let last = *durable.borrow_and_update();
        if last > self.persisted {
            self.persisted = last;
            self.member.handle(replica::Input::Persisted(last));
        }
        if self.keeper.is_behind() {
            self.keeper.handle(self.clock.now(), Input::Committed(Vec::new()));
            let applied = self.keeper.state().applied.version;
            self.member.handle(replica::Input::Applied(applied));
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Opened { peer: Peer { connection, address, certificate }, entropy, link } => {
                let opened =
                    Connection { address, link, held: VecDeque::new(), charge: None, is_waiting: false };
                self.connections.insert(connection, opened);
                self.facts.connect_requests += 1;
                self.keeper
                    .handle(self.clock.now(), Input::Opened { connection, address, certificate, entropy });
            }
            Event::Packets { connection: id, batch } => {
                let Some(connection) = self.connections.get_mut(&id) else { return };
                assert!(connection.held.is_empty(), "one permit, one batch");
                connection.held = batch.frames.into();
                connection.charge = batch.charge;
                self.take_in(id);
            }
            Event::Room(id) => {
                self.take_in(id);
            }
            Event::Closed(id) => {
                self.connections.remove(&id);
                self.stalled.remove(&id);
                self.keeper.handle(self.clock.now(), Input::Closed { connection: id });
            }
            Event::Measure { reply } => {
                self.look_around();
                let (values, measures) =
                    (four_letter::values(&self.keeper, &self.facts), self.keeper.measures().clone());
                let is_ready = self.keeper.is_led() || self.facts.is_alone;
                // The caller may be gone.
                let _ = reply.send(Measured { values, measures, is_ready });
            }
            Event::Word { word, from, reply } => {
                self.look_around();
                // The caller may be gone.
                let _ = reply.send(four_letter::answer(word, from, &mut self.keeper, &mut self.facts));
            }
            Event::Lane { number, event } => {
                if let Some(lane) = self.lane.as_mut().filter(|lane| lane.number == number) {
                    let input = match event {
                        LaneEvent::Opened(epoch, number, asks) => {
                            lane.opened(asks);
                            Input::Welcomed(epoch, number)
                        }
                        LaneEvent::Told(tell) => Input::Told(tell),
                        LaneEvent::Ended => {
                            lane.ended();
                            Input::LaneLost
                        }
                    };
                    self.keeper.handle(self.clock.now(), input);
                }
            }
            Event::LaneWanted { server, tells, reply } => {
                let opened = self.keeper.open_lane(server);
                if let Some((_, lane)) = opened {
                    self.lanes.insert(lane, tells);
                }
                // The other server may be gone. Then the lane is closed.
                let _ = reply.send(opened);
            }
            Event::Asked { lane, ask } => {
                if self.lanes.contains_key(&lane) {
                    self.keeper.handle(self.clock.now(), Input::Asked(lane, ask));
                }
            }
            Event::LaneClosed { lane } => {
                self.lanes.remove(&lane);
            }
            Event::Sighted(sighting) => self.member.locate(self.locator.record(sighting)),
            Event::Newcomer(newcomer) => self.on_newcomer(newcomer),
        }
    }

    /// Carries out the effects of the keeper and of the replica, until there are no more.
    fn carry_out(&mut self) {
        if let Some(age_ms) = self.member.lease_age_ms() {
            self.keeper.handle(self.clock.now(), Input::Lease(age_ms));
        }
        loop {
            let effects = self.keeper.flush();
            self.carry_out_keepers(effects);
            let effects = self.member.flush();
            if !self.carry_out_replicas(effects) {
                break;
            }
        }
        self.follow();
        if let Some(base) = self.storage.maybe_snapshot(self.keeper.state()) {
            self.member.handle(replica::Input::Trimmed(base));
        }
    }
}
