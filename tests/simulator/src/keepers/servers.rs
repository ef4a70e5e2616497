//! The servers: what survives their crashes, and the IO around the driver and the keeper.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;
use quorumkv_driver::Driver;
use quorumkv_keeper::core::acl::digest;
use quorumkv_keeper::core::ensemble::{Bootstrap, Ledger, Provenance, Servers};
use quorumkv_keeper::core::state::State;
use quorumkv_keeper::core::txn::LoggedTxn;
use quorumkv_keeper::core::{ConnectionId, Effects, Input, Keeper, Notice, Now, Settings};
use quorumkv_keeper::storage::Identity;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{EntryId, NodeId};
use quorumkv_replica as replica;

use super::operator::SUPER;
use super::succession::Presence;
use super::world::{Event, TICK, World};
use crate::cluster::{Cluster, ClusterEvent, Storage};
use crate::network::Network;
use crate::requests::Requests;

/// The offset between the wall clocks of two servers.
const DATES_APART_MS: i64 = 5 * 60 * 60 * 1000;

/// The unit of session timeouts, in milliseconds.
pub(super) const TICK_MS: u32 = 400;

/// One server.
pub(super) struct Server {
    /// Its number in the operator's list.
    pub(super) number: u8,
    pub(super) identity: Identity,
    pub(super) provenance: Provenance,
    pub(super) ledger: Ledger,
    /// Whether it is started with `--rescue` and a directory that was rescued before.
    pub(super) has_spent_rescue: bool,
    pub(super) presence: Option<Presence>,
    /// The operator's server list. Without one, the server is standalone.
    pub(super) list: Option<Servers>,
    /// Its bootstrap state, until it belongs to an ensemble.
    pub(super) bootstrap: Option<Bootstrap>,
    pub(super) storage: Storage<Keeper, State>,
    pub(super) process: Option<Process>,
    pub(super) incarnation: u64,
}

/// A running server.
pub(super) struct Process {
    pub(super) driver: Driver<Keeper>,
    pub(super) keeper: Keeper,
    /// Outstanding requests of peers.
    pub(super) requests: Requests,
    /// The server to which it has, or is opening, a forwarding link.
    pub(super) leader: Option<NodeId>,
    /// The names of the followers' links, by their numbers.
    pub(super) links: BTreeMap<u32, u64>,
    /// Client packets that are held back.
    held: BTreeMap<ConnectionId, VecDeque<Bytes>>,
}

impl Server {
    pub(super) fn new(number: u8, identity: Identity, list: Option<Servers>) -> Self {
        let first =
            identity.ensemble.as_ref().map_or(Configuration::UNKNOWN, |ensemble| ensemble.configuration());
        let storage = Storage::new(State::first(first));
        Self {
            number,
            identity,
            provenance: Provenance::default(),
            ledger: Ledger::default(),
            has_spent_rescue: false,
            presence: None,
            list,
            bootstrap: None,
            storage,
            process: None,
            incarnation: 0,
        }
    }

    /// Joins the ensemble of this identity.
    pub(super) fn begin(&mut self, identity: Identity) {
        let incarnation = self.incarnation;
        *self = Self { incarnation, ..Self::new(self.number, identity, self.list.take()) };
    }
}

impl World {
    /// Starts the replica and the keeper of a server that belongs to an ensemble.
    pub(super) fn start_replica(&mut self, id: NodeId) {
        let (now, read_only_mode) = (self.clock(id), self.read_only_mode);
        let server = self.server(id);
        let incarnation = server.incarnation;
        let state = server.storage.saved[1].clone();
        let recovered = server.storage.disk.recover(state.applied);
        let driver = Driver::new(id, &recovered, state.members.clone());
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
            driver,
            keeper,
            requests: Requests::default(),
            leader: None,
            links: BTreeMap::new(),
            held: BTreeMap::new(),
        });
        self.schedule(0, Event::Heartbeat(id, incarnation));
        self.schedule(0, Event::Tick(id, incarnation));
        self.connect_all(id);
    }

    pub(super) fn handle_keeper_input(&mut self, id: NodeId, input: Input) {
        let now = self.clock(id);
        self.with_driver(id, |_, keeper, _| keeper.handle(now, input));
    }

    fn is_busy(&self, id: NodeId) -> bool {
        self.busy.is_some_and(|(busy, until)| busy == id && self.now < until)
    }

    /// Ticks the replica of a server, or sends its keepalives if it is busy.
    pub(super) fn heartbeat(&mut self, id: NodeId) {
        if !self.is_busy(id) {
            return self.tell_replica(id, replica::Input::Tick);
        }
        for other in self.others(id) {
            self.tell_replica(other, replica::Input::PeerHeard(id));
        }
    }

    pub(super) fn tick(&mut self, id: NodeId) {
        if self.is_busy(id) {
            return;
        }
        let now = self.clock(id);
        let Some(process) = &mut self.server(id).process else { return };
        process.driver.fail_barriers(now, &mut process.keeper);
        let ticks = u64::from(process.driver.count_silence());
        process.keeper.handle(now, Input::LeaderSilence(ticks * TICK / 1000));
        process.keeper.handle(now, Input::Tick);
        self.execute_effects(id);
        if self.rng.bool() {
            self.reconcile_members(id);
        }
    }

    /// Maintains a forwarding link to the current leader.
    fn follow(&mut self, id: NodeId) {
        let Some(process) = &mut self.server(id).process else { return };
        let leader = process.driver.leader();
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

impl Cluster for World {
    type Machine = Keeper;
    type Snapshot = State;

    fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn now(&self) -> u64 {
        self.now
    }

    fn is_traced(&self) -> bool {
        self.is_traced
    }

    fn later(&mut self, delay: u64, event: ClusterEvent<Keeper>) {
        self.schedule(delay, Event::Cluster(event));
    }

    fn offered(&mut self) -> &mut BTreeMap<EntryId, State> {
        &mut self.snapshots
    }

    fn storage(&mut self, id: NodeId) -> &mut Storage<Keeper, State> {
        &mut self.server(id).storage
    }

    fn incarnation(&self, id: NodeId) -> Option<u64> {
        let server = &self.servers[&id];
        server.process.as_ref().map(|_| server.incarnation)
    }

    fn parts(&mut self, id: NodeId) -> Option<(&mut Driver<Keeper>, &mut Keeper)> {
        self.server(id).process.as_mut().map(|process| (&mut process.driver, &mut process.keeper))
    }

    fn requests(&mut self, id: NodeId) -> Option<&mut Requests> {
        self.server(id).process.as_mut().map(|process| &mut process.requests)
    }

    fn ids(&self) -> Vec<NodeId> {
        self.machines.at.values().copied().collect()
    }

    /// Wall clocks differ by hours.
    fn clock(&self, id: NodeId) -> Now {
        let wall_ms = 1_700_000_000_000 + i64::from(self.servers[&id].number % 5) * DATES_APART_MS;
        Now { monotonic_ms: self.now / 1000, steady_ms: self.now / 1000, wall_ms }
    }

    fn start(&mut self, id: NodeId) {
        if self.succession.is_some() {
            return self.start_surveying(id);
        }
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
        self.start_replica(id);
    }

    fn execute(&mut self, id: NodeId, effects: Effects) -> bool {
        let Some(process) = &self.servers[&id].process else { return false };
        let links = process.links.clone();
        self.forward(id, effects.forwards);
        for (number, reply) in effects.leader_replies {
            if let Some(&link) = links.get(&number) {
                self.reply(link, reply);
            }
        }
        for (connection, bytes) in effects.sends {
            if self.succession.is_none() {
                self.answer_client(id, connection, bytes);
            }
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
        false
    }

    fn snapshot(&self, id: NodeId) -> Option<State> {
        self.servers[&id].process.as_ref().map(|process| process.keeper.state().clone())
    }

    fn covered(state: &State) -> EntryId {
        state.applied
    }

    fn restore(&mut self, id: NodeId, state: State) {
        self.summary.snapshots += 1;
        self.excuse_restore(id);
        self.parts(id).expect("it runs").1.replace(state);
    }

    fn kill(&mut self, id: NodeId) -> bool {
        let server = self.server(id);
        server.presence = None;
        let ran = server.process.take().is_some() || server.bootstrap.take().is_some();
        if ran {
            self.summary.crashes += 1;
            self.close_connections(id);
            self.break_links(id);
        }
        ran
    }

    fn execute_effects(&mut self, id: NodeId) {
        let (now, at) = (self.clock(id), self.timestamp());
        while let Some((driver, keeper)) = self.parts(id) {
            if keeper.has_backlog() {
                keeper.handle(now, Input::Committed(Vec::new()));
                driver.report_applied(at, keeper);
            }
            if let Some(age_ms) = driver.lease_age_ms(at) {
                keeper.handle(now, Input::Lease(age_ms));
            }
            self.drive(id);
            if !self.parts(id).is_some_and(|(_, keeper)| keeper.has_backlog()) {
                break;
            }
        }
        self.follow(id);
    }

    fn before_apply(&mut self, id: NodeId, entries: &[Arc<Entry<LoggedTxn>>]) {
        self.committed(id, entries);
    }

    fn on_notice(&mut self, id: NodeId, notice: &replica::Notice) {
        self.summary.leaders += u64::from(matches!(notice, replica::Notice::Established { .. }));
        if let (replica::Notice::SteppedDown { .. }, Some(process)) = (notice, &mut self.server(id).process) {
            std::mem::take(&mut process.links).into_values().for_each(|link| self.break_link(link));
        }
    }

    fn on_removed(&mut self, id: NodeId) {
        self.removed(id);
    }
}
