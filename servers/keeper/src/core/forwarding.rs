//! The messages with which followers forward their clients' requests to the leader, and its replies. They
//! travel over a *forwarding link*: a connection that lasts at most as long as the leader's epoch.
//!
//! A request that the leader logs needs no reply: the follower recognizes it in the log by its [`Origin`].

use bytes::Bytes;
use quorumkv_protocol::NodeId;
use serde::{Deserialize, Serialize};

use crate::core::txn::Origin;
use crate::wire::{ErrorCode, Id};

/// The link of the leader's own clients. All others are numbered from 1.
pub(super) const LOCAL_LINK: u32 = 0;

/// Stands for the leader itself as the owner of a session. No server has this id.
pub(super) const SELF: NodeId = NodeId::new(0);

/// A message from a follower to the leader. Tickets increase along a link. Variants are stable: their order
/// is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Forward {
    /// A client's write.
    Write {
        /// Identifies the request.
        ticket: u64,
        /// The client's session.
        session: i64,
        /// The client's identities.
        ids: Vec<Id>,
        /// The request as the client sent it.
        packet: Bytes,
    },
    /// A client creates a session.
    CreateSession {
        /// Identifies the request.
        ticket: u64,
        /// The session's id, chosen by the server.
        session: i64,
        /// Its timeout, in milliseconds.
        timeout_ms: i32,
        /// Its password.
        password: [u8; 16],
    },
    /// A client resumes its session.
    Resume {
        /// Identifies the request.
        ticket: u64,
        /// The session.
        session: i64,
        /// Its new timeout, in milliseconds.
        timeout_ms: i32,
        /// The password that the client presented.
        password: [u8; 16],
    },
    /// A client closes its session.
    CloseSession {
        /// Identifies the request.
        ticket: u64,
        /// The session.
        session: i64,
    },
    /// These sessions were active since the follower's last report.
    Touch {
        /// Identifies the report.
        report: u64,
        /// The sessions.
        sessions: Vec<i64>,
    },
}

/// A message from the leader to a follower. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LeaderReply {
    /// Nothing was logged for a request. For [`Forward::Resume`], the session has expired or the password is
    /// wrong.
    Refused {
        /// The request.
        ticket: u64,
        /// The reason.
        refused: Refusal,
    },
    /// Acknowledges a report: its sessions were extended.
    Touched {
        /// The report.
        report: u64,
        /// Those of its sessions that have moved to other servers, or have ended.
        moved: Vec<i64>,
        /// The age of the leader's lease, in milliseconds.
        age_ms: u64,
    },
}

/// The refusal of a request. It may depend on transactions that are not committed yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refusal {
    /// The error.
    pub code: ErrorCode,
    /// For a `multi`, one result code per operation.
    pub results: Vec<i32>,
    /// The refusal is valid once this transaction is committed.
    pub after: i64,
}

/// The origin of a request, as the log records it.
pub(super) const fn origin(link: u32, ticket: u64) -> Origin {
    Origin { link, ticket }
}
