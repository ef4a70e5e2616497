//! The requests of clients, and what a node has to know about each before it serves it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::block::{Block, MAX_BLOCK_REQUESTS};
use crate::budget::bounded;
use crate::client::{Consistency, CountCursor, Needs, PageItems, WriteRequest};
use crate::command::CommandRequest;
use crate::export::ExportRequest;
use crate::history::HistoryRequest;
use crate::ids::Version;
use crate::lease::{LeaseKeysRequest, LeaseQuery};
use crate::membership::ChangeRequest;
use crate::range::{RangeRequest, ReadPoint};
use crate::tags::tags;
use crate::transaction::Transaction;
use crate::users::actor::Actor;
use crate::users::table::Identity;

/// A request. Many may be in flight on a connection; responses come in any order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestEnvelope {
    /// Chosen by the client, echoed in the response.
    pub correlation: u64,
    /// How long the client will wait, in milliseconds; the response is sent before that.
    pub timeout_ms: u32,
    /// The request.
    pub body: Request,
}

/// A request of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Request {
    /// Write a key.
    Write(WriteRequest),
    /// Read one key.
    Get {
        /// The key.
        key: Bytes,
        /// The read consistency level.
        consistency: Consistency,
        /// Whether the response includes each sampled member's reply.
        evidence: bool,
    },
    /// Read the keys that begin with a prefix, in order, from one snapshot.
    Scan {
        /// The prefix of the keys.
        prefix: Bytes,
        /// Only keys after this one: the last key of the previous page.
        after: Option<Bytes>,
        /// Maximum number of items to return; capped at [`MAX_SCAN_ITEMS`](crate::client::MAX_SCAN_ITEMS), and by the frame's size.
        limit: u32,
        /// The read consistency level.
        consistency: Consistency,
    },
    /// Request the status of this node.
    Status,
    /// Stop this daemon gracefully: resign, finish requests, exit. The response is sent before it exits.
    Stop {
        /// Exit immediately instead, as with SIGKILL: no resignation, no finished requests, no response.
        at_once: bool,
    },
    /// Request the members of the cluster and their progress. Served by the leader; other nodes forward it.
    Members,
    /// Change the cluster membership. Served by the leader; other nodes forward it.
    Change {
        /// The change to make.
        request: ChangeRequest,
        /// Whether only to validate the change.
        dry_run: bool,
    },
    /// Stop serving clients and leading until this is undone; remain a voter.
    Drain {
        /// Resume serving clients and leading.
        undo: bool,
    },
    /// Read the keys that begin with a prefix, in order, all pages from one snapshot. The node keeps the
    /// snapshot between the pages, so that a backup is consistent.
    ScanSnapshot {
        /// The snapshot of the previous page; `None` takes one of everything that is committed.
        snapshot: Option<u64>,
        /// The prefix of the keys.
        prefix: Bytes,
        /// Only keys after this one: the last key of the previous page.
        after: Option<Bytes>,
        /// Maximum number of items to return, capped as for [`Scan`](Self::Scan).
        limit: u32,
    },
    /// As [`Request::Scan`], without values.
    ScanKeys {
        /// The prefix of the keys.
        prefix: Bytes,
        /// Only keys after this one: the last key of the previous page.
        after: Option<Bytes>,
        /// Maximum number of keys to return; capped at [`MAX_SCAN_ITEMS`](crate::client::MAX_SCAN_ITEMS), and by the frame's size.
        limit: u32,
        /// The read consistency level.
        consistency: Consistency,
    },
    /// Count the keys that begin with a prefix, in one snapshot. The node responds after a bounded step of
    /// work. If keys remain, it keeps the snapshot for the next step.
    Count {
        /// The prefix of the keys.
        prefix: Bytes,
        /// Where the previous step has ended; `None` takes a new snapshot.
        cursor: Option<CountCursor>,
        /// Maximum number of keys to count in this step; at least one is counted.
        limit: u32,
        /// The consistency level of a new snapshot.
        consistency: Consistency,
    },
    /// Execute a command; answered with [`Response::Executed`](crate::Response::Executed). Served by the leader; other nodes
    /// forward it.
    Command(CommandRequest),
    /// Execute a transaction that only reads; answered with [`Response::Queried`](crate::Response::Queried). Nothing is logged.
    Query {
        /// The transaction.
        transaction: Transaction,
        /// The state to read.
        at: ReadPoint,
    },
    /// Read one page of a range; answered with [`Response::Range`](crate::Response::Range).
    Range(RangeRequest),
    /// Renew or list leases; answered with [`Response::Lease`](crate::Response::Lease). Served by the leader; other nodes
    /// forward it.
    Lease(LeaseQuery),
    /// List the keys of a lease, linearizably; answered with [`Response::Keys`](crate::Response::Keys).
    LeaseKeys(LeaseKeysRequest),
    /// Read the changes of one key, linearizably; answered with [`Response::History`](crate::Response::History).
    History(HistoryRequest),
    /// Read the settings and the size of the history, linearizably; answered with
    /// [`Response::HistoryStatus`](crate::Response::HistoryStatus).
    HistoryStatus,
    /// Read one page of a backup; answered with [`Response::Exported`](crate::Response::Exported).
    Export(ExportRequest),
    /// Turn this connection into a [watch stream](crate::watch); answered with
    /// [`Response::WatchStreamOpened`](crate::Response::WatchStreamOpened). It must be the connection's first request.
    OpenWatchStream,
    /// Read all users and roles, linearizably; answered with [`Response::Access`](crate::Response::Access).
    ReadAccess {
        /// Whether the node keeps the snapshot, so that a backup can [export](Self::Export) the keys from it.
        keeps_snapshot: bool,
    },
    /// Request the caller's name and rights; answered with [`Response::Whoami`](crate::Response::Whoami).
    Whoami,
    /// Request the security status of this node; answered with [`Response::Security`](crate::Response::Security).
    Security,
    /// A user's request that a node forwards, so that the leader checks the user's rights. It is answered as that
    /// request is. Clients may not send it.
    As {
        /// The user.
        user: Identity,
        /// The request.
        request: UserRequest,
    },
    /// Transactions that a node forwards together; answered with [`Response::Block`](crate::Response::Block). Clients may not send
    /// it.
    Block(Block),
    /// Ask when this node saw versions committed; answered with [`Response::CommitTimes`](crate::Response::CommitTimes).
    CommitTimes(Vec<Version>),
    /// A request that a node forwards, with the actor that the leader judges. It is answered as that request is.
    /// Clients may not send it. Since version [`ACTORS`](crate::hello::ACTORS), in which it takes the place of `As` and `Block`.
    Forwarded {
        /// The author of the request.
        actor: Actor,
        /// The request.
        request: ForwardedRequest,
    },
}

tags!(Request {
    0 => Write(request);
    1 => Get { key, consistency, evidence };
    2 => Scan { prefix, after, limit, consistency };
    3 => Status;
    4 => Stop { at_once };
    5 => Members;
    6 => Change { request, dry_run };
    7 => Drain { undo };
    8 => ScanSnapshot { snapshot, prefix, after, limit };
    127, 0 => ScanKeys { prefix, after, limit, consistency };
    127, 1 => Count { prefix, cursor, limit, consistency };
    127, 2 => Command(request);
    127, 3 => Query { transaction, at };
    127, 4 => Range(request);
    127, 5 => Lease(request);
    127, 6 => LeaseKeys(request);
    127, 7 => History(request);
    127, 8 => HistoryStatus;
    127, 9 => Export(request);
    127, 10 => OpenWatchStream;
    127, 11 => ReadAccess { keeps_snapshot };
    127, 12 => Whoami;
    127, 13 => Security;
    127, 14 => As { user, request };
    127, 15 => Block(request);
    127, 16 => CommitTimes(request as PageItems);
    127, 17 => Forwarded { actor, request };
});

/// A request that a node forwards to the leader. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ForwardedRequest {
    /// A write, a command or a query about leases.
    Single(UserRequest),
    /// The requests of a [`Block`].
    Block(#[serde(deserialize_with = "bounded::<_, _, MAX_BLOCK_REQUESTS>")] Vec<CommandRequest>),
    /// [`Request::Change`]
    Change {
        /// The change to make.
        request: ChangeRequest,
        /// Whether only to validate the change.
        dry_run: bool,
    },
}

/// A request whose rights the leader checks. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum UserRequest {
    /// [`Request::Write`]
    Write(WriteRequest),
    /// [`Request::Command`]
    Command(CommandRequest),
    /// [`Request::Lease`]
    Lease(LeaseQuery),
}

impl From<UserRequest> for Request {
    fn from(request: UserRequest) -> Self {
        match request {
            UserRequest::Write(request) => Self::Write(request),
            UserRequest::Command(request) => Self::Command(request),
            UserRequest::Lease(query) => Self::Lease(query),
        }
    }
}

impl From<ForwardedRequest> for Request {
    fn from(request: ForwardedRequest) -> Self {
        match request {
            ForwardedRequest::Single(request) => request.into(),
            ForwardedRequest::Block(requests) => Self::Block(Block { user: None, requests }),
            ForwardedRequest::Change { request, dry_run } => Self::Change { request, dry_run },
        }
    }
}

impl Request {
    /// The nodes that this request involves.
    #[must_use]
    pub const fn needs(&self) -> Needs {
        match self {
            Self::Count { cursor: Some(_), .. }
            | Self::Export(ExportRequest { cursor: Some(_), .. })
            | Self::ScanSnapshot { snapshot: Some(_), .. }
            | Self::Status
            | Self::Stop { .. }
            | Self::Drain { .. }
            | Self::Whoami
            | Self::CommitTimes(_)
            | Self::Security => Needs::Nobody,
            Self::Get { consistency, .. }
            | Self::Scan { consistency, .. }
            | Self::ScanKeys { consistency, .. }
            | Self::Count { consistency, .. } => match consistency {
                Consistency::Quorum => Needs::Majority,
                Consistency::Local => Needs::Nobody,
            },
            Self::Query { at, .. } | Self::Range(RangeRequest { at, .. }) => at.needs(),
            Self::Write(_)
            | Self::Members
            | Self::Change { .. }
            | Self::Command(_)
            | Self::Lease(_)
            | Self::As { .. }
            | Self::Forwarded { .. }
            | Self::Block(_) => Needs::Leader,
            Self::ScanSnapshot { .. }
            | Self::LeaseKeys(_)
            | Self::History(_)
            | Self::HistoryStatus
            | Self::Export(_)
            | Self::OpenWatchStream
            | Self::ReadAccess { .. } => Needs::Majority,
        }
    }

    /// The name of the operation in metrics.
    #[must_use]
    pub const fn operation(&self) -> &'static str {
        match self {
            Self::Write(_) | Self::As { request: UserRequest::Write(_), .. } => "write",
            Self::Get { consistency: Consistency::Quorum, .. } => "get",
            Self::Get { consistency: Consistency::Local, .. } => "get_local",
            Self::Scan { .. } => "scan",
            Self::ScanSnapshot { .. } => "scan_snapshot",
            Self::Status => "status",
            Self::Stop { .. } => "stop",
            Self::Members => "members",
            Self::Change { .. } => "change",
            Self::Drain { .. } => "drain",
            Self::ScanKeys { .. } => "scan_keys",
            Self::Count { .. } => "count",
            Self::Command(request) | Self::As { request: UserRequest::Command(request), .. } => {
                request.command.operation()
            }
            Self::Block(_) => "transaction",
            Self::Forwarded { .. } => "forwarded",
            Self::Query { .. } => "query",
            Self::Range(_) => "range",
            Self::Lease(query) | Self::As { request: UserRequest::Lease(query), .. } => match query {
                LeaseQuery::Renew { .. } => "lease_renew",
                LeaseQuery::List { .. } => "lease_list",
            },
            Self::LeaseKeys(_) => "lease_keys",
            Self::History(_) => "history",
            Self::HistoryStatus => "history_status",
            Self::CommitTimes(_) => "commit_times",
            Self::Export(_) => "export",
            Self::OpenWatchStream => "watch",
            Self::ReadAccess { .. } => "access_read",
            Self::Whoami => "whoami",
            Self::Security => "security",
        }
    }

    /// The lengths of its longest key and of its longest value, which are limited and dominate its size.
    #[must_use]
    pub fn lengths(&self) -> (usize, usize) {
        let longest = |key: &Bytes, after: Option<&Bytes>| (key.len().max(after.map_or(0, Bytes::len)), 0);
        match self {
            Self::Get { key, .. } => longest(key, None),
            Self::Scan { prefix, after, .. }
            | Self::ScanSnapshot { prefix, after, .. }
            | Self::ScanKeys { prefix, after, .. } => longest(prefix, after.as_ref()),
            Self::Count { prefix, cursor, .. } => {
                longest(prefix, cursor.as_ref().map(|cursor| &cursor.after))
            }
            Self::Write(WriteRequest { write, .. })
            | Self::As { request: UserRequest::Write(WriteRequest { write, .. }), .. } => {
                (write.key().len(), write.value().map_or(0, Bytes::len))
            }
            Self::Command(request) | Self::As { request: UserRequest::Command(request), .. } => {
                request.command.lengths()
            }
            Self::Block(block) => {
                let lengths = block.requests.iter().map(|request| request.command.lengths());
                lengths.fold((0, 0), |longest, (key, value)| (longest.0.max(key), longest.1.max(value)))
            }
            Self::Forwarded { request, .. } => Self::from(request.clone()).lengths(),
            Self::Query { transaction, .. } => transaction.lengths(),
            Self::Range(request) => (request.span.key_length(), 0),
            Self::History(request) => longest(&request.key, None),
            Self::Export(request) => longest(&request.prefix, None),
            Self::Status
            | Self::Stop { .. }
            | Self::Members
            | Self::Change { .. }
            | Self::Drain { .. }
            | Self::Lease(_)
            | Self::LeaseKeys(_)
            | Self::CommitTimes(_)
            | Self::HistoryStatus
            | Self::OpenWatchStream
            | Self::ReadAccess { .. }
            | Self::Whoami
            | Self::Security
            | Self::As { request: UserRequest::Lease(_), .. } => (0, 0),
        }
    }
}
