//! Converts between the generations of the native protocol and the operations of a node.
//!
//! Released clients and nodes fix the forms on the wire. A connection converts each request once, and only the
//! forwarder converts one back.

use bytes::Bytes;
use quorumkv_protocol::access::{Actor, ForwardedRequest, UserRequest};
use quorumkv_protocol::block::Block;
use quorumkv_protocol::client::{Consistency, Failure, Request, WriteRequest};
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::extension::{AnyRequest, ExtensionRequest};
use quorumkv_protocol::hello::{ACTORS, BLOCKS, TRANSACTIONS};
use quorumkv_protocol::{ErrorCode, Version};

use super::queries::Read;
use crate::node::replies::failure_of;
use crate::node::{LeaderOperation, Projection, Scan, Source};

/// A request, by the part of the node that serves it.
pub(super) enum Operation {
    Leader(LeaderOperation),
    Get { key: Bytes, consistency: Consistency, evidence: bool },
    Scan(Scan, Consistency),
    Read(Read),
    CommitTimes(Vec<Version>),
    Node(NodeOperation),
}

/// A request about the node itself, which is served in any condition.
#[derive(Clone, Copy)]
pub(super) enum NodeOperation {
    Status,
    Security,
    Whoami,
    Stop { at_once: bool },
    Drain { undo: bool },
}

impl Operation {
    /// Converts a request from a connection with this protocol version.
    pub(super) fn decode(request: AnyRequest, version: u16) -> Result<Self, Failure> {
        let since = request.since();
        match request {
            AnyRequest::Base(request) => Ok(Self::of_base(request)),
            AnyRequest::Extension(_) if since > version => Err(failure_of(
                ErrorCode::UnsupportedVersion,
                format!(
                    "this request needs protocol version {since}, and the connection has negotiated {version}"
                ),
            )),
            AnyRequest::Extension(request) => Self::of_extension(request),
        }
    }

    fn of_base(request: Request) -> Self {
        let projection = Projection::Items;
        match request {
            Request::Write(request) => Self::Leader(LeaderOperation::Command(request.into())),
            Request::Members => Self::Leader(LeaderOperation::Members),
            Request::Change { request, dry_run } => {
                Self::Leader(LeaderOperation::Change { request, dry_run })
            }
            Request::Get { key, consistency, evidence } => Self::Get { key, consistency, evidence },
            Request::Scan { prefix, after, limit, consistency } => {
                Self::Scan(Scan { source: Source::Present, projection, prefix, after, limit }, consistency)
            }
            Request::ScanSnapshot { snapshot, prefix, after, limit } => {
                let source = snapshot.map_or(Source::NewSnapshot, Source::Snapshot);
                Self::Scan(Scan { source, projection, prefix, after, limit }, Consistency::Quorum)
            }
            Request::Status => Self::Node(NodeOperation::Status),
            Request::Stop { at_once } => Self::Node(NodeOperation::Stop { at_once }),
            Request::Drain { undo } => Self::Node(NodeOperation::Drain { undo }),
        }
    }

    fn of_extension(request: ExtensionRequest) -> Result<Self, Failure> {
        Ok(match request {
            ExtensionRequest::Command(request) => Self::Leader(LeaderOperation::Command(request)),
            ExtensionRequest::Block(block) => Self::Leader(LeaderOperation::Block(block.requests)),
            ExtensionRequest::Lease(query) => Self::Leader(LeaderOperation::Lease(query)),
            ExtensionRequest::ScanKeys { prefix, after, limit, consistency } => {
                let (source, projection) = (Source::Present, Projection::Keys);
                Self::Scan(Scan { source, projection, prefix, after, limit }, consistency)
            }
            ExtensionRequest::Count { prefix, cursor, limit, consistency } => {
                let (snapshot, after) = cursor.map(|cursor| (cursor.snapshot, cursor.after)).unzip();
                let source = snapshot.map_or(Source::NewSnapshot, Source::Snapshot);
                Self::Scan(Scan { source, projection: Projection::Count, prefix, after, limit }, consistency)
            }
            ExtensionRequest::Query { transaction, at } => Self::Read(Read::Query { transaction, at }),
            ExtensionRequest::Range(request) => Self::Read(Read::Range(request)),
            ExtensionRequest::LeaseKeys(request) => Self::Read(Read::LeaseKeys(request)),
            ExtensionRequest::History(request) => Self::Read(Read::History(request)),
            ExtensionRequest::Export(request) => Self::Read(Read::Export(request)),
            ExtensionRequest::HistoryStatus => Self::Read(Read::HistoryStatus),
            ExtensionRequest::ReadAccess { keeps_snapshot } => Self::Read(Read::Access { keeps_snapshot }),
            ExtensionRequest::CommitTimes(versions) => Self::CommitTimes(versions),
            ExtensionRequest::Whoami => Self::Node(NodeOperation::Whoami),
            ExtensionRequest::Security => Self::Node(NodeOperation::Security),
            ExtensionRequest::OpenWatchStream => {
                let message = "only a connection's first request can open a watch stream";
                return Err(failure_of(ErrorCode::Malformed, message));
            }
            _ => {
                return Err(failure_of(
                    ErrorCode::UnsupportedVersion,
                    "this node does not serve this request",
                ));
            }
        })
    }
}

/// The request that forwards an operation to a leader with this protocol version.
pub(super) fn encode(operation: LeaderOperation, actor: Actor, protocol: u16) -> AnyRequest {
    let request = match operation {
        LeaderOperation::Command(CommandRequest {
            request,
            floor,
            since,
            command: Command::Write(write),
        }) => ForwardedRequest::Single(UserRequest::Write(WriteRequest { request, floor, since, write })),
        LeaderOperation::Command(request) => ForwardedRequest::Single(UserRequest::Command(request)),
        LeaderOperation::Lease(query) => ForwardedRequest::Single(UserRequest::Lease(query)),
        LeaderOperation::Block(requests) => ForwardedRequest::Block(requests),
        LeaderOperation::Change { request, dry_run } => ForwardedRequest::Change { request, dry_run },
        LeaderOperation::Members => return Request::Members.into(),
    };
    if protocol >= ACTORS {
        return ExtensionRequest::Forwarded { actor, request }.into();
    }
    match (request, actor.identity().cloned()) {
        (ForwardedRequest::Single(request), Some(user)) => ExtensionRequest::As { user, request }.into(),
        (ForwardedRequest::Block(requests), user) => ExtensionRequest::Block(Block { user, requests }).into(),
        (request, _) => request.into(),
    }
}

/// The protocol version that a leader needs for the result of [`encode`]; zero for any.
pub(super) fn required_protocol(operation: &LeaderOperation, actor: &Actor) -> u16 {
    match operation {
        LeaderOperation::Command(request) if actor.identity().is_some() => {
            request.command.protocol().max(TRANSACTIONS)
        }
        LeaderOperation::Command(request) => request.command.protocol(),
        LeaderOperation::Block(_) => BLOCKS,
        LeaderOperation::Lease(_) => TRANSACTIONS,
        LeaderOperation::Members | LeaderOperation::Change { .. } => 0,
    }
}

/// Copies a plain write out of its connection's buffer, which it would otherwise keep alive while it waits.
pub(super) fn detach(operation: LeaderOperation) -> LeaderOperation {
    match operation {
        LeaderOperation::Command(CommandRequest {
            request,
            floor,
            since,
            command: Command::Write(write),
        }) => LeaderOperation::Command(WriteRequest { request, floor, since, write }.detached().into()),
        operation => operation,
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_client::sequences::Sequences;
    use quorumkv_protocol::access::AccessTable;
    use quorumkv_protocol::client::Write;
    use quorumkv_protocol::lease::LeaseQuery;
    use quorumkv_protocol::{ClientId, LeaseId};

    use super::*;

    #[test]
    fn a_request_is_forwarded_in_the_form_in_which_it_came() {
        let (request, floor, since) = (Sequences::new(ClientId::new(7)).begin().id(), 1, Version::new(9));
        let write = Write::Put { key: "k".into(), value: "v".into() };
        let command = Command::Revoke { lease: LeaseId::new(3) };
        let user = AccessTable::default().identity("web");
        for (request, protocol) in [
            (UserRequest::Write(WriteRequest { request, floor, since, write }), 0),
            (UserRequest::Command(CommandRequest { request, floor, since, command }), TRANSACTIONS),
            (UserRequest::Lease(LeaseQuery::Renew { leases: vec![LeaseId::new(3)] }), TRANSACTIONS),
        ] {
            let Ok(Operation::Leader(operation)) = Operation::decode(request.clone().into(), TRANSACTIONS)
            else {
                panic!("not for the leader: {request:?}")
            };
            let actor = Actor::from(user.clone());
            assert_eq!(required_protocol(&operation, &Actor::Anonymous), protocol);
            assert_eq!(required_protocol(&operation, &actor), TRANSACTIONS);
            assert_eq!(encode(detach(operation.clone()), Actor::Anonymous, BLOCKS), request.clone().into());
            let as_user = ExtensionRequest::As { user: user.clone(), request: request.clone() };
            assert_eq!(encode(operation.clone(), actor.clone(), BLOCKS), as_user.into());
            for actor in [actor, Actor::Anonymous, Actor::Node] {
                let request = ForwardedRequest::Single(request.clone());
                let forwarded = ExtensionRequest::Forwarded { actor: actor.clone(), request };
                assert_eq!(encode(operation.clone(), actor, ACTORS), forwarded.into());
            }
        }
    }
}
