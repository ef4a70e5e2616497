//! The callers' side of a connection. Callers queue requests, and each gets its own response.

pub(crate) mod overdue;

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorumkv_protocol::client::Needs;
use quorumkv_protocol::hello::Limits;
use quorumkv_protocol::{Request, RequestEnvelope, Response, frame};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::connection::overdue::OverdueRequest;
use crate::endpoint::Endpoint;
use crate::error::{ConnectionError, ConnectionFailure, Limited, TooLarge};
use crate::progress::Progress;

/// The capacity of a connection's send queue. When it is full, callers wait until their deadline
/// (backpressure).
const QUEUED_REQUESTS: usize = 1024;

/// How long a caller waits beyond its deadline. Nodes respond before the deadline that a request carries, and
/// a definite response in transit is better than an unknown outcome.
pub(crate) const RESPONSE_GRACE: Duration = Duration::from_millis(250);

/// The maximum number of bytes of a request besides its key and value.
const OVERHEAD: usize = 128;

/// Why a request got no response.
#[derive(Debug)]
pub(crate) enum ExchangeError {
    /// The connection failed before any byte of the request was sent.
    NotSent(ConnectionError),
    /// The request is over a limit, and was not sent.
    TooLarge(TooLarge),
    /// The deadline passed before the request could be sent.
    NotSentInTime,
    /// The request was sent, and the connection closed.
    Lost(ConnectionError),
    /// The request was sent, and no response came in time.
    TimedOut,
    /// The node is not responding to requests of this kind, and another node may. The response may still
    /// arrive.
    Overdue(Box<OverdueRequest>),
}

/// One open connection.
#[derive(Debug)]
pub(crate) struct Connection {
    endpoint: Endpoint,
    limits: Limits,
    queue: mpsc::Sender<Call>,
    /// Why the connection closed. It is set before the connection drops its requests.
    ended: Arc<OnceLock<ConnectionFailure>>,
    progress: Arc<Progress>,
}

/// How long a request waits for its response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WaitPolicy {
    /// Until the deadline.
    UntilDeadline,
    /// Until the node stops responding. The caller then tries another node.
    WhileResponsive,
}

/// The result for a caller: the response, or for how long the node has been silent.
pub(crate) type Answer = Result<Response, Duration>;

/// A request on its way to the connection's task. The caller gets no response once this is dropped.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) envelope: RequestEnvelope,
    pub(crate) deadline: Instant,
    pub(crate) gate: Gate,
    pub(crate) policy: WaitPolicy,
    pub(crate) needs: Needs,
    pub(crate) reply: oneshot::Sender<Answer>,
}

impl Call {
    /// The bytes of the value, which make a request long.
    pub(crate) fn value_bytes(&self) -> usize {
        self.envelope.body.lengths().1
    }
}

/// Arbitrates between sending and withdrawing a request: exactly one of the two succeeds.
#[derive(Clone, Debug)]
pub(crate) struct Gate(Arc<AtomicU8>);

impl Gate {
    const QUEUED: u8 = 0;
    const SENT: u8 = 1;
    const WITHDRAWN: u8 = 2;

    fn new() -> Self {
        Self(Arc::new(AtomicU8::new(Self::QUEUED)))
    }

    /// Called by the connection before it sends. Returns false if the caller has withdrawn the request.
    pub(crate) fn send(&self) -> bool {
        self.pass(Self::SENT)
    }

    /// Called by the caller when it gives up. Returns false if the request may have been sent.
    fn withdraw(&self) -> bool {
        self.pass(Self::WITHDRAWN)
    }

    /// The outcome of a request that has timed out.
    pub(crate) fn timed_out(&self) -> ExchangeError {
        if self.withdraw() { ExchangeError::NotSentInTime } else { ExchangeError::TimedOut }
    }

    fn pass(&self, to: u8) -> bool {
        self.0.compare_exchange(Self::QUEUED, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

/// How long to wait for a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitLimits {
    /// After this, no response is expected.
    pub(crate) deadline: Instant,
    /// When the request started, and the minimum wait before it is hedged to another node. `None` disables
    /// hedging.
    pub(crate) hedge_after: Option<(Instant, Duration)>,
}

impl WaitLimits {
    pub(crate) const fn deadline(deadline: Instant) -> Self {
        Self { deadline, hedge_after: None }
    }
}

/// A request that was handed to the connection.
struct PendingRequest {
    needs: Needs,
    gate: Gate,
    answer: oneshot::Receiver<Answer>,
    /// The request itself, if the queue had no space for it yet.
    waiting: Option<Box<Call>>,
}

/// The part of a connection that its task holds.
pub(crate) struct TaskSide {
    pub(crate) queue: mpsc::Receiver<Call>,
    pub(crate) ended: Arc<OnceLock<ConnectionFailure>>,
    pub(crate) progress: Arc<Progress>,
}

impl Connection {
    pub(crate) fn new(endpoint: Endpoint, limits: Limits) -> (Self, TaskSide) {
        let (sender, receiver) = mpsc::channel(QUEUED_REQUESTS);
        let (ended, progress) = (Arc::new(OnceLock::new()), Arc::new(Progress::new()));
        let end = TaskSide { queue: receiver, ended: Arc::clone(&ended), progress: Arc::clone(&progress) };
        (Self { endpoint, limits, queue: sender, ended, progress }, end)
    }

    /// Sends a request. The returned future waits for the response and holds nothing of the request, because
    /// the future is copied several times on its way.
    pub(crate) fn exchange(
        self: &Arc<Self>,
        body: Request,
        until: WaitLimits,
        policy: WaitPolicy,
    ) -> impl Future<Output = Result<Response, ExchangeError>> {
        let pending = self.enqueue(body, until.deadline, policy);
        async move {
            let PendingRequest { needs, gate, mut answer, waiting } = pending?;
            if let Some(call) = waiting {
                Box::pin(self.queue(*call)).await?;
            }
            let end = until.deadline + RESPONSE_GRACE;
            let first = until.hedge_after.map_or(end, |(begun, hedge_after)| end.min(begun + hedge_after));
            if let Ok(answer) = timeout_at(first, &mut answer).await {
                return self.outcome(&gate, answer.ok(), until.deadline);
            }
            let late = OverdueRequest::new(Arc::clone(self), gate, answer, until.deadline);
            match until.hedge_after {
                // Boxed, because this path is rare and its future would enlarge every operation.
                Some((begun, hedge_after)) if first < end => {
                    Box::pin(late.wait_until_overdue(needs, begun, hedge_after)).await
                }
                Some(_) | None => Err(late.timed_out()),
            }
        }
    }

    /// When a request is overdue; see [`Progress::due`].
    pub(crate) fn due(&self, needs: Needs, begun: Instant, hedge_after: Duration) -> Instant {
        self.progress.due(needs, begun, hedge_after)
    }

    /// The outcome of a request that was answered, or dropped (`None`).
    pub(crate) fn outcome(
        &self,
        gate: &Gate,
        answer: Option<Answer>,
        deadline: Instant,
    ) -> Result<Response, ExchangeError> {
        match answer {
            Some(Ok(response)) => Ok(response),
            Some(Err(quiet)) => Err(self.unanswered(gate, ConnectionFailure::Silent(quiet))),
            None if self.ended.get().is_some() || Instant::now() < deadline => {
                Err(self.unanswered(gate, self.failure()))
            }
            None => Err(gate.timed_out()),
        }
    }

    /// Queues a request, if the queue is not full.
    fn enqueue(
        &self,
        body: Request,
        deadline: Instant,
        policy: WaitPolicy,
    ) -> Result<PendingRequest, ExchangeError> {
        // The connection sets the correlation id and the time left when it sends.
        let envelope = RequestEnvelope { correlation: u64::MAX, timeout_ms: u32::MAX, body };
        self.check(&envelope)?;
        let (gate, needs) = (Gate::new(), envelope.body.needs());
        let (reply, answer) = oneshot::channel();
        let call = Call { envelope, deadline, gate: gate.clone(), policy, needs, reply };
        let waiting = match self.queue.try_send(call) {
            Ok(()) => None,
            Err(TrySendError::Full(call)) => Some(Box::new(call)),
            Err(TrySendError::Closed(_)) => return Err(ExchangeError::NotSent(self.error(self.failure()))),
        };
        Ok(PendingRequest { needs, gate, answer, waiting })
    }

    /// The outcome of a request that got no response because of `failure`.
    fn unanswered(&self, gate: &Gate, failure: ConnectionFailure) -> ExchangeError {
        let error = self.error(failure);
        if gate.withdraw() { ExchangeError::NotSent(error) } else { ExchangeError::Lost(error) }
    }

    /// Waits for space in the queue.
    async fn queue(&self, call: Call) -> Result<(), ExchangeError> {
        match timeout_at(call.deadline, self.queue.send(call)).await {
            Err(_) => Err(ExchangeError::NotSentInTime),
            Ok(Err(_)) => Err(ExchangeError::NotSent(self.error(self.failure()))),
            Ok(Ok(())) => Ok(()),
        }
    }

    /// Why the connection closed. There is no stored reason when the client was closed.
    fn failure(&self) -> ConnectionFailure {
        self.ended.get().cloned().unwrap_or(ConnectionFailure::Closed)
    }

    fn error(&self, failure: ConnectionFailure) -> ConnectionError {
        ConnectionError { endpoint: self.endpoint.clone(), failure }
    }

    /// Refuses a request that the node would refuse after receiving all of it.
    fn check(&self, envelope: &RequestEnvelope) -> Result<(), ExchangeError> {
        let (key, value) = envelope.body.lengths();
        self.within(Limited::Key, key, self.limits.key)?;
        self.within(Limited::Value, value, self.limits.value)?;
        if 2 * key + value + OVERHEAD > self.limits.frame as usize {
            self.within(Limited::Frame, frame::encoded_length(envelope), self.limits.frame)?;
        }
        Ok(())
    }

    fn within(&self, what: Limited, size: usize, limit: u32) -> Result<(), ExchangeError> {
        if size <= limit as usize {
            return Ok(());
        }
        Err(ExchangeError::TooLarge(TooLarge { endpoint: self.endpoint.clone(), what, size, limit }))
    }
}
