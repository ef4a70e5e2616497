//! The handshake, which is the first frame each way. It identifies the sender, negotiates a version, and
//! keeps nodes and clients of one cluster out of another.

use std::fmt;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::error::ErrorCode;
use crate::frame::{self, FrameError};
use crate::ids::{ClusterId, NodeId, Version};
use crate::login::{Credentials, ScramMessage};
use crate::tags::tags;

/// The first bytes of every connection's first body: a port scanner or a browser never sends them.
pub const MAGIC: [u8; 4] = *b"QKV\x01";

/// The protocol versions that this crate speaks (docs/kvd/protocol.md#versions).
///
/// A leader of kvd logs an entry of a version after the lowest only when every member has offered that version
/// (docs/design/upgrades.md).
pub const VERSIONS: VersionRange = VersionRange { lowest: 5, highest: 6 };

/// The offer of 0.3.0's servers on their auxiliary connections, where they expect no
/// [empty frames](crate::frame::AT_WORK). It is accepted for as long as 0.3.0 is a peer.
pub const AUXILIARY: VersionRange = VersionRange { lowest: 1, highest: 1 };

/// The first version in which a forwarded request names its [actor](crate::access::Actor).
pub const ACTORS: u16 = 6;

/// The first version in which nodes with their own keepers tell each other the settings by which they find a cluster.
pub const CHARTERS: u16 = 6;

/// The first version in which the nodes of kvd tell each other that they are
/// [leaderless](crate::peer::PeerMessage::Leaderless).
pub const VACANCIES: u16 = 6;

/// The first version in which members answer a [ping](crate::peer::PeerMessage::Ping).
pub const PINGS: u16 = 6;

/// The first version in which members ask each other for [rows](crate::peer::PeerMessage::Rows).
pub const ROW_REPAIR: u16 = 6;

/// The first version with users and roles beyond the [first limits](crate::access::Record::protocol).
pub const ANY_NAMES: u16 = 6;

/// The first version in which entries state their [`Version`], so that only changes of keys use one up.
pub const COUNTED_VERSIONS: u16 = 6;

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
    /// Encoded [`Credentials`], or empty. `Debug` hides them.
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
    /// A Hello without credentials.
    #[must_use]
    pub const fn new(cluster: Option<ClusterId>, role: Role) -> Self {
        Self { magic: MAGIC, versions: VERSIONS, cluster, role, credentials: Bytes::new() }
    }

    /// This Hello with credentials.
    #[must_use]
    pub fn with_credentials(self, credentials: &Credentials) -> Self {
        let mut encoded = BytesMut::new();
        frame::encode_body(credentials, &mut encoded);
        Self { credentials: encoded.freeze(), ..self }
    }

    /// The credentials, if there are any.
    ///
    /// # Errors
    /// They are malformed.
    pub fn decode_credentials(&self) -> Result<Option<Credentials>, FrameError> {
        (!self.credentials.is_empty()).then(|| frame::decode(&self.credentials)).transpose()
    }

    /// Whether a server makes the [`AUXILIARY`] offer. A client that makes it is older than 0.3.0.
    fn is_auxiliary(&self) -> bool {
        let is_server = |name: &str| matches!(name.split([' ', ',', '\'']).next(), Some("kvd" | "keeperd"));
        self.versions == AUXILIARY && !matches!(&self.role, Role::Client { name } if !is_server(name))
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

/// A frame of a node during the handshake. Only a client that began a [login](crate::login) gets a part of one.
#[derive(Clone, PartialEq, Eq, Debug)]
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
    /// SCRAM's `server-first-message`; answered with a [`LoginProof`](crate::login::LoginProof).
    Challenge(ScramMessage),
    /// SCRAM's `server-final-message`, which proves that the node has the user's verifier.
    Signature(ScramMessage),
}

tags!(HelloReply {
    0 => Welcome(welcome);
    1 => Refused { code, message };
    127, 0 => Challenge(message);
    127, 1 => Signature(message);
});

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
    pub const DEFAULT: Self =
        Self { key: u16::MAX as u32, value: 8 << 20, frame: frame::CLIENT_FRAME_LIMIT, in_flight: 1024 };
}

/// What the owner of a node or client that speaks none of the [`VERSIONS`] has to do.
const UPGRADE_ADVICE: &str = "a release before 0.3.0 does not work with this one: upgrade through 0.3.0, or stop all \
    nodes and upgrade them and their clients together";

/// The message of a node's refusal, with the advice that a release before 0.3.0 does not give.
#[must_use]
pub fn with_advice(code: ErrorCode, message: String) -> String {
    let is_old = code == ErrorCode::UnsupportedVersion && message.contains("this node speaks 1 to");
    if is_old { format!("{message}; {UPGRADE_ADVICE}") } else { message }
}

/// Why a Hello is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum HelloError {
    /// The first bytes are not those of this protocol.
    #[error("this is a quorumkv port, and the first frame is not a quorumkv Hello")]
    Magic,
    /// No version is spoken by both sides.
    #[error(
        "no common protocol version: this node speaks {} to {}, the other side {} to {}; {}",
        VERSIONS.lowest, VERSIONS.highest, theirs.lowest, theirs.highest,
        if theirs.highest < VERSIONS.lowest { UPGRADE_ADVICE } else { "upgrade this node" }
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
    let spoken = if hello.is_auxiliary() { AUXILIARY } else { VERSIONS };
    let version =
        spoken.highest_common(hello.versions).ok_or(HelloError::Version { theirs: hello.versions })?;
    match (ours, hello.cluster) {
        (Some(ours), Some(theirs)) if ours != theirs => Err(HelloError::Cluster { ours, theirs }),
        _ => Ok(version),
    }
}
