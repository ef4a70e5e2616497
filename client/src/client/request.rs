//! Sends the requests that the cluster may reject, and defines their error.

use quorumkv_protocol::command::{Command, CommandResult};
use quorumkv_protocol::{Certainty, ErrorCode, Rejection, Request, Response};
use thiserror::Error;

use crate::client::Client;
use crate::client::snapshot::of_node;
use crate::endpoint::Endpoint;
use crate::error::{Cause, ConnectionError, ReadError, WriteError};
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
    /// The nodes that could be reached speak no protocol version of this client. The request was not sent.
    #[error(transparent)]
    Unsupported(ConnectionError),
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
        (error.failure.code() == Some(ErrorCode::UnsupportedVersion))
            .then(|| Self::Unsupported(error.clone()))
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

    /// Sends an idempotent request to any node. Also returns the node that responded.
    pub(crate) async fn request(&self, request: Request) -> Result<(Endpoint, Response), RequestError> {
        let (endpoint, response) = self.read(request).await?;
        let response = accept(&endpoint, response)?;
        Ok((endpoint, response))
    }

    /// Sends a request to the node that holds its snapshot.
    pub(crate) async fn request_at(
        &self,
        endpoint: &Endpoint,
        request: Request,
    ) -> Result<Response, RequestError> {
        accept(endpoint, self.request_node(endpoint, request).await.map_err(of_node)?)
    }
}

fn accept(endpoint: &Endpoint, response: Response) -> Result<Response, RequestError> {
    match response {
        Response::Rejected { reason, message } => Err(RequestError::Rejected { reason, message }),
        Response::SnapshotGone => Err(RequestError::SnapshotGone(endpoint.clone())),
        response => Ok(response),
    }
}
