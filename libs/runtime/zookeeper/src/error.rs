//! The errors of connections and operations.

use std::net::SocketAddr;
use std::time::Duration;

use thiserror::Error;
use zookeeper_client::Error as ZkError;

/// Why an operation has no result. Only `Refused` says that it did not happen.
#[derive(Debug, Error)]
pub enum OperationError {
    /// The connection is gone or the session closed. No further operation is possible.
    #[error("the connection is lost")]
    Closed,
    /// It may or may not have happened, and may still happen.
    #[error("{operation}: no answer within {within:?}")]
    TimedOut {
        /// The operation.
        operation: &'static str,
        /// The timeout.
        within: Duration,
    },
    /// It may or may not have happened.
    #[error("{operation}: connection lost ({source})")]
    Interrupted {
        /// The operation.
        operation: &'static str,
        /// The client's error.
        source: ZkError,
    },
    /// ZooKeeper refused.
    #[error("{operation}: refused ({source}){}", remedy(source))]
    Refused {
        /// The operation.
        operation: &'static str,
        /// ZooKeeper's reason.
        source: ZkError,
    },
}

/// Why there is no session.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// ZooKeeper no longer knows the session that was to be resumed.
    #[error("the earlier session has expired")]
    Expired,
    /// The server accepted the connection, but gave no session in time.
    #[error("{server} did not grant a session within {within:?}")]
    TimedOut {
        /// The server.
        server: SocketAddr,
        /// The timeout.
        within: Duration,
    },
    /// The server could no longer be reached, or refused.
    #[error("{server}: {source}{}", remedy(source))]
    Failed {
        /// The server.
        server: SocketAddr,
        /// The client's error.
        source: ZkError,
    },
    /// There is no TLS connection to the server.
    #[error("{server}: {source} (see --zookeeper-tls and --zookeeper-ca)")]
    Tls {
        /// The server.
        server: SocketAddr,
        /// The reason.
        source: std::io::Error,
    },
    /// The client's thread could not be started, or has ended.
    #[error("the ZooKeeper client thread is unavailable: {0}")]
    Thread(std::io::Error),
}

impl OperationError {
    /// Whether the znode's ACL does not permit the operation.
    #[must_use]
    pub const fn is_no_auth(&self) -> bool {
        matches!(self, Self::Refused { source: ZkError::NoAuth, .. })
    }
}

/// What the operator can do about an error, to be appended to its text.
const fn remedy(error: &ZkError) -> &'static str {
    match error {
        ZkError::NoAuth => {
            ": give this program the same --zookeeper-secret-file as the cluster's other servers"
        }
        ZkError::AuthFailed => {
            ": the server requires a login; use --zookeeper-tls with a certificate that it trusts"
        }
        _ => "",
    }
}

pub(crate) fn absent_as_none<T>(outcome: Result<T, OperationError>) -> Result<Option<T>, OperationError> {
    match outcome {
        Ok(found) => Ok(Some(found)),
        Err(OperationError::Refused { source: ZkError::NoNode, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Classifies the client's errors by what they say about the operation. The enum belongs to the client and
/// may grow, so everything that is not known to be an answer counts as "may have happened".
pub(crate) fn classify(operation: &'static str, source: ZkError) -> OperationError {
    match source {
        ZkError::SessionExpired | ZkError::ClientClosed | ZkError::AuthFailed => OperationError::Closed,
        ZkError::NoNode
        | ZkError::NodeExists
        | ZkError::BadVersion
        | ZkError::NotEmpty
        | ZkError::NoAuth
        | ZkError::InvalidAcl
        | ZkError::NoChildrenForEphemerals
        | ZkError::NotReadOnly
        | ZkError::QuotaExceeded
        | ZkError::Throttled
        | ZkError::BadArguments(_)
        | ZkError::Unimplemented => OperationError::Refused { operation, source },
        _ => OperationError::Interrupted { operation, source },
    }
}
