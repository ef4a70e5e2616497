//! Errors: one enum for each kind of operation, made of a few shared parts.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::client::{Evidence, Failure};
use quorumkv_protocol::frame::FrameError;
use quorumkv_protocol::membership;
use quorumkv_protocol::{Certainty, ClusterId, ErrorCode};
use quorumkv_secure::{FailureKind, TlsFailure};
use thiserror::Error;

use crate::endpoint::{Endpoint, EndpointError};

/// Why a client could not be created.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ConnectError {
    /// The list of endpoints is empty.
    #[error("no endpoints were given")]
    NoEndpoints,
    /// An address is not well formed.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// The client's name does not fit into the handshake.
    #[error("the client's name has {length} bytes; {limit} are permitted")]
    NameTooLong {
        /// Its length in bytes.
        length: usize,
        /// The limit.
        limit: usize,
    },
}

/// Why a write has no result.
///
/// A write is [`Unknown`](Self::Unknown) as soon as one attempt was sent and got no definite response, unless
/// a later attempt with the same request id returns the result. A response to one attempt (the node is not
/// the leader, it is overloaded, a later leader's log replaced the entry) says nothing about the others.
#[derive(Clone, Debug, Error)]
pub enum WriteError {
    /// The write was not applied and never will be.
    #[error("not applied: {cause}")]
    NotApplied {
        /// The cause.
        cause: Cause,
    },
    /// The write may have been applied, or may still be.
    #[error("outcome unknown, it may have been applied: {cause}")]
    Unknown {
        /// The first cause of doubt.
        cause: Cause,
    },
    /// The client could connect to no node, and sent nothing. The write was not applied and never will be.
    #[error("not applied, no node could be reached: {0}")]
    Unreachable(ConnectionError),
}

impl WriteError {
    /// Whether the write may have been applied.
    #[must_use]
    pub const fn certainty(&self) -> Certainty {
        match self {
            Self::NotApplied { .. } | Self::Unreachable(_) => Certainty::NotApplied,
            Self::Unknown { .. } => Certainty::Unknown,
        }
    }

    /// The error code, if a node returned one.
    #[must_use]
    pub const fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::NotApplied { cause } | Self::Unknown { cause } => cause.code(),
            Self::Unreachable(_) => None,
        }
    }
}

/// Why a membership change has no result.
#[derive(Clone, Debug, Error)]
pub enum ChangeError {
    /// The leader refused the change. Nothing was changed.
    #[error("{0}")]
    Refused(membership::Refusal),
    /// As for a write: not applied, or unknown.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Why a read has no result.
#[derive(Clone, Debug, Error)]
pub enum ReadError {
    /// The sampled members did not agree in time. The refusal carries the evidence.
    #[error("{0}")]
    Conflict(Refusal),
    /// No response arrived before the deadline, or too few members responded to the node.
    #[error("timed out: {cause}")]
    TimedOut {
        /// How the last attempt ended; [`Cause::TimedOut`] if it got no response.
        cause: Cause,
    },
    /// The client could connect to no node, or lost every connection.
    #[error("no node could be reached: {0}")]
    Unreachable(ConnectionError),
    /// A node refused.
    #[error("{0}")]
    Refused(Refusal),
    /// The request is over a limit; it was not sent.
    #[error(transparent)]
    TooLarge(TooLarge),
    /// The node's response does not match the request.
    #[error("{0} sent a response that does not match the request")]
    UnexpectedAnswer(Endpoint),
}

impl ReadError {
    /// The error code, if a node returned one.
    #[must_use]
    pub const fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Conflict(refusal) | Self::Refused(refusal) => Some(refusal.code),
            Self::TimedOut { cause } => cause.code(),
            Self::Unreachable(error) => error.failure.code(),
            Self::TooLarge(_) => Some(ErrorCode::TooLarge),
            Self::UnexpectedAnswer(_) => None,
        }
    }

    /// The evidence that the read had when it gave up, if a node reported that.
    #[must_use]
    pub fn evidence(&self) -> Option<&Evidence> {
        match self {
            Self::Conflict(refusal)
            | Self::Refused(refusal)
            | Self::TimedOut { cause: Cause::Refused(refusal) } => refusal.evidence.as_deref(),
            Self::TimedOut { .. } | Self::Unreachable(_) | Self::TooLarge(_) | Self::UnexpectedAnswer(_) => {
                None
            }
        }
    }
}

/// Why a request to one particular node (status, stop, drain) failed.
#[derive(Clone, Debug, Error)]
pub enum NodeError {
    /// The address is not well formed.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// The client could not connect to the node, and sent nothing.
    #[error("{0}")]
    Unreachable(ConnectionError),
    /// The request was sent, and the connection was lost before the response.
    #[error("{0}")]
    Lost(ConnectionError),
    /// No response came before the deadline.
    #[error("{0} did not respond in time")]
    TimedOut(Endpoint),
    /// The node refused.
    #[error("{0}")]
    Refused(Refusal),
    /// The node's response does not match the request.
    #[error("{0} sent a response that does not match the request")]
    UnexpectedAnswer(Endpoint),
}

/// Why an attempt failed.
#[derive(Clone, Debug, Error)]
pub enum Cause {
    /// A node refused.
    #[error("{0}")]
    Refused(Refusal),
    /// The request is over a limit; it was not sent.
    #[error("{0}")]
    TooLarge(TooLarge),
    /// The connection could not be made or was lost.
    #[error("{0}")]
    Connection(ConnectionError),
    /// The deadline passed.
    #[error("no response before the deadline")]
    TimedOut,
    /// The node's response does not match the request.
    #[error("{0} sent a response that does not match the request")]
    UnexpectedAnswer(Endpoint),
}

impl Cause {
    /// The error code, if a node returned one.
    #[must_use]
    pub const fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused(refusal) => Some(refusal.code),
            Self::TooLarge(_) => Some(ErrorCode::TooLarge),
            Self::Connection(error) => error.failure.code(),
            Self::TimedOut | Self::UnexpectedAnswer(_) => None,
        }
    }
}

/// A node's error response.
#[derive(Clone, Debug, Error)]
#[error("{endpoint}: {message} ({code})")]
pub struct Refusal {
    /// The node.
    pub endpoint: Endpoint,
    /// The machine-readable reason.
    pub code: ErrorCode,
    /// The human-readable reason, with advice.
    pub message: String,
    /// The evidence that a read had when it gave up.
    pub evidence: Option<Box<Evidence>>,
}

impl Refusal {
    pub(crate) fn new(endpoint: Endpoint, failure: Failure) -> Self {
        let Failure { code, message, leader: _, evidence } = failure;
        Self { endpoint, code, message, evidence: evidence.map(Box::new) }
    }
}

/// The part of a request that has a size limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limited {
    /// The key (or the prefix of a scan).
    Key,
    /// The value.
    Value,
    /// The whole frame.
    Frame,
}

impl Limited {
    /// The name in messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
            Self::Frame => "request",
        }
    }
}

/// A request is over a limit that the node announced.
#[derive(Clone, Debug, Error)]
#[error("the {} has {size} bytes; {endpoint} accepts at most {limit}", .what.name())]
pub struct TooLarge {
    /// The node that announced the limit.
    pub endpoint: Endpoint,
    /// The part that is too large.
    pub what: Limited,
    /// Its size in bytes.
    pub size: usize,
    /// The limit in bytes.
    pub limit: u32,
}

/// A connection that could not be made, or was lost.
#[derive(Clone, Debug, Error)]
#[error("{endpoint}: {failure}")]
pub struct ConnectionError {
    /// The node.
    pub endpoint: Endpoint,
    /// The cause.
    pub failure: ConnectionFailure,
}

/// A node began a login, and did not prove that it knows the user.
#[derive(Debug, Error)]
#[error(
    "the node did not prove that it knows this user ({0}): check that the address belongs to your cluster"
)]
pub(crate) struct UnprovenNode(pub(crate) String);

impl From<UnprovenNode> for ConnectionFailure {
    fn from(error: UnprovenNode) -> Self {
        Self::Connect(Arc::new(io::Error::new(io::ErrorKind::InvalidData, error)))
    }
}

/// The cause of a connection's failure.
#[derive(Clone, Debug, Error)]
pub enum ConnectionFailure {
    /// Connecting failed, or the node is [not trusted](Self::is_untrusted).
    #[error("cannot connect: {0}")]
    Connect(Arc<io::Error>),
    /// Connecting and the handshake took too long.
    #[error("not connected within {0:.1?}")]
    HelloTimedOut(Duration),
    /// The node refused the handshake. A refused login or client certificate has the code
    /// [`NotPermitted`](ErrorCode::NotPermitted).
    #[error("{message} ({code})")]
    Refused {
        /// The machine-readable reason.
        code: ErrorCode,
        /// The human-readable reason.
        message: String,
    },
    /// The node chose a protocol version that this client does not support.
    #[error("it uses protocol version {0}, but another is required: its release is incompatible")]
    Version(u16),
    /// The node belongs to another cluster than the one expected.
    #[error("it belongs to cluster {actual} instead of {expected}")]
    Cluster {
        /// The cluster expected.
        expected: ClusterId,
        /// The cluster of the node.
        actual: ClusterId,
    },
    /// The node sent bytes that do not follow the protocol.
    #[error("{0}")]
    Frame(#[from] FrameError),
    /// The node answered a request that was never sent, or answered one twice.
    #[error("it sent a response to request {0}, which is not outstanding")]
    Correlation(u64),
    /// The node closed the connection.
    #[error("the node closed the connection")]
    Ended,
    /// The connection broke.
    #[error("the connection broke: {0}")]
    Broken(Arc<io::Error>),
    /// The node had outstanding requests and was probed, but sent nothing for this long.
    #[error("the node has been silent for {0:?}")]
    Silent(Duration),
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
}

impl ConnectionFailure {
    /// The code with which the node, or the handshake with it, was refused. A retry at this node will not
    /// help.
    #[must_use]
    pub const fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            Self::Version(_) => Some(ErrorCode::UnsupportedVersion),
            Self::Cluster { .. } => Some(ErrorCode::WrongCluster),
            Self::Connect(_)
            | Self::HelloTimedOut(_)
            | Self::Frame(_)
            | Self::Correlation(_)
            | Self::Ended
            | Self::Broken(_)
            | Self::Silent(_)
            | Self::Closed => None,
        }
    }

    /// The failure of TLS, if that is the cause.
    #[must_use]
    pub fn tls_failure(&self) -> Option<&TlsFailure> {
        if let Self::Connect(error) | Self::Broken(error) = self { TlsFailure::of(error) } else { None }
    }

    /// Whether the node did not prove its identity: its certificate is not acceptable, it does not speak TLS,
    /// or its part of the login was wrong. No request was sent to it.
    #[must_use]
    pub fn is_untrusted(&self) -> bool {
        if let Self::Connect(error) = self
            && error.get_ref().is_some_and(|cause| cause.is::<UnprovenNode>())
        {
            return true;
        }
        // A node that is stopping, or a proxy before it, may close a connection before its first byte.
        let is_closed = matches!(self, Self::Connect(error) if error.kind() != io::ErrorKind::InvalidData);
        let kind = self.tls_failure().map(|failure| failure.kind);
        !is_closed && matches!(kind, Some(FailureKind::Untrusted | FailureKind::NotTls))
    }

    /// Whether one side does not accept the credentials of the other.
    pub(crate) fn is_about_credentials(&self) -> bool {
        self.code() == Some(ErrorCode::NotPermitted) || self.is_untrusted()
    }

    /// Whether a retry at the same address would fail in the same way for a long time.
    pub(crate) fn is_final(&self) -> bool {
        match self.code() {
            Some(code) => !code.is_worth_retrying(),
            None => matches!(self, Self::Closed) || self.is_untrusted(),
        }
    }
}
