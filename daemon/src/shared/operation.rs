//! The requests that only the leader serves, of all protocol versions.

use bytes::Bytes;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::extension::{AnyRequest, ExtensionRequest};
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::request::LeaderRequest;

/// A valid request that only the leader serves.
#[derive(Clone, Debug)]
pub(crate) enum LeaderOperation {
    /// A request that every release serves: a write, or one about the members.
    Base(LeaderRequest),
    Command(CommandRequest),
    Lease(LeaseQuery),
}

/// How a request has reached this node's replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Arrival {
    /// From a client of this node.
    Direct,
    /// From a client of this node, after another leader may have received it.
    Retried,
    /// From another node, which answers the client.
    Forwarded,
}

impl LeaderOperation {
    /// The bytes of the keys and values that it carries.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Base(LeaderRequest::Write(request)) => {
                request.write.key().len() + request.write.value().map_or(0, Bytes::len)
            }
            Self::Command(CommandRequest { command: Command::Transaction(transaction), .. }) => {
                transaction.bytes()
            }
            Self::Base(_) | Self::Command(_) | Self::Lease(_) => 0,
        }
    }
}

impl From<LeaderOperation> for AnyRequest {
    fn from(operation: LeaderOperation) -> Self {
        match operation {
            LeaderOperation::Base(request) => Self::Base(request.into()),
            LeaderOperation::Command(request) => ExtensionRequest::Command(request).into(),
            LeaderOperation::Lease(query) => ExtensionRequest::Lease(query).into(),
        }
    }
}
