//! The state that the tasks of a node share.

mod access;
mod age;
mod call;
mod configurations;
mod damage;
mod disk;
mod events;
mod freshness;
mod leadership;
mod load;
mod prefetch;
mod releases;
pub(crate) mod replies;
mod scan;
mod snapshots;
mod status;
mod timeline;

pub(crate) use access::{Principal, Session, not_permitted, users_unknown};
pub(crate) use age::{Age, Clocks};
pub(crate) use call::{Arrival, LeaderCall, LeaderOperation};
pub(crate) use configurations::Configurations;
pub(crate) use events::{Done, Event, ScrubReport, Timed};
pub(crate) use leadership::Leadership;
pub(crate) use load::Load;
pub(crate) use prefetch::{Lane, Prefetched, SLOW_DISK};
pub(crate) use replies::ReplyTo;
pub(crate) use scan::{Projection, Scan, Source, TOO_MANY_SNAPSHOTS, fail_unreadable, unreadable};
pub(crate) use status::{NO_MEMBER_LEFT, STOPPING, quorum_lost};
pub(crate) use timeline::{Milestone, MilestoneKind};

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use quorumkv_node::{AddressBook, Dialer, Peers, Routes, Tasks};
use quorumkv_protocol::client::{NodeRole, Takeover};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ClusterId, Epoch, NodeId, Version};
use quorumkv_replica::{Membership, Status, Timestamp};
use quorumkv_scaling::Pod;
use quorumkv_secure::{Mode, Security};
use quorumkv_state::{Shortage, State};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::metrics::Metrics;
use access::AccessReadiness;
use damage::DamageRecord;
use freshness::VersionWaiters;
use prefetch::Lanes;
use snapshots::ClientSnapshots;
use status::role;
use timeline::Timeline;

/// The display name of a connected ZooKeeper session.
pub(crate) const CONNECTED: &str = "connected";

/// The maximum number of ranges and queries that are read at once. Further ones wait until their deadline. Each
/// takes a thread, whose allocator keeps the memory of its largest responses, so there are few.
fn blocking_reads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).clamp(4, 16)
}

/// The state that the tasks of a node share.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    /// The address at which other nodes reach this one.
    pub(crate) address: String,
    pub(crate) started: Instant,
    pub(crate) read_timeout: Duration,
    pub(crate) allow_remote_kill: bool,
    /// The pod of this node, if it runs in a StatefulSet.
    pub(crate) pod: Option<Pod>,
    /// Whether a forwarder counts as a node without a proof. That is so if none can have one, and etcd's clients
    /// have to change users through any node, since they cannot be sent to the leader.
    pub(crate) believes_all_forwarders: bool,
    pub(crate) security: Security,
    /// Opens this node's connections to other nodes.
    pub(crate) dialer: Dialer,
    /// The owner's queue for requests of clients.
    pub(crate) events: mpsc::Sender<Event>,
    /// The owner's queue for messages of other members.
    pub(crate) peers: mpsc::Sender<Event>,
    pub(crate) routes: Arc<Routes>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) load: Arc<Load>,
    pub(crate) tasks: Tasks,
    /// The writes that this node has to forward to the leader, and the connections of etcd's clients. A
    /// stopping node waits for them.
    pub(crate) forwarded: TaskTracker,
    /// Cancelled when the node is asked to stop.
    pub(crate) stopping: CancellationToken,
    /// Whether this node is not a member of its cluster, or not yet.
    outsider: AtomicBool,
    /// Advice for the operator, if the node waits for a cluster of which too few members are left.
    lost: Mutex<Option<String>>,
    /// Whether it is drained.
    drained: AtomicBool,
    /// Whether it is drained, quarantined or no member, for those who wait for that.
    out_of_service: watch::Sender<bool>,
    /// Whether its state is damaged. It is not used until it is repaired.
    quarantined: AtomicBool,
    /// Whether it has lost its data, and is not a voter again yet.
    is_rejoining: AtomicBool,
    /// The number of voters that are a majority; when that many were last reached, in microseconds; and
    /// whether that is long ago.
    majority: AtomicUsize,
    reached: AtomicU64,
    cut_off: AtomicBool,
    state: State,
    access_readiness: AccessReadiness,
    /// Whether it has TLS, logins or etcd's port. A node without any keeps serving as it did before users existed.
    follows_auth_enabled: bool,
    /// The snapshots of the state that clients read.
    pub(crate) snapshots: ClientSnapshots,
    /// The free slots for the connections of clients, on all ports.
    pub(crate) connections: Semaphore,
    /// The free slots for reads on blocking threads.
    pub(crate) blocking_reads: Arc<Semaphore>,
    lanes: Lanes,
    version_waiters: VersionWaiters,
    cluster: OnceLock<ClusterId>,
    configurations: RwLock<Arc<Configurations>>,
    /// The addresses of the other members.
    pub(crate) address_book: Arc<AddressBook>,
    /// The URLs at which nodes serve etcd's API; `None` until ZooKeeper has listed them.
    pub(crate) client_urls: watch::Sender<Option<BTreeMap<NodeId, String>>>,
    /// The same for their consoles.
    pub(crate) console_urls: watch::Sender<Option<BTreeMap<NodeId, String>>>,
    pub(crate) timeline: Timeline,
    leadership: watch::Sender<Leadership>,
    committed: AtomicU64,
    published: RwLock<Published>,
}

/// The last reports of the owner and the election.
#[derive(Clone, Debug)]
struct Published {
    replica: Option<(Status, Timestamp)>,
    age: Age,
    zookeeper: &'static str,
    forming: String,
    degraded: Option<String>,
    /// What this node's disk lacks.
    shortage: Option<Shortage>,
    /// Whether this node leads, and refuses writes because no quorum has space.
    refuses_growth: bool,
    takeover: Option<Takeover>,
    gave_up: Option<(Epoch, String, Instant)>,
    damage: Option<DamageRecord>,
    /// As long as this node leads: the replicas whose states were found to differ, and when that was last
    /// found.
    undecided: Option<(String, Instant)>,
    /// The nodes whose last link showed an older release, with their protocol versions.
    older_peers: BTreeMap<NodeId, u16>,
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
        let published = Published {
            replica: None,
            age: Age::new(Clocks::read()),
            zookeeper: "connecting",
            forming: "the cluster is being formed: the node has just started".to_owned(),
            degraded: None,
            shortage: None,
            refuses_growth: false,
            takeover: None,
            gave_up: None,
            damage: None,
            undecided: None,
            older_peers: BTreeMap::new(),
        };
        Self {
            id: parts.id,
            address: parts.config.advertise.to_string(),
            started: Instant::now(),
            read_timeout: parts.config.read_timeout,
            allow_remote_kill: parts.config.allow_remote_kill,
            pod: parts.config.pod.clone(),
            security: parts.config.common.security.clone(),
            dialer: parts.config.dialer(),
            believes_all_forwarders: parts.config.etcd.is_some()
                && parts.config.common.security.tls() == Mode::Off,
            events: parts.events,
            peers: parts.peers,
            routes: parts.routes,
            metrics: parts.metrics,
            load: Arc::default(),
            tasks: parts.tasks,
            forwarded: TaskTracker::new(),
            stopping: parts.stopping,
            outsider: AtomicBool::new(false),
            lost: Mutex::default(),
            drained: AtomicBool::new(false),
            out_of_service: watch::Sender::new(false),
            // The owner sets it.
            is_rejoining: AtomicBool::new(false),
            majority: AtomicUsize::new(0),
            reached: AtomicU64::new(0),
            cut_off: AtomicBool::new(false),
            quarantined: AtomicBool::new(parts.state.is_marked_damaged()),
            state: parts.state,
            access_readiness: AccessReadiness::default(),
            follows_auth_enabled: parts.config.etcd.is_some()
                || parts.config.common.security.tls() != Mode::Off
                || parts.config.common.security.login() != Mode::Off,
            snapshots: ClientSnapshots::default(),
            connections: Semaphore::new(parts.config.common.max_connections),
            blocking_reads: Arc::new(Semaphore::new(blocking_reads())),
            lanes: Lanes::default(),
            version_waiters: VersionWaiters::default(),
            cluster: OnceLock::new(),
            configurations: RwLock::new(Arc::new(Configurations {
                latest: Configuration::UNKNOWN,
                committed: Configuration::UNKNOWN,
            })),
            address_book: Arc::default(),
            client_urls: watch::Sender::new(None),
            console_urls: watch::Sender::new(None),
            timeline: Timeline::default(),
            leadership: watch::Sender::new(Leadership::Unknown),
            committed: AtomicU64::new(0),
            published: RwLock::new(published),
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
            address_book: Arc::clone(&self.address_book),
            dialer: self.dialer.clone(),
            events: self.peers.clone(),
            tasks: self.tasks.clone(),
        }
    }

    /// The cluster of this node, once it takes part in the protocol.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster.get().copied()
    }

    /// This node begins to take part in the protocol of this cluster.
    pub(crate) fn set_cluster(&self, cluster: ClusterId) {
        // It is only set once.
        let _ = self.cluster.set(cluster);
    }

    /// A version that is known to be committed.
    pub(crate) fn committed(&self) -> Version {
        Version::new(self.committed.load(Ordering::Relaxed))
    }

    /// The owner reports the status of the replica at `now`.
    pub(crate) fn publish(&self, status: Status, now: Timestamp) {
        self.committed.store(status.committed.get(), Ordering::Relaxed);
        self.quarantined.store(status.damaged, Ordering::Relaxed);
        self.access_readiness.publish(&status);
        self.version_waiters.advance(status.applied);
        // A node that lost its data has recovered when it votes again.
        if self.is_rejoining.load(Ordering::Relaxed) && status.membership == Membership::Voter {
            self.is_rejoining.store(false, Ordering::Relaxed);
            self.damage_repaired(None);
        }
        self.outsider.store(role(&status) == NodeRole::Outsider, Ordering::Relaxed);
        self.publish_service();
        self.record_reachable(&status, now);
        let leadership = match (status.role, status.leader.and_then(|leader| self.address_of(leader))) {
            (NodeRole::Leader, _) => Leadership::Leading,
            (NodeRole::Follower, Some(address)) => Leadership::Following { epoch: status.promise, address },
            _ => Leadership::Unknown,
        };
        self.load.set_leads(leadership == Leadership::Leading);
        self.leadership.send_if_modified(|known| {
            let changed = *known != leadership;
            if changed {
                *known = leadership;
            }
            changed
        });
        self.metrics.replica(&status);
        self.change(|published| published.replica = Some((status, now)));
    }

    /// The election reports the state of the ZooKeeper session.
    pub(crate) fn set_zookeeper(&self, session: &'static str) {
        self.metrics.zookeeper(session == CONNECTED);
        self.change(|published| published.zookeeper = session);
    }

    /// Whether there is a ZooKeeper session with a connection.
    pub(crate) fn has_zookeeper(&self) -> bool {
        self.published.read().unwrap_or_else(PoisonError::into_inner).zookeeper == CONNECTED
    }

    /// Records what the node is waiting for before it joins the protocol.
    pub(crate) fn set_forming(&self, what: String) {
        self.change(|published| published.forming = what);
    }

    fn change(&self, change: impl FnOnce(&mut Published)) {
        change(&mut self.published.write().unwrap_or_else(PoisonError::into_inner));
    }

    fn published(&self) -> Published {
        self.published.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The owner reports that the state has every entry that was committed before this time.
    pub(crate) fn confirm_state(&self, at: Instant) {
        self.change(|published| published.age.confirm(at, Clocks::read()));
    }

    /// A bound on the age of what is read from the state after this call.
    pub(crate) fn age(&self) -> Age {
        self.published.read().unwrap_or_else(PoisonError::into_inner).age
    }

    /// The time since the state last held every commit that a leader had reported.
    pub(crate) fn since_caught_up(&self) -> Option<Duration> {
        let published = self.published.read().unwrap_or_else(PoisonError::into_inner);
        let (status, now) = published.replica.as_ref()?;
        Some(now.since(status.fresh?))
    }

    /// Whether this node is not a member of its cluster, or not yet.
    pub(crate) fn is_outsider(&self) -> bool {
        self.outsider.load(Ordering::Relaxed)
    }

    /// Records what to do, if the cluster that this node waits for has too few members left.
    pub(crate) fn set_lost(&self, what: Option<String>) {
        *self.lost.lock().unwrap_or_else(PoisonError::into_inner) = what;
    }

    /// Whether this node is drained: it serves no clients and does not lead.
    pub(crate) fn is_drained(&self) -> bool {
        self.drained.load(Ordering::Relaxed)
    }

    pub(crate) fn set_drained(&self, drained: bool) {
        self.drained.store(drained, Ordering::Relaxed);
        self.publish_service();
    }

    /// Completes when this node is drained, quarantined or no member.
    pub(crate) async fn out_of_service(&self) {
        // The node itself holds the sender.
        let _ = self.out_of_service.subscribe().wait_for(|&is_out| is_out).await;
    }

    fn publish_service(&self) {
        let is_out = self.is_drained() || self.is_quarantined() || self.is_outsider();
        self.out_of_service.send_if_modified(|was_out| std::mem::replace(was_out, is_out) != is_out);
    }
}
