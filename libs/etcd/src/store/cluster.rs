//! The interface to a node's condition and the members of its cluster.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use quorumkv_protocol::LogIndex;

use super::Pending;
use quorumkv_protocol::access::Actor;

use crate::status::Status;

/// The cluster, as one node knows it. Only changes need a leader.
pub trait Cluster: Send + Sync {
    /// The version of etcd that the node reports, such as `3.7.0`.
    fn version(&self) -> &str;

    /// The settings that follow from etcd's flags.
    fn settings(&self) -> EtcdSettings {
        EtcdSettings::DEFAULT
    }

    /// The node's condition now.
    fn status(&self) -> NodeStatus;

    /// The size of the node's state on disk, in bytes.
    fn state_bytes(&self) -> BoxFuture<'_, u64>;

    /// The members in the node's newest configuration, including those that are down.
    fn members(&self) -> BoxFuture<'_, Vec<ClusterMember>>;

    /// Whether the node is a learner to which etcd's rules apply. It is asked for each call.
    fn awaits_promotion(&self) -> bool;

    /// Commits a change exactly once, and returns the id of its member. The leader judges the actor.
    fn change(&self, change: MemberChange, actor: Actor, deadline: Instant) -> Pending<'_, u64>;

    /// Has another voter take over from this node, and waits until it leads.
    fn move_leader(&self, target: u64, deadline: Instant) -> Pending<'_, ()>;

    /// Begins to export the node's state. It waits while too many other exports run.
    fn snapshot(&self) -> Pending<'_, Snapshot>;

    /// The node's metrics under etcd's names, in Prometheus' text format.
    fn metrics<'a>(&'a self, traffic: &'a PortTraffic) -> BoxFuture<'a, String>;
}

/// The settings of a node that only etcd's command line changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EtcdSettings {
    /// The shortest TTL that a lease is granted, in seconds.
    pub min_lease_ttl: i64,
    /// `--quota-backend-bytes`. It bounds the history, and refuses no write.
    pub quota_bytes: i64,
    /// Whether only members with lasting connections count for the quorum after a removal.
    pub is_strict: bool,
}

impl EtcdSettings {
    /// The settings of a node without etcd's command line. The TTL is that of etcd's default election timeout.
    pub const DEFAULT: Self = Self { min_lease_ttl: 2, quota_bytes: i64::MAX, is_strict: false };
}

/// A change of the members. Its URLs are not checked yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberChange {
    /// Adds a member with these peer URLs, which votes when it has caught up.
    AddVoter(Vec<String>),
    /// Adds a member with these peer URLs, which votes when it is promoted.
    AddLearner(Vec<String>),
    /// Gives a learner a vote.
    Promote(u64),
    /// Gives a member other peer URLs.
    Update(u64, Vec<String>),
    /// Removes a member.
    Remove(u64),
}

/// A node's state as a database of etcd. Dropping it cancels the export.
pub struct Snapshot {
    /// The size of the database.
    pub bytes: u64,
    /// The parts of the database, and then its SHA-256.
    pub parts: BoxStream<'static, Result<Bytes, Status>>,
}

/// The counters that only the server can keep.
#[derive(Debug, Default)]
pub struct PortTraffic {
    /// The bytes that clients have sent over HTTP/2.
    pub received: AtomicU64,
    /// The bytes that were sent to them.
    pub sent: AtomicU64,
    /// The requests for `/health` that passed.
    pub healthy: AtomicU64,
    /// Those that failed.
    pub unhealthy: AtomicU64,
    /// How many streams and blocking calls have begun, by gRPC path.
    pub started: BTreeMap<&'static str, AtomicU64>,
    /// The calls that have begun, by the version of their client.
    pub requests: super::ClientRequests,
}

/// The condition of a node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeStatus {
    /// The id of the leader, if the node hears one.
    pub leader: Option<u64>,
    /// The highest index that is known to be committed.
    pub committed: LogIndex,
    /// Whether the node receives the log, but does not vote.
    pub is_learner: bool,
    /// Whether the node serves reads and writes, and votes if it is meant to. A change of the leader does not affect
    /// this.
    pub is_reliable: bool,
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
    /// Its name; empty if it was never started.
    pub name: String,
    /// The URLs of its port for other members.
    pub peer_urls: Vec<String>,
    /// The URLs at which it serves etcd's API.
    pub client_urls: Vec<String>,
    /// Whether the member receives the log, but does not vote.
    pub is_learner: bool,
}
