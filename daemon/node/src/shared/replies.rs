//! The reply queue of a connection, and the slot and memory that a request holds until its response is
//! written.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorumkv_links::budget::{Budget, Charge};
use quorumkv_protocol::client::{Failure, SnapshotPage};
use quorumkv_protocol::hello::Limits;
use quorumkv_protocol::range::{KeyValue, RangeResult};
use quorumkv_protocol::{Certainty, ErrorCode, Rejection, Response, ResponseEnvelope, frame};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};

use super::Session;
use super::block_reply::PartReply;
use crate::metrics::Received;

/// The memory budget for small requests and response values across all connections, in bytes. Large ones have
/// a second budget of this size. When it is exhausted, backpressure stops the reading of requests.
pub(crate) const CLIENT_MEMORY: usize = 128 << 20;

/// The memory budget for unwritten response values on one connection. It keeps a client that does not read
/// its responses from starving the others.
const CONNECTION_MEMORY: usize = CLIENT_MEMORY / 2;

/// The message of a node that is shutting down.
pub(crate) const SHUTTING_DOWN: &str = "this node is shutting down: try another node";

/// Sends the response to one request, exactly once.
#[derive(Debug)]
pub(crate) enum ReplyTo {
    /// To a connection of the native protocol.
    Connection(ConnectionReply),
    /// To a task of this node, which accounts for the memory itself.
    Task(oneshot::Sender<Response>),
    /// To the block that the request is a part of.
    Part(PartReply),
}

/// The place of a response in the queue of a connection.
#[derive(Debug)]
pub(crate) struct ConnectionReply {
    /// The queue is never longer than the number of requests in flight.
    responses: UnboundedSender<Queued>,
    correlation: u64,
    received: Received,
    slot: RequestSlot,
    /// Without it, only a refusal is audited, under the kind of the request.
    audit: Option<Box<Audit>>,
}

/// How a request appears in the audit log.
#[derive(Debug)]
pub(crate) enum Audit {
    /// With this action, if it is refused.
    Refusal(&'static str),
    /// With this action, whatever its result: it changes users, rights, members or this node.
    Change(String),
}

/// The resources that a request takes until its response is being written: one of the connection's slots for
/// requests in flight, and memory.
#[derive(Debug)]
pub(crate) struct RequestSlot {
    connection: Arc<Connection>,
    /// The memory of the request, and then that of its response.
    charge: Option<Charge>,
    /// The response's share of the memory for this connection.
    share: Option<Charge>,
}

/// The state that the requests on one connection share.
#[derive(Debug)]
pub(crate) struct Connection {
    /// The free slots for requests in flight.
    in_flight: Semaphore,
    memory: Budget,
    shares: Budget,
    /// Whether no part of a further request was received.
    is_awaiting: AtomicBool,
    session: Session,
}

impl Connection {
    /// A connection without requests. Their memory is taken from `memory`.
    pub(crate) fn new(memory: Budget, session: Session) -> Arc<Self> {
        let in_flight = Semaphore::new(Limits::DEFAULT.in_flight as usize);
        let shares = Budget::new(CONNECTION_MEMORY);
        Arc::new(Self { in_flight, memory, shares, is_awaiting: AtomicBool::new(true), session })
    }

    /// Whether a part of an unanswered request was received.
    pub(crate) fn has_pending_request(&self) -> bool {
        // The next request has its slot already.
        let idle = Limits::DEFAULT.in_flight as usize - 1;
        !self.is_awaiting.load(Ordering::Relaxed) || self.in_flight.available_permits() < idle
    }

    /// Records whether all received bytes have been consumed.
    pub(crate) fn set_awaiting(&self, is_awaiting: bool) {
        self.is_awaiting.store(is_awaiting, Ordering::Relaxed);
    }

    /// Waits for a free slot.
    pub(crate) async fn slot(self: &Arc<Self>) -> RequestSlot {
        self.take(self.in_flight.acquire().await.expect("the semaphore is never closed"))
    }

    /// A slot, if one is free now.
    pub(crate) fn slot_now(self: &Arc<Self>) -> Option<RequestSlot> {
        Some(self.take(self.in_flight.try_acquire().ok()?))
    }

    fn take(self: &Arc<Self>, permit: SemaphorePermit<'_>) -> RequestSlot {
        // Dropping the slot releases the permit.
        permit.forget();
        RequestSlot { connection: Arc::clone(self), charge: None, share: None }
    }
}

impl RequestSlot {
    /// Takes memory for a response with values of this many bytes, if there is enough.
    fn charge(&mut self, bytes: usize) -> Result<(), &'static str> {
        (self.charge, self.share) = (None, None);
        if bytes > 0 {
            let share = self.connection.shares.try_charge(bytes);
            self.share = Some(share.ok_or("too many unread responses on this connection: try again")?);
            let charge = self.connection.memory.try_charge(bytes);
            self.charge = Some(charge.ok_or("unread responses use too much memory: try again")?);
        }
        Ok(())
    }
}

impl Drop for RequestSlot {
    fn drop(&mut self) {
        self.connection.in_flight.add_permits(1);
    }
}

/// A queued response. It keeps the request's slot until it is being written, which bounds the queue of the
/// connection.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) response: ResponseEnvelope,
    pub(crate) received: Received,
    _slot: RequestSlot,
}

impl ReplyTo {
    /// Answers the request that has taken this slot and memory.
    pub(crate) fn new(
        responses: UnboundedSender<Queued>,
        correlation: u64,
        received: Received,
        mut slot: RequestSlot,
        charge: Option<Charge>,
    ) -> Self {
        slot.charge = charge;
        Self::Connection(ConnectionReply { responses, correlation, received, slot, audit: None })
    }

    /// The session of the connection. A task checks and audits its requests itself.
    pub(crate) fn session(&self) -> Option<&Session> {
        match self {
            Self::Connection(reply) => Some(&reply.slot.connection.session),
            Self::Task(_) | Self::Part(_) => None,
        }
    }

    /// The user of the connection.
    pub(crate) fn user(&self) -> Option<&str> {
        self.session()?.name()
    }

    /// Says how the response is audited.
    pub(crate) fn audited(mut self, audit: Audit) -> Self {
        if let Self::Connection(reply) = &mut self {
            reply.audit = Some(Box::new(audit));
        }
        self
    }

    /// Sends the response. It is dropped if the connection has ended.
    pub(crate) fn send(self, mut body: Response) {
        let ConnectionReply { responses, correlation, received, mut slot, audit } = match self {
            Self::Connection(reply) => reply,
            Self::Task(task) => return drop(task.send(body)),
            Self::Part(part) => return part.send(body),
        };
        audit_response(&slot.connection.session, audit.as_deref(), received, &body);
        if let Err(message) = slot.charge(value_bytes(&body)) {
            match &mut body {
                // A failure would say that the command was not applied.
                Response::Executed(result) => {
                    (result.reads, result.reads_lost) = (Vec::new(), true);
                }
                _ => body = failure(ErrorCode::Overloaded, message),
            }
        }
        let response = ResponseEnvelope { correlation, body };
        let _ = responses.send(Queued { response, received, _slot: slot });
    }

    /// Whether the connection has ended, so that no client waits for the response.
    pub(crate) fn is_abandoned(&self) -> bool {
        match self {
            Self::Connection(reply) => reply.responses.is_closed(),
            Self::Task(task) => task.is_closed(),
            Self::Part(part) => part.is_abandoned(),
        }
    }

    /// Sends a failure.
    pub(crate) fn fail(self, code: ErrorCode, message: impl Into<String>) {
        self.send(failure(code, message));
    }
}

/// Audits here, because the node that a client has reached knows its name and address, and sees the leader's refusals.
fn audit_response(session: &Session, audit: Option<&Audit>, received: Received, response: &Response) {
    let code = match response {
        Response::Failed(failure) => Some(failure.code),
        _ => None,
    };
    match (audit, code) {
        (None, Some(ErrorCode::NotPermitted)) => session.audit_refusal(received.kind.name()),
        (Some(Audit::Refusal(action)), Some(ErrorCode::NotPermitted)) => session.audit_refusal(action),
        (Some(Audit::Change(action)), Some(ErrorCode::NotPermitted)) => session.audit_refusal(action),
        (Some(Audit::Change(action)), Some(code)) if code.certainty() == Certainty::Unknown => {
            session.audit_change(&format!("{action} (outcome unknown)"), false);
        }
        (Some(Audit::Change(action)), _) => {
            let is_rejected = matches!(response, Response::Refused(_) | Response::Rejected { .. });
            session.audit_change(action, code.is_none() && !is_rejected);
        }
        (None | Some(Audit::Refusal(_)), _) => {}
    }
}

/// The bytes of the values in a response, roughly.
fn value_bytes(response: &Response) -> usize {
    let item = |item: &KeyValue| size_of::<KeyValue>() + item.key.len() + item.value.len();
    let range = |range: &RangeResult| size_of::<RangeResult>() + range.items.iter().map(item).sum::<usize>();
    match response {
        Response::Got(got) => got.value.as_ref().map_or(0, |value| value.value.len()),
        Response::Scanned(page) | Response::SnapshotScanned(SnapshotPage { page, .. }) => {
            page.items.iter().map(|item| item.key.len() + item.value.value.len()).sum()
        }
        Response::Keys(page) => page.items.iter().map(|item| item.key.len()).sum(),
        Response::Executed(result) => result.reads.iter().map(range).sum(),
        Response::Queried(result) => result.reads.iter().map(range).sum(),
        Response::Range(page) => range(&page.result),
        Response::Lease(answer) => size_of_val(answer.leases.as_slice()),
        Response::Exported(page) => {
            size_of_val(page.leases.as_slice()) + page.items.iter().map(item).sum::<usize>()
        }
        Response::Access(access) => frame::encoded_length(access),
        Response::History(page) => page.events.iter().map(|event| item(&event.item)).sum(),
        _ => 0,
    }
}

/// A failure response.
pub(crate) fn failure(code: ErrorCode, message: impl Into<String>) -> Response {
    Response::Failed(failure_of(code, message))
}

/// A failure without details.
pub(crate) fn failure_of(code: ErrorCode, message: impl Into<String>) -> Failure {
    Failure { code, message: message.into(), leader: None, evidence: None }
}

/// The rejection of a request that the members at these addresses are not known to support.
pub(crate) fn not_upgraded(addresses: &[String]) -> Response {
    let reason = Rejection::NotUpgraded;
    let message = format!("{reason} (older or not reached: {})", addresses.join(", "));
    Response::Rejected { reason, message }
}
