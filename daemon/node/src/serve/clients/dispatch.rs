//! Authorizes and admits a request, and routes it to its handler.

use std::time::{Duration, Instant};

use quorumkv_protocol::access::Actor;
use quorumkv_protocol::client::{Consistency, Failure, Needs};
use quorumkv_protocol::{ErrorCode, Request, Response};

use super::{CUT_OFF, ClientConnection};
use crate::metrics::{Kind, requests_in};
use crate::serve::forwarder::MIN_REDIRECT_TIME;
use crate::serve::operation::Operation;
use crate::shared::replies::{Audit, ReplyTo, SHUTTING_DOWN, failure_of};
use crate::shared::{Arrival, Event, LeaderCall, Service, Unavailable};

impl ClientConnection {
    /// Dispatches a request that was received at `now`. `forwarded` is the actor that a forwarder has named.
    /// Requests for the owner are added to `events`.
    pub(super) async fn handle(
        &self,
        request: Request,
        forwarded: Option<Actor>,
        now: Instant,
        timeout: Duration,
        reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        // A forwarder's probes are no traffic of clients.
        if !(self.forwarded && matches!(request, Request::Status)) {
            self.clients.node.metrics.request(&request);
        }
        if !matches!(Kind::of(&request), Kind::Scan | Kind::Lease | Kind::Other) {
            self.clients.node.load.add_requests(requests_in(&request));
        }
        let actor = match self.authorize(&request) {
            Ok(actor) => actor,
            // Boxed, because its future would enlarge that of every connection.
            Err(refusal) => match Box::pin(self.reauthorize(&request, refusal, events)).await {
                Ok(actor) => actor,
                Err(refusal) => {
                    return reply
                        .audited(Audit::Refusal(request.operation()))
                        .send(Response::Failed(refusal));
                }
            },
        };
        let actor = forwarded.unwrap_or(actor);
        let needs = request.needs();
        let operation = match Operation::decode(request) {
            Ok(operation) => operation,
            Err(failure) => return reply.send(Response::Failed(failure)),
        };
        if !matches!(operation, Operation::Node(_))
            && let Err(refusal) = self.admit(needs, timeout)
        {
            return reply.send(Response::Failed(refusal));
        }
        let read_deadline = now + timeout.min(self.clients.node.settings.read_timeout);
        match operation {
            Operation::Leader(operation) => {
                let arrival = if self.forwarded { Arrival::Forwarded } else { Arrival::Direct };
                let call = LeaderCall { operation, actor, deadline: now + timeout, arrival, reply };
                self.send_to_leader(call, events);
            }
            Operation::Get { key, consistency: Consistency::Quorum, evidence } => {
                events.push(Event::Read { key, evidence, deadline: read_deadline, reply });
            }
            Operation::Get { key, consistency: Consistency::Local, .. } => {
                self.read_local(key, read_deadline, reply, events).await;
            }
            Operation::Scan(scan, consistency) => self.scan(scan, consistency, read_deadline, reply, events),
            Operation::Read(read) => self.query(read, now, read_deadline, reply, events).await,
            Operation::CommitTimes(versions) => {
                let times = self.clients.times.of(&self.clients.node, &versions);
                reply.send(Response::CommitTimes(times));
            }
            Operation::Node(operation) => Box::pin(self.control(operation, reply, events)).await,
        }
    }

    /// Refuses a request that this node cannot serve now.
    fn admit(&self, needs: Needs, timeout: Duration) -> Result<(), Failure> {
        let node = &self.clients.node;
        let service = match needs {
            Needs::Nobody => Service::LocalRead,
            Needs::Leader | Needs::Majority if self.forwarded => Service::Forwarded,
            Needs::Leader | Needs::Majority => {
                Service::ClusterRequest { can_redirect: timeout > MIN_REDIRECT_TIME }
            }
        };
        node.availability.check(service).map_err(|reason| match reason {
            Unavailable::Stopping => failure_of(ErrorCode::ShuttingDown, SHUTTING_DOWN),
            Unavailable::Drained => {
                failure_of(ErrorCode::ShuttingDown, "this node is drained: try another node")
            }
            Unavailable::Forming | Unavailable::Damaged => failure_of(ErrorCode::NotReady, node.remarks()),
            Unavailable::Outsider => failure_of(ErrorCode::NotMember, node.remarks()),
            Unavailable::CutOff => failure_of(ErrorCode::NotReady, CUT_OFF),
        })
    }
}
