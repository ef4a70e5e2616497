//! The inputs and outputs of the core.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use quorumkv_protocol::Epoch;
use quorumkv_protocol::entry::Entry;
use quorumkv_replica::PeerProgress;

use crate::core::authorizer::Principal;
use crate::core::log::{Broker, Change, PartitionId};
use crate::wire::admin::DescribeLogDirsTopic;
use crate::wire::records::{FetchResponse, ListOffsetsResponse};
use crate::wire::{Request, Response};

/// Identifies a request between the core and the server. Each gets exactly one answer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// The time of both clocks, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Now {
    /// Monotonic time since an arbitrary origin.
    pub monotonic_ms: u64,
    /// Unix time.
    pub wall_ms: i64,
}

/// The settings of a broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// This broker.
    pub me: Broker,
    /// The name of the cluster.
    pub cluster: String,
    /// Whether topics are created on first use.
    pub auto_create: bool,
    /// The default partition count.
    pub partitions: i32,
    /// The initial rebalance delay of a new group, in milliseconds.
    pub group_delay_ms: u64,
    /// How long a group without members keeps its offsets, in milliseconds.
    pub offsets_retention_ms: u64,
    /// Minimum session timeout of a group member, in milliseconds.
    pub min_session_ms: u64,
    /// What the core knows of TLS and logins.
    pub security: SecuritySettings,
}

/// The settings of a broker that concern TLS and logins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecuritySettings {
    /// The names of `--admins`, which get no password in the log.
    pub admins: Vec<String>,
    /// Kafka's name of the least secure protocol that the client port accepts.
    pub protocol: &'static str,
}

impl Default for SecuritySettings {
    fn default() -> Self {
        Self { admins: Vec::new(), protocol: "PLAINTEXT" }
    }
}

/// A client's request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientRequest {
    /// Identifies the answer.
    pub id: RequestId,
    /// The API version.
    pub version: i16,
    /// The client id.
    pub client: Arc<str>,
    /// The client's address.
    pub host: IpAddr,
    /// The sender.
    pub principal: Principal,
    /// Fresh random bits, for ids that the request creates.
    pub entropy: u128,
    /// The request.
    pub request: Request,
}

/// An event to handle.
#[derive(Clone, Debug)]
pub enum Input {
    /// A client request.
    Request(Box<ClientRequest>),
    /// A fetch that found fewer than its `min_bytes`, and has to wait.
    DelayedFetch(Box<ClientRequest>),
    /// A read barrier, at any broker. Its answer is [`Answer::Nothing`] once the state has every change that was
    /// acknowledged before, or [`Answer::Close`] if no quorum confirms that in time.
    Barrier(RequestId),
    /// These entries are committed, in order, and their records are stored.
    Committed(Vec<Arc<Entry<Change>>>),
    /// The registered brokers, and the leader's id.
    Brokers(Vec<Broker>, Option<i32>),
    /// This broker became the leader.
    Elected(Epoch),
    /// This broker stepped down.
    SteppedDown,
    /// Retention permits these partitions to start at these offsets.
    Expired(Vec<(PartitionId, i64)>),
    /// The ReadIndex round of [`Effects::read_index`] with this number succeeded (true) or failed.
    ReadIndexResult(u64, bool),
    /// Whether the disk is nearly full.
    DiskFull(bool),
    /// The lagging brokers as a follower knows them: itself, or none.
    Lagging(Vec<i32>),
    /// The replication progress of this leader's followers.
    Progress(Vec<PeerProgress>),
    /// Time has passed.
    Tick,
    /// Time has passed while no requests are read. Members of groups do not expire: their heartbeats may be waiting.
    TickUnderBackpressure,
}

/// The work that the server performs for the core.
#[derive(Debug, Default)]
pub struct Effects {
    /// Changes to propose, in order.
    pub log: Vec<Change>,
    /// Answers to deliver.
    pub answers: Vec<(RequestId, Answer)>,
    /// Unknown topics that clients have requested, which the leader is to create.
    pub missing: Vec<String>,
    /// Start a ReadIndex round, and report its result under this number.
    pub read_index: Option<u64>,
    /// Whether a ReadIndex round has succeeded.
    pub has_passed_barrier: bool,
    /// Lines for the audit log.
    pub audit: Vec<AuditRecord>,
    /// The brokers that had not confirmed a change of users or ACLs when it was answered.
    pub unreached: Vec<i32>,
}

/// A refusal, or a change of users, ACLs or members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditRecord {
    /// The client's name, if it has logged in.
    pub user: Option<String>,
    /// The client's address. The port is 0 if it has not logged in.
    pub address: SocketAddr,
    /// The missing right, or the change.
    pub action: String,
    /// Whether it is a refusal.
    pub is_refusal: bool,
}

/// How the server completes a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// Send this response.
    Message(Response),
    /// Read the records, and send them in the response.
    Fetch(Box<FetchPlan>),
    /// Resolve these timestamps to offsets, and send them in the response.
    Offsets(ListOffsetsResponse, Vec<Lookup>),
    /// Add the sizes of these partitions, which are in the order of the topics, and send them.
    LogDirs(Vec<DescribeLogDirsTopic>, Vec<PartitionId>),
    /// Forward the request to the leader, and relay its response.
    Forward(Box<ForwardedRequest>),
    /// The client expects no response (`acks=0`).
    Nothing,
    /// Close the connection, and log the reason.
    Close(String),
}

/// An administrative request that a follower has received.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardedRequest {
    /// The destination.
    pub leader: Broker,
    /// The request.
    pub request: Request,
    /// The client that has sent it.
    pub principal: Principal,
    /// That client's address.
    pub host: IpAddr,
    /// The response if the leader does not respond.
    pub fallback: Response,
}

/// A fetch response without its records, and the reads that supply them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchPlan {
    /// The response.
    pub response: FetchResponse,
    /// The reads that fill the response, in order.
    pub reads: Vec<Read>,
    /// Maximum bytes of all partitions together. The first batch is returned even if it is larger.
    pub max_bytes: usize,
    /// If fewer bytes than this are available, the request returns as [`Input::DelayedFetch`].
    pub delayed: Option<(usize, Box<ClientRequest>)>,
}

/// Records to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Read {
    /// The topic and partition positions in the response.
    pub at: (usize, usize),
    /// The partition to read.
    pub partition: PartitionId,
    /// The first offset.
    pub offset: i64,
    /// Maximum number of bytes.
    pub max_bytes: usize,
}

/// A lookup of an offset by timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lookup {
    /// The topic and partition positions in the response.
    pub at: (usize, usize),
    /// The partition to search.
    pub partition: PartitionId,
    /// The time in Unix milliseconds; `None` for the newest record.
    pub time_ms: Option<i64>,
    /// The log start offset. Earlier records are ignored.
    pub start: i64,
}
