//! Forwards requests that only the leader can answer: writes, and membership changes.
//!
//! A forwarded request stays here until it is answered or its deadline passes. When the leader changes, or
//! the connection to it breaks, all pending requests are resent to the next leader. Request ids make that
//! idempotent. If this node cannot reach the leader, it soon redirects its clients, because other nodes may
//! reach it.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorumkv_node::frames::{self, ConnectionError, Reader};
use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::client::{Failure, Request, RequestEnvelope, Response, ResponseEnvelope};
use quorumkv_protocol::frame::PEER_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Limits, Role};
use quorumkv_protocol::request::LeaderRequest;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::watch;
use tokio::time::{interval, sleep};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::shared::replies::failure;
use crate::shared::{Event, Leadership, Node, ReplyTo};

/// The maximum number of requests that wait here. Beyond it, they are refused as `overloaded`.
const QUEUED_REQUESTS: usize = 16_384;

/// How often to check deadlines. A response may come this much late.
const EXPIRY_SCAN: Duration = Duration::from_millis(25);

/// The pause before another try at a leader that refused or could not be reached.
const PAUSE: Duration = Duration::from_millis(20);

/// Timeouts are sent this long before the client's deadline, so that the client still receives them.
const RESPONSE_MARGIN: Duration = Duration::from_millis(5);

/// Clients are redirected to other nodes after the leader has been unreachable for this long, or sooner if
/// their deadline is near.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// With less time left than this, a client could not try another node, so its request waits for the leader
/// until the deadline. This exceeds the clients' maximum backoff, so their last response is the outcome of
/// that wait.
pub(crate) const MIN_REDIRECT_TIME: Duration = Duration::from_millis(600);

/// A leader that has been silent for this long with requests outstanding is probed with a status request,
/// which it answers immediately.
const PROBE_AFTER: Duration = Duration::from_millis(250);

/// The correlation of that request. No forwarded request has it.
const PROBE_CORRELATION: u64 = 0;

/// A request on its way to the leader.
#[derive(Debug)]
pub(crate) struct Forward {
    request: LeaderRequest,
    deadline: Instant,
    reply: ReplyTo,
    /// How many times it was sent. Each time, it may have reached a leader.
    sent: u32,
    /// A stopping node waits until this is dropped.
    _unanswered: TaskTrackerToken,
}

impl Forward {
    /// A request that has not been sent yet. It counts among the `unanswered` ones.
    pub(crate) fn new(
        request: LeaderRequest,
        deadline: Instant,
        reply: ReplyTo,
        unanswered: &TaskTracker,
    ) -> Self {
        Self { request, deadline, reply, sent: 0, _unanswered: unanswered.token() }
    }

    /// Whether to redirect the client, because this node has been without a leader for the duration `lost`.
    fn should_redirect(&self, now: Instant, lost: Duration) -> bool {
        let left = self.deadline.saturating_duration_since(now);
        left > MIN_REDIRECT_TIME && lost >= LEADER_TIMEOUT.min(left / 3)
    }

    /// Redirects the client to another node.
    fn redirect(self, leader: Option<String>) {
        let may_be_done = self.sent > 0 && !matches!(self.request, LeaderRequest::Members);
        let (code, message) = if may_be_done {
            (
                ErrorCode::OutcomeUnknown,
                "this node has lost the leader: the request may have been carried out, or may still be; ask another node",
            )
        } else {
            (ErrorCode::NotLeader, "this node cannot reach the leader, and did nothing: ask another")
        };
        let failure = Failure { code, message: message.to_owned(), leader, evidence: None };
        self.reply.send(Response::Failed(failure));
    }

    /// Extra time for transmission on a slow link: one microsecond per byte.
    fn allowance(&self) -> Duration {
        let bytes = match &self.request {
            LeaderRequest::Write(write) => {
                write.write.key().len() + write.write.value().map_or(0, bytes::Bytes::len)
            }
            _ => 0,
        };
        Duration::from_micros(bytes as u64)
    }

    /// Responds with a timeout.
    fn time_out(self) {
        if self.sent > 0 {
            let message =
                "the leader did not answer in time: the request may have been carried out, or may still be";
            self.reply.fail(ErrorCode::OutcomeUnknown, message);
        } else {
            self.reply.fail(ErrorCode::NoQuorum, "no leader was found in time; nothing was done");
        }
    }
}

/// Accepts requests for the leader.
#[derive(Clone, Debug)]
pub(crate) struct Forwarder {
    queue: Sender<Forward>,
}

impl Forwarder {
    /// A forwarder, and the queue that [`run`] serves.
    pub(crate) fn new() -> (Self, Receiver<Forward>) {
        let (queue, forwards) = channel(QUEUED_REQUESTS);
        (Self { queue }, forwards)
    }

    /// Forwards a request.
    pub(crate) fn forward(&self, forward: Forward) {
        if let Err(refused) = self.queue.try_send(forward) {
            let message = "too many requests wait for a leader at this node; nothing was done";
            refused.into_inner().reply.fail(ErrorCode::Overloaded, message);
        }
    }
}

/// Corrects the response to a request that was sent more than once. A failure describes only the last
/// attempt, but the client sent the request once, and would conclude that it had no effect.
pub(crate) fn mark_uncertain(response: &mut Response) {
    let of_several = |last: &dyn std::fmt::Display| {
        format!("the request was sent to more than one leader, and the last one answered: {last}")
    };
    match response {
        Response::Failed(failure) if failure.code != ErrorCode::OutcomeUnknown => {
            failure.message = of_several(&failure.message);
            failure.code = ErrorCode::OutcomeUnknown;
        }
        Response::Refused(refusal) => {
            *response = failure(ErrorCode::OutcomeUnknown, of_several(refusal));
        }
        _ => {}
    }
}

/// The node is shutting down, so there is nothing left to forward.
struct ShuttingDown;

/// The unanswered requests, by the correlation under which they are sent.
struct Pending {
    node: Arc<Node>,
    queue: Receiver<Forward>,
    leadership: watch::Receiver<Leadership>,
    forwards: BTreeMap<u64, Forward>,
    next: u64,
    /// Since when the current leader has been unreachable.
    lost: Option<Instant>,
    /// When the leader last responded, or when a request was sent while none was outstanding.
    heard: Instant,
    /// Whether it has been probed since then.
    probed: bool,
}

/// Forwards the requests in `queue` until the node exits.
pub(crate) async fn run(node: Arc<Node>, queue: Receiver<Forward>) {
    let leadership = node.watch_leadership();
    let mut pending = Pending {
        node,
        queue,
        leadership,
        forwards: BTreeMap::new(),
        next: 0,
        lost: None,
        heard: Instant::now(),
        probed: false,
    };
    while let Ok(()) = pending.serve_leader().await {}
}

impl Pending {
    fn add(&mut self, forward: Forward) -> u64 {
        self.next += 1;
        self.forwards.insert(self.next, forward);
        self.next
    }

    /// Serves the current leader until there is another.
    async fn serve_leader(&mut self) -> Result<(), ShuttingDown> {
        let leader = self.leadership.borrow_and_update().clone();
        self.lost = None;
        match leader {
            Leadership::Leading => self.take_over().await,
            Leadership::Unknown => self.wait_for(std::future::pending::<()>()).await.map(|_| ()),
            Leadership::Following { address, .. } => {
                while self.follow(&address).await? {}
                Ok(())
            }
        }
    }

    /// Connects to the leader and forwards to it. Returns false if there is another leader, and true if this
    /// one has to be retried.
    async fn follow(&mut self, leader: &str) -> Result<bool, ShuttingDown> {
        let started = *self.lost.get_or_insert_with(Instant::now);
        let hello = Hello::new(self.node.cluster(), Role::Forwarder { node: self.node.id });
        let error = match self.wait_for(frames::connect(leader, &hello, PEER_FRAME_LIMIT)).await? {
            None => return Ok(false),
            Some(Err(error)) => error,
            Some(Ok((reader, writer, _))) => {
                self.lost = None;
                let Err(error) = self.serve_connection(reader, writer, leader).await else {
                    return Ok(false);
                };
                self.lost = Some(match &error {
                    // The leader was reachable, but refused the requests.
                    ConnectionError::Refused(_) => started.max(self.heard),
                    ConnectionError::Io(error) if error.kind() == io::ErrorKind::TimedOut => self.heard,
                    _ => Instant::now(),
                });
                error
            }
        };
        tracing::debug!(leader, "forwarding interrupted: {error}");
        Ok(self.wait_for(sleep(PAUSE)).await?.is_some())
    }

    /// Waits for `something`, and meanwhile accepts requests and expires overdue ones. `None` if the
    /// leadership changed first.
    async fn wait_for<F: Future>(&mut self, something: F) -> Result<Option<F::Output>, ShuttingDown> {
        tokio::pin!(something);
        let mut expiry = interval(EXPIRY_SCAN);
        loop {
            tokio::select! {
                output = &mut something => return Ok(Some(output)),
                changed = self.leadership.changed() => return changed.map(|()| None).map_err(|_| ShuttingDown),
                forward = self.queue.recv() => {
                    self.add(forward.ok_or(ShuttingDown)?);
                }
                _ = expiry.tick() => self.expire(),
            }
        }
    }

    /// This node leads itself, so nothing needs to be forwarded.
    async fn take_over(&mut self) -> Result<(), ShuttingDown> {
        let mut unanswered: VecDeque<Forward> = std::mem::take(&mut self.forwards).into_values().collect();
        loop {
            let Forward { request, deadline, reply, sent, .. } = match unanswered.pop_front() {
                Some(forward) => forward,
                None => tokio::select! {
                    changed = self.leadership.changed() => return changed.map_err(|_| ShuttingDown),
                    forward = self.queue.recv() => forward.ok_or(ShuttingDown)?,
                },
            };
            let event = Event::LeaderRequest { request, deadline, reply, retried: sent > 0 };
            self.node.events.send(event).await.map_err(|_| ShuttingDown)?;
        }
    }

    /// Forwards over one connection, until it breaks (an error) or the leadership changes.
    async fn serve_connection(
        &mut self,
        mut reader: Reader,
        mut writer: OwnedWriteHalf,
        leader: &str,
    ) -> Result<(), ConnectionError> {
        let mut expiry = interval(EXPIRY_SCAN);
        let (mut batch, mut buffer) = (Vec::new(), BytesMut::new());
        self.on_sign_of_life();
        let unanswered: Vec<u64> = self.forwards.keys().copied().collect();
        if !self.send(unanswered, &mut writer, &mut buffer).await? {
            return Ok(());
        }
        loop {
            tokio::select! {
                changed = self.leadership.changed() => return changed.map_err(|_| ConnectionError::Closed),
                count = self.queue.recv_many(&mut batch, frames::COALESCED_MESSAGES) => {
                    if count == 0 {
                        return Err(ConnectionError::Closed);
                    }
                    let numbers: Vec<u64> = batch.drain(..).map(|forward| self.add(forward)).collect();
                    if !self.send(numbers, &mut writer, &mut buffer).await? {
                        return Ok(());
                    }
                }
                // Cancel safe: the reader keeps the received part of a frame.
                response = frames::receive::<ResponseEnvelope>(&mut reader) => self.answer(response?, leader)?,
                _ = expiry.tick() => {
                    self.expire();
                    if self.should_probe()? {
                        self.probed = true;
                        let timeout_ms = u32::try_from(LEADER_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
                        let probe = RequestEnvelope { correlation: PROBE_CORRELATION, timeout_ms, body: Request::Status };
                        if !self.write([probe].into(), &mut writer, &mut buffer).await? {
                            return Ok(());
                        }
                    }
                }
            }
        }
    }

    /// The leader has responded, or has no outstanding request.
    fn on_sign_of_life(&mut self) {
        (self.heard, self.probed) = (Instant::now(), false);
    }

    /// Whether to probe the leader. Fails if a probe went unanswered. A long silence alone proves nothing,
    /// because a write waits for its quorum.
    fn should_probe(&mut self) -> Result<bool, ConnectionError> {
        if self.forwards.is_empty() {
            self.on_sign_of_life();
        }
        let quiet = self.heard.elapsed();
        // The leader reads no more than this many requests from one connection, so it would not read the
        // probe.
        if quiet < PROBE_AFTER || self.forwards.len() >= Limits::DEFAULT.in_flight as usize {
            return Ok(false);
        }
        // On a slow link, everything that was sent before has to arrive first.
        let allowance: Duration = self.forwards.values().map(Forward::allowance).sum();
        if self.probed && quiet >= LEADER_TIMEOUT + allowance {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the leader is unresponsive").into());
        }
        Ok(!self.probed)
    }

    /// Sends the requests with these correlations. Returns false if the leadership changed before all was
    /// written: a leader that has stopped reading must not keep the requests from the next one.
    async fn send(
        &mut self,
        numbers: Vec<u64>,
        writer: &mut OwnedWriteHalf,
        buffer: &mut BytesMut,
    ) -> Result<bool, ConnectionError> {
        let now = Instant::now();
        // No request was outstanding before these.
        if self.forwards.len() == numbers.len() {
            self.on_sign_of_life();
        }
        let envelope = |correlation| {
            let forward = self.forwards.get_mut(&correlation)?;
            forward.sent += 1;
            let left = forward.deadline.saturating_duration_since(now).saturating_sub(RESPONSE_MARGIN);
            let timeout_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
            Some(RequestEnvelope { correlation, timeout_ms, body: forward.request.clone().into() })
        };
        let envelopes: Vec<RequestEnvelope> = numbers.into_iter().filter_map(envelope).collect();
        self.write(envelopes, writer, buffer).await
    }

    async fn write(
        &mut self,
        envelopes: Vec<RequestEnvelope>,
        writer: &mut OwnedWriteHalf,
        buffer: &mut BytesMut,
    ) -> Result<bool, ConnectionError> {
        tokio::select! {
            sent = frames::send_all_to_peer(writer, envelopes, buffer) => sent.map(|()| true),
            changed = self.leadership.changed() => changed.map(|()| false).map_err(|_| ConnectionError::Closed),
        }
    }

    /// Hands a response to its client. Fails if the response shows that this is not the leader (any more).
    /// The requests that it refused are sent to the next one.
    fn answer(&mut self, response: ResponseEnvelope, leader: &str) -> Result<(), ConnectionError> {
        if let Response::Failed(Failure { code, message, .. }) = &response.body
            && matches!(code, ErrorCode::NotLeader | ErrorCode::ShuttingDown | ErrorCode::NotReady)
        {
            return Err(ConnectionError::Refused(message.clone()));
        }
        self.on_sign_of_life();
        let Some(forward) = self.forwards.remove(&response.correlation) else { return Ok(()) };
        let mut body = response.body;
        if forward.sent > 1 {
            mark_uncertain(&mut body);
        }
        match &mut body {
            Response::Written(written) => written.leader = Some(leader.to_owned()),
            Response::Failed(failure) => failure.leader = Some(leader.to_owned()),
            Response::Got(_)
            | Response::Scanned(_)
            | Response::SnapshotScanned(_)
            | Response::Status(_)
            | Response::Stopping
            | Response::Members(_)
            | Response::Refused(_)
            | Response::Permitted
            | Response::Draining
            | Response::SnapshotGone => {}
        }
        forward.reply.send(body);
        Ok(())
    }

    fn expire(&mut self) {
        let now = Instant::now();
        let lost =
            if self.node.is_cut_off() { Some(LEADER_TIMEOUT) } else { self.lost.map(|since| now - since) };
        let is_over = |forward: &Forward| {
            forward.deadline <= now || lost.is_some_and(|lost| forward.should_redirect(now, lost))
        };
        for (_, forward) in self.forwards.extract_if(.., |_, forward| is_over(forward)) {
            if forward.deadline <= now {
                forward.time_out();
            } else {
                forward.redirect(self.leadership.borrow().address().map(ToOwned::to_owned));
            }
        }
    }
}
