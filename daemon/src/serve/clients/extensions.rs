//! Routes the requests that protocol versions after 2 add.

use std::time::{Duration, Instant};

use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::access::Identity;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::extension::{ExtensionRequest, ExtensionResponse};

use super::ClientConnection;
use super::permits::describe_access_change;
use crate::serve::queries::Read;
use crate::shared::replies::Audit;
use crate::shared::{Event, LeaderOperation, Projection, ReplyTo, Scan, Source};

impl ClientConnection {
    /// Dispatches an admitted request that was received at `now`. Requests for the owner are added to `events`.
    pub(super) async fn handle_extension(
        &self,
        (request, user): (ExtensionRequest, Option<Identity>),
        (now, timeout): (Instant, Duration),
        reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        let (deadline, read_deadline) = (now + timeout, now + timeout.min(self.clients.node.read_timeout));
        let read = match request {
            ExtensionRequest::Command(CommandRequest {
                command: Command::LargeTransaction { .. }, ..
            }) if !self.forwarded => {
                return reply.fail(ErrorCode::Malformed, "only a node can send a large transaction");
            }
            ExtensionRequest::Command(request) => {
                let reply = match (request.command.validate(), &request.command) {
                    (Err(reason), _) => return reply.send(ExtensionResponse::from(reason)),
                    (Ok(()), Command::Access(change)) if !self.forwarded => {
                        reply.audited(Audit::Change(describe_access_change(change, &self.clients.node)))
                    }
                    (Ok(()), _) => reply,
                };
                return self.send_to_leader(
                    (LeaderOperation::Command(request), user),
                    deadline,
                    reply,
                    events,
                );
            }
            ExtensionRequest::Lease(query) => {
                return match query.validate() {
                    Ok(()) => {
                        self.send_to_leader((LeaderOperation::Lease(query), user), deadline, reply, events);
                    }
                    Err(reason) => reply.send(ExtensionResponse::from(reason)),
                };
            }
            ExtensionRequest::ScanKeys { prefix, after, limit, consistency } => {
                let scan =
                    Scan { source: Source::Present, projection: Projection::Keys, prefix, after, limit };
                return self.scan(scan, (consistency, read_deadline), reply, events);
            }
            ExtensionRequest::Count { prefix, cursor, limit, consistency } => {
                let (snapshot, after) = cursor.map(|cursor| (cursor.snapshot, cursor.after)).unzip();
                let source = snapshot.map_or(Source::NewSnapshot, Source::Snapshot);
                let scan = Scan { source, projection: Projection::Count, prefix, after, limit };
                return self.scan(scan, (consistency, read_deadline), reply, events);
            }
            ExtensionRequest::Query { transaction, at } => Read::Query { transaction, at },
            ExtensionRequest::Range(request) => Read::Range(request),
            ExtensionRequest::LeaseKeys(request) => Read::LeaseKeys(request),
            ExtensionRequest::History(request) => Read::History(request),
            ExtensionRequest::Export(request) => Read::Export(request),
            ExtensionRequest::HistoryStatus => Read::HistoryStatus,
            ExtensionRequest::ReadAccess { keeps_snapshot } => Read::Access { keeps_snapshot },
            ExtensionRequest::OpenWatchStream => {
                return reply
                    .fail(ErrorCode::Malformed, "only a connection's first request can open a watch stream");
            }
            _ => return reply.fail(ErrorCode::UnsupportedVersion, "this node does not serve this request"),
        };
        self.query(read, (now, read_deadline), reply, events).await;
    }
}
