//! The state that the tasks of a node share.

mod access;
mod age;
mod availability;
mod block_reply;
mod call;
mod cold_reader;
mod events;
#[cfg(test)]
pub(crate) mod for_tests;
mod formation;
mod freshness;
mod health;
mod load;
mod open_calls;
mod reliability;
pub(crate) mod replies;
mod scan;
mod settings;
mod snapshots;
mod status;
mod timeline;
mod topology;
pub(crate) mod unstarted;

pub(crate) use access::{Principal, Session, not_permitted, users_unknown};
pub(crate) use age::{Age, Clocks};
pub(crate) use availability::{DAMAGED_STATE, Service, Unavailable};
pub(crate) use call::{Arrival, LeaderCall, LeaderOperation, change_request};
pub(crate) use cold_reader::{Lane, Prefetched, SLOW_DISK};
pub(crate) use events::{Checked, Done, Event, RebuildError, Rebuilt, ScrubReport, Timed};
pub(crate) use formation::AWAITS_SECOND_VOTER;
pub(crate) use health::CONNECTED;
pub(crate) use load::Load;
pub(crate) use open_calls::{OpenCalls, Ticket};
pub(crate) use replies::ReplyTo;
pub(crate) use scan::{Projection, Scan, Source, TOO_MANY_SNAPSHOTS, fail_unreadable, unreadable};
pub use status::STOPPING;
pub(crate) use status::{AWAITS_FOUNDERS, NO_MEMBER_LEFT, quorum_lost};
pub(crate) use timeline::{Milestone, MilestoneKind};
pub(crate) use topology::{
    Configurations, Leadership, MESH_ROLE, MemberProfile, MeshLink, NO_MESH, UrlUpdate,
};

use std::sync::Arc;
use std::time::Instant;

use kvd_state::State;
use quorumkv_links::{Dialer, Peers, Routes, Tasks};
use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::{ClientId, ClusterId, NodeId};
use quorumkv_replica::{Status, Timestamp};
use quorumkv_secure::Security;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::metrics::Metrics;
use access::Users;
use availability::Availability;
use cold_reader::ColdReader;
use formation::Formation;
use freshness::Freshness;
use health::Health;
use reliability::WritePath;
use settings::{ClientLimits, NodeSettings};
use timeline::Timeline;
use topology::Topology;

/// The parts that the tasks of a node share. Each guards its own data; a method of `Node` spans several.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    /// The address at which other nodes reach this one.
    pub(crate) address: String,
    pub(crate) started: Instant,
    pub(crate) settings: NodeSettings,
    pub(crate) limits: ClientLimits,

    pub(crate) availability: Arc<Availability>,
    pub(crate) topology: Topology,
    pub(crate) formation: Formation,
    pub(crate) security: Security,
    pub(crate) users: Users,

    state: State,
    pub(crate) freshness: Arc<Freshness>,
    pub(crate) cold_reader: ColdReader,

    pub(crate) health: Health,
    pub(crate) write_path: WritePath,
    pub(crate) timeline: Timeline,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) load: Arc<Load>,

    /// Opens this node's connections to other nodes.
    pub(crate) dialer: Dialer,
    /// The owner's queue for requests of clients.
    pub(crate) events: mpsc::Sender<Event>,
    /// The owner's queue for messages of other members.
    pub(crate) peers: mpsc::Sender<Event>,
    pub(crate) routes: Arc<Routes>,
    pub(crate) open_calls: Arc<OpenCalls>,

    pub(crate) tasks: Tasks,
    /// The writes that this node has to forward to the leader, and the connections of etcd's clients. A
    /// stopping node waits for them.
    pub(crate) forwarded: TaskTracker,
    /// Cancelled when the node is asked to stop.
    pub(crate) stopping: CancellationToken,
}

/// The parts that a node is made from; see [`Node`].
pub(crate) struct Parts {
    pub(crate) id: NodeId,
    pub(crate) config: crate::config::Config,
    pub(crate) state: State,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) peers: mpsc::Sender<Event>,
    pub(crate) routes: Arc<Routes>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) tasks: Tasks,
    pub(crate) stopping: CancellationToken,
}

impl Node {
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts { id, config, state, events, peers, routes, metrics, tasks, stopping } = parts;
        let availability = Arc::new(Availability::new(stopping.clone(), state.is_marked_damaged()));
        let freshness = Arc::new(Freshness::new(state.clone(), events.clone(), stopping.clone()));
        Self {
            id,
            address: config.advertise.to_string(),
            started: Instant::now(),
            settings: NodeSettings::new(&config),
            limits: ClientLimits::new(&config),
            topology: Topology::new(),
            formation: Formation::new(&config),
            security: config.common.security.clone(),
            users: Users::new(&config, state.clone(), Arc::clone(&availability), Arc::clone(&freshness)),
            cold_reader: ColdReader::new(state.clone(), tasks.clone(), Arc::clone(&metrics)),
            health: Health::new(Arc::clone(&metrics)),
            write_path: WritePath::new(config.failover_timeout),
            timeline: Timeline::default(),
            load: Arc::default(),
            open_calls: Arc::new(OpenCalls::new(ClientId::new(rand::random()))),
            dialer: config.dialer(),
            forwarded: TaskTracker::new(),
            availability,
            state,
            freshness,
            metrics,
            events,
            peers,
            routes,
            tasks,
            stopping,
        }
    }

    pub(crate) const fn state(&self) -> &State {
        &self.state
    }

    /// The parts that the connections with other members need.
    pub(crate) fn peers(&self) -> Peers<Event> {
        Peers {
            me: self.id,
            routes: Arc::clone(&self.routes),
            address_book: Arc::clone(&self.topology.address_book),
            dialer: self.dialer.clone(),
            events: self.peers.clone(),
            tasks: self.tasks.clone(),
        }
    }

    /// This node begins to take part in the protocol of this cluster.
    pub(crate) fn set_cluster(&self, cluster: ClusterId) {
        self.topology.set_cluster(cluster);
        self.availability.set_joined();
    }

    /// The owner reports the status of the replica at `now`.
    pub(crate) fn publish(&self, status: Status, now: Timestamp) {
        // Availability comes first: a reader that `freshness` wakes must find the state quarantined if it is damaged.
        self.availability.publish(&status, now, self.topology.majority());
        self.users.publish(&status);
        self.freshness.publish(&status);
        self.load.set_leads(status.role == NodeRole::Leader);
        self.topology.publish(&status);
        let has_more = status.applied < status.last.index || status.lag > 0;
        let seen = Instant::now();
        self.write_path.publish(status.applied, has_more, seen);
        if status.role == NodeRole::Leader {
            self.write_path.leader_answered(seen);
        }
        self.health.publish(status, now);
    }

    /// The owner reports new configurations.
    pub(crate) fn set_configurations(&self, configurations: Configurations) {
        self.timeline.record_members(&self.topology.configurations().committed, &configurations.committed);
        self.metrics.configured(&configurations.latest);
        self.topology.note_own_address(self.id, &self.address, &configurations.latest);
        self.topology.set_configurations(configurations, |node| self.routes.is_connected(node));
    }

    /// Whether the newest configuration has another address for this node.
    pub(crate) fn has_moved(&self) -> bool {
        self.topology
            .configurations()
            .latest
            .member(self.id)
            .is_some_and(|member| member.address != self.address)
    }

    /// Whether a node runs a release that cannot read this node's state.
    pub(crate) fn is_outdated(&self, node: NodeId) -> bool {
        self.topology.speaks_below(node, self.state.settings().protocol)
    }
}
