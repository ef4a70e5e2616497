//! The servers: what survives their crashes, and the glue between replica and keeper, as in the real server.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorumkv_keeper::core::acl::digest;
use quorumkv_keeper::core::ensemble::{Bootstrap, Servers};
use quorumkv_keeper::core::state::State;
use quorumkv_keeper::core::txn::LoggedTxn;
use quorumkv_keeper::core::{ConnectionId, Effects, Input, Keeper, Notice, Now, Settings};
use quorumkv_keeper::storage::Identity;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::{PeerEnvelope, PropagateReply, SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{EntryId, NodeId, Version};
use quorumkv_replica::{
    self as replica, Election, Log, Machine, Outgoing, PersistId, Replica, Reply, Task, Timestamp, Token,
    Unreadable,
};

use super::members::CHANGE;
use super::operator::SUPER;
use super::world::{Event, TICK, World};
use crate::links::Requests;
use crate::model::disk::Disk;
use crate::wires::{Wire, Wires};

/// The offset between the wall clocks of two servers.
const DATES_APART_MS: i64 = 5 * 60 * 60 * 1000;

/// The unit of session timeouts, in milliseconds.
pub(super) const TICK_MS: u32 = 400;

/// The replica's view of a keeper.
pub(super) struct KeeperMachine(Arc<Mutex<Configuration>>);

impl Machine for KeeperMachine {
    type Payload = LoggedTxn;
    type Request = Infallible;

    fn configuration(&self) -> Configuration {
        self.0.lock().expect("nobody panics").clone()
    }

    fn evaluate(
        &mut self,
        request: Infallible,
        _: &Log<LoggedTxn>,
        _: Timestamp,
        _: &quorumkv_replica::Settings,
    ) -> Result<LoggedTxn, Unreadable> {
        match request {}
    }
}

/// One server.
pub(super) struct Server {
    /// Its number in the operator's list.
    pub(super) number: u8,
    pub(super) identity: Identity,
    /// The operator's server list. Without one, the server is standalone.
    pub(super) list: Option<Servers>,
    /// Its bootstrap state, until it belongs to an ensemble.
    pub(super) bootstrap: Option<Bootstrap>,
    pub(super) disk: Disk<LoggedTxn>,
    /// Its snapshots, older first.
    pub(super) saved: [State; 2],
    pub(super) process: Option<Process>,
    pub(super) incarnation: u64,
    /// When the last sync that was begun or queued ends.
    last_sync: u64,
    /// How long each sync takes while the disk is slow.
    pub(super) slow_sync: Option<u64>,
}

/// A running server.
pub(super) struct Process {
    pub(super) replica: Replica<KeeperMachine>,
    members: Arc<Mutex<Configuration>>,
    pub(super) keeper: Keeper,
    /// Outstanding requests of peers.
    pub(super) requests: Requests,
    /// The server to which it has, or is opening, a forwarding link.
    pub(super) leader: Option<NodeId>,
    /// The names of the followers' links, by their numbers.
    pub(super) links: BTreeMap<u32, u64>,
    /// Client packets that are held back.
    held: BTreeMap<ConnectionId, VecDeque<Bytes>>,
    unsynced: Vec<u64>,
    /// When the leader was last heard from, and the ticks since.
    silence: (Timestamp, u64),
}

impl Server {
    pub(super) fn new(number: u8, identity: Identity, list: Option<Servers>) -> Self {
        let first =
            identity.ensemble.as_ref().map_or(Configuration::UNKNOWN, |ensemble| ensemble.configuration());
        let saved = [State::first(first.clone()), State::first(first)];
        Self {
            number,
            identity,
            list,
            bootstrap: None,
            disk: Disk::new(),
            saved,
            process: None,
            incarnation: 0,
            last_sync: 0,
            slow_sync: None,
        }
    }

    /// Joins the ensemble of this identity.
    pub(super) fn begin(&mut self, identity: Identity) {
        let incarnation = self.incarnation;
        *self = Self { incarnation, ..Self::new(self.number, identity, self.list.take()) };
    }
}

impl World {
    /// The clocks of a server. Wall clocks differ by hours.
    fn clock(&self, id: NodeId) -> Now {
        let wall_ms = 1_700_000_000_000 + i64::from(self.servers[&id].number % 5) * DATES_APART_MS;
        Now { monotonic_ms: self.now / 1000, steady_ms: self.now / 1000, wall_ms }
    }

    pub(super) const fn timestamp(&self) -> Timestamp {
        Timestamp::from_micros(self.now)
    }

    /// Starts a server with what it has on disk.
    pub(super) fn start(&mut self, id: NodeId) {
        let now = self.clock(id);
        let read_only_mode = self.read_only_mode;
        if self.history.members.is_some() && !self.servers[&id].identity.has_begun {
            // Its old list may name only servers that have since been removed.
            self.server(id).list = Some(self.list_for_new());
        }
        let server = self.server(id);
        if server.process.is_some() || server.bootstrap.is_some() {
            return;
        }
        server.incarnation += 1;
        let incarnation = server.incarnation;
        if let Some(list) = server.list.as_ref().filter(|_| !server.identity.has_begun) {
            let bootstrap = Bootstrap::new(server.number, list.addresses(), server.identity.clone());
            server.bootstrap = Some(bootstrap.with_observers(list.observers()));
            return self.schedule(0, Event::Introduce(id, incarnation));
        }
        let state = server.saved[1].clone();
        let recovered = server.disk.recover(state.applied);
        let members = Arc::new(Mutex::new(state.members.clone()));
        let settings = replica::Settings {
            election: Election::BuiltIn,
            compare: std::time::Duration::from_secs(1_000_000),
            ..replica::Settings::default()
        };
        let keeper = Settings {
            server: server.list.as_ref().map_or(0, |_| server.number),
            configuration: server.list.as_ref().map(|list| format!("{list}version=0").into()),
            super_digest: Some(digest(SUPER)),
            reconfig_enabled: true,
            read_only_mode,
            node: id,
            ..Settings::with_tick(TICK_MS)
        };
        let keeper = Keeper::new(state, keeper, now);
        server.process = Some(Process {
            replica: Replica::new(id, &recovered, KeeperMachine(Arc::clone(&members)), settings),
            members,
            keeper,
            requests: Requests::default(),
            leader: None,
            links: BTreeMap::new(),
            held: BTreeMap::new(),
            unsynced: Vec::new(),
            silence: (Timestamp::ZERO, 0),
        });
        self.note(|| format!("{id} starts"));
        self.schedule(0, Event::Heartbeat(id, incarnation));
        self.schedule(0, Event::Tick(id, incarnation));
        for other in self.others(id) {
            for pair in [(id, other), (other, id)] {
                let delay = self.rng.u64(100..20_000);
                self.later(delay, Wire::Connect(pair));
            }
        }
    }

    /// Kills a server.
    pub(super) fn crash(&mut self, id: NodeId) {
        let survivors = self.rng.usize(0..4);
        let server = self.server(id);
        if server.process.take().is_none() && server.bootstrap.take().is_none() {
            return;
        }
        server.disk.crash(survivors);
        server.last_sync = 0;
        self.note(|| format!("{id} is killed"));
        self.summary.crashes += 1;
        self.close_connections(id);
        self.break_links(id);
        for other in self.others(id) {
            self.sever((id, other));
            self.sever((other, id));
            let delay = self.rng.u64(500..30_000);
            self.schedule(delay, Event::Refused(other, id));
        }
    }

    pub(super) fn handle_keeper_input(&mut self, id: NodeId, input: Input) {
        let now = self.clock(id);
        if let Some(process) = &mut self.server(id).process {
            process.keeper.handle(now, input);
            self.execute_effects(id);
        }
    }

    pub(super) fn tick(&mut self, id: NodeId) {
        if self.is_busy(id) {
            return;
        }
        let now = self.clock(id);
        let Some(process) = &mut self.server(id).process else { return };
        for number in std::mem::take(&mut process.unsynced) {
            process.keeper.handle(now, Input::Synced(number, false));
        }
        let (status, (heard, ticks)) = (process.replica.status(), process.silence);
        let ticks = if status.leader.is_some() && status.leader_heard == heard { ticks + 1 } else { 0 };
        process.silence = (status.leader_heard, ticks);
        process.keeper.handle(now, Input::LeaderSilence(ticks * TICK / 1000));
        process.keeper.handle(now, Input::Tick);
        self.execute_effects(id);
        if self.rng.bool() {
            self.reconcile_members(id);
        }
    }

    /// Executes the effects of keeper and replica, until there are no more.
    pub(super) fn execute_effects(&mut self, id: NodeId) {
        let (now, at) = (self.clock(id), self.timestamp());
        loop {
            let entropy = self.rng.u64(..);
            let Some(process) = &mut self.server(id).process else { return };
            if let Some(lease) = process.replica.lease() {
                let age = u64::try_from(at.since(lease).as_millis()).expect("it is short");
                process.keeper.handle(now, Input::Lease(age));
            }
            if process.keeper.has_backlog() {
                process.keeper.handle(now, Input::Committed(Vec::new()));
            }
            let effects = process.keeper.flush();
            self.execute_keeper_effects(id, effects);
            let Some(process) = &mut self.server(id).process else { return };
            let effects = process.replica.flush(entropy);
            let has_input = self.execute_replica_effects(id, effects);
            let has_backlog =
                self.server(id).process.as_ref().is_some_and(|process| process.keeper.has_backlog());
            if !has_input && !has_backlog {
                break;
            }
        }
        self.follow(id);
    }

    fn execute_keeper_effects(&mut self, id: NodeId, effects: Effects) {
        let at = self.timestamp();
        let deadline = at + std::time::Duration::from_secs(2);
        let Some(process) = &mut self.server(id).process else { return };
        for logged in effects.log {
            // A deposed leader drops the proposal.
            let _ = process.replica.propose(at, logged);
        }
        for number in effects.syncs {
            process.replica.handle(at, replica::Input::Barrier { token: Token(number), deadline });
        }
        let links = process.links.clone();
        self.forward(id, effects.forwards);
        for (number, reply) in effects.leader_replies {
            if let Some(&link) = links.get(&number) {
                self.reply(link, reply);
            }
        }
        for (connection, bytes) in effects.sends {
            self.answer_client(id, connection, bytes);
        }
        for connection in effects.closes {
            self.summary.closed += 1;
            self.close_client(connection);
        }
        let now = self.clock(id);
        for connection in effects.waiting {
            if let Some(process) = &mut self.server(id).process {
                process.keeper.resume(connection);
                process.keeper.handle(now, Input::Committed(Vec::new()));
            }
        }
        for notice in effects.notices {
            self.summary.expired += u64::from(matches!(notice, Notice::SessionExpired { .. }));
            self.note(|| format!("{id}: {notice:?}"));
        }
    }

    fn execute_replica_effects(&mut self, id: NodeId, effects: replica::Effects<LoggedTxn>) -> bool {
        let (now, at) = (self.clock(id), self.timestamp());
        let incarnation = self.server(id).incarnation;
        for message in effects.sends {
            self.send(id, message);
        }
        if let Some(batch) = effects.persist {
            let pause = self.rng.u64(50..4_000);
            let time = self.now;
            let server = self.server(id);
            server.last_sync = match server.slow_sync.filter(|_| !effects.log.is_empty()) {
                // The batch joins a group that is queued, or waits for the sync in progress.
                Some(sync) if server.last_sync > time + sync => server.last_sync,
                Some(sync) => server.last_sync.max(time) + sync,
                None => server.last_sync.max(time + pause),
            };
            server.disk.write(batch, effects.log, effects.when_durable);
            let delay = server.last_sync - time;
            self.schedule(delay, Event::Durable(id, incarnation, batch));
        }
        let mut has_input = !effects.apply.is_empty();
        if has_input {
            self.committed(id, &effects.apply);
            let Some(process) = &mut self.server(id).process else { return false };
            process.keeper.handle(now, Input::Committed(effects.apply));
            let state = process.keeper.state();
            process.members.lock().expect("nobody panics").clone_from(&state.members);
            let applied = state.applied.version;
            process.replica.handle(at, replica::Input::Applied(applied));
        }
        for (token, reply) in effects.replies {
            let Some(process) = &mut self.server(id).process else { return false };
            if token == CHANGE {
                self.note(|| format!("{id}: the change of the members is answered: {reply:?}"));
            } else if matches!(reply, Reply::Ready) {
                process.keeper.handle(now, Input::Synced(token.0, true));
                has_input = true;
            } else {
                process.unsynced.push(token.0);
            }
        }
        for task in effects.tasks {
            self.perform(id, task);
        }
        for notice in effects.notices {
            self.note(|| format!("{id}: {notice:?}"));
            let Some(process) = &mut self.server(id).process else { return false };
            match notice {
                replica::Notice::Established { epoch, .. } => {
                    process.keeper.handle(now, Input::Elected(epoch));
                    self.summary.leaders += 1;
                    has_input = true;
                }
                replica::Notice::SteppedDown { .. } => {
                    let links = std::mem::take(&mut process.links);
                    process.keeper.handle(now, Input::SteppedDown);
                    has_input = true;
                    links.into_values().for_each(|link| self.break_link(link));
                }
                replica::Notice::Degraded(_) => {
                    process.replica.handle(at, replica::Input::StepDown);
                    has_input = true;
                }
                replica::Notice::Reconfigured { .. } | replica::Notice::ConfigurationCommitted { .. } => {
                    let replica = &process.replica;
                    let is_rearranging = replica.configuration().id != replica.committed_configuration().id;
                    process.keeper.handle(now, Input::MembershipChanging(is_rearranging));
                    has_input = true;
                }
                replica::Notice::Removed { .. } => {
                    self.removed(id);
                    return false;
                }
                replica::Notice::ProtocolViolation { node, what } => panic!("{id} says of {node}: {what}"),
                _ => {}
            }
        }
        has_input
    }

    pub(super) fn durable(&mut self, id: NodeId, upto: PersistId) {
        while let Some((batch, messages)) = self.server(id).disk.sync() {
            self.tell_replica(id, replica::Input::Persisted(batch));
            for message in messages {
                self.send(id, message);
            }
            if batch == upto {
                break;
            }
        }
    }

    fn perform(&mut self, id: NodeId, task: Task) {
        let incarnation = self.server(id).incarnation;
        let delay = self.rng.u64(100..10_000);
        match task {
            Task::ReadLog(read) => {
                let entries = self.server(id).disk.written.read(read.from, read.max_bytes);
                let input = replica::Input::LogRead { read, entries };
                self.schedule(delay, Event::Report(id, incarnation, Box::new(input)));
            }
            Task::ServeChunk { to, correlation, epoch, .. } => {
                let saved = self.server(id).saved[1].clone();
                let body = if saved.applied == EntryId::ZERO {
                    PropagateReply::Unavailable { epoch }
                } else {
                    let snapshot = saved.applied;
                    self.snapshots.insert(snapshot, saved);
                    let position = SnapshotPosition { snapshot, cursor: Bytes::new() };
                    let chunk = SnapshotChunk { position, next: None, data: Bytes::new(), checksum: 0 };
                    PropagateReply::Chunk { epoch, chunk }
                };
                self.send(id, Outgoing { to, envelope: PeerEnvelope { correlation, body: body.into() } });
            }
            Task::WriteChunk(chunk) => {
                let input =
                    replica::Input::ChunkWritten { snapshot: chunk.position.snapshot, next: chunk.next };
                self.schedule(delay, Event::Report(id, incarnation, Box::new(input)));
            }
            Task::Install { snapshot } => self.schedule(delay, Event::Install(id, incarnation, snapshot)),
        }
    }

    /// Replaces the state with a peer's snapshot.
    pub(super) fn install(&mut self, id: NodeId, snapshot: EntryId) {
        let state = self.snapshots[&snapshot].clone();
        self.summary.snapshots += 1;
        let server = self.server(id);
        server.saved = [state.clone(), state.clone()];
        if let Some(process) = &mut server.process {
            process.members.lock().expect("nobody panics").clone_from(&state.members);
            process.keeper.replace(state);
        }
        self.tell_replica(id, replica::Input::Installed { snapshot });
    }

    /// Takes a snapshot, and trims the log up to the previous one.
    pub(super) fn save(&mut self, id: NodeId) {
        let server = self.server(id);
        let Some(process) = &server.process else { return };
        let state = process.keeper.state().clone();
        if !server.disk.synced.holds(state.applied) || state.applied == server.saved[1].applied {
            return;
        }
        server.saved.rotate_left(1);
        server.saved[1] = state;
        let base = server.saved[0].applied;
        if base.version > Version::ZERO && server.disk.trim(base) {
            self.tell_replica(id, replica::Input::Trimmed(base));
        }
    }

    /// Maintains a forwarding link to the current leader.
    fn follow(&mut self, id: NodeId) {
        let Some(process) = &mut self.server(id).process else { return };
        let leader = process.replica.status().leader.filter(|&leader| leader != id);
        if process.leader == leader {
            return;
        }
        let had_lane = std::mem::replace(&mut process.leader, leader).is_some();
        if had_lane {
            // It may have ended unnoticed.
            self.close_link(id);
            self.handle_keeper_input(id, Input::LinkLost);
        }
        if let Some(leader) = leader {
            self.open_link(id, leader);
        }
    }

    pub(super) fn client_opens(&mut self, id: NodeId, connection: ConnectionId) {
        let address = SocketAddr::from(([10, 0, 0, 1], 1));
        let entropy = self.rng.u128(..).to_be_bytes();
        self.handle_keeper_input(id, Input::Opened { connection, address, certificate: None, entropy });
    }

    /// Queues a client's packet at a server, which handles it once the connection is not busy.
    pub(super) fn client_packet(&mut self, id: NodeId, connection: ConnectionId, frame: Bytes) {
        if let Some(process) = &mut self.server(id).process {
            process.held.entry(connection).or_default().push_back(frame);
            self.feed_packets(id, connection);
        }
    }

    pub(super) fn feed_packets(&mut self, id: NodeId, connection: ConnectionId) {
        loop {
            let server = self.server(id);
            let incarnation = server.incarnation;
            let Some(process) = &mut server.process else { return };
            let Some(held) = process.held.get_mut(&connection) else { return };
            if process.keeper.is_busy(connection) {
                return self.schedule(1_000, Event::FeedPackets(id, incarnation, connection));
            }
            let Some(frame) = held.pop_front() else { return };
            self.handle_keeper_input(id, Input::Frame { connection, frame });
        }
    }

    pub(super) fn client_is_gone(&mut self, id: NodeId, connection: ConnectionId) {
        if let Some(process) = &mut self.server(id).process {
            process.held.remove(&connection);
            self.handle_keeper_input(id, Input::Closed { connection });
        }
    }
}
