//! The task of a connection. It sends everything queued in one write, and dispatches the responses.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ahash::RandomState;
use bytes::BytesMut;
use quorumkv_protocol::client::Needs;
use quorumkv_protocol::frame::{self, FrameDecoder, LARGE_FRAME_LIMIT};
use quorumkv_protocol::hello::Limits;
use quorumkv_protocol::{Request, RequestEnvelope, Response, ResponseEnvelope};
use quorumkv_secure::ReadHalf;
use tokio::io::AsyncReadExt;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::connection::{Answer, Call, TaskSide, WaitPolicy};
use crate::context::{Context, Timeouts};
use crate::error::ConnectionFailure;
use crate::handshake::OpenConnection;
use crate::health::{Health, HealthCell};
use crate::progress::{Progress, allowance};
use crate::transport::{self, Sender, broken};

/// The buffer space for one read.
const READ_BYTES: usize = 64 << 10;

/// While this many bytes are unsent, no more requests are dequeued.
const HIGH_WATER_BYTES: usize = 256 << 10;

/// Extra time for a node that sends keepalives: copying large values may delay them.
const BUSY_ALLOWANCE: Duration = Duration::from_millis(500);

/// A buffer that grew beyond this is replaced once it is empty.
const MAX_RETAINED_BUFFER_BYTES: usize = 1 << 20;

/// A connection's socket, its unsent requests, and its outstanding requests.
pub(crate) struct ConnectionTask {
    reader: ReadHalf,
    writer: Sender,
    traffic: Traffic,
    queue: mpsc::Receiver<Call>,
    ended: Arc<OnceLock<ConnectionFailure>>,
    timeouts: Timeouts,
    in_flight: usize,
    /// Requests taken from the queue and not sent yet.
    batch: Vec<Call>,
}

impl ConnectionTask {
    pub(crate) fn new(
        opened: OpenConnection,
        side: TaskSide,
        health: HealthCell,
        timeouts: Timeouts,
    ) -> Self {
        let OpenConnection { stream, inbox, limits } = opened;
        let in_flight = (limits.in_flight as usize).max(1);
        let (reader, writer) = transport::split(stream);
        Self {
            reader,
            writer,
            traffic: Traffic::new(inbox, &limits, health, side.progress),
            queue: side.queue,
            ended: side.ended,
            timeouts,
            in_flight,
            batch: Vec::new(),
        }
    }

    /// Serves the connection until it closes, and returns why. All unanswered requests are dropped then.
    pub(crate) async fn run(mut self, context: &Context) -> ConnectionFailure {
        let Err(failure) = self.serve(context).await;
        // Callers look for the reason when their request is dropped, so it must be set first.
        let _ = self.ended.set(failure.clone());
        failure
    }

    async fn serve(&mut self, context: &Context) -> Result<std::convert::Infallible, ConnectionFailure> {
        let Self { reader, writer, traffic, queue, timeouts, in_flight, batch, .. } = self;
        let mut clock = interval(timeouts.probe() / 4);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        traffic.receive(context)?;
        loop {
            traffic.prepare();
            // If there is more than one slot, reserve one for a probe.
            let free_slots = (*in_flight - 1).max(1).saturating_sub(traffic.pending.len());
            let takes_more = free_slots > 0 && traffic.outbox.len() < HIGH_WATER_BYTES;
            if takes_more && !batch.is_empty() {
                let count = fitting(batch, free_slots, HIGH_WATER_BYTES - traffic.outbox.len());
                traffic.send_all(batch.drain(..count));
                continue;
            }
            let has_unsent = writer.has_work(&traffic.outbox);
            tokio::select! {
                biased;
                read = reader.read_buf(&mut traffic.inbox) => {
                    if read.map_err(broken)? == 0 {
                        return Err(ConnectionFailure::Ended);
                    }
                    traffic.on_activity();
                    traffic.receive(context)?;
                }
                written = writer.send(&mut traffic.outbox), if has_unsent => {
                    written.map_err(broken)?;
                    if traffic.outbox.is_empty() {
                        frame::rewind(&mut traffic.outbox);
                    } else {
                        // A node that is still reading a long request is alive, even if it cannot respond
                        // yet.
                        traffic.on_activity();
                        traffic.progress.transferred(traffic.quiet_since);
                    }
                }
                taken = queue.recv_many(batch, free_slots), if takes_more => {
                    if taken == 0 {
                        return Err(ConnectionFailure::Closed);
                    }
                }
                _ = clock.tick(), if !traffic.pending.is_empty() => {
                    if let Some(quiet) = traffic.watch(*timeouts, *in_flight)? {
                        // Requests that are still queued wait for this node as well.
                        while let Ok(call) = queue.try_recv() {
                            batch.push(call);
                        }
                        for call in batch.extract_if(.., |call| call.policy == WaitPolicy::WhileResponsive) {
                            let _ = call.reply.send(Err(quiet));
                        }
                    }
                }
            }
        }
    }
}

/// The requests and responses on one connection, apart from its socket.
struct Traffic {
    decoder: FrameDecoder,
    inbox: BytesMut,
    outbox: BytesMut,
    /// The callers by correlation id. `None` denotes a probe, or for a caller that has given up.
    pending: HashMap<u64, Option<Waiter>, RandomState>,
    next_correlation: u64,
    /// When the node last showed activity, or when it was first sent a request after being idle.
    quiet_since: Instant,
    /// When the outstanding probe was sent.
    probe: Option<Instant>,
    /// Whether the node has been silent for so long that callers should try another node.
    is_silent: bool,
    health: HealthCell,
    /// Bytes of the outstanding requests.
    outstanding_bytes: usize,
    progress: Arc<Progress>,
}

/// A caller that waits for a response.
struct Waiter {
    policy: WaitPolicy,
    needs: Needs,
    /// Bytes of the request.
    size: usize,
    reply: oneshot::Sender<Answer>,
}

impl Traffic {
    fn new(inbox: BytesMut, limits: &Limits, health: HealthCell, progress: Arc<Progress>) -> Self {
        Self {
            // A node sends nothing longer than the large frame limit or its own client frame limit.
            decoder: FrameDecoder::new(limits.frame.max(LARGE_FRAME_LIMIT)),
            inbox,
            outbox: BytesMut::new(),
            pending: HashMap::default(),
            next_correlation: 1,
            quiet_since: Instant::now(),
            probe: None,
            is_silent: false,
            health,
            outstanding_bytes: 0,
            progress,
        }
    }

    /// Prepares the buffers for the next read and write.
    fn prepare(&mut self) {
        if self.outbox.is_empty() && self.outbox.capacity() > MAX_RETAINED_BUFFER_BYTES {
            self.outbox = BytesMut::new();
        }
        if self.inbox.is_empty() && self.inbox.capacity() > MAX_RETAINED_BUFFER_BYTES {
            self.inbox = BytesMut::new();
        }
        self.inbox.reserve(READ_BYTES);
    }

    /// Records that the node sent or consumed data.
    fn on_activity(&mut self) {
        self.quiet_since = Instant::now();
        self.probe = None;
        if std::mem::take(&mut self.is_silent) {
            self.health.set(Health::Connected);
        }
    }

    /// Dispatches all received responses.
    fn receive(&mut self, context: &Context) -> Result<(), ConnectionFailure> {
        while let Some(body) = self.decoder.decode(&mut self.inbox)? {
            if body.is_empty() {
                // An empty frame is only a keepalive. It has already counted as activity.
                continue;
            }
            let ResponseEnvelope { correlation, body } = frame::decode(&body)?;
            let waiting =
                self.pending.remove(&correlation).ok_or(ConnectionFailure::Correlation(correlation))?;
            context.observe_response(&body);
            if let Some(waiting) = waiting {
                self.outstanding_bytes -= waiting.size;
                // A refusal does not show that other requests of its kind are being served.
                if !matches!(body, Response::Failed(_)) {
                    self.progress.answered(waiting.needs, self.quiet_since);
                }
                // The caller may have given up.
                let _ = waiting.reply.send(Ok(body));
            }
        }
        if !self.inbox.is_empty() {
            self.progress.transferred(self.quiet_since);
        }
        self.progress.set_outstanding_bytes(self.outstanding_bytes);
        Ok(())
    }

    /// Encodes all requests of a batch whose callers still wait.
    fn send_all(&mut self, batch: impl Iterator<Item = Call>) {
        let now = Instant::now();
        for call in batch {
            let Call { mut envelope, deadline, gate, policy, needs, reply } = call;
            let left = deadline.saturating_duration_since(now);
            if left.is_zero() || reply.is_closed() || !gate.send() {
                continue;
            }
            envelope.timeout_ms = millis(left);
            self.send(envelope, Some(Waiter { policy, needs, size: 0, reply }), now);
        }
        self.progress.set_outstanding_bytes(self.outstanding_bytes);
    }

    fn send(&mut self, mut envelope: RequestEnvelope, mut waiting: Option<Waiter>, now: Instant) {
        if self.pending.is_empty() {
            self.quiet_since = now;
        }
        envelope.correlation = self.next_correlation;
        self.next_correlation += 1;
        let before = self.outbox.len();
        frame::encode(&envelope, &mut self.outbox);
        if let Some(waiting) = &mut waiting {
            waiting.size = self.outbox.len() - before;
            self.outstanding_bytes += waiting.size;
        }
        self.pending.insert(envelope.correlation, waiting);
    }

    /// Checks whether a node with outstanding requests is still alive. Silence alone proves nothing, because
    /// a write waits for its quorum; but a status request is always answered immediately.
    ///
    /// Returns the length of the silence once callers should fail over to another node. The callers of sent
    /// requests have been notified by then.
    fn watch(&mut self, timeouts: Timeouts, in_flight: usize) -> Result<Option<Duration>, ConnectionFailure> {
        let now = Instant::now();
        let quiet = now - self.quiet_since;
        // On a slow link, the probe arrives only after everything that was sent before it.
        let allowance = allowance(self.outstanding_bytes).min(BUSY_ALLOWANCE);
        match self.probe {
            Some(sent) if now - sent >= timeouts.silence - timeouts.probe() + allowance => {
                Err(ConnectionFailure::Silent(quiet))
            }
            Some(sent)
                if now - sent >= timeouts.suspect() - timeouts.probe() + allowance && !self.is_silent =>
            {
                self.is_silent = true;
                self.health.set(Health::Silent);
                for waiting in self.pending.values_mut() {
                    if let Some(waiting) =
                        waiting.take_if(|waiting| waiting.policy == WaitPolicy::WhileResponsive)
                    {
                        self.outstanding_bytes -= waiting.size;
                        let _ = waiting.reply.send(Err(quiet));
                    }
                }
                Ok(Some(quiet))
            }
            None if quiet >= timeouts.probe() && self.pending.len() < in_flight => {
                let timeout_ms = millis(timeouts.silence - timeouts.probe());
                let probe = RequestEnvelope { correlation: 0, timeout_ms, body: Request::Status };
                self.send(probe, None, now);
                self.probe = Some(now);
                Ok(None)
            }
            Some(_) | None => Ok(None),
        }
    }
}

/// How many requests of a batch to send now: the first, and more until they have this many bytes. The others
/// can still be withdrawn, and a probe need not wait until all of them have arrived.
fn fitting(batch: &[Call], free_slots: usize, bytes: usize) -> usize {
    let mut sum = 0;
    let fits = |call: &&Call| {
        let before = sum;
        sum += call.value_bytes();
        before < bytes
    };
    batch.iter().take(free_slots).take_while(fits).count()
}

/// Whole milliseconds, rounded up, so that a request with time left never carries a timeout of zero.
fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_micros().div_ceil(1000)).unwrap_or(u32::MAX)
}
