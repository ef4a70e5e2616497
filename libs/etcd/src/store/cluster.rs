//! The interface to a node's condition and the members of its cluster.

use futures::future::BoxFuture;
use quorumkv_protocol::Version;

/// The cluster, as one node knows it. No method needs a leader.
pub trait Cluster: Send + Sync {
    /// The version of etcd that the node reports, such as `3.6.0`.
    fn version(&self) -> &str;

    /// The node's condition now.
    fn status(&self) -> NodeStatus;

    /// The size of the node's state on disk, in bytes.
    fn state_bytes(&self) -> BoxFuture<'_, u64>;

    /// The members in the node's newest configuration, including those that are down.
    fn members(&self) -> BoxFuture<'_, Vec<ClusterMember>>;
}

/// The condition of a node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeStatus {
    /// The id of the leader, if the node hears one.
    pub leader: Option<u64>,
    /// The highest version that is known to be committed.
    pub committed: Version,
    /// Whether the node receives the log, but does not vote.
    pub is_learner: bool,
    /// Whether clients should use the node. A change of the leader does not affect this.
    pub is_serving: bool,
    /// The node's faults that etcd has an alarm for.
    pub faults: Vec<Fault>,
    /// Why the node is unready or degraded. Empty if it is healthy.
    pub remarks: String,
}

/// A condition that etcd reports as an alarm. It ends when its cause does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The node refuses writes, because a disk is nearly full.
    DiskFull,
    /// The node's state is damaged, or it leads members whose states differ.
    Damaged,
}

/// A member of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterMember {
    /// The member's id, as in [`Position::member`](super::Position::member).
    pub id: u64,
    /// The `host:port` of its native protocol.
    pub address: String,
    /// The URL at which it serves etcd's API, if it does.
    pub client_url: Option<String>,
    /// Whether the member receives the log, but does not vote.
    pub is_learner: bool,
}
