//! The node's condition and the members, for etcd's Status, MemberList, alarms and health checks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use quorumkv_etcd::store::{Cluster, ClusterMember, Fault, NodeStatus};
use quorumkv_protocol::NodeId;
use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::membership::Member;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::config::EtcdConfig;
use crate::node::{Node, Service};

/// How long a measured size of the state is reported. Measuring visits every file.
const SIZE_LIFETIME: Duration = Duration::from_secs(1);

/// How long a list of members waits for the first listing of their URLs.
const LISTING_TIMEOUT: Duration = Duration::from_secs(1);

/// The cluster, as this node knows it.
#[derive(Debug)]
pub(crate) struct NodeCluster {
    node: Arc<Node>,
    version: String,
    url: String,
    /// The last size of the state, and when it was measured.
    size: Mutex<(u64, Option<Instant>)>,
}

impl NodeCluster {
    pub(crate) fn new(node: Arc<Node>, config: &EtcdConfig) -> Self {
        Self { node, version: config.version.clone(), url: config.advertise.clone(), size: Mutex::default() }
    }
}

impl Cluster for NodeCluster {
    fn version(&self) -> &str {
        &self.version
    }

    fn status(&self) -> NodeStatus {
        let node = &self.node;
        let status = node.status();
        let is_damaged = node.availability.is_quarantined() || node.health.undecided().is_some();
        let faults = [(Fault::DiskFull, node.health.disk_remark().is_some()), (Fault::Damaged, is_damaged)];
        NodeStatus {
            leader: status.leader.map(NodeId::get),
            committed: status.committed,
            is_learner: status.role == NodeRole::Learner,
            is_serving: node.availability.check(Service::Full).is_ok(),
            faults: faults
                .into_iter()
                .filter_map(|(fault, is_present)| is_present.then_some(fault))
                .collect(),
            remarks: status.remarks,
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
            let configurations = self.node.topology.configurations();
            let describe = |member: &Member| ClusterMember {
                id: member.node.get(),
                address: member.address.clone(),
                client_url: urls.remove(&member.node),
                is_learner: configurations.latest.is_learner(member.node),
            };
            configurations.latest.members().map(describe).collect()
        })
    }
}
