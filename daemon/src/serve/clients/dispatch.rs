//! Checks, admits and validates a request, and routes it to its handler or to the leader.

use std::time::{Duration, Instant};

use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::access::Identity;
use quorumkv_protocol::client::{Failure, Response, WriteRequest};
use quorumkv_protocol::entry::is_key;
use quorumkv_protocol::extension::{AnyRequest, ExtensionRequest, ExtensionResponse};
use quorumkv_protocol::hello::Limits;
use quorumkv_protocol::membership::Refusal;
use quorumkv_protocol::request::{LeaderRequest, Needs, Routed};

use super::CUT_OFF;
use super::ClientConnection;
use super::permits::describe_member_change;
use crate::coordination::HostPort;
use crate::metrics::Kind;
use crate::serve::forwarder::{Forward, MIN_REDIRECT_TIME};
use crate::shared::replies::{Audit, ReplyTo, SHUTTING_DOWN, failure};
use crate::shared::{Arrival, Event, LeaderOperation, Leadership};

impl ClientConnection {
    /// Dispatches a request that was received at `now`. Requests for the owner are added to `events`.
    pub(super) async fn handle(
        &self,
        request: AnyRequest,
        (now, timeout): (Instant, Duration),
        reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        let (request, forwarded_user) = self.split_user(request);
        self.clients.node.metrics.request(&request);
        if !matches!(Kind::of(&request), Kind::Scan | Kind::Lease | Kind::Other) {
            self.clients.node.load.add_request();
        }
        let user = match self.authorize(&request) {
            Ok(user) => user,
            // Boxed, because its future would enlarge that of every connection.
            Err(refusal) => match Box::pin(self.reauthorize(&request, refusal, events)).await {
                Ok(user) => user,
                Err(refusal) => {
                    return reply
                        .audited(Audit::Refusal(request.operation()))
                        .send(Response::Failed(refusal));
                }
            },
        };
        let user = user.or(forwarded_user);
        let (needs, since) = (request.needs(), request.since());
        let request = match request {
            AnyRequest::Base(request) => request,
            AnyRequest::Extension(_) if since > self.version => {
                let message = format!(
                    "this request needs protocol version {since}, and the connection has negotiated {}",
                    self.version
                );
                return reply.fail(ErrorCode::UnsupportedVersion, message);
            }
            AnyRequest::Extension(ExtensionRequest::Whoami) => {
                return Box::pin(self.whoami(reply, events)).await;
            }
            AnyRequest::Extension(ExtensionRequest::Security) => {
                return reply.send(ExtensionResponse::Security(self.security_status()));
            }
            AnyRequest::Extension(request) => {
                let Some(reply) = self.admit(needs, timeout, reply) else { return };
                return self.handle_extension((request, user), (now, timeout), reply, events).await;
            }
        };
        match request.routed() {
            Routed::Node(request) => self.handle_node_request(request, reply, events).await,
            Routed::Leader(request) => {
                let Some(reply) = self.admit(needs, timeout, reply) else { return };
                self.handle_leader_request((request, user), now + timeout, reply, events);
            }
            Routed::Data(request) => {
                let Some(reply) = self.admit(needs, timeout, reply) else { return };
                self.read_data(request, (now, timeout), reply, events).await;
            }
        }
    }

    fn handle_leader_request(
        &self,
        (request, user): (LeaderRequest, Option<Identity>),
        deadline: Instant,
        mut reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        if let Err(refusal) = check(&request, self.clients.limits(self.forwarded, self.version)) {
            return reply.send(refusal);
        }
        if let LeaderRequest::Change { request, dry_run: false } = &request
            && !self.forwarded
        {
            reply = reply.audited(Audit::Change(describe_member_change(&request.change)));
        }
        self.send_to_leader((LeaderOperation::Base(request), user), deadline, reply, events);
    }

    /// Rejects a request that this node cannot serve now. Otherwise returns its `reply`.
    fn admit(&self, needs: Needs, timeout: Duration, reply: ReplyTo) -> Option<ReplyTo> {
        let node = &self.clients.node;
        let is_local = needs == Needs::Nobody;
        let (code, message) = if node.cluster().is_none() && !is_local {
            (ErrorCode::NotReady, node.remarks())
        } else if node.stopping.is_cancelled() {
            (ErrorCode::ShuttingDown, SHUTTING_DOWN.to_owned())
        } else if node.is_drained() && !self.forwarded {
            (ErrorCode::ShuttingDown, "this node is drained: try another node".to_owned())
        } else if node.is_outsider() && !is_local {
            (ErrorCode::NotMember, node.remarks())
        } else if node.is_quarantined() && is_local {
            (ErrorCode::NotReady, node.remarks())
        } else if node.is_cut_off() && timeout > MIN_REDIRECT_TIME && !self.forwarded && !is_local {
            (ErrorCode::NotReady, CUT_OFF.to_owned())
        } else {
            return Some(reply);
        };
        reply.fail(code, message);
        None
    }

    /// Sends a request to the leader, which may be this node. If there is a user, the leader checks its rights.
    pub(super) fn send_to_leader(
        &self,
        (request, user): (LeaderOperation, Option<Identity>),
        deadline: Instant,
        reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        let node = &self.clients.node;
        match node.leadership() {
            Leadership::Leading => {
                let arrival = if self.forwarded { Arrival::Forwarded } else { Arrival::Direct };
                events.push(Event::LeaderRequest {
                    request: request.for_user(user),
                    deadline,
                    reply,
                    arrival,
                });
            }
            leadership if self.forwarded || self.is_unforwardable(&request) => {
                let leader = leadership.address().map(ToOwned::to_owned);
                let message = "this node is not the leader".to_owned();
                reply.send(Response::Failed(Failure {
                    code: ErrorCode::NotLeader,
                    message,
                    leader,
                    evidence: None,
                }));
            }
            Leadership::Following { .. } | Leadership::Unknown => {
                // The request may wait for long.
                let request = match request {
                    LeaderOperation::Base(LeaderRequest::Write(write)) => {
                        LeaderOperation::Base(LeaderRequest::Write(write.detached()))
                    }
                    request => request,
                };
                self.clients.forwarder.forward(Forward::new(
                    request.for_user(user),
                    deadline,
                    reply,
                    &node.forwarded,
                ));
            }
        }
    }
}

/// Rejects early what no leader would accept.
fn check(request: &LeaderRequest, limits: Limits) -> Result<(), Response> {
    match request {
        LeaderRequest::Write(write) => {
            check_size(write, limits).map_err(|message| failure(ErrorCode::TooLarge, message))
        }
        LeaderRequest::Change { request, .. } => match request.change.new_member() {
            Some(new) if new.address.parse::<HostPort>().is_err() => Err(Response::Refused(Refusal::Unsound)),
            _ => Ok(()),
        },
        LeaderRequest::Members => Ok(()),
    }
}

/// Checks that a write is within the limits.
fn check_size(request: &WriteRequest, limits: Limits) -> Result<(), String> {
    let key = request.write.key();
    if !is_key(key) {
        return Err(format!("a key has 1 to {} bytes, and this one has {}", limits.key, key.len()));
    }
    match request.write.value() {
        Some(value) if value.len() > limits.value as usize => {
            Err(format!("a value has at most {} bytes, and this one has {}", limits.value, value.len()))
        }
        Some(_) | None => Ok(()),
    }
}
