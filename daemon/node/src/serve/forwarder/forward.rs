//! One forwarded request, and what its client is told.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorumkv_protocol::client::{Failure, Written};
use quorumkv_protocol::command::{Command, CommandRequest, CommandResult};
use quorumkv_protocol::history::LARGE_ENTRIES;
use quorumkv_protocol::{ErrorCode, Rejection, RequestEnvelope, Response};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::serve::Replay;
use crate::serve::operation::encode;
use crate::shared::replies::{failure, not_upgraded};
use crate::shared::{Arrival, Event, LeaderCall, LeaderOperation, Node};

/// Timeouts are sent this long before the client's deadline, so that the client still receives them.
const RESPONSE_MARGIN: Duration = Duration::from_millis(5);

/// Clients are redirected to other nodes after the leader has been unreachable for this long, or sooner if
/// their deadline is near.
pub(super) const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// With less time left than this, a client could not try another node, so its request waits for the leader
/// until the deadline. This exceeds the clients' maximum backoff, so their last response is the outcome of
/// that wait.
pub(crate) const MIN_REDIRECT_TIME: Duration = Duration::from_millis(600);

/// How long a leader may take to evaluate and apply a large entry.
const LARGE_ENTRY_TIME: Duration = Duration::from_secs(10);

/// A request on its way to the leader.
#[derive(Debug)]
pub(crate) struct Forward {
    call: LeaderCall,
    /// How many times the call was sent. Each time, it may have reached a leader. Lease queries do not count, because no
    /// client relies on a failed one having had no effect.
    sent: u32,
    /// A stopping node waits until this is dropped.
    _unanswered: TaskTrackerToken,
}

impl Forward {
    /// A request that has not been sent yet. It counts among the `unanswered` ones.
    pub(super) fn new(call: LeaderCall, unanswered: &TaskTracker) -> Self {
        Self { call, sent: 0, _unanswered: unanswered.token() }
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.call.deadline
    }

    /// The bytes of its keys and values.
    pub(super) fn bytes(&self) -> usize {
        self.call.operation.bytes()
    }

    /// Whether no client waits for the response any more.
    pub(super) fn is_abandoned(&self) -> bool {
        self.call.reply.is_abandoned()
    }

    /// Whether a leader with this protocol version can decode the request.
    pub(super) fn is_supported_by(&self, protocol: u16) -> bool {
        self.call.operation.command().is_none_or(|command| command.protocol() <= protocol)
    }

    /// The message for one more attempt, which begins `now`, at a leader with this protocol version.
    pub(super) fn attempt(&mut self, correlation: u64, protocol: u16, now: Instant) -> RequestEnvelope {
        self.sent += u32::from(!matches!(self.call.operation, LeaderOperation::Lease(_)));
        let left = self.call.deadline.saturating_duration_since(now).saturating_sub(RESPONSE_MARGIN);
        let timeout_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        let body = encode(self.call.operation.clone(), self.call.actor.clone(), protocol);
        RequestEnvelope { correlation, timeout_ms, body }
    }

    /// The request for this node's own replica, which has become the leader.
    pub(super) fn into_event(self) -> Event {
        let arrival = if self.sent > 0 { Arrival::Retried } else { Arrival::Direct };
        Event::Call(LeaderCall { arrival, ..self.call })
    }

    /// Passes on the response of the leader at this address.
    pub(super) fn answer(self, mut response: Response, leader: &str, node: &Arc<Node>) {
        if self.sent > 1 {
            mark_uncertain(&mut response);
        }
        if let Response::Written(Written { leader: hint, .. })
        | Response::Failed(Failure { leader: hint, .. })
        | Response::Executed(CommandResult { leader: hint, .. }) = &mut response
        {
            *hint = Some(leader.to_owned());
        }
        match (response, self.call.operation) {
            (
                Response::Executed(result),
                LeaderOperation::Command(CommandRequest {
                    command: Command::Transaction(transaction), ..
                }),
            ) if result.reads_lost => {
                Replay { transaction, deadline: self.call.deadline }.start(node, result, self.call.reply);
            }
            (response, _) => self.call.reply.send(response),
        }
    }

    /// Rejects a request that the leader at this address does not support.
    pub(super) fn reject(self, leader: &str) {
        let mut response = not_upgraded(&[leader.to_owned()]);
        if self.sent > 0 {
            mark_uncertain(&mut response);
        }
        self.call.reply.send(response);
    }

    /// Refuses the request, because too many are queued.
    pub(super) fn refuse(self) {
        let message = "too many requests wait for a leader at this node; nothing was done";
        self.call.reply.fail(ErrorCode::Overloaded, message);
    }

    /// Whether to redirect the client, because this node has been without a leader for the duration `lost`.
    pub(super) fn should_redirect(&self, now: Instant, lost: Duration) -> bool {
        let left = self.call.deadline.saturating_duration_since(now);
        left > MIN_REDIRECT_TIME && lost >= LEADER_TIMEOUT.min(left / 3)
    }

    /// Redirects the client to another node.
    pub(super) fn redirect(self, leader: Option<String>) {
        let may_be_done = self.sent > 0 && !matches!(self.call.operation, LeaderOperation::Members);
        let (code, message) = if may_be_done {
            (
                ErrorCode::OutcomeUnknown,
                "this node lost its connection to the leader: the request may have been applied, or may still be; try another node",
            )
        } else {
            (
                ErrorCode::NotLeader,
                "this node cannot reach the leader; the request was not applied: try another node",
            )
        };
        let failure = Failure { code, message: message.to_owned(), leader, evidence: None };
        self.call.reply.send(Response::Failed(failure));
    }

    /// Extra time for transmission on a slow link: one microsecond per byte.
    pub(super) fn allowance(&self) -> Duration {
        // The leader may be too busy with a large entry to answer a probe, and would get it again and again.
        let is_large =
            self.call.operation.command().is_some_and(|command| command.protocol() == LARGE_ENTRIES);
        let work = if is_large { LARGE_ENTRY_TIME } else { Duration::ZERO };
        work + Duration::from_micros(self.bytes() as u64)
    }

    /// Responds with a timeout.
    pub(super) fn time_out(self) {
        if self.sent > 0 {
            let message =
                "the leader did not answer in time: the request may have been applied, or may still be";
            self.call.reply.fail(ErrorCode::OutcomeUnknown, message);
        } else {
            self.call.reply.fail(ErrorCode::NoQuorum, "no leader was found in time; nothing was done");
        }
    }
}

/// Corrects the response to a request that another leader may have received before. A response that was not logged
/// describes only the last attempt, but the client sent the request once, and would conclude that it had no effect.
pub(crate) fn mark_uncertain(response: &mut Response) {
    let of_several = |last: &dyn Display| {
        format!("the request was sent to more than one leader, and the last one answered: {last}")
    };
    let mark = |failure: &mut Failure| {
        // A write that is too large is so for every leader, or its rejection is in the log.
        if !matches!(failure.code, ErrorCode::OutcomeUnknown | ErrorCode::TooLarge) {
            failure.message = of_several(&failure.message);
            failure.code = ErrorCode::OutcomeUnknown;
        }
    };
    match response {
        Response::Failed(failure) => mark(failure),
        Response::Block(result) => {
            result.failures.iter_mut().for_each(|(_, failure)| mark(failure));
        }
        Response::Refused(refusal) => {
            *response = failure(ErrorCode::OutcomeUnknown, of_several(refusal));
        }
        // All other rejections of a valid command are in the log, where a retry finds its first result.
        Response::Rejected { reason: Rejection::NotUpgraded, message } => {
            *response = failure(ErrorCode::OutcomeUnknown, of_several(message));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::block::BlockResult;
    use quorumkv_protocol::{Certainty, LeaseId};

    use super::*;
    use crate::shared::replies::failure_of;

    fn marked(mut response: Response) -> Response {
        mark_uncertain(&mut response);
        response
    }

    #[test]
    fn only_a_logged_rejection_says_that_a_repeated_request_changed_nothing() {
        for unlogged in
            [marked(not_upgraded(&["old:1".to_owned()])), marked(failure(ErrorCode::DiskFull, "full"))]
        {
            let Response::Failed(failure) = unlogged else { panic!("{unlogged:?}") };
            assert_eq!(failure.code.certainty(), Certainty::Unknown);
        }
        let logged = Response::from(Rejection::LeaseExists(LeaseId::new(1)));
        assert_eq!(marked(logged.clone()), logged);
        let too_large = failure(ErrorCode::TooLarge, "a key has at most");
        assert_eq!(marked(too_large.clone()), too_large);
    }

    #[test]
    fn no_failure_in_a_repeated_block_says_that_nothing_changed() {
        let failures = vec![(3, failure_of(ErrorCode::DiskFull, "full"))];
        let response = marked(Response::Block(BlockResult { failures }));
        let Response::Block(result) = response else { panic!("{response:?}") };
        assert_eq!(result.failures[0].1.code, ErrorCode::OutcomeUnknown);
    }
}
