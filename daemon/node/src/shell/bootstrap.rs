//! Bootstraps a cluster. The nodes register in ZooKeeper. When enough have, one of them creates the initial
//! configuration there, exactly once.

use std::time::Duration;

use kvd_data_dir::{DataDir, DataDirError, Membership, decode_membership, encode_membership};
use kvd_election::{Coordinator, HostPort, Members, RegistryError};
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, NodeId};
use thiserror::Error;
use tokio::time::sleep;

use super::{diskless, founding};
use crate::config::{Config, Storage};
use crate::shared::Node;

/// The longest that one operation on ZooKeeper may take before it is repeated.
pub(super) const ZOOKEEPER_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause before a failed operation is repeated.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

/// Why a node cannot join the cluster.
#[derive(Debug, Error)]
pub enum FormError {
    /// The membership cannot be stored.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The data directory belongs to another cluster.
    #[error(
        "the data directory belongs to cluster {ours}, but ZooKeeper holds cluster {theirs} there: choose the right \
         --data-dir, or another root in --zookeeper"
    )]
    OtherCluster {
        /// The cluster of the directory.
        ours: ClusterId,
        /// The cluster in ZooKeeper.
        theirs: ClusterId,
    },
    /// The node waited to join a cluster that is not in this ZooKeeper, and has no data of it.
    #[error(
        "the data directory was made for cluster {0}, of which it holds nothing, and ZooKeeper holds no cluster there: start the node \
         with an empty --data-dir to form a new cluster, or with the root of that one in --zookeeper"
    )]
    NoCluster(ClusterId),
    /// ZooKeeper holds other data under our path.
    #[error("the configuration in ZooKeeper is malformed ({0}): choose another root in --zookeeper")]
    Foreign(String),
}

/// Finds the cluster of this node: the one in its data directory, or else the one that is formed through
/// ZooKeeper. Tries as long as ZooKeeper cannot be reached.
pub(super) async fn form(
    node: &Node,
    config: &Config,
    coordinator: &Coordinator,
    data_dir: &mut DataDir,
) -> Result<Membership, FormError> {
    if let Some(membership) = data_dir.identity().membership.clone() {
        return Ok(membership);
    }
    let found = form_first(node, config, coordinator).await?;
    let membership = founding::initial_membership(node.id, found.cluster, found.configuration);
    data_dir.join(membership.clone())?;
    Ok(membership)
}

/// Checks that ZooKeeper, once it can be reached, holds the same cluster. If it holds none, a member writes
/// its cluster there. A node that is no member does not, because that would keep others from forming a
/// cluster there.
pub(super) async fn check(
    membership: &Membership,
    is_member: bool,
    coordinator: &Coordinator,
) -> Result<(), FormError> {
    let ours = encode_membership(membership);
    let stored = if is_member {
        retry(|| coordinator.create_configuration_once(&ours, ZOOKEEPER_TIMEOUT)).await
    } else {
        match retry(|| coordinator.configuration(ZOOKEEPER_TIMEOUT)).await {
            Some(stored) => stored,
            None => return Err(FormError::NoCluster(membership.cluster)),
        }
    };
    let theirs = decode_membership(&stored).map_err(FormError::Foreign)?.cluster;
    if theirs == membership.cluster {
        Ok(())
    } else {
        Err(FormError::OtherCluster { ours: membership.cluster, theirs })
    }
}

async fn form_first(
    node: &Node,
    config: &Config,
    coordinator: &Coordinator,
) -> Result<Membership, FormError> {
    let size = config.cluster_size;
    node.health
        .set_forming(format!("the cluster is being formed: waiting for ZooKeeper at {}", config.zookeeper));
    let stored = loop {
        let stored = retry(|| coordinator.configuration(ZOOKEEPER_TIMEOUT)).await;
        // Without a disk, each start is a first start. So the node registers, to show that the one before it
        // at this address is gone.
        if stored.is_none() || config.storage == Storage::Memory {
            register(node, config, coordinator).await;
        }
        match stored {
            Some(stored) if config.storage == Storage::Memory => {
                break diskless::find(node, coordinator, stored).await?;
            }
            Some(stored) => break stored,
            None => {}
        }
        let registered = retry(|| coordinator.members(ZOOKEEPER_TIMEOUT)).await;
        node.health.set_forming(format!(
            "the cluster is being formed: {} of {size} nodes have registered",
            registered.len()
        ));
        if registered.len() < size {
            // If the time is up, other nodes are still to come.
            let _ = coordinator.await_members(size, ZOOKEEPER_TIMEOUT).await;
            continue;
        }
        let first = encode_membership(&first_membership(&registered, size));
        break retry(|| coordinator.create_configuration_once(&first, ZOOKEEPER_TIMEOUT)).await;
    };
    decode_membership(&stored).map_err(FormError::Foreign)
}

/// Registers this node in ZooKeeper. Two nodes cannot have one address, so other nodes registered at it were
/// this one before it lost its directory.
async fn register(node: &Node, config: &Config, coordinator: &Coordinator) {
    retry(|| coordinator.register(node.id.get(), &config.advertise, ZOOKEEPER_TIMEOUT)).await;
    let registered = retry(|| coordinator.members(ZOOKEEPER_TIMEOUT)).await;
    let is_predecessor =
        |entry: &(&u64, &HostPort)| *entry.0 != node.id.get() && *entry.1 == config.advertise;
    for (&id, _) in registered.iter().filter(is_predecessor) {
        retry(|| coordinator.deregister(id, ZOOKEEPER_TIMEOUT)).await;
    }
}

/// A new cluster of the first `size` registered nodes, ordered by id.
fn first_membership(registered: &Members, size: usize) -> Membership {
    let member =
        |(&id, address): (&u64, &HostPort)| Member { node: NodeId::new(id), address: address.to_string() };
    let members = registered.iter().take(size).map(member).collect();
    Membership { cluster: ClusterId::new(rand::random()), configuration: Configuration::first(members) }
}

/// Repeats an operation on ZooKeeper until it succeeds. The coordination logs the problem.
pub(super) async fn retry<T, F>(mut operation: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, RegistryError>>,
{
    loop {
        match operation().await {
            Ok(value) => return value,
            Err(error) => {
                tracing::debug!("ZooKeeper: {error}");
                sleep(PAUSE).await;
            }
        }
    }
}
