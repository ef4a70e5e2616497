//! The handshake, which is the first frame each way. It identifies the sender, negotiates a version, and
//! keeps nodes and clients of one cluster out of another.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::error::ErrorCode;
use crate::ids::{ClusterId, NodeId, Version};

/// The first bytes of every connection's first body: a port scanner or a browser never sends them.
pub const MAGIC: [u8; 4] = *b"QKV\x01";

/// The protocol versions that this crate speaks.
///
/// | version | since | changes |
/// |---|---|---|
/// | 1 | 0.1.0 | the first |
/// | 2 | later builds of 0.1.0 | an [empty frame](crate::frame::AT_WORK) as a keepalive for clients; [snapshots](crate::client::Request::ScanSnapshot) that a node keeps for a client |
/// | 3 | 0.2.0 | [extensions](crate::extension): scans and counts without values |
/// | 4 | 0.2.0 | [transactions](crate::transaction), [ranges](crate::range), [history](crate::history), [watches](crate::watch) and [leases](crate::lease), and the [log entries](crate::mutation) for them; [logins](crate::login) |
/// | 5 | 0.3.0 | [large transactions](crate::command::Command::LargeTransaction) and values, and the entries and frames for them; [blocks](crate::block); the [times of versions](crate::history::CommitTime) |
/// | 6 | 0.4.0 | the [actor](crate::access::Actor) of a forwarded request; users and roles with [any name](crate::access::is_name) |
///
/// Versions 2 and 3 add messages for clients only. A leader of kvd logs an entry of a later version only after every
/// member has offered that version (docs/design/upgrades.md).
pub const VERSIONS: VersionRange = VersionRange { lowest: 1, highest: 6 };

/// The first version in which a node sends keepalives to clients.
pub const SAYS_AT_WORK: u16 = 2;

/// The first version in which a node holds snapshots for clients that read them page by page.
pub const KEEPS_SNAPSHOTS: u16 = 2;

/// The first version in which a node lists and counts keys without reading their values.
pub const LISTS_KEYS: u16 = 3;

/// The first version with transactions, ranges, history, watches and leases.
pub const TRANSACTIONS: u16 = 4;

/// The first version with entries within the [widened](crate::Limit::widened) limits.
pub const LARGE_ENTRIES: u16 = 5;

/// The first version in which nodes forward [blocks](crate::block).
pub const BLOCKS: u16 = 5;

/// The first version in which a node reports when versions were committed.
pub const COMMIT_TIMES: u16 = 5;

/// The first version in which a forwarded request names its [actor](crate::access::Actor).
pub const ACTORS: u16 = 6;

/// The first version in which nodes with their own keepers tell each other the settings by which they find a cluster.
pub const CHARTERS: u16 = 6;

/// The first version with users and roles beyond the [first limits](crate::access::Record::protocol).
pub const ANY_NAMES: u16 = 6;

/// An inclusive range of protocol versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionRange {
    /// The oldest version spoken.
    pub lowest: u16,
    /// The newest version spoken.
    pub highest: u16,
}

impl VersionRange {
    /// The highest version in both ranges.
    #[must_use]
    pub fn highest_common(self, other: Self) -> Option<u16> {
        let highest = self.highest.min(other.highest);
        (highest >= self.lowest && highest >= other.lowest).then_some(highest)
    }
}

/// The first message of the side that connects.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Always [`MAGIC`].
    pub magic: [u8; 4],
    /// The versions that it speaks.
    pub versions: VersionRange,
    /// The cluster that it expects; `None` accepts any (a client that was given only addresses).
    pub cluster: Option<ClusterId>,
    /// The kind of the sender, which decides the messages that it may send.
    pub role: Role,
    /// Encoded [`Credentials`](crate::login::Credentials), or empty. `Debug` hides them.
    pub credentials: Bytes,
}

impl fmt::Debug for Hello {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { magic, versions, cluster, role, credentials: _ } = self;
        f.debug_struct("Hello")
            .field("magic", magic)
            .field("versions", versions)
            .field("cluster", cluster)
            .field("role", role)
            .finish_non_exhaustive()
    }
}

impl Hello {
    /// A Hello for the first version, without credentials.
    #[must_use]
    pub const fn new(cluster: Option<ClusterId>, role: Role) -> Self {
        let versions = VersionRange { lowest: 1, highest: 1 };
        Self { magic: MAGIC, versions, cluster, role, credentials: Bytes::new() }
    }

    /// Offers all versions of this crate: the sender must support the messages of each.
    #[must_use]
    pub fn in_all_versions(self) -> Self {
        Self { versions: VERSIONS, ..self }
    }
}

/// The purpose of a connection. It decides which messages may follow.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Role {
    /// Sends client requests; the name is for the other side's log.
    Client {
        /// Program and host, for display.
        name: String,
    },
    /// A node that forwards its clients' requests to the leader. They are not forwarded again.
    Forwarder {
        /// The node that forwards.
        node: NodeId,
    },
    /// A member that sends peer messages and receives the replies.
    Peer {
        /// The member.
        node: NodeId,
    },
}

/// The response to a [`Hello`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HelloReply {
    /// The connection is open.
    Welcome(Welcome),
    /// The connection is closed after this.
    Refused {
        /// The machine-readable reason.
        code: ErrorCode,
        /// The human-readable reason.
        message: String,
    },
}

/// The negotiated parameters of a connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Welcome {
    /// The protocol version to speak from now on.
    pub version: u16,
    /// The cluster that this node belongs to; `None` during bootstrap.
    pub cluster: Option<ClusterId>,
    /// The responding node.
    pub node: NodeId,
    /// A version that is committed: a write sent for the first time after this carries it as `since`.
    pub committed: Version,
    /// The limits of this node for clients.
    pub limits: Limits,
}

/// The limits of a node for the requests of clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Limits {
    /// Maximum key length, in bytes.
    pub key: u32,
    /// Maximum value length, in bytes.
    pub value: u32,
    /// Maximum frame body length, in bytes.
    pub frame: u32,
    /// Maximum number of outstanding requests on one connection.
    pub in_flight: u32,
}

impl Limits {
    /// The default limits (docs/kvd/protocol.md#limits).
    pub const DEFAULT: Self = Self {
        key: u16::MAX as u32,
        value: 8 << 20,
        frame: crate::frame::CLIENT_FRAME_LIMIT,
        in_flight: 1024,
    };
}

/// Why a Hello is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum HelloError {
    /// The first bytes are not those of this protocol.
    #[error("this is a quorumkv port, and the first frame is not a quorumkv Hello")]
    Magic,
    /// No version is spoken by both sides.
    #[error(
        "no common protocol version: this node speaks {} to {}, the other side {} to {}",
        VERSIONS.lowest, VERSIONS.highest, theirs.lowest, theirs.highest
    )]
    Version {
        /// The versions that the other side speaks.
        theirs: VersionRange,
    },
    /// The other side belongs to another cluster.
    #[error("this node belongs to cluster {ours}, and the other side expects cluster {theirs}")]
    Cluster {
        /// The cluster of this node.
        ours: ClusterId,
        /// The cluster that the other side expects.
        theirs: ClusterId,
    },
}

impl HelloError {
    /// The code that goes over the wire.
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Magic => ErrorCode::Malformed,
            Self::Version { .. } => ErrorCode::UnsupportedVersion,
            Self::Cluster { .. } => ErrorCode::WrongCluster,
        }
    }
}

/// Validates the other side's Hello against this node; returns the negotiated protocol version.
///
/// # Errors
/// The refusal to send to the other side.
pub fn negotiate(hello: &Hello, ours: Option<ClusterId>) -> Result<u16, HelloError> {
    if hello.magic != MAGIC {
        return Err(HelloError::Magic);
    }
    let version =
        VERSIONS.highest_common(hello.versions).ok_or(HelloError::Version { theirs: hello.versions })?;
    match (ours, hello.cluster) {
        (Some(ours), Some(theirs)) if ours != theirs => Err(HelloError::Cluster { ours, theirs }),
        _ => Ok(version),
    }
}
