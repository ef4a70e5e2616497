//! Sends requests to the leader on behalf of etcd's clients.
//!
//! Those clients never repeat a write, because etcd cannot tell a retry from a new request. Here the node gives each
//! write a request id and retries it, so a change of the leader is a pause.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorumkv_etcd::status::Status;
use quorumkv_mutants::mutant;
use quorumkv_net::Backoff;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::command::{Command, CommandRequest, CommandResult};
use quorumkv_protocol::lease::{LeaseAnswer, LeaseQuery};
use quorumkv_protocol::{Certainty, ErrorCode, Limit, Rejection, Response, Version};
use quorumkv_replica::Proposal;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout_at};

use crate::serve::Forwarder;
use crate::shared::replies::{SHUTTING_DOWN, failure_of};
use crate::shared::{Arrival, Event, LeaderCall, LeaderOperation, Leadership, Node, ReplyTo, Ticket};

/// The first pause before a retry. It is short, because a request that finds no leader waits in the forwarder.
const MIN_BACKOFF: Duration = Duration::from_millis(1);

/// The longest pause before a retry.
const MAX_BACKOFF: Duration = Duration::from_millis(100);

/// One client of the leader, which all connections of the port share.
#[derive(Clone)]
pub(super) struct LeaderClient {
    pub(super) node: Arc<Node>,
    forwarder: Forwarder,
    /// The most keys that a transaction may change.
    max_keys: u32,
}

/// A command and its request id, which all attempts carry.
pub(super) struct OpenWrite<'a> {
    pub(super) ticket: Ticket<'a>,
    since: Version,
    command: Command,
    actor: Actor,
    deadline: Instant,
}

/// The result of sending a request once.
pub(super) type Attempt = Result<Response, Failure>;

/// Exponential backoff within a deadline.
pub(super) struct Retries {
    backoff: Backoff,
    deadline: Instant,
}

impl Retries {
    pub(super) const fn until(deadline: Instant) -> Self {
        Self { backoff: Backoff::new(MIN_BACKOFF, MAX_BACKOFF), deadline }
    }

    /// Pauses before a retry. Returns false at once if no time would be left for that.
    pub(super) async fn pause(&mut self) -> bool {
        let pause = self.backoff.pause();
        if Instant::now() + pause >= self.deadline {
            return false;
        }
        sleep(pause).await;
        true
    }
}

impl OpenWrite<'_> {
    pub(super) fn proposal(&self) -> Proposal {
        let (request, floor) = (self.ticket.id(), self.ticket.floor);
        let request = CommandRequest { request, floor, since: self.since, command: self.command.clone() };
        Proposal { request, actor: self.actor.clone() }
    }
}

impl LeaderClient {
    pub(super) const fn new(node: Arc<Node>, forwarder: Forwarder, max_keys: u32) -> Self {
        Self { node, forwarder, max_keys }
    }

    /// Gives a command its request id. The leader judges the actor.
    pub(super) fn begin(&self, command: Command, actor: Actor, deadline: Instant) -> OpenWrite<'_> {
        let (ticket, since) = (self.node.open_calls.begin(), self.node.freshness.committed());
        OpenWrite { ticket, since, command, actor, deadline }
    }

    /// Commits a write exactly once, and waits until this node has applied it. It may have had a `first` attempt.
    ///
    /// A transaction becomes a large one only when a usual one is rejected, because a large one may occupy the leader
    /// for seconds.
    pub(super) async fn commit(
        &self,
        mut write: OpenWrite<'_>,
        first: Option<Box<Attempt>>,
    ) -> Result<CommandResult, Status> {
        let mut decided = self.decide(&mut write, first).await?;
        if decided.as_ref().is_err_and(|&reason| may_pass_as_large(reason))
            && let Command::Transaction(transaction) = write.command
        {
            let large = Command::LargeTransaction { transaction, max_keys: self.max_keys };
            write = self.begin(large, write.actor, write.deadline);
            decided = self.decide(&mut write, None).await?;
        }
        let (result, deadline) = (decided?, write.deadline);
        // An entry that changes no key keeps the version, so that cannot tell whether this node has applied it.
        let applied = async {
            if write.ticket.answer().await.is_err() {
                let mut retries = Retries::until(deadline);
                while self.node.freshness.barrier(deadline).await.is_err() {
                    retries.pause().await.then_some(())?;
                }
            }
            Some(result)
        };
        timeout_at(deadline.into(), applied).await.ok().flatten().ok_or(Status::OUTCOME_UNKNOWN)
    }

    /// Sends a write until it is executed, or rejected without any effect.
    async fn decide<'a>(
        &'a self,
        write: &mut OpenWrite<'a>,
        mut first: Option<Box<Attempt>>,
    ) -> Result<Result<CommandResult, Rejection>, Status> {
        if let Err(reason) = write.command.validate() {
            return Ok(Err(reason));
        }
        let (mut retries, mut certainty) = (Retries::until(write.deadline), Certainty::NotApplied);
        loop {
            let attempt = if let Some(attempt) = first.take() {
                *attempt
            } else {
                mutant!(RetryGetsNewId => write.ticket = self.node.open_calls.begin());
                let Proposal { request, actor } = write.proposal();
                self.send(LeaderOperation::Command(request), actor, write.deadline).await
            };
            let (status, is_retriable) = match attempt {
                Ok(Response::Executed(result)) => return Ok(Ok(result)),
                Ok(Response::Rejected { reason, .. })
                    if certainty == Certainty::Unknown && may_be_from_older_leader(reason) =>
                {
                    return Err(Status::OUTCOME_UNKNOWN);
                }
                // Any other rejection is in the log, so it is the result of all attempts.
                Ok(Response::Rejected { reason, .. }) => return Ok(Err(reason)),
                Ok(_) => return Err(Status::OUTCOME_UNKNOWN),
                // This node lags. No attempt was logged, so the request is still new.
                Err(Failure { code: ErrorCode::RequestExpired, .. })
                    if certainty == Certainty::NotApplied =>
                {
                    write.since = self.node.freshness.committed();
                    (Status::TIMED_OUT, true)
                }
                Err(failure) => {
                    if failure.code.certainty() == Certainty::Unknown {
                        certainty = Certainty::Unknown;
                    }
                    let is_retriable = failure.code.is_transient();
                    (failure.into(), is_retriable)
                }
            };
            if !is_retriable || !retries.pause().await {
                return Err(if certainty == Certainty::Unknown { Status::OUTCOME_UNKNOWN } else { status });
            }
        }
    }

    /// Renews or lists leases. Both are idempotent.
    pub(super) async fn leases(
        &self,
        query: LeaseQuery,
        actor: Actor,
        deadline: Instant,
    ) -> Result<LeaseAnswer, Status> {
        query.validate()?;
        let mut retries = Retries::until(deadline);
        loop {
            match self.send(LeaderOperation::Lease(query.clone()), actor.clone(), deadline).await {
                Ok(Response::Lease(answer)) => return Ok(answer),
                Ok(Response::Rejected { reason, .. }) => return Err(reason.into()),
                Ok(_) => return Err(Status::UNHEALTHY),
                Err(failure) if failure.code.is_transient() && retries.pause().await => {}
                Err(failure) => return Err(failure.into()),
            }
        }
    }

    /// One attempt. The replica and the forwarder answer by the deadline, unless this node is stalled.
    pub(super) async fn send(&self, operation: LeaderOperation, actor: Actor, deadline: Instant) -> Attempt {
        let (reply, response) = oneshot::channel();
        let call =
            LeaderCall { operation, actor, deadline, arrival: Arrival::Direct, reply: ReplyTo::Task(reply) };
        if self.node.topology.leadership() == Leadership::Leading {
            if self.node.events.send(Event::Call(call)).await.is_err() {
                return Err(failure_of(ErrorCode::ShuttingDown, SHUTTING_DOWN));
            }
        } else {
            self.forwarder.forward(call);
        }
        match response.await {
            Ok(Response::Failed(failure)) => Err(failure),
            Ok(response) => Ok(response),
            // The owner has stopped with the request in its hands.
            Err(_) => Err(failure_of(ErrorCode::OutcomeUnknown, SHUTTING_DOWN)),
        }
    }
}

/// Whether a large transaction is exempt from this rejection. The service has checked etcd's rule for duplicate keys,
/// which is weaker than that of a usual transaction.
fn may_pass_as_large(reason: Rejection) -> bool {
    match reason {
        Rejection::LimitExceeded(limit) => limit.widened() != limit,
        reason => matches!(reason, Rejection::DuplicateKey { .. }),
    }
}

/// Whether a leader of an older release rejects in this way what another leader may have logged.
const fn may_be_from_older_leader(reason: Rejection) -> bool {
    matches!(
        reason,
        Rejection::NotUpgraded
            | Rejection::DuplicateKey { .. }
            | Rejection::LimitExceeded(Limit::Nesting | Limit::Conditions)
    )
}
