//! Sorts requests by the part of the node that serves them, and builds the requests that are forwarded.

use bytes::Bytes;
use quorumkv_protocol::access::{Actor, ForwardedRequest, UserRequest};
use quorumkv_protocol::block::Block;
use quorumkv_protocol::client::{Consistency, Failure, WriteRequest};
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::hello::ACTORS;
use quorumkv_protocol::{ErrorCode, Request, Version};

use super::queries::Read;
use crate::shared::replies::failure_of;
use crate::shared::{LeaderOperation, Projection, Scan, Source};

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
    pub(super) fn decode(request: Request) -> Result<Self, Failure> {
        let projection = Projection::Items;
        Ok(match request {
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
            Request::Command(request) => Self::Leader(LeaderOperation::Command(request)),
            Request::Block(block) => Self::Leader(LeaderOperation::Block(block.requests)),
            Request::Lease(query) => Self::Leader(LeaderOperation::Lease(query)),
            Request::ScanKeys { prefix, after, limit, consistency } => {
                let (source, projection) = (Source::Present, Projection::Keys);
                Self::Scan(Scan { source, projection, prefix, after, limit }, consistency)
            }
            Request::Count { prefix, cursor, limit, consistency } => {
                let (snapshot, after) = cursor.map(|cursor| (cursor.snapshot, cursor.after)).unzip();
                let source = snapshot.map_or(Source::NewSnapshot, Source::Snapshot);
                Self::Scan(Scan { source, projection: Projection::Count, prefix, after, limit }, consistency)
            }
            Request::Query { transaction, at } => Self::Read(Read::Query { transaction, at }),
            Request::Range(request) => Self::Read(Read::Range(request)),
            Request::LeaseKeys(request) => Self::Read(Read::LeaseKeys(request)),
            Request::History(request) => Self::Read(Read::History(request)),
            Request::Export(request) => Self::Read(Read::Export(request)),
            Request::HistoryStatus => Self::Read(Read::HistoryStatus),
            Request::ReadAccess { keeps_snapshot } => Self::Read(Read::Access { keeps_snapshot }),
            Request::CommitTimes(versions) => Self::CommitTimes(versions),
            Request::Whoami => Self::Node(NodeOperation::Whoami),
            Request::Security => Self::Node(NodeOperation::Security),
            Request::OpenWatchStream => {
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
pub(super) fn encode(operation: LeaderOperation, actor: Actor, protocol: u16) -> Request {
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
        LeaderOperation::Members => return Request::Members,
    };
    if protocol >= ACTORS {
        return Request::Forwarded { actor, request };
    }
    match (request, actor.identity().cloned()) {
        (ForwardedRequest::Single(request), Some(user)) => Request::As { user, request },
        (ForwardedRequest::Block(requests), user) => Request::Block(Block { user, requests }),
        (request, _) => request.into(),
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
    use quorumkv_protocol::hello::VERSIONS;
    use quorumkv_protocol::lease::LeaseQuery;
    use quorumkv_protocol::{ClientId, LeaseId};

    use super::*;

    #[test]
    fn a_request_is_forwarded_in_the_form_in_which_it_came() {
        let (request, floor, since) = (Sequences::new(ClientId::new(7)).begin().id(), 1, Version::new(9));
        let write = Write::Put { key: "k".into(), value: "v".into() };
        let command = Command::Revoke { lease: LeaseId::new(3) };
        let user = AccessTable::default().identity("web");
        for request in [
            UserRequest::Write(WriteRequest { request, floor, since, write }),
            UserRequest::Command(CommandRequest { request, floor, since, command }),
            UserRequest::Lease(LeaseQuery::Renew { leases: vec![LeaseId::new(3)] }),
        ] {
            let Ok(Operation::Leader(operation)) = Operation::decode(request.clone().into()) else {
                panic!("not for the leader: {request:?}")
            };
            let actor = Actor::from(user.clone());
            assert_eq!(
                encode(detach(operation.clone()), Actor::Anonymous, VERSIONS.lowest),
                request.clone().into()
            );
            let as_user = Request::As { user: user.clone(), request: request.clone() };
            assert_eq!(encode(operation.clone(), actor.clone(), VERSIONS.lowest), as_user);
            for actor in [actor, Actor::Anonymous, Actor::Node] {
                let request = ForwardedRequest::Single(request.clone());
                let forwarded = Request::Forwarded { actor: actor.clone(), request };
                assert_eq!(encode(operation.clone(), actor, ACTORS), forwarded);
            }
        }
    }
}
