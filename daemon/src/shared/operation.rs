//! The requests that only the leader serves, of all protocol versions.

use bytes::Bytes;
use quorumkv_protocol::access::{Identity, UserRequest};
use quorumkv_protocol::command::CommandRequest;
use quorumkv_protocol::extension::{AnyRequest, ExtensionRequest};
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::request::LeaderRequest;
use quorumkv_protocol::transaction::Transaction;

/// A valid request that only the leader serves.
#[derive(Clone, Debug)]
pub(crate) enum LeaderOperation {
    /// A request that every release serves: a write, or one about the members.
    Base(LeaderRequest),
    Command(CommandRequest),
    Lease(LeaseQuery),
    /// A request whose user's rights the leader checks. All others were checked by the node that received them.
    As {
        user: Identity,
        request: UserRequest,
    },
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
    /// The same request, to be checked by the leader if there is a user. Requests about members are never checked
    /// there.
    pub(crate) fn for_user(self, user: Option<Identity>) -> Self {
        let Some(user) = user else { return self };
        let request = match self {
            Self::Base(LeaderRequest::Write(request)) => UserRequest::Write(request),
            Self::Command(request) => UserRequest::Command(request),
            Self::Lease(query) => UserRequest::Lease(query),
            Self::Base(LeaderRequest::Members | LeaderRequest::Change { .. }) | Self::As { .. } => {
                return self;
            }
        };
        Self::As { user, request }
    }

    /// The reverse of [`for_user`](Self::for_user).
    pub(crate) fn without_user(self) -> (Self, Option<Identity>) {
        let Self::As { user, request } = self else { return (self, None) };
        let request = match request {
            UserRequest::Write(request) => Self::Base(LeaderRequest::Write(request)),
            UserRequest::Command(request) => Self::Command(request),
            UserRequest::Lease(query) => Self::Lease(query),
        };
        (request, Some(user))
    }

    /// The bytes of the keys and values that it carries.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Base(LeaderRequest::Write(request))
            | Self::As { request: UserRequest::Write(request), .. } => {
                request.write.key().len() + request.write.value().map_or(0, Bytes::len)
            }
            Self::Command(request) | Self::As { request: UserRequest::Command(request), .. } => {
                request.command.transaction().map_or(0, Transaction::bytes)
            }
            Self::Base(_) | Self::Lease(_) | Self::As { .. } => 0,
        }
    }
}

impl From<LeaderOperation> for AnyRequest {
    fn from(operation: LeaderOperation) -> Self {
        match operation {
            LeaderOperation::Base(request) => Self::Base(request.into()),
            LeaderOperation::Command(request) => ExtensionRequest::Command(request).into(),
            LeaderOperation::Lease(query) => ExtensionRequest::Lease(query).into(),
            LeaderOperation::As { user, request } => ExtensionRequest::As { user, request }.into(),
        }
    }
}
