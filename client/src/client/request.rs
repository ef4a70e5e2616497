//! Sends the requests of protocol version 4, and defines their error.

use quorumkv_protocol::client::Response;
use quorumkv_protocol::command::{Command, CommandResult};
use quorumkv_protocol::extension::{AnyResponse, ExtensionRequest, ExtensionResponse};
use quorumkv_protocol::hello::TRANSACTIONS;
use quorumkv_protocol::{Certainty, ErrorCode, Rejection};
use thiserror::Error;

use crate::client::Client;
use crate::client::snapshot::of_node;
use crate::endpoint::Endpoint;
use crate::error::{Cause, ConnectionError, ConnectionFailure, ReadError, WriteError};
use crate::write::{CommandResponse, LeaderResponse, Operation, Proposal};

/// Why a transaction, a range, or a request about history or leases has no result.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The request is invalid, or the state of the cluster does not permit it. It changed nothing.
    #[error("{message}")]
    Rejected {
        /// The machine-readable reason.
        reason: Rejection,
        /// The human-readable reason, with advice.
        message: String,
    },
    /// The nodes that could be reached run a release without this request. It was not sent.
    #[error(
        "{endpoint} speaks protocol version {protocol}, and this request needs {TRANSACTIONS}: upgrade kvd"
    )]
    Unsupported {
        /// The last node that was tried.
        endpoint: Endpoint,
        /// Its protocol version.
        protocol: u16,
    },
    /// The node no longer holds the snapshot from which it served the earlier pages. Start again.
    #[error("{0} no longer keeps the snapshot")]
    SnapshotGone(Endpoint),
    /// A request that only reads failed.
    #[error(transparent)]
    Read(ReadError),
    /// A request that writes failed. It may have been applied: see [`WriteError`].
    #[error(transparent)]
    Write(WriteError),
}

impl RequestError {
    /// Whether the request may have changed anything.
    #[must_use]
    pub const fn certainty(&self) -> Certainty {
        match self {
            Self::Write(error) => error.certainty(),
            Self::Rejected { .. } | Self::Unsupported { .. } | Self::SnapshotGone(_) | Self::Read(_) => {
                Certainty::NotApplied
            }
        }
    }

    /// The reason, if the request was rejected.
    #[must_use]
    pub const fn rejection(&self) -> Option<Rejection> {
        if let Self::Rejected { reason, .. } = self { Some(*reason) } else { None }
    }

    /// The error code, if a node returned one.
    #[must_use]
    pub const fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Read(error) => error.code(),
            Self::Write(error) => error.code(),
            Self::Unsupported { .. } => Some(ErrorCode::UnsupportedVersion),
            Self::Rejected { .. } | Self::SnapshotGone(_) => None,
        }
    }

    pub(crate) const fn unexpected_answer(endpoint: Endpoint) -> Self {
        Self::Read(ReadError::UnexpectedAnswer(endpoint))
    }

    fn unsupported(error: &ConnectionError) -> Option<Self> {
        let ConnectionFailure::Version(protocol) = error.failure else { return None };
        (protocol < TRANSACTIONS).then(|| Self::Unsupported { endpoint: error.endpoint.clone(), protocol })
    }
}

impl From<Rejection> for RequestError {
    fn from(reason: Rejection) -> Self {
        Self::Rejected { reason, message: reason.to_string() }
    }
}

impl From<ReadError> for RequestError {
    fn from(error: ReadError) -> Self {
        let ReadError::Unreachable(connection) = &error else { return Self::Read(error) };
        Self::unsupported(connection).unwrap_or(Self::Read(error))
    }
}

impl From<WriteError> for RequestError {
    fn from(error: WriteError) -> Self {
        let WriteError::NotApplied { cause: Cause::Connection(connection) } = &error else {
            return Self::Write(error);
        };
        Self::unsupported(connection).unwrap_or(Self::Write(error))
    }
}

impl Client {
    /// Validates a command, and has the leader execute it exactly once.
    pub(crate) async fn command(&self, command: Command) -> Result<CommandResult, RequestError> {
        command.validate()?;
        let mut operation = Operation::new(&self.shared, Proposal::Command(command), self.timeout);
        let LeaderResponse::Command(response) = operation.run().await? else {
            unreachable!("a command gets no other response")
        };
        match *response {
            CommandResponse::Executed(result) => Ok(result),
            CommandResponse::Rejected { reason, message } => Err(RequestError::Rejected { reason, message }),
        }
    }

    /// Sends an idempotent request to any node that supports it. Also returns the node that responded.
    pub(crate) async fn request(
        &self,
        request: ExtensionRequest,
    ) -> Result<(Endpoint, ExtensionResponse), RequestError> {
        let (endpoint, response) = self.read_by_version(|_| request.clone().into()).await?;
        let response = accept(&endpoint, response)?;
        Ok((endpoint, response))
    }

    /// Sends a request to the node that holds its snapshot.
    pub(crate) async fn request_at(
        &self,
        endpoint: &Endpoint,
        request: ExtensionRequest,
    ) -> Result<ExtensionResponse, RequestError> {
        accept(endpoint, self.request_node_any(endpoint, request.into()).await.map_err(of_node)?)
    }
}

fn accept(endpoint: &Endpoint, response: AnyResponse) -> Result<ExtensionResponse, RequestError> {
    match response {
        AnyResponse::Extension(ExtensionResponse::Rejected { reason, message }) => {
            Err(RequestError::Rejected { reason, message })
        }
        AnyResponse::Extension(response) => Ok(response),
        AnyResponse::Base(Response::SnapshotGone) => Err(RequestError::SnapshotGone(endpoint.clone())),
        AnyResponse::Base(_) => Err(RequestError::unexpected_answer(endpoint.clone())),
    }
}
