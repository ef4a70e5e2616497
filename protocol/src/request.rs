//! Classifies client requests by the node that serves them. kvd itself uses [`Needs`]; [`Routed`] serves the programs
//! that were written against a release.
//!
//! [`Request`] is closed: a new request is an [extension](crate::extension).

use bytes::Bytes;

use crate::client::{Consistency, Request, WriteRequest};
use crate::hello::{KEEPS_SNAPSHOTS, VERSIONS};
use crate::membership::ChangeRequest;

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

/// A request, classified by the node that serves it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Routed {
    /// Served by the leader. Any other node forwards it.
    Leader(LeaderRequest),
    /// Served by any node that may serve data.
    Data(DataRequest),
    /// Served by the contacted node in any state: the request is about that node.
    Node(NodeRequest),
}

/// A request that only the leader serves.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LeaderRequest {
    /// [`Request::Write`]
    Write(WriteRequest),
    /// [`Request::Members`]
    Members,
    /// [`Request::Change`]
    Change {
        /// The change to make.
        request: ChangeRequest,
        /// Whether only to validate the change.
        dry_run: bool,
    },
}

/// A request to read the data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DataRequest {
    /// [`Request::Get`]
    Get {
        /// The key.
        key: Bytes,
        /// The read consistency level.
        consistency: Consistency,
        /// Whether the response includes each sampled member's reply.
        evidence: bool,
    },
    /// [`Request::Scan`]
    Scan {
        /// The prefix of the keys.
        prefix: Bytes,
        /// Only keys after this one.
        after: Option<Bytes>,
        /// Maximum number of items to return.
        limit: u32,
        /// The read consistency level.
        consistency: Consistency,
    },
    /// [`Request::ScanSnapshot`]
    ScanSnapshot {
        /// The snapshot of the previous page.
        snapshot: Option<u64>,
        /// The prefix of the keys.
        prefix: Bytes,
        /// Only keys after this one.
        after: Option<Bytes>,
        /// Maximum number of items to return.
        limit: u32,
    },
}

/// A request about the contacted node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeRequest {
    /// [`Request::Status`]
    Status,
    /// [`Request::Stop`]
    Stop {
        /// Exit immediately, as with SIGKILL.
        at_once: bool,
    },
    /// [`Request::Drain`]
    Drain {
        /// Resume serving clients and leading.
        undo: bool,
    },
}

impl Request {
    /// Classifies the request by the node that serves it.
    #[must_use]
    pub fn routed(self) -> Routed {
        match self {
            Self::Write(write) => Routed::Leader(LeaderRequest::Write(write)),
            Self::Members => Routed::Leader(LeaderRequest::Members),
            Self::Change { request, dry_run } => Routed::Leader(LeaderRequest::Change { request, dry_run }),
            Self::Get { key, consistency, evidence } => {
                Routed::Data(DataRequest::Get { key, consistency, evidence })
            }
            Self::Scan { prefix, after, limit, consistency } => {
                Routed::Data(DataRequest::Scan { prefix, after, limit, consistency })
            }
            Self::ScanSnapshot { snapshot, prefix, after, limit } => {
                Routed::Data(DataRequest::ScanSnapshot { snapshot, prefix, after, limit })
            }
            Self::Status => Routed::Node(NodeRequest::Status),
            Self::Stop { at_once } => Routed::Node(NodeRequest::Stop { at_once }),
            Self::Drain { undo } => Routed::Node(NodeRequest::Drain { undo }),
        }
    }

    /// The nodes that this request involves.
    #[must_use]
    pub const fn needs(&self) -> Needs {
        match self {
            Self::Write(_) | Self::Members | Self::Change { .. } => Needs::Leader,
            Self::Get { consistency, .. } | Self::Scan { consistency, .. } => match consistency {
                Consistency::Quorum => Needs::Majority,
                Consistency::Local => Needs::Nobody,
            },
            Self::ScanSnapshot { snapshot: None, .. } => Needs::Majority,
            Self::ScanSnapshot { snapshot: Some(_), .. }
            | Self::Status
            | Self::Stop { .. }
            | Self::Drain { .. } => Needs::Nobody,
        }
    }

    /// The first protocol version that has this request.
    #[must_use]
    pub const fn since(&self) -> u16 {
        match self {
            Self::ScanSnapshot { .. } => KEEPS_SNAPSHOTS,
            Self::Write(_)
            | Self::Get { .. }
            | Self::Scan { .. }
            | Self::Status
            | Self::Stop { .. }
            | Self::Members
            | Self::Change { .. }
            | Self::Drain { .. } => VERSIONS.lowest,
        }
    }

    /// The name of the operation in metrics.
    #[must_use]
    pub const fn operation(&self) -> &'static str {
        match self {
            Self::Write(_) => "write",
            Self::Get { consistency: Consistency::Quorum, .. } => "get",
            Self::Get { consistency: Consistency::Local, .. } => "get_local",
            Self::Scan { .. } => "scan",
            Self::ScanSnapshot { .. } => "scan_snapshot",
            Self::Status => "status",
            Self::Stop { .. } => "stop",
            Self::Members => "members",
            Self::Change { .. } => "change",
            Self::Drain { .. } => "drain",
        }
    }

    /// The lengths of its longest key and of its value, which are limited and dominate its size.
    #[must_use]
    pub fn lengths(&self) -> (usize, usize) {
        match self {
            Self::Write(write) => (write.write.key().len(), write.write.value().map_or(0, Bytes::len)),
            Self::Get { key, .. } => (key.len(), 0),
            Self::Scan { prefix, after, .. } | Self::ScanSnapshot { prefix, after, .. } => {
                (prefix.len().max(after.as_ref().map_or(0, Bytes::len)), 0)
            }
            _ => (0, 0),
        }
    }
}

impl From<LeaderRequest> for Request {
    fn from(request: LeaderRequest) -> Self {
        match request {
            LeaderRequest::Write(write) => Self::Write(write),
            LeaderRequest::Members => Self::Members,
            LeaderRequest::Change { request, dry_run } => Self::Change { request, dry_run },
        }
    }
}
