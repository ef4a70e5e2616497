//! Hedged requests: while one is overdue, another node is tried as well, and the first response wins.

use std::sync::Arc;
use std::task::Poll;

use quorumkv_protocol::{Rejection, Response};

use crate::connection::ExchangeError;
use crate::connection::overdue::OverdueRequest;
use crate::pool::{Node, Pool};

/// The outcome of a request, and the node that it was sent to.
pub(crate) type Completion = (Arc<Node>, Result<Response, ExchangeError>);

/// The overdue requests of one operation: at most one for each node.
#[derive(Default)]
pub(crate) struct OverdueRequests {
    waiting: Vec<(Arc<Node>, Box<OverdueRequest>)>,
    /// The ones that have failed.
    failed: Vec<Completion>,
}

impl OverdueRequests {
    pub(crate) const fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn push(&mut self, node: Arc<Node>, late: Box<OverdueRequest>) {
        self.waiting.push((node, late));
    }

    /// The node for the next attempt: the `chosen` one, unless that still has an overdue request.
    pub(crate) fn bypass(&self, chosen: Arc<Node>, pool: &Pool) -> Arc<Node> {
        let busy = self.waiting.iter().map(|(node, _)| &node.endpoint);
        if busy.clone().any(|endpoint| *endpoint == chosen.endpoint) {
            pool.any(&busy.cloned().collect::<Vec<_>>())
        } else {
            chosen
        }
    }

    /// The outcome of an attempt at `node`, unless an overdue request returns a result first.
    pub(crate) async fn race(
        &mut self,
        node: &Arc<Node>,
        attempt: impl Future<Output = Result<Response, ExchangeError>>,
    ) -> Completion {
        tokio::pin!(attempt);
        loop {
            tokio::select! {
                biased;
                ended = self.next() => match ended {
                    (node, Ok(response)) if !is_refusal(&response) => return (node, Ok(response)),
                    failed => self.failed.push(failed),
                },
                ended = &mut attempt => return (Arc::clone(node), ended),
            }
        }
    }

    /// The next request to complete. Pending forever if there is none.
    async fn next(&mut self) -> Completion {
        std::future::poll_fn(|context| {
            for index in 0..self.waiting.len() {
                if let Poll::Ready(outcome) = self.waiting[index].1.poll_outcome(context) {
                    let (node, _) = self.waiting.swap_remove(index);
                    return Poll::Ready((node, outcome));
                }
            }
            Poll::Pending
        })
        .await
    }

    /// The outcomes of all requests. Waits for open ones until their deadline.
    pub(crate) async fn finish(self) -> Vec<Completion> {
        let Self { waiting, mut failed } = self;
        for (node, late) in waiting {
            failed.push((node, late.finish().await));
        }
        failed
    }

    /// Another node responded first: temporarily avoids the nodes that have not.
    pub(crate) fn avoid(&self) {
        self.waiting.iter().for_each(|(node, _)| node.avoid_long());
    }
}

/// Whether a response concerns only its own attempt, and so leaves the outcome of a concurrent one open.
const fn is_refusal(response: &Response) -> bool {
    matches!(response, Response::Failed(_) | Response::Rejected { reason: Rejection::NotUpgraded, .. })
}
