//! The requests of clients.

use bytes::Bytes;
use thiserror::Error;

use super::ErrorCode;
use super::records::RequestedAcl;
use crate::wire::jute::JuteError;

/// The header of every request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestHeader {
    /// Chosen by the client. The reply has the same id.
    pub xid: i32,
    /// The [operation](super::op).
    pub op: i32,
}

/// Why a request is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum RequestError {
    /// The operation is unknown. ZooKeeper answers [`ErrorCode::Unimplemented`] and closes the connection.
    #[error("unknown operation {0}")]
    UnknownOperation(i32),
    /// A field is malformed. ZooKeeper answers [`ErrorCode::MarshallingError`].
    #[error("operation {op} is malformed: {source}")]
    Malformed {
        /// The operation.
        op: i32,
        /// The problem.
        source: JuteError,
    },
    /// It names an unknown kind of watch, znode or operation. ZooKeeper answers
    /// [`ErrorCode::MarshallingError`].
    #[error("operation {op} names an unknown kind")]
    NoSuchKind {
        /// The operation.
        op: i32,
    },
}

impl RequestError {
    /// The error code for the client.
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::UnknownOperation(_) => ErrorCode::Unimplemented,
            Self::Malformed { .. } | Self::NoSuchKind { .. } => ErrorCode::MarshallingError,
        }
    }
}

/// The kinds of znodes that can be created.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CreateKind {
    /// Exists until it is deleted.
    Persistent,
    /// Is deleted with its session.
    Ephemeral,
    /// Is deleted some time after its last child.
    Container,
    /// Expires when it has no children and has not been modified for this many milliseconds.
    Ttl(i64),
    /// These flags do not name a kind that the operation can create. The request fails.
    Unknown,
}

/// Creates a znode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Create {
    /// The path; for a sequential znode, its prefix.
    pub path: String,
    /// The data; null stays null, as in ZooKeeper.
    pub data: Option<Bytes>,
    /// The access control list.
    pub acl: Vec<RequestedAcl>,
    /// The kind.
    pub kind: CreateKind,
    /// Whether a number is appended to the name.
    pub sequential: bool,
    /// Whether the reply has the stat (`create2`, `createContainer` and `createTTL`).
    pub with_stat: bool,
}

/// Deletes a znode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delete {
    /// The path.
    pub path: String,
    /// The expected version, or -1 for any.
    pub version: i32,
}

/// Sets a znode's data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetData {
    /// The path.
    pub path: String,
    /// The new data.
    pub data: Option<Bytes>,
    /// The expected version, or -1 for any.
    pub version: i32,
}

/// Sets a znode's ACL.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetAcl {
    /// The path.
    pub path: String,
    /// The new access control list.
    pub acl: Vec<RequestedAcl>,
    /// The expected version of the ACL, or -1 for any.
    pub version: i32,
}

/// Checks a znode's version. Valid only within a `multi`; ZooKeeper does not know it as a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Check {
    /// The path.
    pub path: String,
    /// The expected version, or -1 for any.
    pub version: i32,
}

/// One operation of a `multi`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the types are documented")]
pub enum MultiOp {
    Create(Create),
    Delete(Delete),
    SetData(SetData),
    Check(Check),
}

/// Changes the membership of the ensemble: incrementally, or to a new list.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Reconfig {
    /// Servers to add, or to move, in the syntax of the list.
    pub joining: Option<String>,
    /// The ids of servers to remove.
    pub leaving: Option<String>,
    /// The new list.
    pub members: Option<String>,
    /// The expected version of the current list, or -1 for any.
    pub version: i64,
}

/// A write request, which goes through the log.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the types are documented")]
pub enum Write {
    Create(Create),
    Delete(Delete),
    SetData(SetData),
    SetAcl(SetAcl),
    /// All or none.
    Multi(Vec<MultiOp>),
    Reconfig(Reconfig),
}

/// One operation of a `multiRead`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadOp {
    /// `getChildren` of a path.
    Children(String),
    /// `getData` of a path.
    Data(String),
}

/// The watches of a client from an earlier connection.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct SetWatches {
    /// The last transaction that the client has seen. Later events are sent at once.
    pub relative_zxid: i64,
    /// Data watches.
    pub data: Vec<String>,
    /// Watches on znodes that did not exist.
    pub exist: Vec<String>,
    /// Child watches.
    pub child: Vec<String>,
    /// Persistent watches.
    pub persistent: Vec<String>,
    /// Persistent recursive watches.
    pub recursive: Vec<String>,
}

/// How long a watch stays and what it covers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum WatchMode {
    /// Until it has fired once.
    Standard,
    /// Until it is removed.
    Persistent,
    /// Until it is removed, and everything below the path too.
    Recursive,
}

/// The watches to check for or to remove.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WatchKind {
    /// On children (also persistent ones).
    Children,
    /// On data (also persistent ones).
    Data,
    /// All.
    Any,
    /// Persistent ones.
    Persistent,
    /// Persistent recursive ones.
    Recursive,
}

/// A request of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "they are ZooKeeper's operations, under their own names")]
pub enum Request {
    Write(Write),
    Exists {
        path: String,
        watch: bool,
    },
    GetData {
        path: String,
        watch: bool,
    },
    GetAcl {
        path: String,
    },
    /// `getChildren`, or `getChildren2` if `with_stat`.
    GetChildren {
        path: String,
        watch: bool,
        with_stat: bool,
    },
    GetAllChildrenNumber {
        path: String,
    },
    GetEphemerals {
        prefix: String,
    },
    Sync {
        path: String,
    },
    MultiRead(Vec<ReadOp>),
    Auth {
        scheme: String,
        auth: Option<Bytes>,
    },
    WhoAmI,
    SetWatches(SetWatches),
    AddWatch {
        path: String,
        mode: WatchMode,
    },
    CheckWatches {
        path: String,
        kind: WatchKind,
    },
    RemoveWatches {
        path: String,
        kind: WatchKind,
    },
    Ping,
    CloseSession,
}
