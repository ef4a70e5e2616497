//! The nodes that one operation has tried, and the time that it has left.

use std::sync::Arc;
use std::time::Duration;

use quorumkv_net::Backoff;
use quorumkv_protocol::Response;
use tokio::time::{Instant, sleep_until};

use crate::connection::{Connection, ExchangeError, WaitLimits};
use crate::endpoint::Endpoint;
use crate::error::ConnectionError;
use crate::pool::{Node, Pool};

/// The initial backoff.
const INITIAL_BACKOFF: Duration = Duration::from_millis(5);

/// The maximum backoff.
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// The maximum timeout of an operation. It fits the wire format, and overflows no clock.
const MAX_TIMEOUT: Duration = Duration::from_millis(u32::MAX as u64);

/// The nodes that one operation has tried, and the time that it has left.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) deadline: Instant,
    /// The nodes tried so far without success, in order. The backoff keeps this list short.
    pub(crate) tried: Vec<Endpoint>,
    /// Those of them whose response was overdue.
    hedged: Vec<Endpoint>,
    /// Nodes that would refuse the connection again.
    barred: Vec<Endpoint>,
    backoff: Backoff,
    /// When the current attempt started, and how long to wait before hedging.
    begun: Instant,
    hedge_after: Duration,
    /// No backoff extends past this time before the deadline. A node without a leader redirects earlier attempts,
    /// and lets one that starts then wait for a leader.
    margin: Duration,
}

impl Route {
    pub(crate) fn new(timeout: Duration, hedge_after: Duration) -> Self {
        let begun = Instant::now();
        Self {
            begun,
            // With little time left, other nodes need a part of it.
            hedge_after: hedge_after.min(timeout / 3),
            deadline: begun + timeout.min(MAX_TIMEOUT),
            margin: MAX_BACKOFF.min(timeout / 4),
            tried: Vec::new(),
            hedged: Vec::new(),
            barred: Vec::new(),
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
        }
    }

    /// The deadline for a response, and the time at which to hedge.
    pub(crate) const fn until(&self) -> WaitLimits {
        WaitLimits { deadline: self.deadline, hedge_after: Some((self.begun, self.hedge_after)) }
    }

    /// An open connection to `node`. Waits for it until the deadline only if no other node is left.
    pub(crate) async fn connection(
        &self,
        node: &Node,
        pool: &Pool,
    ) -> Result<Arc<Connection>, ExchangeError> {
        let until = || {
            let alone = self.deadline.min(self.begun + self.hedge_after);
            if pool.has_untried(node, &self.tried) { alone } else { self.deadline }
        };
        node.connection(until).await
    }

    /// The outcome of an attempt. If it is overdue like those at all other nodes, waits for it until the deadline.
    /// A node that has only refused is worth another attempt, because it may have found a leader since.
    pub(crate) async fn wait_if_last(
        &self,
        node: &Node,
        pool: &Pool,
        ended: Result<Response, ExchangeError>,
    ) -> Result<Response, ExchangeError> {
        match ended {
            Err(ExchangeError::Overdue(late)) if !pool.has_untried(node, &self.hedged) => {
                Box::pin(late.finish()).await
            }
            ended => ended,
        }
    }

    /// Hedges to another node, and doubles the hedging delay, so that a uniformly slow cluster is not
    /// flooded.
    pub(crate) fn hedge(&mut self, node: &Node) {
        self.tried.push(node.endpoint.clone());
        self.hedged.push(node.endpoint.clone());
        self.begun = Instant::now();
        self.hedge_after *= 2;
    }

    /// Records a failed connection. A refused handshake is not worth repeating.
    pub(crate) fn on_connection_error(&mut self, error: &ConnectionError) {
        if error.failure.is_final() {
            self.barred.push(error.endpoint.clone());
        }
    }

    /// Starts another attempt, if there is time for one.
    pub(crate) fn has_time(&mut self) -> bool {
        self.begun = Instant::now();
        self.begun < self.deadline
    }

    /// Waits before the next attempt. Returns false if there should be none: the deadline is too near, or
    /// every node refuses this client.
    pub(crate) async fn wait_for_retry(&mut self, pool: &Pool) -> bool {
        if pool.given().iter().all(|node| self.barred.contains(&node.endpoint)) {
            return false;
        }
        sleep_until(self.end_of_backoff(Instant::now())).await;
        // A retry that times out would hide the earlier refusal, and leave the outcome of a write unknown.
        self.has_time() && self.deadline - self.begun >= self.margin / 2
    }

    fn end_of_backoff(&mut self, now: Instant) -> Instant {
        let last_retry = self.deadline - self.margin;
        (now + self.backoff.pause()).min(if now < last_retry { last_retry } else { self.deadline })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_starts_at_the_margin_whatever_the_backoff() {
        for (timeout, margin) in [(10_000, 500), (1000, 250)] {
            let mut route = Route::new(Duration::from_millis(timeout), Duration::MAX);
            let (mut now, last_retry) = (route.begun, route.deadline - Duration::from_millis(margin));
            while now < last_retry {
                now = route.end_of_backoff(now);
            }
            assert_eq!(now, last_retry);
            assert!(route.end_of_backoff(now) > now, "later retries are not immediate");
        }
    }
}
