//! The requests about users, roles, and the security of a node.

use quorumkv_protocol::access::{AccessChange, AccessRows, AccessTable, Edit, SecurityStatus, Whoami};
use quorumkv_protocol::command::Command;
use quorumkv_protocol::{Request, Response, Version};

use crate::client::Client;
use crate::client::request::RequestError;
use crate::endpoint::Endpoint;
use crate::error::{NodeError, ReadError};

impl Client {
    /// The user of this client and its rights, as one node knows them.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn whoami(&self) -> Result<Whoami, ReadError> {
        match self.read(Request::Whoami).await? {
            (_, Response::Whoami(whoami)) => Ok(whoami),
            (endpoint, _) => Err(ReadError::UnexpectedAnswer(endpoint)),
        }
    }

    /// The modes of one node, and its counts of plain and anonymous connections. The node need not be one of the
    /// given endpoints.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub async fn security_status(&self, endpoint: &str) -> Result<SecurityStatus, NodeError> {
        let endpoint: Endpoint = endpoint.parse()?;
        match self.request_node(&endpoint, Request::Security).await? {
            Response::Security(status) => Ok(status),
            _ => Err(NodeError::UnexpectedAnswer(endpoint)),
        }
    }

    /// Reads all users and roles, linearizably. Only an administrator may.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn access(&self) -> Result<AccessTable, RequestError> {
        let (_, AccessRows { rows, .. }) = self.read_access(false).await?;
        Ok(rows.into_iter().collect())
    }

    /// Changes users and roles atomically, and returns the cluster's version, which that does not raise. Only an
    /// administrator may.
    ///
    /// A node enforces the change once its [`SecurityStatus::enforced`] has reached that version.
    ///
    /// # Errors
    /// [`Rejection::AccessChanged`](crate::Rejection::AccessChanged) if a row does not have the version that its
    /// edit expects; see [`RequestError`] for the others.
    pub async fn change_access(&self, edits: Vec<Edit>) -> Result<Version, RequestError> {
        Ok(self.command(Command::Access(AccessChange { edits })).await?.version)
    }

    pub(super) async fn read_access(
        &self,
        keeps_snapshot: bool,
    ) -> Result<(Endpoint, AccessRows), RequestError> {
        match self.request(Request::ReadAccess { keeps_snapshot }).await? {
            (endpoint, Response::Access(rows)) => Ok((endpoint, rows)),
            (endpoint, _) => Err(RequestError::unexpected_answer(endpoint)),
        }
    }
}
