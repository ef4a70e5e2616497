//! A request that only the leader can execute (a write, a command or a membership change), from its first
//! attempt to its result.

use std::sync::OnceLock;
use std::time::Duration;

use quorumkv_protocol::client::{Failure, Write, WriteRequest, Written};
use quorumkv_protocol::command::{Command, CommandRequest, CommandResult};
use quorumkv_protocol::membership::{self, Change, ChangeRequest};
use quorumkv_protocol::{ErrorCode, Rejection, Request, Response, Version};

use crate::attempts::Attempts;
use crate::connection::{ExchangeError, WaitLimits, WaitPolicy};
use crate::error::{Cause, Refusal, WriteError};
use crate::hedging::OverdueRequests;
use crate::pool::Node;
use crate::route::Route;
use crate::sequences::Ticket;
use crate::shared::Shared;

/// A leader that has just started learns the releases of the members as they connect. So a command that is
/// rejected with [`Rejection::NotUpgraded`] gets this many attempts, which take about a second.
const MAX_NOT_UPGRADED_ATTEMPTS: usize = 9;

/// A proposal for the leader's log, before it has a request id.
pub(crate) enum Proposal {
    Write(Write),
    Command(Command),
    Change { change: Change, force: bool, dry_run: bool },
}

/// The leader's response to a request.
pub(crate) enum LeaderResponse {
    Written(Written),
    /// The answer to a command. It is boxed, so that it does not enlarge every write.
    Command(Box<CommandResponse>),
    /// The membership change is refused.
    Refused(membership::Refusal),
    /// The membership change would succeed.
    Permitted,
}

/// The leader's response to a command.
pub(crate) enum CommandResponse {
    Executed(CommandResult),
    Rejected { reason: Rejection, message: String },
}

/// An in-flight request to the leader.
pub(crate) struct Operation<'a> {
    shared: &'a Shared,
    request: Proposal,
    route: Route,
    attempts: Attempts,
    ticket: Ticket,
    /// The version that was known to be committed before the first attempt was sent.
    since: OnceLock<Version>,
    /// Whether the request has been given a new id.
    renewed: bool,
    /// A response to a command on which a further attempt may improve.
    provisional: Option<Box<CommandResponse>>,
}

/// The step after an attempt.
enum NextStep {
    Done(LeaderResponse),
    TryAgain,
    GiveUp,
}

impl<'a> Operation<'a> {
    pub(crate) fn new(shared: &'a Shared, request: Proposal, timeout: Duration) -> Self {
        Self {
            shared,
            request,
            route: Route::new(timeout, shared.context.timeouts.hedge()),
            attempts: Attempts::default(),
            ticket: shared.sequences.begin(),
            since: OnceLock::new(),
            renewed: false,
            provisional: None,
        }
    }

    /// Tries until there is a result, no further attempt can help, or the deadline has passed. A slow request
    /// is hedged to another node. All attempts carry one request id, so the write is applied only once.
    pub(crate) async fn run(&mut self) -> Result<LeaderResponse, WriteError> {
        let mut overdue = OverdueRequests::default();
        loop {
            let (pool, tried) = (&self.shared.pool, &self.route.tried);
            let node = if self.is_committed() { pool.any(tried) } else { pool.leader_or_any(tried) };
            let node = overdue.bypass(node, pool);
            let (node, ended) = if overdue.is_empty() {
                let ended = self.attempt(&node).await;
                (node, ended)
            } else {
                Box::pin(overdue.race(&node, self.attempt(&node))).await
            };
            let next = match ended {
                Ok(response) => self.on_response(&node, response).await,
                Err(ExchangeError::Overdue(late)) => {
                    self.hedge(&node);
                    overdue.push(node, late);
                    continue;
                }
                Err(error) => self.on_error(&node, error),
            };
            let wait_for_retry = match next {
                NextStep::Done(result) => {
                    overdue.avoid();
                    return Ok(result);
                }
                NextStep::TryAgain => {
                    self.route.tried.push(node.endpoint.clone());
                    self.shared.pool.end_turn();
                    (!self.is_committed() || self.shared.pool.has_other(&self.route.tried))
                        && self.route.wait_for_retry(&self.shared.pool).await
                }
                NextStep::GiveUp => false,
            };
            if !wait_for_retry {
                return Box::pin(self.finish_overdue(overdue)).await;
            }
        }
    }

    /// Hedges the request to another node.
    fn hedge(&mut self, node: &Node) {
        self.attempts.hedged();
        self.shared.pool.forget_leader(&node.endpoint);
        self.shared.pool.end_turn();
        self.route.hedge(node);
    }

    /// The outcome of the write when only overdue attempts remain.
    async fn finish_overdue(&mut self, overdue: OverdueRequests) -> Result<LeaderResponse, WriteError> {
        for (node, ended) in overdue.finish().await {
            match ended {
                Ok(Response::Failed(failure)) => {
                    self.attempts.refused(Refusal::new(node.endpoint.clone(), failure));
                }
                Ok(response) => {
                    if let NextStep::Done(result) = self.on_response(&node, response).await {
                        return Ok(result);
                    }
                }
                Err(error) => drop(self.on_error(&node, error)),
            }
        }
        // A rejection that was not logged does not determine the outcome of another attempt.
        let is_settled = self.is_committed() || !self.attempts.is_in_doubt();
        match self.provisional.take() {
            Some(response) if is_settled => Ok(LeaderResponse::Command(response)),
            Some(_) | None => Err(std::mem::take(&mut self.attempts).into_error()),
        }
    }

    async fn attempt(&self, node: &Node) -> Result<Response, ExchangeError> {
        let (route, pool) = (&self.route, &self.shared.pool);
        let connection = route.connection(node, pool).await?;
        // The handshake reports what is committed, so this is as fresh as it can be. Later attempts use the
        // same version.
        let since = *self.since.get_or_init(|| self.shared.context.committed());
        let (request, floor) = (self.ticket.id(), self.shared.sequences.floor());
        let body = match &self.request {
            Proposal::Write(write) => {
                Request::Write(WriteRequest { request, floor, since, write: write.clone() })
            }
            Proposal::Command(command) => {
                Request::Command(CommandRequest { request, floor, since, command: command.clone() })
            }
            Proposal::Change { change, force, dry_run } => Request::Change {
                request: ChangeRequest { request, floor, since, change: change.clone(), force: *force },
                dry_run: *dry_run,
            },
        };
        // A membership change may take a long time. A refusal of a second attempt would not reveal the
        // outcome of the first, so it is not hedged.
        let until = if self.is_change() { WaitLimits::deadline(route.deadline) } else { route.until() };
        let ended = connection.exchange(body, until, WaitPolicy::WhileResponsive).await;
        route.wait_if_last(node, pool, ended).await
    }

    /// Handles the response to an attempt.
    async fn on_response(&mut self, node: &Node, response: Response) -> NextStep {
        match response {
            Response::Written(written) if !self.is_command() => {
                let leader = written.leader.as_deref().unwrap_or(node.endpoint.as_str());
                self.shared.pool.learn_leader(leader);
                NextStep::Done(LeaderResponse::Written(written))
            }
            // Boxed, because this path is rare and its future would enlarge every operation.
            Response::Failed(failure) => Box::pin(self.refused(node, failure)).await,
            // While an earlier attempt is in doubt, this refusal does not determine its outcome.
            Response::Refused(refusal) if self.is_change() && !self.attempts.is_in_doubt() => {
                NextStep::Done(LeaderResponse::Refused(refusal))
            }
            Response::Permitted if self.is_change() => NextStep::Done(LeaderResponse::Permitted),
            response => self.on_command_response(node, response),
        }
    }

    fn on_command_response(&mut self, node: &Node, response: Response) -> NextStep {
        let (response, next) = match response {
            Response::Executed(result) if self.is_command() => {
                self.shared.pool.learn_leader(result.leader.as_deref().unwrap_or(node.endpoint.as_str()));
                // Another node replays the reads from its own history.
                let next = result.reads_lost.then_some(NextStep::TryAgain);
                (CommandResponse::Executed(result), next)
            }
            Response::Rejected { .. } if self.is_committed() => return NextStep::TryAgain,
            Response::Rejected { reason, message } if self.is_command() => {
                let has_attempts = self.route.tried.len() + 1 < MAX_NOT_UPGRADED_ATTEMPTS;
                let next = if has_attempts { NextStep::TryAgain } else { NextStep::GiveUp };
                (
                    CommandResponse::Rejected { reason, message },
                    (reason == Rejection::NotUpgraded).then_some(next),
                )
            }
            _ => return self.unexpected(node),
        };
        let Some(next) = next else { return NextStep::Done(LeaderResponse::Command(Box::new(response))) };
        self.provisional = Some(Box::new(response));
        next
    }

    /// Whether the command is known to be committed, and only its reads are missing.
    fn is_committed(&self) -> bool {
        matches!(self.provisional.as_deref(), Some(CommandResponse::Executed(_)))
    }

    const fn is_command(&self) -> bool {
        matches!(self.request, Proposal::Command(_))
    }

    /// A response that does not match the request says nothing about its outcome.
    fn unexpected(&mut self, node: &Node) -> NextStep {
        self.attempts.in_doubt(Cause::UnexpectedAnswer(node.endpoint.clone()));
        NextStep::GiveUp
    }

    const fn is_change(&self) -> bool {
        matches!(self.request, Proposal::Change { .. })
    }

    async fn refused(&mut self, node: &Node, failure: Failure) -> NextStep {
        self.shared.pool.forget_leader(&node.endpoint);
        if let Some(leader) = &failure.leader {
            self.shared.pool.learn_leader(leader);
        }
        let is_first = self.attempts.is_untouched() && !self.is_committed() && !self.renewed;
        let starts_over = failure.code == ErrorCode::RequestExpired && is_first;
        if starts_over && self.renew(node).await {
            return NextStep::TryAgain;
        }
        let refusal = Refusal::new(node.endpoint.clone(), failure);
        if self.attempts.refused(refusal) { NextStep::TryAgain } else { NextStep::GiveUp }
    }

    /// Restarts under a new request id after the only attempt was rejected as expired. The client's committed
    /// version was so stale that its first attempt looked like a late retry.
    async fn renew(&mut self, node: &Node) -> bool {
        let status = node.exchange(Request::Status, self.route.deadline).await;
        if !matches!(status, Ok(Response::Status(_))) {
            return false;
        }
        self.ticket = self.shared.sequences.begin();
        self.since = OnceLock::new();
        self.renewed = true;
        true
    }

    /// Handles an attempt that got no response.
    fn on_error(&mut self, node: &Node, error: ExchangeError) -> NextStep {
        match error {
            ExchangeError::NotSent(error) => {
                self.shared.pool.forget_leader(&node.endpoint);
                self.route.on_connection_error(&error);
                self.attempts.not_sent(error);
                NextStep::TryAgain
            }
            ExchangeError::TooLarge(error) => {
                self.attempts.too_large(error);
                NextStep::GiveUp
            }
            ExchangeError::NotSentInTime => NextStep::GiveUp,
            ExchangeError::Lost(error) => {
                self.shared.pool.forget_leader(&node.endpoint);
                self.route.on_connection_error(&error);
                self.attempts.in_doubt(Cause::Connection(error));
                NextStep::TryAgain
            }
            ExchangeError::TimedOut | ExchangeError::Overdue(_) => {
                self.shared.pool.forget_leader(&node.endpoint);
                self.attempts.in_doubt(Cause::TimedOut);
                NextStep::GiveUp
            }
        }
    }
}
