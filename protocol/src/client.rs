//! The parts of the [requests](crate::Request) of clients, and of the [responses](crate::Response) of nodes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::budget::bounded;
use crate::error::ErrorCode;
use crate::ids::{ClusterId, EntryId, Epoch, LogIndex, NodeId, Version, WriteId};
use crate::membership::Member;

pub use crate::outcome::WriteOutcome;
pub use crate::write::{Write, WriteRequest};

/// Maximum number of items in one page of a scan.
pub const MAX_SCAN_ITEMS: usize = 10_000;

/// Maximum number of members named in a read's evidence or in a status.
const MAX_WITNESSES: usize = 1024;

/// The nodes that a request involves, besides the contacted one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// No other node.
    Nobody,
    /// The leader.
    Leader,
    /// A majority of the members.
    Majority,
}

/// The read consistency level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Consistency {
    /// Linearizable: a random read quorum agrees.
    #[default]
    Quorum,
    /// The applied state of the contacted node: fast, but possibly stale.
    Local,
}

/// A finished write.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Written {
    /// The outcome of the write.
    pub outcome: WriteOutcome,
    /// The version of the key if it was set, and the cluster's version after the write in any case.
    pub version: Version,
    /// The address of the leader, for the client's next write. `None` if the contacted node is the leader.
    pub leader: Option<String>,
}

/// The state of a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Got {
    /// The value with its version; `None` if the key is absent.
    pub value: Option<Versioned>,
    /// For a local read: milliseconds since this node was last known to be caught up. `None` if it has not
    /// been since it started. A quorum read is never stale.
    pub age_ms: Option<u64>,
    /// The responses of the sampled nodes, if requested.
    pub evidence: Option<Evidence>,
}

/// A value and the version of the entry that wrote it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Versioned {
    /// The version.
    pub version: Version,
    /// The value.
    pub value: Bytes,
}

/// One page of a scan.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Scanned {
    /// Keys in order, with their values.
    #[serde(deserialize_with = "bounded::<_, _, MAX_SCAN_ITEMS>")]
    pub items: Vec<Item>,
    /// Whether there are more after the last.
    pub more: bool,
    /// The version of the snapshot that this page shows.
    pub at: Version,
}

/// One page of a snapshot that the node keeps.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotPage {
    /// Identifies the snapshot in the request for the next page.
    pub snapshot: u64,
    /// The page.
    pub page: Scanned,
}

/// One page of a scan without values.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyPage {
    /// Keys in order.
    #[serde(deserialize_with = "bounded::<_, _, MAX_SCAN_ITEMS>")]
    pub items: Vec<KeyItem>,
    /// Whether there are more after the last.
    pub more: bool,
    /// The version of the snapshot that this page shows.
    pub at: Version,
}

/// A key without its value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyItem {
    /// The key.
    pub key: Bytes,
    /// The version of the entry that wrote it.
    pub version: Version,
}

/// One step of a count.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CountStep {
    /// The number of keys in this step alone.
    pub keys: u64,
    /// Where the next step begins; `None` if no keys remain.
    pub next: Option<CountCursor>,
    /// The version of the snapshot.
    pub at: Version,
}

/// The position of an unfinished count. Only the node that returned it can continue from it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CountCursor {
    /// The snapshot that the node keeps.
    pub snapshot: u64,
    /// The last key that was counted.
    pub after: Bytes,
}

/// A key with its value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Item {
    /// The key.
    pub key: Bytes,
    /// Its value and version.
    pub value: Versioned,
}

/// How a quorum read reached its result.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Evidence {
    /// The last response of each member that was sampled.
    #[serde(deserialize_with = "bounded::<_, _, MAX_WITNESSES>")]
    pub witnesses: Vec<Witness>,
    /// The number of responses required.
    pub quorum: u32,
    /// How many times members were sampled.
    pub rounds: u32,
    /// How many of the rounds ended in a conflict.
    pub conflicts: u32,
    /// From the request's arrival to its response, in microseconds.
    pub elapsed_us: u64,
    /// The rule by which the read was decided; `None` if the read gave up.
    pub rule: Option<Rule>,
}

/// The rule by which a quorum read was decided (docs/design/reads.md).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Rule {
    /// A member of the deciding epoch knew the entry to be committed.
    KnownCommitted,
    /// All members sampled had accepted it in the deciding epoch.
    Chosen,
}

/// The response of one member in a sample.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Witness {
    /// The member.
    pub node: NodeId,
    /// The round in which it responded, from 1.
    pub round: u32,
    /// The last durable entry of its log.
    pub last: EntryId,
    /// The highest epoch that it has promised.
    pub promise: Epoch,
    /// The last index that it knew to be committed.
    pub committed: LogIndex,
    /// The last change of the key, if it is known.
    pub touched: Option<WriteId>,
    /// Whether it decided the result.
    pub decided: bool,
}

/// Why a request failed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Failure {
    /// The machine-readable reason.
    pub code: ErrorCode,
    /// The human-readable reason, with advice.
    pub message: String,
    /// The address of the leader, if this node knows it and the request should be retried there.
    pub leader: Option<String>,
    /// The responses that a read had gathered when it gave up.
    pub evidence: Option<Evidence>,
}

/// The role of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum NodeRole {
    /// The cluster has no configuration yet.
    Forming,
    /// It follows, or waits for a leader to follow.
    Follower,
    /// It collects promises for its epoch, or adopts the best log.
    Contender,
    /// It leads an epoch whose opening entry is committed.
    Leader,
    /// It replicates the log and does not vote.
    Learner,
    /// It does not belong to the cluster: it was not added yet, or was removed.
    Outsider,
}

impl NodeRole {
    /// The role's name in tables and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Forming => "forming",
            Self::Follower => "follower",
            Self::Contender => "contender",
            Self::Leader => "leader",
            Self::Learner => "learner",
            Self::Outsider => "outsider",
        }
    }
}

/// The status that a node reports.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Its identity.
    pub node: NodeId,
    /// Where members and forwarders reach it.
    pub address: String,
    /// The cluster that it belongs to.
    pub cluster: Option<ClusterId>,
    /// Its role.
    pub role: NodeRole,
    /// The epoch that it follows or leads: its promise.
    pub epoch: Epoch,
    /// The leader that it follows.
    pub leader: Option<NodeId>,
    /// Where that leader is reached.
    pub leader_address: Option<String>,
    /// The version after the last entry that it has accepted.
    pub last: Version,
    /// The last version that it knows to be committed.
    pub committed: Version,
    /// The last version that its state has applied.
    pub applied: Version,
    /// Its lag in entries behind the last known end of the leader's log.
    pub lag: u64,
    /// The 99th percentile of recent log syncs, in microseconds.
    pub sync_p99_us: u64,
    /// State of its ZooKeeper session, for display: `connected`, `disconnected`, `lost`, `connecting`.
    pub zookeeper: String,
    /// Whether it serves quorum reads and can reach a leader: what `/health/ready` reports.
    pub ready: bool,
    /// Human-readable reasons why it is not ready or not healthy; empty if there are none.
    pub remarks: String,
    /// Version of the daemon.
    pub software: String,
    /// Uptime in seconds.
    pub uptime_s: u64,
    /// The members of its configuration: voters, then learners.
    #[serde(deserialize_with = "bounded::<_, _, MAX_WITNESSES>")]
    pub members: Vec<Member>,
    /// How this node last became leader, if it has since it started.
    pub takeover: Option<Takeover>,
    /// Why this node last stepped down on its own, if it has since it started.
    pub gave_up: Option<GaveUp>,
    /// The last damage that this node found in its data on disk, if any since it started.
    pub damage: Option<DamageFound>,
}

/// Damage that a node found in its data on disk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DamageFound {
    /// Which part.
    pub part: DamagedPart,
    /// A description of the damage, for display.
    pub what: String,
    /// How long ago that was, in seconds.
    pub ago_s: u64,
    /// How long ago it was repaired, in seconds, if it was.
    pub repaired_s: Option<u64>,
}

/// A part of a node's data that can be damaged. Variants are stable: their order is the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DamagedPart {
    /// The applied state. It is replaced with another node's.
    State,
    /// The log. The entries in the damaged part are no longer needed once the state holds them durably.
    Log,
}

impl DamagedPart {
    /// Its name in JSON and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Log => "log",
        }
    }
}

/// A leader stepped down because another node would serve better.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GaveUp {
    /// The epoch that it led.
    pub epoch: Epoch,
    /// The human-readable reason.
    pub why: String,
    /// How long ago that was, in seconds.
    pub ago_s: u64,
}

/// How a node became leader: the time of each step, in microseconds since it detected that there was no
/// leader.
///
/// It detects that when its connection to the leader breaks, when a majority cannot reach the leader, or when
/// its znode is the lowest, whichever is first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Takeover {
    /// The epoch that it leads.
    pub epoch: Epoch,
    /// Its znode was the lowest.
    pub elected_us: u64,
    /// A quorum had promised to follow it in an epoch from ZooKeeper.
    pub promised_us: u64,
    /// It had caught up with every entry that may have been committed.
    pub caught_up_us: u64,
    /// The first entry of its epoch was committed: it serves.
    pub established_us: u64,
}

/// The members of the cluster, as seen by the leader.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Members {
    /// The cluster.
    pub cluster: ClusterId,
    /// The leader that reports this.
    pub leader: NodeId,
    /// The epoch that it leads.
    pub epoch: Epoch,
    /// The effective configuration.
    pub configuration: EntryId,
    /// Whether it is committed. Until then, no other change is made.
    pub committed: bool,
    /// The version after the last entry of the leader's log.
    pub last: Version,
    /// Voters, then learners.
    #[serde(deserialize_with = "bounded::<_, _, MAX_WITNESSES>")]
    pub members: Vec<MemberStatus>,
}

/// The leader's view of a member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Its identity and address.
    pub member: Member,
    /// Whether its votes count.
    pub votes: bool,
    /// The member that it replaces once it has caught up.
    pub replaces: Option<NodeId>,
    /// Whether it responds to the leader.
    pub live: bool,
    /// Whether it has caught up enough to vote.
    pub caught_up: bool,
    /// Entries of the leader's log that it is not known to hold.
    pub behind: u64,
    /// The progress of its snapshot; `None` if it receives none from the leader.
    pub snapshot: Option<SnapshotProgress>,
}

/// The progress of a snapshot transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotProgress {
    /// Bytes sent.
    pub sent: u64,
    /// Approximate total bytes.
    pub total: u64,
}

/// Decodes a sequence of at most [`MAX_SCAN_ITEMS`] elements.
#[derive(Deserialize)]
#[serde(bound = "T: Deserialize<'de>")]
pub(crate) struct PageItems<T>(
    #[serde(deserialize_with = "bounded::<_, _, MAX_SCAN_ITEMS>")] pub(crate) Vec<T>,
);
