//! The keeper's state machine: sessions, request ordering and watches. It takes inputs and returns effects,
//! and owns no clock, random source, socket, file or task.
//!
//! A write goes to the leader, which may be this server. The leader evaluates it at once, which fixes its
//! position in the total order. When it is committed, every server applies it and notifies its watchers, and
//! the server that received it replies.
//!
//! A read is answered from the applied state at once, unless its connection still waits for an earlier reply:
//! replies are in FIFO order. So no client ever observes a change that a crash could undo.

pub mod acl;
pub mod ensemble;
mod prepare;
pub mod state;
pub mod tree;
pub mod txn;

mod apply;
mod audit;
mod backup;
mod confirmation;
mod connection;
mod formation;
mod forwarder;
mod forwarding;
mod interface;
mod leader;
mod login;
mod machine;
mod metrics;
mod read_only;
mod reads;
mod reconfig;
mod replies;
mod requests;
mod resumption;
mod send_buffer;
mod server_list;
mod sessions;
mod settings;
mod views;
mod watches;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::{Epoch, NodeId};

pub use audit::{AuditOutcome, AuditedRequest};
pub use connection::{Latency, Statistics};
pub use forwarding::{Forward, LeaderReply, Refusal};
pub use interface::{ConnectionId, Effects, Input, Notice, Now};
pub use login::{LoginStep, SaslToken, User};
pub use metrics::{LatencyHistogram, Metrics};
pub(crate) use server_list::CONFIG_VERSION;
pub use settings::Settings;
pub use views::ConnectionView;
pub use watches::WatchSummary;

use crate::core::ensemble::Servers;
use crate::core::state::State;
use crate::core::tree::Tree;
use crate::core::txn::LoggedTxn;
use apply::Delivery;
use connection::{Connection, Item, Phase};
use forwarder::Forwarder;
use leader::Leader;
use watches::Watches;

/// Backpressure: a connection with this many bytes of output since the last flush is not read.
const OUT_BYTES: usize = 1 << 20;

/// A server without a leader keeps its clients for this long, or for a tick if that is longer.
const MIN_LEADERLESS_MS: u64 = 2_000;

/// The state machine of one server; see the [module](self).
#[derive(Debug)]
pub struct Keeper {
    settings: Settings,
    now: Now,
    state: State,
    /// Committed entries that are not applied yet.
    committed: VecDeque<Arc<Entry<LoggedTxn>>>,
    /// The epoch of the last opening entry that was applied.
    opened: Epoch,
    /// The epoch for which this server was elected, if it was not deposed since.
    elected: Option<Epoch>,
    /// Present while this server leads.
    leader: Option<Leader>,
    /// The number of the last link that this server accepted as leader. Numbers are never reused.
    links: u32,
    /// The latest time at which this server is known to have been the leader.
    lease_ms: u64,
    /// The last link that a leader accepted from this server.
    accepted_link: Option<(Epoch, u32)>,
    forwarder: Forwarder,
    /// Since when no leader has been reachable.
    leaderless_since_ms: Option<u64>,
    /// Whether the leader has been silent for too long, although the link to it is open.
    is_partitioned: bool,
    /// The connection of each session that this server owns.
    attached: HashMap<i64, ConnectionId>,
    /// The connection that is resuming each session, by its id and the password that the client has presented.
    resuming: HashMap<(i64, [u8; 16]), ConnectionId>,
    watches: Watches,
    connections: HashMap<ConnectionId, Connection>,
    /// The size of the StatefulSet, or else no limit.
    max_voters: usize,
    awaits_formation: bool,
    disk_full: bool,
    is_membership_changing: bool,
    /// An applied change whose watch events are not all delivered yet.
    delivery: Option<Delivery>,
    /// The bytes of events, and of replies, since the last flush.
    event_bytes: usize,
    reply_bytes: usize,
    /// Connections whose next reply waits for another client's transaction.
    waiting: BTreeMap<i64, Vec<ConnectionId>>,
    /// Outstanding `sync` requests.
    syncs: BTreeMap<u64, ConnectionId>,
    next_sync: u64,
    /// The id of the next session.
    next_session: i64,
    /// Connections with pending output.
    dirty: Vec<ConnectionId>,
    /// Connections whose replies were paused because of their volume.
    full: BTreeSet<ConnectionId>,
    leader_replies: Vec<(u32, LeaderReply)>,
    to_sync: Vec<u64>,
    closes: Vec<ConnectionId>,
    notices: Vec<Notice>,
    backups: backup::Backups,
    latency: Latency,
    metrics: Metrics,
}

impl Keeper {
    /// A server that starts with this state.
    #[must_use]
    pub fn new(state: State, settings: Settings, now: Now) -> Self {
        // As in ZooKeeper, the upper bits are the server id and the time in milliseconds. So the ids of an
        // earlier run, or of another server, are not reused.
        let next_session =
            (((now.wall_ms << 24) & i64::MAX) >> 8) | (i64::from(Servers::short_id(settings.server)) << 56);
        Self {
            now,
            opened: state.applied.epoch,
            state,
            committed: VecDeque::new(),
            elected: None,
            leader: None,
            links: forwarding::LOCAL_LINK,
            lease_ms: now.steady_ms,
            accepted_link: None,
            forwarder: Forwarder::default(),
            leaderless_since_ms: Some(now.steady_ms),
            is_partitioned: false,
            attached: HashMap::new(),
            resuming: HashMap::new(),
            watches: Watches::default(),
            connections: HashMap::new(),
            max_voters: usize::MAX,
            awaits_formation: settings.awaits_formation,
            disk_full: false,
            is_membership_changing: false,
            delivery: None,
            event_bytes: 0,
            reply_bytes: 0,
            waiting: BTreeMap::new(),
            syncs: BTreeMap::new(),
            next_sync: 0,
            next_session,
            dirty: Vec::new(),
            full: BTreeSet::new(),
            leader_replies: Vec::new(),
            to_sync: Vec::new(),
            closes: Vec::new(),
            notices: Vec::new(),
            backups: backup::Backups::default(),
            latency: Latency::default(),
            metrics: Metrics::default(),
            settings,
        }
    }

    /// Handles an input.
    pub fn handle(&mut self, now: Now, input: Input) {
        self.now = Now { monotonic_ms: self.now.monotonic_ms.max(now.monotonic_ms), ..now };
        match input {
            Input::Opened { connection, address, certificate, entropy } => {
                self.open(connection, address, certificate, entropy);
            }
            Input::Frame { connection, frame } => self.frame(connection, &frame),
            Input::Alive { connection } => self.extend_session(connection),
            Input::Closed { connection } => self.remove_connection(connection),
            Input::Committed(entries) => self.committed(entries),
            Input::Elected(epoch) => self.on_elected(epoch),
            Input::SteppedDown => self.on_step_down(),
            Input::Lease(age_ms) => self.lease_ms = self.now.steady_ms.saturating_sub(age_ms),
            Input::LinkOpened(epoch, link) => self.on_link_opened(epoch, link),
            Input::LinkLost => self.on_link_lost(),
            Input::LeaderSilence(silence_ms) => self.leader_silence(silence_ms),
            Input::LeaderReplied(reply) => self.on_leader_reply(reply),
            Input::Forwarded(link, forward) => self.on_forward(link, forward),
            Input::Synced(number, is_fresh) => self.synced(number, is_fresh),
            Input::MembershipChanging(is_membership_changing) => {
                self.set_membership_changing(is_membership_changing);
            }
            Input::DiskFull(full) => self.disk_full = full,
            Input::Tick => self.tick(),
            Input::Login(connection, step) => self.on_login_step(connection, step),
        }
        if let Some(leader) = &mut self.leader {
            leader.disk_full = self.disk_full;
        }
    }

    /// The effects of all inputs since the last call.
    pub fn flush(&mut self) -> Effects {
        (self.event_bytes, self.reply_bytes) = (0, 0);
        let sends = self.take_output();
        // More replies would only be withheld too, and the host would spin on them.
        let is_flushed = |id: &ConnectionId| self.connections.get(id).is_none_or(|it| !it.is_dirty);
        let waiting = self.full.extract_if(.., is_flushed).collect();
        let closes = std::mem::take(&mut self.closes);
        for &id in &closes {
            self.remove_connection(id);
        }
        Effects {
            log: self.leader.as_mut().map(Leader::take_log).unwrap_or_default(),
            forwards: self.forwarder.take_outgoing(),
            leader_replies: std::mem::take(&mut self.leader_replies),
            syncs: std::mem::take(&mut self.to_sync),
            sends,
            closes,
            waiting,
            notices: std::mem::take(&mut self.notices),
        }
    }

    /// Continues the replies of a connection that was in [`Effects::waiting`].
    pub fn resume(&mut self, connection: ConnectionId) {
        self.drain(connection);
    }

    /// The applied state.
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// The applied znodes and sessions.
    #[must_use]
    pub const fn tree(&self) -> &Tree {
        &self.state.tree
    }

    /// Whether this server is the only member.
    #[must_use]
    pub fn is_standalone(&self) -> bool {
        self.state.is_standalone(self.settings.node)
    }

    /// Whether this server is the leader.
    #[must_use]
    pub const fn is_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// Whether client requests reach a leader.
    #[must_use]
    pub const fn has_leader(&self) -> bool {
        self.forwarder.is_open() && !self.is_partitioned
    }

    /// Accepts a member's forwarding link, if this server leads. Returns the link's epoch and number.
    pub fn open_link(&mut self, server: NodeId) -> Option<(Epoch, u32)> {
        let is_member = self.state.members.member(server).is_some();
        let leader = self.leader.as_mut().filter(|leader| is_member && leader.formation.is_none())?;
        self.links += 1;
        leader.open_link(self.links, server);
        Some((self.opened, self.links))
    }

    /// Whether reading from a connection should pause: it has too many outstanding requests or too much
    /// output since the last flush, or it still waits for its session, or its login is being decided.
    #[must_use]
    pub fn is_busy(&self, connection: ConnectionId) -> bool {
        self.connections.get(&connection).is_some_and(|connection| {
            connection.queue.len() >= self.settings.outstanding
                || connection.queued_bytes >= OUT_BYTES
                || connection.is_full()
                || connection.awaits_session()
                || connection.login.pending.is_some()
        })
    }

    /// All connections, in a deterministic order.
    fn all_connections(&self) -> Vec<ConnectionId> {
        let mut ids: Vec<_> = self.connections.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// Removes a closed connection and its watches. Its session survives until it times out.
    fn remove_connection(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.remove(&id) else { return };
        if self.settings.is_audited {
            self.notices.extend(connection.audit_unanswered());
        }
        self.detach(id, connection.phase);
        self.watches.remove_watcher(id);
        self.full.remove(&id);
    }

    /// Separates a connection that ends in this phase from its session.
    fn detach(&mut self, id: ConnectionId, phase: Phase) {
        match phase {
            Phase::Attached(session) if self.attached.get(&session) == Some(&id) => {
                self.attached.remove(&session);
            }
            Phase::Resuming(params) => self.end_resuming(id, params),
            Phase::Attached(_) | Phase::New | Phase::ReadOnly | Phase::Closing => {}
        }
    }

    /// Closes a connection, after the output that is not withheld.
    fn close_connection(&mut self, id: ConnectionId) {
        self.discard_withheld_output(id);
        self.finish_connection(id);
    }

    /// Closes a connection after all its output, whose last reply tells the client of the end.
    fn finish_connection(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        match std::mem::replace(&mut connection.phase, Phase::Closing) {
            Phase::Closing => return,
            phase => self.detach(id, phase),
        }
        if let Some(connection) = self.connections.get_mut(&id) {
            if self.settings.is_audited {
                self.notices.extend(connection.audit_unanswered());
            }
            connection.queue.clear();
        }
        self.watches.remove_watcher(id);
        self.closes.push(id);
    }

    fn sync(&mut self, id: ConnectionId, path: String) -> Item {
        Item::Sync { number: self.request_sync(id), path, is_fresh: false }
    }

    /// Asks for a read barrier on behalf of a connection, and returns its number.
    fn request_sync(&mut self, id: ConnectionId) -> u64 {
        self.next_sync += 1;
        self.syncs.insert(self.next_sync, id);
        self.to_sync.push(self.next_sync);
        self.next_sync
    }

    fn synced(&mut self, synced: u64, fresh: bool) {
        let Some(&id) = self.syncs.get(&synced) else { return };
        let Some(connection) = self.connections.get_mut(&id) else {
            self.syncs.remove(&synced);
            return;
        };
        if !fresh {
            return self.to_sync.push(synced);
        }
        self.syncs.remove(&synced);
        if let Phase::Resuming(params) = connection.phase {
            return self.verify_refusal(id, params);
        }
        for queued in &mut connection.queue {
            if let Item::Sync { number, is_fresh, .. } = &mut queued.item
                && *number == synced
            {
                *is_fresh = true;
            }
        }
        self.drain(id);
    }

    fn tick(&mut self) {
        self.advance_formation();
        let Self { leader, state, settings, now, notices, .. } = self;
        if let Some(leader) = leader.as_mut().filter(|leader| leader.formation.is_none()) {
            leader::LeaderContext { leader, state, settings, now: *now }.tick(notices);
        }
        self.drop_abandoned_backups();
        self.advance_reconfig();
        self.report();
        if self.has_leader() {
            self.leaderless_since_ms = None;
        } else {
            self.leaderless_since_ms.get_or_insert(self.now.steady_ms);
        }
        if self.has_no_quorum() {
            // Other servers may have a leader.
            let is_read_only = self.is_read_only();
            let stays = |phase| is_read_only && matches!(phase, Phase::New | Phase::ReadOnly);
            for id in self.all_connections() {
                if !self.connections.get(&id).is_some_and(|connection| stays(connection.phase)) {
                    self.close_connection(id);
                }
            }
        }
    }

    /// Replaces the state with an installed snapshot. The outcome of outstanding requests and the missed
    /// watch events are unknown, so all clients have to reconnect.
    pub fn replace(&mut self, state: State) {
        self.state = state;
        self.committed.clear();
        self.delivery = None;
        self.waiting.clear();
        self.all_connections().into_iter().for_each(|id| self.close_connection(id));
        let epoch = self.state.applied.epoch;
        if epoch > self.opened {
            self.epoch_opened(epoch);
        }
    }
}

#[cfg(test)]
mod burst_tests;
#[cfg(test)]
mod confirmation_tests;
#[cfg(test)]
mod durable_tests;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod harness;
#[cfg(test)]
mod login_tests;
#[cfg(test)]
mod read_only_tests;
#[cfg(test)]
mod reconfig_tests;
#[cfg(test)]
mod reconnect_tests;
#[cfg(test)]
mod tests;
