//! A client connection: its outstanding requests, and the bytes to send.

use std::collections::VecDeque;
use std::net::SocketAddr;

use bytes::Bytes;

use super::ConnectionId;
use super::forwarding::Refusal;
use super::leader::SessionParams;
use super::login::{Login, SaslToken};
use super::replies::ReplyShape;
use super::send_buffer::SendBuffer;
use crate::wire::{ConnectResponse, ErrorCode, Id, Reply, Request, encode_reply, framed};

/// The state of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// The client has not requested a session yet.
    New,
    /// The client is resuming a session, and the leader has not confirmed it yet.
    Resuming(SessionParams),
    /// The connection serves this session, or will as soon as that is committed.
    Attached(i64),
    /// The client reads without a leader: see [`read_only`](super::read_only).
    ReadOnly,
    /// The connection is about to be closed. Its requests are ignored.
    Closing,
}

/// An outstanding request.
#[derive(Debug)]
pub(super) enum Item {
    /// A request that only the leader can decide.
    Submitted {
        /// Identifies the request on the link over which it was last submitted.
        ticket: u64,
        /// The request.
        operation: LeaderOp,
        /// Its outcome.
        decision: Decision,
    },
    /// A `sync`: the client must see everything that was committed before it.
    Sync {
        /// Identifies the request.
        number: u64,
        /// The path to reply with.
        path: String,
        /// Whether the applied state has caught up.
        is_fresh: bool,
    },
    /// A reply that depends on all transactions up to `zxid`, and so must wait until that is committed.
    After {
        /// The transaction.
        zxid: i64,
        /// The reply.
        result: Result<Reply, ErrorCode>,
        /// Whether the connection is closed after the reply.
        last: bool,
    },
    /// A read, executed when it reaches the head of the queue.
    Read(Request),
    /// The reply to a SASL request: the next token, or `None` if the login has failed.
    Sasl(Option<SaslToken>),
}

/// An operation for the leader, retained so that it can be resubmitted.
#[derive(Debug)]
pub(super) enum LeaderOp {
    /// A write.
    Write {
        /// The form of the reply.
        shape: ReplyShape,
        /// The request as the client sent it.
        packet: Bytes,
    },
    /// Creates a session. Holds the response for the client.
    CreateSession(ConnectResponse),
    /// Closes the session.
    CloseSession,
}

/// The leader's decision on a request.
#[derive(Debug)]
pub(super) enum Decision {
    /// Not known yet.
    Pending,
    /// Its transaction is applied, with this result.
    Applied(Reply),
    /// It was refused, and changes nothing.
    Refused(Refusal),
}

impl Decision {
    /// Transactions after `last` will never be committed, so a refusal that depends on one is void.
    pub(super) fn void_refusal_after(&mut self, last: i64) {
        if let Self::Refused(refused) = self
            && refused.after > last
        {
            // The request is pending again, and will be resubmitted.
            *self = Self::Pending;
        }
    }
}

impl From<&ConnectResponse> for SessionParams {
    fn from(response: &ConnectResponse) -> Self {
        let ConnectResponse { session, timeout_ms, password, .. } = *response;
        Self { session, timeout_ms, password }
    }
}

/// The fields of a request that its reply needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestMeta {
    pub(super) xid: i32,
    pub(super) op: i32,
    pub(super) received_ms: u64,
    /// The size of the request in bytes.
    pub(super) bytes: usize,
}

/// An [`Item`] with its metadata.
#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub(super) meta: RequestMeta,
    pub(super) item: Item,
}

/// A connection.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) address: SocketAddr,
    pub(super) phase: Phase,
    /// The client's identities, in every scheme with which it has authenticated.
    pub(super) ids: Vec<Id>,
    pub(super) login: Login,
    /// Random bytes: the password of a new session.
    pub(super) entropy: [u8; 16],
    pub(super) queue: VecDeque<QueuedRequest>,
    /// Reads wait until this transaction is applied. That covers the session's requests on earlier
    /// connections, which must not take effect after this connection has observed their absence.
    pub(super) read_barrier: i64,
    /// The last zxid that the client had seen when it connected.
    pub(super) last_zxid_seen: i64,
    /// The session's timeout, in milliseconds.
    pub(super) timeout_ms: i32,
    /// The read-only flag for the connect response, if the client expects one.
    pub(super) read_only: Option<bool>,
    /// The latest time at which the leader is known to have considered the session alive.
    pub(super) confirmed_ms: u64,
    /// Whether a reply has become ready since the last flush.
    pub(super) has_new_reply: bool,
    /// Whether the client has asked to close its session.
    pub(super) has_requested_close: bool,
    /// The bytes of the queued requests.
    pub(super) queued_bytes: usize,
    pub(super) out: SendBuffer,
    /// Whether the connection is in the list of those with pending output.
    pub(super) is_dirty: bool,
    pub(super) statistics: Statistics,
}

/// The statistics of a connection, for the four-letter words.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Statistics {
    /// When it was opened, in milliseconds since the Unix epoch.
    pub opened_ms: i64,
    /// Packets received.
    pub received: u64,
    /// Packets sent.
    pub sent: u64,
    /// The last operation answered.
    pub last_op: i32,
    /// Its xid.
    pub last_xid: i32,
    /// The zxid of its reply.
    pub last_zxid: i64,
    /// The time of that reply, in milliseconds since the Unix epoch.
    pub last_response_ms: i64,
    /// The latency of the last request.
    pub last_latency_ms: u64,
    /// The latency of all requests.
    pub latency: Latency,
}

/// Request latency in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Latency {
    /// The minimum; 0 if there were no requests.
    pub min_ms: u64,
    /// The maximum.
    pub max_ms: u64,
    /// The sum.
    pub total_ms: u64,
    /// The number of requests.
    pub count: u64,
}

impl Statistics {
    pub(super) fn new(opened_ms: i64) -> Self {
        Self {
            opened_ms,
            received: 0,
            sent: 0,
            last_op: 0,
            last_xid: 0,
            last_zxid: -1,
            last_response_ms: 0,
            last_latency_ms: 0,
            latency: Latency::default(),
        }
    }
}

impl Latency {
    pub(super) fn add(&mut self, ms: u64) {
        self.min_ms = if self.count == 0 { ms } else { self.min_ms.min(ms) };
        self.max_ms = self.max_ms.max(ms);
        self.total_ms += ms;
        self.count += 1;
    }
}

impl Connection {
    pub(super) fn new(address: SocketAddr, ids: Vec<Id>, entropy: [u8; 16], wall_ms: i64) -> Self {
        let statistics = Statistics::new(wall_ms);
        Self {
            address,
            phase: Phase::New,
            ids,
            login: Login::default(),
            entropy,
            queue: VecDeque::new(),
            read_barrier: 0,
            last_zxid_seen: 0,
            timeout_ms: 0,
            read_only: None,
            confirmed_ms: 0,
            has_new_reply: false,
            has_requested_close: false,
            queued_bytes: 0,
            out: SendBuffer::default(),
            is_dirty: false,
            statistics,
        }
    }

    /// Adds the connection to the list of those with pending output.
    pub(super) fn mark(&mut self, id: ConnectionId, dirty: &mut Vec<ConnectionId>) {
        if !std::mem::replace(&mut self.is_dirty, true) {
            dirty.push(id);
        }
    }

    /// Whether the send buffer is so full that further replies must wait.
    pub(super) fn is_full(&self) -> bool {
        self.out.len() >= super::OUT_BYTES
    }

    /// Whether the head of the queue can be answered, given the last applied zxid.
    pub(super) fn is_ready(&self, applied: i64) -> bool {
        self.queue.front().is_some_and(|queued| match &queued.item {
            Item::After { zxid, .. }
            | Item::Submitted { decision: Decision::Refused(Refusal { after: zxid, .. }), .. } => {
                *zxid <= applied
            }
            Item::Submitted { decision, .. } => !matches!(decision, Decision::Pending),
            Item::Sync { is_fresh, .. } => *is_fresh,
            Item::Read(_) => self.read_barrier <= applied,
            Item::Sasl(_) => true,
        })
    }

    /// The request that was submitted with this ticket.
    pub(super) fn submitted(&mut self, ticket: u64) -> Option<(&LeaderOp, &mut Decision)> {
        self.queue.iter_mut().find_map(|queued| match &mut queued.item {
            Item::Submitted { ticket: its, operation, decision } if *its == ticket => {
                Some((&*operation, decision))
            }
            _ => None,
        })
    }

    /// Whether the client is waiting for a `reconfig` to complete.
    pub(super) fn awaits_reconfiguration(&self) -> bool {
        matches!(
            self.queue.front().map(|queued| &queued.item),
            Some(Item::Submitted {
                operation: LeaderOp::Write { shape: ReplyShape::Configuration, .. },
                decision: Decision::Pending,
                ..
            })
        )
    }

    /// Whether a request was applied while an earlier one is still undecided.
    pub(super) fn is_out_of_order(&self) -> bool {
        let mut decisions = self.queue.iter().filter_map(|queued| match &queued.item {
            Item::Submitted { decision, .. } => Some(decision),
            _ => None,
        });
        decisions.any(|decision| matches!(decision, Decision::Pending))
            && decisions.any(|decision| matches!(decision, Decision::Applied(_)))
    }

    pub(super) fn push(&mut self, queued: QueuedRequest) {
        self.queued_bytes += queued.meta.bytes;
        self.queue.push_back(queued);
    }

    /// Removes the head of the queue. A drained queue releases excess capacity.
    pub(super) fn pop(&mut self) -> Option<QueuedRequest> {
        let queued = self.queue.pop_front()?;
        self.queued_bytes -= queued.meta.bytes;
        if self.queue.is_empty() && self.queue.capacity() > 64 {
            self.queue = VecDeque::new();
        }
        Some(queued)
    }

    pub(super) const fn session(&self) -> Option<i64> {
        match self.phase {
            Phase::Attached(session) => Some(session),
            Phase::New | Phase::Resuming(_) | Phase::ReadOnly | Phase::Closing => None,
        }
    }

    /// Whether the leader may still refuse the session. The id of a new one may be that of another client, which
    /// this server does not know yet, so no request must be submitted under it.
    pub(super) fn awaits_session(&self) -> bool {
        let first = self.queue.front().map(|queued| &queued.item);
        matches!(self.phase, Phase::Resuming(_))
            || matches!(first, Some(Item::Submitted { operation: LeaderOp::CreateSession(_), .. }))
    }

    pub(super) const fn is_closing(&self) -> bool {
        matches!(self.phase, Phase::Closing)
    }

    /// Unlike other errors, a failed login has a body. The Java client reads it before it looks at the error.
    pub(super) fn sasl_reply(&mut self, xid: i32, token: Option<&SaslToken>) {
        self.count_reply();
        let error = if token.is_some() { 0 } else { ErrorCode::AuthFailed.number() };
        framed(self.out.end(), |encoder| {
            encoder.int(xid).long(0).int(error).buffer(token.map(|token| &token.0[..]));
        });
    }

    pub(super) fn connect_reply(&mut self, response: &ConnectResponse) {
        self.count_reply();
        framed(self.out.end(), |encoder| response.encode(encoder));
    }

    pub(super) fn reply(&mut self, xid: i32, zxid: i64, result: &Result<Reply, ErrorCode>) {
        self.count_reply();
        encode_reply(self.out.end(), xid, zxid, result);
    }

    const fn count_reply(&mut self) {
        self.statistics.sent += 1;
        self.has_new_reply = true;
    }

    /// Sends an event. Other connections share the packet.
    pub(super) fn notify(&mut self, packet: &Bytes) {
        self.statistics.sent += 1;
        self.out.share(packet);
    }

    /// Records a reply in the statistics. Returns the request's latency in milliseconds.
    pub(super) fn record_reply(&mut self, meta: &RequestMeta, zxid: i64, now: super::Now) -> u64 {
        let latency_ms = now.monotonic_ms.saturating_sub(meta.received_ms);
        let statistics = &mut self.statistics;
        statistics.last_op = meta.op;
        statistics.last_xid = meta.xid;
        statistics.last_zxid = zxid;
        statistics.last_response_ms = now.wall_ms;
        statistics.last_latency_ms = latency_ms;
        statistics.latency.add(latency_ms);
        latency_ms
    }
}
