//! The cluster as a node knows it: its identity, its leader, and the addresses and releases of its members.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quorumkv_links::AddressBook;
use quorumkv_links::frames::{Reader, Writer};
use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::hello::{Role, VERSIONS};
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, Epoch, NodeId};
use quorumkv_replica::{Status, is_outdated};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};

/// A connection of the mesh, and its protocol version.
pub(crate) type MeshLink = (Reader, Writer, u16);

/// The role of a connection of the mesh (docs/design/peers.md). It needs a node's certificate, but no membership.
pub(crate) const MESH_ROLE: Role = Role::Peer { node: NodeId::new(0) };

/// Why a node refuses that role.
pub(crate) const NO_MESH: &str = "it uses an outside ZooKeeper";

use super::unstarted::is_unstarted;
use crate::url::Url;

/// A node's view of its cluster.
#[derive(Debug)]
pub(crate) struct Topology {
    cluster: OnceLock<ClusterId>,
    configurations: RwLock<Arc<Configurations>>,
    majority: AtomicUsize,
    awaits_move: AtomicBool,
    leadership: watch::Sender<Leadership>,
    dialing_leader: Mutex<Option<Duration>>,
    /// The nodes whose last link showed an older release, with their protocol versions (docs/design/upgrades.md).
    older_peers: RwLock<BTreeMap<NodeId, u16>>,
    /// The addresses of the other members.
    pub(crate) address_book: Arc<AddressBook>,
    /// The URLs at which nodes serve etcd's API; `None` until ZooKeeper has listed them.
    pub(crate) client_urls: watch::Sender<Option<BTreeMap<NodeId, String>>>,
    /// The URLs of the nodes' consoles; `None` until ZooKeeper has listed them.
    pub(crate) console_urls: watch::Sender<Option<BTreeMap<NodeId, String>>>,
    /// What members with their own keepers say of themselves, including those that are down.
    pub(crate) profiles: watch::Sender<BTreeMap<NodeId, MemberProfile>>,
    /// The addresses with which those members have started.
    pub(crate) advertised: watch::Sender<BTreeMap<NodeId, String>>,
    /// The peer URLs of the started members, under etcd's command line.
    pub(crate) peer_urls: watch::Sender<BTreeMap<NodeId, Vec<Url>>>,
    /// Takes changes of those URLs, under etcd's command line.
    pub(crate) url_updates: OnceLock<mpsc::Sender<UrlUpdate>>,
    /// Takes the connections in the [`MESH_ROLE`], if this node has its own keeper.
    pub(crate) mesh: OnceLock<mpsc::Sender<MeshLink>>,
}

/// New peer URLs of a member.
#[derive(Debug)]
pub(crate) struct UrlUpdate {
    pub(crate) node: NodeId,
    /// The first of these with the member's address counts.
    pub(crate) lists: Vec<Vec<String>>,
    /// Completes when the connected members have them.
    pub(crate) done: oneshot::Sender<()>,
}

/// How a member appears in etcd's list of members.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberProfile {
    pub(crate) name: Option<String>,
    pub(crate) peer_urls: Vec<String>,
    pub(crate) client_urls: Vec<String>,
}

/// The current leader, as this node knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Leadership {
    /// This node knows no leader.
    Unknown,
    /// This node.
    Leading,
    /// Another node.
    Following {
        /// The epoch of the leader. A node that leads again with a new epoch counts as another leader.
        epoch: Epoch,
        /// The address of the leader.
        address: String,
    },
}

impl Leadership {
    /// The address of the leader, if it is another node.
    pub(crate) fn address(&self) -> Option<&str> {
        match self {
            Self::Following { address, .. } => Some(address),
            Self::Unknown | Self::Leading => None,
        }
    }
}

/// The latest configurations in this node's log.
#[derive(Debug)]
pub(crate) struct Configurations {
    /// The newest one, which is in effect.
    pub(crate) latest: Configuration,
    /// The newest one that is known to be committed. Some of its members may be about to go.
    pub(crate) committed: Configuration,
}

impl Configurations {
    /// The member with this identity.
    pub(crate) fn member(&self, node: NodeId) -> Option<&Member> {
        self.latest.member(node).or_else(|| self.committed.member(node))
    }

    /// Whether the node's membership is committed, so that no later leader can revert it.
    pub(crate) fn is_settled(&self, node: NodeId) -> bool {
        self.committed.member(node).is_some()
    }
}

impl Topology {
    pub(super) fn new() -> Self {
        let unknown = Configurations { latest: Configuration::UNKNOWN, committed: Configuration::UNKNOWN };
        Self {
            cluster: OnceLock::new(),
            configurations: RwLock::new(Arc::new(unknown)),
            majority: AtomicUsize::new(0),
            awaits_move: AtomicBool::new(false),
            leadership: watch::Sender::new(Leadership::Unknown),
            dialing_leader: Mutex::default(),
            older_peers: RwLock::default(),
            address_book: Arc::default(),
            client_urls: watch::Sender::new(None),
            console_urls: watch::Sender::new(None),
            profiles: watch::Sender::default(),
            advertised: watch::Sender::default(),
            peer_urls: watch::Sender::default(),
            url_updates: OnceLock::new(),
            mesh: OnceLock::new(),
        }
    }

    /// The cluster of this node, once it takes part in the protocol.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster.get().copied()
    }

    pub(super) fn set_cluster(&self, cluster: ClusterId) {
        // A node joins only once.
        let _ = self.cluster.set(cluster);
    }

    /// The configurations of this node's log.
    pub(crate) fn configurations(&self) -> Arc<Configurations> {
        Arc::clone(&self.configurations.read())
    }

    /// Whether an operator has given this node another address while it runs, at which it is to be restarted.
    pub(crate) fn awaits_move(&self) -> bool {
        self.awaits_move.load(Ordering::Relaxed)
    }

    /// Compares this node's address with that in the `next` configuration.
    pub(super) fn note_own_address(&self, node: NodeId, own: &str, next: &Configuration) {
        let is_here = |known: &Configuration| known.member(node).map(|member| member.address == own);
        let was_here = self.awaits_move() || is_here(&self.configurations().committed) == Some(true);
        self.awaits_move.store(was_here && is_here(next) == Some(false), Ordering::Relaxed);
    }

    pub(super) fn set_configurations(
        &self,
        configurations: Configurations,
        is_connected: impl Fn(NodeId) -> bool,
    ) {
        let Configurations { committed, latest } = &configurations;
        let started =
            committed.members().chain(latest.members()).filter(|member| !is_unstarted(&member.address));
        self.address_book.configure_keeping(started, is_connected);
        let voters = configurations.latest.voters.len();
        // A node that knows no members yet does not miss them.
        self.majority.store(voters / 2 + usize::from(voters > 0), Ordering::Relaxed);
        *self.configurations.write() = Arc::new(configurations);
    }

    /// The address of a member.
    pub(crate) fn address_of(&self, node: NodeId) -> Option<String> {
        self.address_book.address_of(node)
    }

    /// The address by which the election knows a member. After an update, that is the old one until its
    /// restart.
    pub(crate) fn candidate_address(&self, node: NodeId) -> Option<String> {
        self.advertised.borrow().get(&node).cloned().or_else(|| self.address_of(node))
    }

    /// The number of voters that are a quorum.
    pub(super) fn majority(&self) -> usize {
        self.majority.load(Ordering::Relaxed)
    }

    /// Whether no other node is needed for a quorum.
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.majority() == 1
    }

    pub(crate) fn leadership(&self) -> Leadership {
        self.leadership.borrow().clone()
    }

    pub(crate) fn has_leader(&self) -> bool {
        *self.leadership.borrow() != Leadership::Unknown
    }

    /// Set while the forwarder is trying to connect to the leader: for how long its last connection was silent.
    pub(crate) fn dialing_leader(&self) -> Option<Duration> {
        *self.dialing_leader.lock()
    }

    pub(crate) fn set_dialing_leader(&self, silence: Option<Duration>) {
        *self.dialing_leader.lock() = silence;
    }

    pub(crate) fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// Follows the replica's status.
    pub(super) fn publish(&self, status: &Status) {
        let leadership = match (status.role, status.leader.and_then(|leader| self.address_of(leader))) {
            (NodeRole::Leader, _) => Leadership::Leading,
            (NodeRole::Follower, Some(address)) => Leadership::Following { epoch: status.promise, address },
            _ => Leadership::Unknown,
        };
        self.leadership.send_if_modified(|known| {
            let changed = *known != leadership;
            if changed {
                *known = leadership;
            }
            changed
        });
    }

    /// The link to a member has negotiated this protocol version.
    pub(crate) fn set_peer_protocol(&self, node: NodeId, protocol: u16) {
        let mut older_peers = self.older_peers.write();
        if protocol >= VERSIONS.highest {
            older_peers.remove(&node);
        } else if older_peers.insert(node, protocol).is_none() {
            let member = self.address_of(node).unwrap_or_else(|| node.to_string());
            tracing::info!(
                member,
                protocol,
                "member is not upgraded, so the cluster stays at its protocol version"
            );
        }
    }

    /// Whether the last link to a node had a protocol version below this one.
    pub(crate) fn speaks_below(&self, node: NodeId, protocol: u16) -> bool {
        is_outdated(self.older_peers.read().get(&node).copied(), protocol)
    }

    /// Whether any member [speaks below](Self::speaks_below) this version.
    pub(crate) fn has_member_below(&self, protocol: u16) -> bool {
        let older_peers = self.older_peers.read();
        older_peers.iter().any(|(&node, &spoken)| {
            is_outdated(Some(spoken), protocol) && self.configurations().latest.member(node).is_some()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_membership_that_can_still_be_undone_is_not_settled() {
        let node = NodeId::new(7);
        let with = Configuration::first(vec![Member { node, address: "n7:1".to_owned() }]);
        let proposed = Configurations { latest: with.clone(), committed: Configuration::UNKNOWN };
        assert!(proposed.member(node).is_some() && !proposed.is_settled(node));
        assert!(Configurations { latest: with.clone(), committed: with }.is_settled(node));
    }
}
