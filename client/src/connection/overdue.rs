//! A request whose response is overdue.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorumkv_protocol::Response;
use quorumkv_protocol::client::Needs;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::{Answer, Connection, ExchangeError, Gate, RESPONSE_GRACE};

/// A sent request whose response is slow.
#[derive(Debug)]
pub(crate) struct OverdueRequest {
    connection: Arc<Connection>,
    gate: Gate,
    answer: oneshot::Receiver<Answer>,
    deadline: Instant,
}

impl OverdueRequest {
    pub(crate) const fn new(
        connection: Arc<Connection>,
        gate: Gate,
        answer: oneshot::Receiver<Answer>,
        deadline: Instant,
    ) -> Self {
        Self { connection, gate, answer, deadline }
    }

    /// Waits as long as the node responds to other requests of this kind. After that, the request is overdue.
    pub(crate) async fn wait_until_overdue(
        mut self,
        needs: Needs,
        begun: Instant,
        hedge_after: Duration,
    ) -> Result<Response, ExchangeError> {
        let end = self.deadline + RESPONSE_GRACE;
        loop {
            let due = self.connection.due(needs, begun, hedge_after);
            if due <= Instant::now() {
                return Err(ExchangeError::Overdue(Box::new(self)));
            }
            if let Ok(answer) = timeout_at(due.min(end), &mut self.answer).await {
                return self.connection.outcome(&self.gate, answer.ok(), self.deadline);
            }
            if due >= end {
                return Err(self.timed_out());
            }
        }
    }

    /// Waits for the response until the deadline.
    pub(crate) async fn finish(mut self: Box<Self>) -> Result<Response, ExchangeError> {
        match timeout_at(self.deadline + RESPONSE_GRACE, &mut self.answer).await {
            Ok(answer) => self.connection.outcome(&self.gate, answer.ok(), self.deadline),
            Err(_) => Err(self.timed_out()),
        }
    }

    /// Polls for the response, ignoring the deadline.
    pub(crate) fn poll_outcome(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Response, ExchangeError>> {
        let answer = Pin::new(&mut self.answer).poll(context);
        answer.map(|answer| self.connection.outcome(&self.gate, answer.ok(), self.deadline))
    }

    /// The outcome of a request that has timed out.
    pub(crate) fn timed_out(&self) -> ExchangeError {
        self.gate.timed_out()
    }
}
