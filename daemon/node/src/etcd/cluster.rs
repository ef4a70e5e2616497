//! The node's condition and the members, for etcd's Cluster and Maintenance services, health checks and metrics.

mod changes;
mod exposition;
mod metrics;
mod snapshot;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime};

use futures::future::BoxFuture;
use quorumkv_etcd::store::{
    Cluster, ClusterMember, EtcdSettings, Fault, MemberChange, NodeStatus, Pending, PortTraffic, Snapshot,
};
use quorumkv_protocol::NodeId;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::membership::{Configuration, Member, Replacement};
use quorumkv_secure::Mode;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;

use super::quorum::OUTAGE_TIMEOUT;
use super::store::NodeStore;
use crate::config::EtcdConfig;
use crate::shared::Node;
use crate::shared::unstarted::{Intent, NOBODY, PeerUrls};

/// How long a measured size of the state is reported. Measuring visits every file.
const SIZE_LIFETIME: Duration = Duration::from_secs(1);

/// How long a list of members waits for the first listing of their URLs.
const LISTING_TIMEOUT: Duration = Duration::from_secs(1);

/// The cluster, as this node knows it.
pub(crate) struct NodeCluster {
    node: Arc<Node>,
    store: Arc<NodeStore>,
    version: String,
    url: String,
    started: SystemTime,
    /// The most members that may await their promotion.
    max_learners: usize,
    settings: EtcdSettings,
    /// False once this node is known not to await its promotion. A voter never becomes a learner again.
    may_be_learner: AtomicBool,
    /// The free slots for snapshots. Further ones wait.
    exports: Arc<Semaphore>,
    /// The last size of the state, and when it was measured.
    size: Mutex<(u64, Option<Instant>)>,
}

impl NodeCluster {
    pub(super) fn new(node: Arc<Node>, config: &EtcdConfig, store: Arc<NodeStore>) -> Self {
        Self {
            version: config.version.clone(),
            url: config.advertise.clone(),
            started: SystemTime::now(),
            max_learners: config.max_learners,
            settings: config.settings,
            may_be_learner: AtomicBool::new(true),
            exports: Arc::new(Semaphore::new(snapshot::MAX_EXPORTS)),
            size: Mutex::default(),
            node,
            store,
        }
    }

    /// Whether etcd's rules for learners apply to a member. With etcd's command line, it may have come from etcd's
    /// data, with an id that has no intent.
    fn is_etcd_learner(&self, configuration: &Configuration, node: NodeId) -> bool {
        (self.node.settings.runs_as_etcd || Intent::of(node) == Some(Intent::Learner))
            && is_listed_as_learner(configuration, node)
            && configuration.replacements.iter().all(|replacement| replacement.new != node)
    }

    /// Describes a member by its profile, or else by its address and the URL that it has `registered`.
    fn describe(&self, member: &Member, is_learner: bool, registered: Option<String>) -> ClusterMember {
        let (id, address) = (member.node.get(), &member.address);
        if let Some(urls) = PeerUrls::parse(address) {
            return ClusterMember {
                id,
                name: String::new(),
                peer_urls: urls.urls(),
                client_urls: Vec::new(),
                is_learner,
            };
        }
        let profile = self.node.topology.profiles.borrow().get(&member.node).cloned().unwrap_or_default();
        let (mut peer_urls, mut client_urls) = (profile.peer_urls, profile.client_urls);
        if let Some(listed) = self.node.topology.peer_urls.borrow().get(&member.node) {
            peer_urls = crate::url::texts(listed);
            peer_urls.sort();
        }
        // Without etcd's command line, the profile has the old URLs until an updated member is restarted.
        if !peer_urls.iter().filter_map(|url| PeerUrls::parse(url)).any(|url| url.contains(address)) {
            // Peers do not speak HTTP, but etcd's tools parse no other scheme.
            let scheme = if self.node.security.tls() == Mode::Require { "https" } else { "http" };
            peer_urls = vec![format!("{scheme}://{address}")];
        }
        if client_urls.is_empty() {
            client_urls.extend(registered);
        }
        // Clients take a member without a name for one that was never started.
        let name = profile.name.unwrap_or_else(|| address.clone());
        ClusterMember { id, name, peer_urls, client_urls, is_learner }
    }
}

/// A member that was added as a voter appears as one, also while it catches up.
fn is_listed_as_learner(configuration: &Configuration, node: NodeId) -> bool {
    configuration.is_learner(node)
        && Intent::of(node) != Some(Intent::Voter)
        && !configuration.replacements.contains(&Replacement { old: NOBODY, new: node })
}

/// Adds to a node's remarks that the cluster tolerates fewer failures than its list of members suggests.
fn with_missing_votes(remarks: String, configuration: &Configuration) -> String {
    let voters = configuration.voters.len();
    let listed =
        configuration.members().filter(|member| !is_listed_as_learner(configuration, member.node)).count();
    if listed == voters {
        return remarks;
    }
    let separator = if remarks.is_empty() { "" } else { "; " };
    format!(
        "{remarks}{separator}the quorum counts {voters} of {listed} voters, until the others have started and caught up"
    )
}

/// Bounds the wait for other nodes, whatever the client's deadline is.
fn bounded(deadline: Instant) -> Instant {
    deadline.min(Instant::now() + OUTAGE_TIMEOUT)
}

impl Cluster for NodeCluster {
    fn version(&self) -> &str {
        &self.version
    }

    fn settings(&self) -> EtcdSettings {
        self.settings
    }

    fn status(&self) -> NodeStatus {
        let node = &self.node;
        let status = node.status();
        let is_damaged = node.availability.is_quarantined() || node.health.undecided().is_some();
        let faults = [(Fault::DiskFull, node.health.disk_remark().is_some()), (Fault::Damaged, is_damaged)];
        NodeStatus {
            leader: status.leader.map(NodeId::get),
            committed: node.log_indexes().1,
            is_learner: is_listed_as_learner(&node.topology.configurations().latest, node.id),
            is_reliable: node.is_reliable(),
            faults: faults
                .into_iter()
                .filter_map(|(fault, is_present)| is_present.then_some(fault))
                .collect(),
            remarks: with_missing_votes(status.remarks, &node.topology.configurations().latest),
        }
    }

    fn state_bytes(&self) -> BoxFuture<'_, u64> {
        Box::pin(async {
            let mut size = self.size.lock().await;
            let (bytes, measured) = &mut *size;
            if measured.is_none_or(|at| at.elapsed() >= SIZE_LIFETIME) {
                *measured = Some(Instant::now());
                let state = self.node.state().clone();
                // A database may be removed while its files are counted. The last size then stands.
                if let Ok(Ok(now)) = tokio::task::spawn_blocking(move || state.disk_bytes()).await {
                    *bytes = now;
                }
            }
            *bytes
        })
    }

    fn members(&self) -> BoxFuture<'_, Vec<ClusterMember>> {
        Box::pin(async {
            let mut listing = self.node.topology.client_urls.subscribe();
            // Without ZooKeeper, a node that has just started knows only its own URL.
            let _ = timeout(LISTING_TIMEOUT, listing.wait_for(Option::is_some)).await;
            let mut urls = listing.borrow().clone().unwrap_or_default();
            urls.insert(self.node.id, self.url.clone());
            let latest = &self.node.topology.configurations().latest;
            let describe = |member: &Member| {
                self.describe(member, is_listed_as_learner(latest, member.node), urls.remove(&member.node))
            };
            latest.members().map(describe).collect()
        })
    }

    fn awaits_promotion(&self) -> bool {
        if !self.may_be_learner.load(Relaxed) {
            return false;
        }
        let configurations = self.node.topology.configurations();
        if configurations.committed.is_voter(self.node.id) {
            self.may_be_learner.store(false, Relaxed);
        }
        self.is_etcd_learner(&configurations.latest, self.node.id)
    }

    fn change(&self, change: MemberChange, actor: Actor, deadline: Instant) -> Pending<'_, u64> {
        Box::pin(self.change_members(change, actor, bounded(deadline)))
    }

    fn move_leader(&self, target: u64, deadline: Instant) -> Pending<'_, ()> {
        Box::pin(self.transfer_leadership(NodeId::new(target), bounded(deadline)))
    }

    fn snapshot(&self) -> Pending<'_, Snapshot> {
        Box::pin(self.export())
    }

    fn metrics<'a>(&'a self, traffic: &'a PortTraffic) -> BoxFuture<'a, String> {
        Box::pin(async { self.metrics_page(self.state_bytes().await, traffic) })
    }
}
