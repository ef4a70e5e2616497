//! The inputs and outputs of the core.

use std::net::IpAddr;
use std::sync::Arc;

use quorumkv_protocol::Epoch;
use quorumkv_protocol::entry::Entry;
use quorumkv_replica::PeerProgress;

use crate::core::log::{Broker, Change, PartitionId};
use crate::wire::admin::DescribeLogDirsTopic;
use crate::wire::records::{FetchResponse, ListOffsetsResponse};
use crate::wire::{Request, Response};

/// Names a request between the core and its shell. Each is answered once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// The time of both clocks, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Now {
    /// Since some moment. It never goes back.
    pub monotonic_ms: u64,
    /// Since 1970.
    pub wall_ms: i64,
}

/// The settings of a broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// This broker.
    pub me: Broker,
    /// The name of the cluster.
    pub cluster: String,
    /// Whether topics come into being when they are first named.
    pub auto_create: bool,
    /// How many partitions a topic has if nobody says.
    pub partitions: i32,
    /// How long a new group waits for more members before it divides its partitions, in milliseconds.
    pub group_delay_ms: u64,
    /// How long a group without members keeps its offsets, in milliseconds.
    pub offsets_retention_ms: u64,
    /// The shortest session timeout that a member of a group may ask for, in milliseconds.
    pub min_session_ms: u64,
}

/// A client's request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Asked {
    /// Names it.
    pub id: RequestId,
    /// Its version.
    pub version: i16,
    /// The client's name for itself.
    pub client: Arc<str>,
    /// Where it is.
    pub host: IpAddr,
    /// Random bits, which are used for nothing else.
    pub entropy: u128,
    /// The request.
    pub request: Request,
}

/// An event to handle.
#[derive(Clone, Debug)]
pub enum Input {
    /// A client wants something.
    Asked(Box<Asked>),
    /// A fetch has found fewer bytes than its client wants to wait for.
    Unfilled(Box<Asked>),
    /// These entries are committed, in order, and their records are stored.
    Committed(Vec<Arc<Entry<Change>>>),
    /// These brokers are registered now, and the one with this number leads.
    Brokers(Vec<Broker>, Option<i32>),
    /// This broker leads from now on.
    Elected(Epoch),
    /// It leads no more.
    StoodDown,
    /// By the settings of their topics, these partitions may begin at these offsets.
    Expired(Vec<(PartitionId, i64)>),
    /// This broker has everything that was committed when [`Effects::settle`] had this number (true), or
    /// cannot find out.
    Settled(u64, bool),
    /// The disk is nearly full (true), or has room again.
    DiskFull(bool),
    /// These brokers lag, as far as a follower knows: itself, or none.
    Lagging(Vec<i32>),
    /// How far the followers of this leader are.
    Progress(Vec<PeerProgress>),
    /// Time has passed.
    Tick,
}

/// The work that the core asks of its server.
#[derive(Debug, Default)]
pub struct Effects {
    /// Log these, in order.
    pub log: Vec<Change>,
    /// Answer these requests.
    pub answers: Vec<(RequestId, Answer)>,
    /// Clients have named these topics, which do not exist: ask the leader to make them.
    pub missing: Vec<String>,
    /// Find out when this broker has everything that is committed by now, and say so with this number.
    pub settle: Option<u64>,
}

/// The answer to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// Send this.
    Message(Response),
    /// Read these records, and send them with this.
    Fetch(Box<Fetching>),
    /// Find out which offsets these times have, and send them with this.
    Offsets(ListOffsetsResponse, Vec<Lookup>),
    /// Add the sizes of these partitions, which are in the order of the topics, and send them.
    LogDirs(Vec<DescribeLogDirsTopic>, Vec<PartitionId>),
    /// Send the request to the leader, and its answer to the client.
    Forward(Box<Forwarding>),
    /// The client wants no answer.
    Nothing,
    /// Close the connection. The reason is for the log.
    Close(String),
}

/// An administrative request that a follower has received.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Forwarding {
    /// Where it goes.
    pub leader: Broker,
    /// The request.
    pub request: Request,
    /// The answer if the leader gives none.
    pub fallback: Response,
}

/// The answer to a fetch, but for the records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetching {
    /// The answer.
    pub response: FetchResponse,
    /// The reads that fill the answer, in order.
    pub reads: Vec<Read>,
    /// The most bytes for all partitions together. The first batch comes whatever its length is.
    pub max_bytes: usize,
    /// If fewer bytes are available, the request is to come back as [`Input::Unfilled`].
    pub unfilled: Option<(usize, Box<Asked>)>,
}

/// Records to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Read {
    /// Where they go in the answer: the topic, and its partition.
    pub at: (usize, usize),
    /// From where.
    pub partition: PartitionId,
    /// The first record.
    pub offset: i64,
    /// The most bytes.
    pub max_bytes: usize,
}

/// A time to look for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lookup {
    /// Where the offset goes in the answer: the topic, and its partition.
    pub at: (usize, usize),
    /// In which partition.
    pub partition: PartitionId,
    /// The time in milliseconds since 1970; `None` for the newest record.
    pub time_ms: Option<i64>,
    /// The first offset that counts.
    pub start: i64,
}
