//! A read, from its first attempt to its response.

use std::time::Duration;

use quorumkv_protocol::{ErrorCode, Request, Response};

use crate::connection::{ExchangeError, WaitPolicy};
use crate::endpoint::Endpoint;
use crate::error::{Cause, ConnectionFailure, NodeError, ReadError, Refusal};
use crate::hedging::OverdueRequests;
use crate::pool::Node;
use crate::route::Route;
use crate::shared::Shared;

/// Tries nodes in turn until one responds, a refusal is final, or the deadline has passed. A slow request is
/// hedged to another node. Also returns the node that responded.
pub(crate) async fn read(
    shared: &Shared,
    request: Request,
    timeout: Duration,
) -> Result<(Endpoint, Response), ReadError> {
    let mut route = Route::new(timeout, shared.context.timeouts.hedge());
    let (mut overdue, mut last_refusal) = (OverdueRequests::default(), None);
    let mut bad_credentials = None;
    loop {
        let node = overdue.bypass(shared.pool.any(&route.tried), &shared.pool);
        let attempt = attempt(shared, &route, &node, &request);
        let (node, ended) = if overdue.is_empty() {
            let ended = attempt.await;
            (node, ended)
        } else {
            Box::pin(overdue.race(&node, attempt)).await
        };
        let failed = match ended {
            Ok(Response::Failed(failure)) => Ok(failure),
            Ok(response) => {
                overdue.avoid();
                return Ok((node.endpoint.clone(), response));
            }
            Err(ExchangeError::Overdue(late)) => {
                route.hedge(&node);
                overdue.push(node, late);
                continue;
            }
            Err(error) => Err(error),
        };
        route.tried.push(node.endpoint.clone());
        let cause = match failed {
            Ok(failure) => {
                let refusal = Refusal::new(node.endpoint.clone(), failure);
                if !refusal.code.is_worth_retrying() {
                    return Err(refused(refusal));
                }
                if is_unavailable(refusal.code) {
                    node.avoid();
                    if shared.pool.has_other(&route.tried) && route.has_time() {
                        continue;
                    }
                }
                last_refusal = Some(Box::new(refusal.clone()));
                Cause::Refused(refusal)
            }
            Err(ExchangeError::TooLarge(error)) => return Err(ReadError::TooLarge(error)),
            Err(ExchangeError::NotSent(error) | ExchangeError::Lost(error)) => {
                route.on_connection_error(&error);
                if error.failure.is_about_credentials() {
                    bad_credentials = Some(Box::new(error.clone()));
                }
                // That needs the user's attention more than a node that is down.
                Cause::Connection(bad_credentials.as_deref().cloned().unwrap_or(error))
            }
            Err(ExchangeError::NotSentInTime | ExchangeError::TimedOut | ExchangeError::Overdue(_)) => {
                Cause::TimedOut
            }
        };
        shared.pool.end_turn();
        if !route.wait_for_retry(&shared.pool).await {
            return Err(final_error(cause, last_refusal));
        }
    }
}

async fn attempt(
    shared: &Shared,
    route: &Route,
    node: &Node,
    request: &Request,
) -> Result<Response, ExchangeError> {
    let connection = route.connection(node, &shared.pool).await?;
    let ended = connection.exchange(request.clone(), route.until(), WaitPolicy::WhileResponsive).await;
    route.wait_if_last(node, &shared.pool, ended).await
}

/// Whether this code means that the node is unavailable for all requests.
const fn is_unavailable(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NotReady | ErrorCode::ShuttingDown | ErrorCode::NotMember)
}

fn refused(refusal: Refusal) -> ReadError {
    if refusal.code == ErrorCode::Conflict {
        ReadError::Conflict(refusal)
    } else if refusal.code == ErrorCode::ReadTimedOut {
        ReadError::TimedOut { cause: Cause::Refused(refusal) }
    } else {
        ReadError::Refused(refusal)
    }
}

/// The error of a read whose last attempt failed with `cause`.
fn final_error(cause: Cause, last_refusal: Option<Box<Refusal>>) -> ReadError {
    // The last attempt may have had no time left to connect, which says less than a node's answer.
    if let (Cause::Connection(error), Some(refusal)) = (&cause, last_refusal)
        && matches!(error.failure, ConnectionFailure::HelloTimedOut(_))
    {
        return ReadError::Refused(*refusal);
    }
    match cause {
        Cause::Connection(error) => ReadError::Unreachable(error),
        Cause::Refused(refusal) => ReadError::Refused(refusal),
        Cause::TooLarge(error) => ReadError::TooLarge(error),
        Cause::UnexpectedAnswer(endpoint) => ReadError::UnexpectedAnswer(endpoint),
        Cause::TimedOut => ReadError::TimedOut { cause },
    }
}

/// Sends a request to one specific node, without retries.
pub(crate) async fn request_node(
    shared: &Shared,
    endpoint: &Endpoint,
    request: Request,
    timeout: Duration,
) -> Result<Response, NodeError> {
    let deadline = Route::new(timeout, timeout).deadline;
    match shared.pool.node(endpoint).exchange(request, deadline).await {
        Ok(Response::Failed(failure)) => Err(NodeError::Refused(Refusal::new(endpoint.clone(), failure))),
        Ok(response) => Ok(response),
        Err(ExchangeError::NotSent(error)) => Err(NodeError::Unreachable(error)),
        Err(ExchangeError::Lost(error)) => Err(NodeError::Lost(error)),
        Err(ExchangeError::NotSentInTime | ExchangeError::TimedOut | ExchangeError::Overdue(_)) => {
            Err(NodeError::TimedOut(endpoint.clone()))
        }
        // The only keys in these requests are ones that this node has accepted or returned before.
        Err(ExchangeError::TooLarge(_)) => Err(NodeError::UnexpectedAnswer(endpoint.clone())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ConnectionError;

    #[test]
    fn a_refusal_takes_precedence_over_an_attempt_without_time_to_connect() {
        let endpoint: Endpoint = "n:1".parse().unwrap();
        let failure = ConnectionFailure::HelloTimedOut(Duration::from_micros(12));
        let cause = Cause::Connection(ConnectionError { endpoint: endpoint.clone(), failure });
        let refusal = Refusal { endpoint, code: ErrorCode::NotReady, message: String::new(), evidence: None };
        assert!(matches!(final_error(cause.clone(), Some(Box::new(refusal))), ReadError::Refused(_)));
        assert!(matches!(final_error(cause, None), ReadError::Unreachable(_)));
    }
}
