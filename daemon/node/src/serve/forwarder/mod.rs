//! Forwards requests that only the leader can answer: writes, commands, lease queries and membership changes.
//!
//! A forwarded request stays here until it is answered or its deadline passes. When the leader changes, or
//! the connection to it breaks, all pending requests are resent to the next leader. Request ids make that
//! idempotent. If this node cannot reach the leader, it soon redirects its clients, because other nodes may
//! reach it. The replica learns of that too, and a leader that a quorum cannot reach is replaced.
//!
//! Lease queries have a connection of their own. The leader reads a limited number of unanswered requests from each
//! connection, and would not know of a renewal that waits behind more writes than that.

mod forward;
#[cfg(test)]
mod tests;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorumkv_links::frames::{self, ConnectionError, Reader, Writer};
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::frame::PEER_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Limits, Role};
use quorumkv_protocol::{ErrorCode, Request, RequestEnvelope, Response, ResponseEnvelope};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep};
use tokio_util::task::TaskTracker;

pub(crate) use forward::{MIN_REDIRECT_TIME, mark_uncertain};

use crate::shared::{LeaderCall, LeaderOperation, Leadership, Node};
use forward::{Forward, LEADER_TIMEOUT};

/// The maximum number of requests that wait here. Beyond it, they are refused as `overloaded`.
const QUEUED_REQUESTS: usize = 16_384;

/// A batch ends at this size. While its write blocks, later requests are certainly not applied, and free their memory
/// when they expire.
const BATCH_BYTES: usize = 1 << 20;

/// How often to check deadlines. A response may come this much late.
const EXPIRY_SCAN: Duration = Duration::from_millis(25);

/// The pause before another try at a leader that refused or could not be reached.
const PAUSE: Duration = Duration::from_millis(20);

/// A leader that has been silent for this long is probed with a status request, which it answers immediately. An
/// idle node probes too, since its health check and its part in deposing the leader depend on the result.
const PROBE_AFTER: Duration = Duration::from_millis(250);

/// The correlation of that request. No forwarded request has it.
const PROBE_CORRELATION: u64 = 0;

/// Accepts requests for the leader.
#[derive(Clone, Debug)]
pub(crate) struct Forwarder {
    writes: Sender<Forward>,
    leases: Sender<Forward>,
    unanswered: TaskTracker,
}

/// The requests that [`run`] has not taken yet.
#[derive(Debug)]
pub(crate) struct Queues {
    writes: Receiver<Forward>,
    leases: Receiver<Forward>,
}

impl Forwarder {
    /// A forwarder, and its queues. Each call counts among the `unanswered` while it waits.
    pub(crate) fn new(unanswered: TaskTracker) -> (Self, Queues) {
        let (writes, leases) = (channel(QUEUED_REQUESTS), channel(QUEUED_REQUESTS));
        (
            Self { writes: writes.0, leases: leases.0, unanswered },
            Queues { writes: writes.1, leases: leases.1 },
        )
    }

    /// Forwards a request.
    pub(crate) fn forward(&self, call: LeaderCall) {
        let queue =
            if matches!(call.operation, LeaderOperation::Lease(_)) { &self.leases } else { &self.writes };
        if let Err(refused) = queue.try_send(Forward::new(call, &self.unanswered)) {
            refused.into_inner().refuse();
        }
    }
}

/// The node is shutting down, so there is nothing left to forward.
struct ShuttingDown;

/// The connection to the leader.
struct Link<'a> {
    /// The leader's address.
    leader: &'a str,
    /// The negotiated protocol version.
    protocol: u16,
    reader: Reader,
    writer: Writer,
    buffer: BytesMut,
    /// The requests up to this correlation have been sent on it.
    sent: u64,
    expiry: Interval,
}

impl<'a> Link<'a> {
    fn new(leader: &'a str, protocol: u16, reader: Reader, writer: Writer) -> Self {
        let mut expiry = interval(EXPIRY_SCAN);
        expiry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { leader, protocol, reader, writer, buffer: BytesMut::new(), sent: 0, expiry }
    }
}

/// The unanswered requests, by the correlation under which they are sent.
struct Pending {
    node: Arc<Node>,
    queue: Receiver<Forward>,
    /// Whether these are the writes. Only their connection decides about health, and about the leader.
    are_writes: bool,
    leadership: watch::Receiver<Leadership>,
    forwards: BTreeMap<u64, Forward>,
    next: u64,
    /// Since when the current leader has been unreachable.
    lost: Option<Instant>,
    /// When the leader last responded.
    heard: Instant,
    /// When it was probed, if it has not responded since.
    probed: Option<Instant>,
    /// How long the last probe took, or else the handshake. Without this allowance, a slow link would be dialed in
    /// time and given up again for ever, so that no write passes and the leader is not replaced either.
    round_trip: Duration,
    /// For how long the last connection to the current leader was silent, if it was given up for that.
    silence: Duration,
}

/// Forwards the requests in the `queues` until the node exits.
pub(crate) async fn run(node: Arc<Node>, queues: Queues) {
    let leadership = node.topology.watch_leadership();
    serve(node, queues, leadership).await;
}

async fn serve(node: Arc<Node>, queues: Queues, leadership: watch::Receiver<Leadership>) {
    let writes = Pending::new(Arc::clone(&node), queues.writes, leadership.clone());
    let mut leases = Pending { are_writes: false, ..Pending::new(node, queues.leases, leadership) };
    let leases = async {
        // A cluster without leases needs no second connection.
        if let Some(first) = leases.queue.recv().await {
            leases.add(first);
            leases.run().await;
        }
    };
    tokio::join!(writes.run(), leases);
}

impl Pending {
    fn new(node: Arc<Node>, queue: Receiver<Forward>, leadership: watch::Receiver<Leadership>) -> Self {
        let (forwards, heard) = (BTreeMap::new(), Instant::now());
        Self {
            node,
            queue,
            are_writes: true,
            leadership,
            forwards,
            next: 0,
            lost: None,
            heard,
            probed: None,
            round_trip: Duration::ZERO,
            silence: Duration::ZERO,
        }
    }

    async fn run(mut self) {
        while let Ok(()) = self.serve_leader().await {}
    }

    fn add(&mut self, forward: Forward) {
        self.next += 1;
        self.forwards.insert(self.next, forward);
    }

    fn set_dialing(&self, is_dialing: bool) {
        if self.are_writes {
            self.node.topology.set_dialing_leader(is_dialing.then_some(self.silence));
        }
    }

    /// Serves the current leader until there is another.
    async fn serve_leader(&mut self) -> Result<(), ShuttingDown> {
        let leader = self.leadership.borrow_and_update().clone();
        (self.lost, self.silence) = (None, Duration::ZERO);
        self.set_dialing(false);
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
        let hello = Hello::new(self.node.topology.cluster(), Role::Forwarder { node: self.node.id });
        let dialer = self.node.dialer.clone();
        self.set_dialing(true);
        let dialed = Instant::now();
        let error = match self.wait_for(dialer.connect(leader, &hello, PEER_FRAME_LIMIT)).await? {
            None => return Ok(false),
            Some(Err(error)) => error,
            Some(Ok((reader, writer, welcome))) => {
                (self.lost, self.round_trip, self.silence) = (None, dialed.elapsed(), Duration::ZERO);
                self.set_dialing(false);
                let link = Link::new(leader, welcome.version, reader, writer);
                let Err(error) = self.serve_connection(link).await else {
                    return Ok(false);
                };
                self.lost = Some(match &error {
                    // The leader was reachable, but refused the requests.
                    ConnectionError::Refused(_) => started.max(self.heard),
                    ConnectionError::Io(error) if error.kind() == io::ErrorKind::TimedOut => {
                        // Any silence beyond this was allowed for.
                        self.silence = LEADER_TIMEOUT;
                        self.heard
                    }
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
                forward = self.queue.recv() => self.add(forward.ok_or(ShuttingDown)?),
                _ = expiry.tick() => self.expire(),
            }
        }
    }

    /// This node leads itself, so nothing needs to be forwarded.
    async fn take_over(&mut self) -> Result<(), ShuttingDown> {
        let mut unanswered: VecDeque<Forward> = std::mem::take(&mut self.forwards).into_values().collect();
        loop {
            let forward = match unanswered.pop_front() {
                Some(forward) => forward,
                None => tokio::select! {
                    changed = self.leadership.changed() => return changed.map_err(|_| ShuttingDown),
                    forward = self.queue.recv() => forward.ok_or(ShuttingDown)?,
                },
            };
            self.node.events.send(forward.into_event()).await.map_err(|_| ShuttingDown)?;
        }
    }

    /// Forwards over one connection, until it breaks (an error) or the leadership changes.
    async fn serve_connection(&mut self, mut link: Link<'_>) -> Result<(), ConnectionError> {
        let mut batch = Vec::new();
        self.on_sign_of_life();
        loop {
            // Further requests may arrive during each write.
            while link.sent < self.next {
                if !self.send(&mut link).await? {
                    return Ok(());
                }
            }
            tokio::select! {
                changed = self.leadership.changed() => return changed.map_err(|_| ConnectionError::Closed),
                count = self.queue.recv_many(&mut batch, frames::COALESCED_MESSAGES) => {
                    if count == 0 {
                        return Err(ConnectionError::Closed);
                    }
                    batch.drain(..).for_each(|forward| self.add(forward));
                }
                // Cancel safe: the reader keeps the received part of a frame. A keepalive is no sign of life,
                // because a leader also sends them while it reads no requests.
                response = frames::receive_skipping_keepalives(&mut link.reader) => self.answer(response?, link.leader)?,
                _ = link.expiry.tick() => {
                    self.expire();
                    if self.should_probe()? {
                        self.probed = Some(Instant::now());
                        let timeout_ms = u32::try_from(LEADER_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
                        let body = Request::Status;
                        let probe = RequestEnvelope { correlation: PROBE_CORRELATION, timeout_ms, body };
                        if !self.write([probe].into(), &mut link).await? {
                            return Ok(());
                        }
                    }
                }
            }
        }
    }

    /// The leader has responded.
    fn on_sign_of_life(&mut self) {
        (self.heard, self.probed) = (Instant::now(), None);
    }

    /// Whether to probe the leader. Fails if a probe went unanswered. A long silence alone proves nothing,
    /// because a write waits for its quorum.
    fn should_probe(&self) -> Result<bool, ConnectionError> {
        // The leader reads no more than this many requests from one connection, so it would not read the
        // probe.
        if self.heard.elapsed() < PROBE_AFTER || self.forwards.len() >= Limits::DEFAULT.in_flight as usize {
            return Ok(false);
        }
        let Some(probed) = self.probed else { return Ok(true) };
        // On a slow link, everything that was sent before has to arrive first.
        let allowance: Duration = self.forwards.values().map(Forward::allowance).sum();
        if PROBE_AFTER + probed.elapsed() >= LEADER_TIMEOUT + allowance + self.round_trip {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the leader is unresponsive").into());
        }
        Ok(false)
    }

    /// Sends the next batch of requests. Returns false if the leadership changed before all was written: a
    /// leader that has stopped reading must not keep the requests from the next one.
    async fn send(&mut self, link: &mut Link<'_>) -> Result<bool, ConnectionError> {
        let (now, mut numbers, mut bytes) = (Instant::now(), Vec::new(), 0);
        for (&number, forward) in self.forwards.range(link.sent + 1..) {
            numbers.push(number);
            bytes += forward.bytes();
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        link.sent = numbers.last().copied().unwrap_or(self.next);
        let envelope = |correlation| {
            let Entry::Occupied(mut forward) = self.forwards.entry(correlation) else { return None };
            // An older leader would close the connection, and with it fail the requests that it does support.
            if !forward.get().is_supported_by(link.protocol) {
                forward.remove().reject(link.leader);
                return None;
            }
            Some(forward.get_mut().attempt(correlation, link.protocol, now))
        };
        let envelopes = numbers.into_iter().filter_map(envelope).collect();
        self.write(envelopes, link).await
    }

    /// Reads responses meanwhile, because the leader stops reading while too many of them are unread. Deadlines
    /// pass meanwhile too, also those of new requests.
    async fn write(
        &mut self,
        envelopes: Vec<RequestEnvelope>,
        link: &mut Link<'_>,
    ) -> Result<bool, ConnectionError> {
        let sending = frames::send_all_to_peer(&mut link.writer, envelopes, &mut link.buffer);
        tokio::pin!(sending);
        loop {
            tokio::select! {
                // Most writes complete at once, and then nothing else is polled.
                biased;
                sent = &mut sending => return sent.map(|()| true),
                changed = self.leadership.changed() => return changed.map(|()| false).map_err(|_| ConnectionError::Closed),
                _ = link.expiry.tick() => self.expire(),
                response = frames::receive_skipping_keepalives(&mut link.reader) => self.answer(response?, link.leader)?,
                forward = self.queue.recv(), if self.forwards.len() < QUEUED_REQUESTS => {
                    self.add(forward.ok_or(ConnectionError::Closed)?);
                }
            }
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
        if let Some(probed) = self.probed.filter(|_| response.correlation == PROBE_CORRELATION) {
            self.round_trip = probed.elapsed();
        }
        self.on_sign_of_life();
        if self.are_writes {
            self.node.write_path.leader_answered(self.heard);
        }
        if let Some(forward) = self.forwards.remove(&response.correlation) {
            forward.answer(response.body, leader, &self.node);
        }
        Ok(())
    }

    fn expire(&mut self) {
        // Without a leader, a client that keeps cancelling its requests would fill the memory with them.
        self.forwards.retain(|_, forward| !forward.is_abandoned());
        let now = Instant::now();
        let lost = if self.node.availability.is_cut_off() {
            Some(LEADER_TIMEOUT)
        } else {
            self.lost.map(|since| now - since)
        };
        let is_over = |forward: &Forward| {
            forward.deadline() <= now || lost.is_some_and(|lost| forward.should_redirect(now, lost))
        };
        for (_, forward) in self.forwards.extract_if(.., |_, forward| is_over(forward)) {
            if forward.deadline() <= now {
                forward.time_out();
            } else {
                forward.redirect(self.leadership.borrow().address().map(ToOwned::to_owned));
            }
        }
    }
}
