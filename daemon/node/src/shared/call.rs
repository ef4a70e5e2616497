//! The form in which a request travels to the leader, whichever port and protocol version it came from.

use std::time::Instant;

use bytes::Bytes;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::membership::{Change, ChangeRequest};
use quorumkv_protocol::transaction::Transaction;
use quorumkv_protocol::{ClientId, RequestId, Version};

use super::ReplyTo;

/// A request on its way to the owner, or to the forwarder if another node leads.
#[derive(Debug)]
pub(crate) struct LeaderCall {
    pub(crate) operation: LeaderOperation,
    /// The author, whom the leader judges.
    pub(crate) actor: Actor,
    pub(crate) deadline: Instant,
    pub(crate) arrival: Arrival,
    pub(crate) reply: ReplyTo,
}

/// An operation that only the leader serves.
#[derive(Clone, Debug)]
pub(crate) enum LeaderOperation {
    /// A change of keys, leases, users or the history. A plain write is a [`Command::Write`].
    Command(CommandRequest),
    /// Small transactions, which the owner handles one by one. Their entries answer them.
    Block(Vec<CommandRequest>),
    Lease(LeaseQuery),
    Members,
    Change {
        request: ChangeRequest,
        dry_run: bool,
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

/// A new request of this node for a membership change. `since` is a committed version.
pub(crate) fn change_request(change: Change, since: Version) -> ChangeRequest {
    let request = RequestId { client: ClientId::new(rand::random()), sequence: 1 };
    ChangeRequest { request, floor: 1, since, change, force: false }
}

impl LeaderOperation {
    pub(crate) const fn command(&self) -> Option<&Command> {
        match self {
            Self::Command(request) => Some(&request.command),
            Self::Block(_) | Self::Lease(_) | Self::Members | Self::Change { .. } => None,
        }
    }

    /// The bytes of the operation's keys and values.
    pub(crate) fn bytes(&self) -> usize {
        let bytes = |command: &Command| match command {
            Command::Write(write) => write.key().len() + write.value().map_or(0, Bytes::len),
            command => command.transaction().map_or(0, Transaction::bytes),
        };
        match self {
            Self::Block(requests) => requests.iter().map(|request| bytes(&request.command)).sum(),
            operation => operation.command().map_or(0, bytes),
        }
    }
}
