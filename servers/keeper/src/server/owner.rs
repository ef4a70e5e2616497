//! The owner of the keeper and its storage: the only task that touches them.

mod clients;
mod ensemble;
mod event;
mod host;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorumkv_links::ReplicaHost;
use quorumkv_links::budget::Charge;
use quorumkv_protocol::NodeId;
use quorumkv_replica::{self as replica, Intake, PersistId};
use quorumkv_scaling::Pod;
use quorumkv_server::logging::LogLimit;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

pub(super) use self::event::ServerEvent;
use super::admin::MetricsSnapshot;
use super::clock::Clock;
use super::connection::{ConnectionHandle, Peer};
use super::discovery::Discovery;
use super::forwarding::{ForwardingLink, LinkEvent};
use super::four_letter::{self, Status};
use super::join::JoinedServer;
use super::locator::Locator;
use super::notices::Notices;
use super::outbox::OutboxBudget;
use super::peers::LocalServer;
use super::tasks::{SnapshotSources, TaskResult};
use super::{Config, PeerEvent};
use crate::core::{ConnectionId, Input, Keeper, LeaderReply, LoginStep, Settings};
use crate::storage::Storage;

/// The maximum number of events to handle before their effects are executed.
const MAX_EVENTS_PER_TURN: usize = 1024;

/// The replica's tick interval in an ensemble.
const HEARTBEAT: Duration = Duration::from_millis(10);

/// How long a server is without a leader before it logs a warning.
const WARN_WITHOUT_LEADER: Duration = Duration::from_secs(3);

/// How long a stopping server waits for its last transactions to become durable.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The queues of events.
pub(super) struct Sources {
    pub(super) events: mpsc::Receiver<ServerEvent>,
    /// Peer messages. They are exempt from backpressure, or the peers would consider this server dead.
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
    host: ReplicaHost<Keeper>,
    local: LocalServer,
    /// Whether this server has had a leader since its start.
    has_had_leader: bool,
    /// The forwarding link to the leader, if that is another server.
    link: Option<ForwardingLink>,
    /// The number of forwarding links opened so far.
    link_number: u64,
    /// The followers' forwarding links to this server, at most one of each.
    links: HashMap<u32, (NodeId, mpsc::Sender<Vec<LeaderReply>>)>,
    /// The pod of this server, if it runs in a StatefulSet.
    pod: Option<Pod>,
    discovery: Discovery,
    locator: Locator,
    sources: SnapshotSources,
    foreign: LogLimit,
    /// Since when there has been no leader, and whether that was logged.
    leaderless: Option<(Instant, bool)>,
    /// For the tasks that the owner spawns.
    events: mpsc::Sender<ServerEvent>,
    /// The results of the replica's tasks. They are exempt from backpressure, since capacity for requests may
    /// depend on them.
    done: (mpsc::Sender<TaskResult>, mpsc::Receiver<TaskResult>),
    connections: HashMap<ConnectionId, ClientConnection>,
    /// Connections whose packets are held back.
    stalled: BTreeSet<ConnectionId>,
    /// The first of them to serve in the next turn.
    turn: ConnectionId,
    /// The last transaction that was handed to the replica.
    logged: i64,
    clock: Clock,
    tick: Duration,
    status: Status,
    notices: Notices,
    /// The bytes queued for all connections together.
    outboxes: Arc<OutboxBudget>,
}

#[derive(Debug)]
struct ClientConnection {
    address: SocketAddr,
    handle: Arc<ConnectionHandle>,
    /// Packets that are held back, and their memory. While there are any, the connection is not read.
    held: VecDeque<Bytes>,
    charge: Option<Charge>,
    /// Whether the connection has more replies than its outbox had capacity for.
    is_waiting: bool,
}

impl Owner {
    pub(super) fn new(
        joined: JoinedServer,
        config: &Config,
        status: Status,
        outboxes: Arc<OutboxBudget>,
        events: mpsc::Sender<ServerEvent>,
    ) -> Self {
        let JoinedServer { storage, host, local, state, .. } = joined;
        let (settings, security) = (config.settings(), config.security.clone());
        let tick = Duration::from_millis(u64::from(settings.tick_ms / 4).clamp(5, 100));
        let mut clock = Clock::new();
        let logged = state.tree.last_zxid();
        let awaits_formation = local.situation().provenance.awaits_formation;
        let settings = Settings { node: host.peers.me, awaits_formation, ..settings };
        let keeper = Keeper::new(state, settings, clock.now());
        let (connections, stalled) = (HashMap::new(), BTreeSet::new());
        let (turn, notices) = (ConnectionId(0), Notices::new(security));
        Self {
            keeper,
            storage,
            host,
            local,
            has_had_leader: false,
            link: None,
            link_number: 0,
            links: HashMap::new(),
            pod: config.pod.clone(),
            discovery: Discovery::default(),
            locator: Locator::default(),
            sources: SnapshotSources::default(),
            foreign: LogLimit::default(),
            leaderless: None,
            events,
            done: mpsc::channel(MAX_EVENTS_PER_TURN),
            connections,
            stalled,
            turn,
            logged,
            clock,
            tick,
            status,
            notices,
            outboxes,
        }
    }

    /// Runs until shutdown, or until the storage fails. Returns the storage, to be closed.
    pub(super) async fn run(mut self, mut sources: Sources) -> Storage {
        let mut tick = interval(self.tick);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut heartbeat = interval(self.heartbeat());
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut events = Vec::with_capacity(MAX_EVENTS_PER_TURN);
        let mut messages = Vec::with_capacity(MAX_EVENTS_PER_TURN);
        let mut done = Vec::new();
        let (mut more, mut intake) = (false, Intake::default());
        loop {
            // New requests are accepted only when the log has capacity, and all committed transactions are
            // delivered.
            let has_backlog = self.keeper.has_backlog();
            let keeps_up = self.storage.keeps_up() && self.host.replica().has_capacity() && !has_backlog;
            intake.set_blocked(!keeps_up, sources.events.len());
            tokio::select! {
                changed = sources.durable.changed() => {
                    if changed.is_err() {
                        break;
                    }
                }
                _ = sources.peers.recv_many(&mut messages, MAX_EVENTS_PER_TURN) => {}
                _ = self.done.1.recv_many(&mut done, MAX_EVENTS_PER_TURN) => {}
                _ = heartbeat.tick() => self.host.handle(replica::Input::Tick),
                count = sources.events.recv_many(&mut events, MAX_EVENTS_PER_TURN), if keeps_up => {
                    assert!(count > 0, "the server itself holds a sender");
                }
                _ = tick.tick() => {
                    intake.mark(self.host.now(), sources.events.len());
                    let is_full = self.storage.is_nearly_full();
                    self.host.handle(replica::Input::DiskFull(is_full));
                    let is_dialing = self.link.as_ref().is_some_and(ForwardingLink::is_dialing);
                    self.host.handle(replica::Input::Dialing(is_dialing.then_some(Duration::ZERO)));
                }
                // The tasks that send the events may need this thread.
                () = tokio::task::yield_now(), if has_backlog || (more && keeps_up) => {}
                () = sources.stopping.cancelled() => break,
                _ = sources.failure.wait_for(Option::is_some) => return self.storage,
            }
            let turn_began = Instant::now();
            // Durability is handled first. So committed transactions are delivered at once, and a request
            // that follows this server's vote finds the entry durable here.
            self.on_durable(&mut sources.durable);
            for message in messages.drain(..) {
                self.on_peer(message);
            }
            for done in done.drain(..) {
                self.on_task_result(done);
            }
            // Sessions expire only after all packets that arrived before the tick were handled, however long
            // that took.
            intake.taken(events.len());
            for event in events.drain(..) {
                self.on_event(event);
            }
            if intake.pass().is_some() {
                self.tick();
            }
            self.execute_effects();
            more = if keeps_up { self.advance_stalled() } else { !self.stalled.is_empty() };
            if turn_began.elapsed() > HEARTBEAT {
                // The tasks that send and receive heartbeats may need this thread.
                tokio::task::yield_now().await;
            }
        }
        self.finish(sources).await
    }

    fn tick(&mut self) {
        // These connections are not read, not even for pings. They are waiting for this server, or still
        // reading their replies.
        for (id, connection) in self.stalled.iter().filter_map(|id| Some((*id, self.connections.get(id)?))) {
            let outbox = &connection.handle.outbox;
            if outbox.has_capacity() || outbox.has_progressed() {
                self.keeper.handle(self.clock.now(), Input::Alive { connection: id });
            }
        }
        self.host.driver.fail_barriers(self.clock.now(), &mut self.keeper);
        let silence = self.tick * self.host.driver.count_silence();
        let silence_ms = u64::try_from(silence.as_millis()).unwrap_or(u64::MAX);
        // A server that applies nothing is of as little use to its clients as one that is cut off.
        let is_stalled = self.host.replica().status().stall == Some(replica::Stall::State);
        let silence_ms = if is_stalled { u64::MAX } else { silence_ms };
        self.keeper.handle(self.clock.now(), Input::LeaderSilence(silence_ms));
        self.keeper.handle(self.clock.now(), Input::Tick);
        if let Some(pod) = &self.pod {
            pod.report(&self.host.replica().status(), self.host.replica().configuration());
            self.keeper.limit_voters(pod.replicas().map_or(usize::MAX, usize::from));
        }
        self.local.set_reaches_all(self.reaches_all());
        self.sources.expire();
        self.remember_list();
        self.remember_formation();
        self.remember_resumption();
        self.locate_members();
        self.reconcile_members();
        self.warn_of_no_leader();
        self.keeper.handle(self.clock.now(), Input::DiskFull(self.host.replica().refuses_growth()));
    }

    /// Logs once if this server has had no leader for some time.
    fn warn_of_no_leader(&mut self) {
        if (self.keeper.has_leader() && !self.keeper.is_forming())
            || self.host.replica().status().stall.is_some()
        {
            self.leaderless = None;
            return;
        }
        let (since, is_logged) = self.leaderless.get_or_insert_with(|| (Instant::now(), false));
        if *is_logged || since.elapsed() < WARN_WITHOUT_LEADER {
            return;
        }
        *is_logged = true;
        let (reached, servers) =
            (self.host.replica().status().reachable, self.host.replica().configuration().voters.len());
        let read_only = self.keeper.is_read_only();
        if self.keeper.is_forming() {
            tracing::warn!(
                voters = servers,
                "not serving until the other servers of --servers have copied the data, because a write would be on too few disks: start them, or list only those that exist"
            );
        } else if self.host.replica().status().restoring {
            tracing::info!("not serving until the snapshot of the leader has been copied");
        } else if !self.host.driver.is_voter(self.host.replica().configuration()) {
            tracing::warn!(
                "no leader yet, and not a voter: this server has to catch up, or first be added with `reconfig`. If the others have no leader either, start the voters. If a majority of those has lost its data, stop all, and start the one with the newest data with --rescue OLD_DIR --data-dir NEW_DIR"
            );
        } else if reached * 2 <= servers {
            tracing::warn!(
                reached,
                servers,
                read_only,
                "there is no leader: a majority of the servers must reach each other at the addresses of --servers. If a majority has lost its data, stop all, and start the one with the newest data with --rescue OLD_DIR --data-dir NEW_DIR"
            );
        } else {
            tracing::warn!(
                reached,
                servers,
                read_only,
                "there is no leader for this server, although it reaches its peers: check their logs for refused connections, or for a leader that waits for more servers"
            );
        }
    }

    /// The replica's tick interval. A standalone server has no peers to monitor.
    fn heartbeat(&self) -> Duration {
        let has_list = self.status.settings.ensemble.is_some();
        if self.keeper.is_standalone() && !has_list { self.tick } else { HEARTBEAT }
    }

    /// Waits until all accepted requests are committed, and replies to them.
    async fn finish(mut self, mut sources: Sources) -> Storage {
        let until = tokio::time::Instant::now() + STOP_TIMEOUT;
        self.execute_effects();
        while self.keeper.has_backlog() || self.keeper.tree().last_zxid() < self.logged {
            self.storage.keeps_up();
            if sources.failure.borrow().is_some() || tokio::time::Instant::now() >= until {
                break;
            }
            if !self.keeper.has_backlog() {
                tokio::select! {
                    _ = sources.durable.changed() => {}
                    Some(message) = sources.peers.recv() => self.on_peer(message),
                    () = sleep(HEARTBEAT) => self.host.handle(replica::Input::Tick),
                }
            }
            self.on_durable(&mut sources.durable);
            self.execute_effects();
        }
        self.remember_formation();
        // Sends the replies that exceeded one turn.
        while !self.keeper.has_backlog() && self.stalled.clone().into_iter().any(|id| self.resume(id)) {
            self.execute_effects();
        }
        for connection in self.connections.values() {
            connection.handle.outbox.close();
        }
        self.storage
    }

    fn on_durable(&mut self, durable: &mut watch::Receiver<PersistId>) {
        self.host.on_durable(durable);
        if self.keeper.has_backlog() {
            self.keeper.handle(self.clock.now(), Input::Committed(Vec::new()));
            self.host.driver.report_applied(self.host.now(), &self.keeper);
        }
    }

    fn on_event(&mut self, event: ServerEvent) {
        match event {
            ServerEvent::Opened {
                peer: Peer { connection, address, certificate, user, .. },
                entropy,
                handle,
            } => {
                let opened = ClientConnection {
                    address,
                    handle,
                    held: VecDeque::new(),
                    charge: None,
                    is_waiting: false,
                };
                self.connections.insert(connection, opened);
                self.status.connect_requests += 1;
                self.keeper
                    .handle(self.clock.now(), Input::Opened { connection, address, certificate, entropy });
                if let Some(user) = user {
                    self.keeper
                        .handle(self.clock.now(), Input::Login(connection, LoginStep::Certified(user)));
                }
            }
            ServerEvent::Login(id, step) => self.keeper.handle(self.clock.now(), Input::Login(id, step)),
            ServerEvent::Packets { connection: id, batch } => {
                let Some(connection) = self.connections.get_mut(&id) else { return };
                assert!(connection.held.is_empty(), "one permit, one batch");
                connection.held = batch.frames.into();
                connection.charge = batch.charge;
                self.feed_packets(id);
            }
            ServerEvent::Capacity(id) => {
                self.feed_packets(id);
            }
            ServerEvent::Closed(id) => {
                self.connections.remove(&id);
                self.stalled.remove(&id);
                self.keeper.handle(self.clock.now(), Input::Closed { connection: id });
            }
            ServerEvent::Metrics { reply } => {
                self.refresh_status();
                let (values, metrics) =
                    (four_letter::values(&self.keeper, &self.status), self.keeper.metrics().clone());
                let follows = self.keeper.has_leader() && !self.host.driver.is_joining();
                let is_ready = (follows || self.status.is_standalone) && !self.keeper.is_forming();
                let (stall, is_disk_full) =
                    (self.host.replica().status().stall, self.storage.is_nearly_full());
                // The caller may be gone.
                let _ = reply.send(MetricsSnapshot { values, metrics, is_ready, stall, is_disk_full });
            }
            ServerEvent::Word { word, from, reply } => {
                self.refresh_status();
                // The caller may be gone.
                let _ = reply.send(four_letter::answer(word, from, &mut self.keeper, &mut self.status));
            }
            ServerEvent::ForwardingLink { number, event } => {
                if let Some(link) = self.link.as_mut().filter(|link| link.number == number) {
                    let input = match event {
                        LinkEvent::Opened(epoch, number, forwards) => {
                            link.opened(forwards);
                            Input::LinkOpened(epoch, number)
                        }
                        LinkEvent::Reply(reply) => Input::LeaderReplied(reply),
                        LinkEvent::Ended => {
                            link.ended();
                            Input::LinkLost
                        }
                    };
                    self.keeper.handle(self.clock.now(), input);
                }
            }
            ServerEvent::LinkRequested { server, leader_replies, reply } => {
                let opened = self.keeper.open_link(server);
                if let Some((_, link)) = opened {
                    // The core now ignores the previous link. That may be the one which the follower uses,
                    // if this is an abandoned attempt that was delayed. Closing it makes the follower reconnect.
                    self.links.retain(|_, (follower, _)| *follower != server);
                    self.links.insert(link, (server, leader_replies));
                }
                // The other server may be gone. Then the link is closed.
                let _ = reply.send(opened);
            }
            ServerEvent::Forwarded { link, forward } => {
                if self.links.contains_key(&link) {
                    self.keeper.handle(self.clock.now(), Input::Forwarded(link, forward));
                }
            }
            ServerEvent::LinkClosed { link } => {
                self.links.remove(&link);
            }
            ServerEvent::Located(response) => self.host.locate(self.locator.record(response)),
            ServerEvent::JoiningServer(joining) => self.on_joining_server(joining),
        }
    }

    /// Executes the effects of the keeper and of the replica, until there are no more.
    fn execute_effects(&mut self) {
        // The clock takes a long gap between two readings for a pause, so every turn reads it.
        let now = self.clock.now();
        if let Some(age_ms) = self.host.driver.lease_age_ms(self.host.now()) {
            self.keeper.handle(now, Input::Lease(age_ms));
        }
        let Ok(()) = quorumkv_driver::run(self);
        self.publish_situation();
        self.has_had_leader |= self.keeper.has_leader();
        self.follow();
        if let Some(base) = self.storage.maybe_snapshot(self.keeper.state()) {
            self.host.handle(replica::Input::Trimmed(base));
        }
    }
}
