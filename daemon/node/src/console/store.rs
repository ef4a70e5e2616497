//! The client of a request as the store of `quorumkv_keys`.

use axum::http::StatusCode;
use quorumkv_keys::store::{Store, StoreError, StoreResult};
use quorumkv_protocol::command::{Command, CommandRequest, CommandResult};
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::range::{RangeResult, ReadPoint};
use quorumkv_protocol::transaction::Transaction;
use quorumkv_protocol::{Certainty, LeaseId, Request, Response, Version};

use super::client::{ConsoleClient, unexpected};
use super::page::{Outcome, Page, sentence};

impl Store for ConsoleClient {
    type Failure = Page;

    async fn query(
        &self,
        transaction: Transaction,
        at: ReadPoint,
    ) -> StoreResult<(Version, Vec<RangeResult>), Self> {
        match self.call(Request::Query { transaction, at }).await {
            Ok(Response::Queried(result)) => Ok((result.at, result.reads)),
            Ok(Response::Rejected { reason, .. }) => Err(StoreError::Rejected(reason)),
            Ok(_) => Err(StoreError::Failed(unexpected())),
            Err(failure) => Err(StoreError::Failed(failure.into())),
        }
    }

    async fn commit(&self, transaction: Transaction) -> StoreResult<Option<Version>, Self> {
        let result = self.execute(Command::Transaction(transaction)).await?;
        Ok(result.path.held(0).then_some(result.version))
    }

    async fn ttl(&self, lease: LeaseId) -> StoreResult<Option<u64>, Self> {
        let asked = self.ask(Request::Lease(LeaseQuery::List { from: lease, limit: 1 })).await;
        let Response::Lease(answer) = asked.map_err(StoreError::Failed)? else {
            return Err(StoreError::Failed(unexpected()));
        };
        Ok(answer.leases.first().filter(|status| status.id == lease).map(|status| status.ttl_ms))
    }

    async fn grant(&self, ttl_ms: u64) -> StoreResult<LeaseId, Self> {
        // etcd's clients take only positive ids.
        let lease = LeaseId::new(rand::random_range(1..1 << 63));
        self.execute(Command::Grant { lease, ttl_ms }).await.map(|_| lease)
    }
}

impl ConsoleClient {
    async fn execute(&self, command: Command) -> StoreResult<CommandResult, Self> {
        self.require_writable().map_err(StoreError::Failed)?;
        let sequences = &self.console.sequences;
        let (ticket, since) = (sequences.begin(), self.node().freshness.committed());
        let request = CommandRequest { request: ticket.id(), floor: sequences.floor(), since, command };
        match self.call(Request::Command(request)).await {
            Ok(Response::Executed(result)) => Ok(result),
            Ok(Response::Rejected { reason, .. }) => Err(StoreError::Rejected(reason)),
            Err(failure) if failure.code.certainty() != Certainty::Unknown => {
                Err(StoreError::Failed(failure.into()))
            }
            Ok(_) | Err(_) => Err(StoreError::Failed(Page::problem(
                StatusCode::SERVICE_UNAVAILABLE,
                "No quorum has confirmed the change in time, and it may still be applied. Repeating it is safe.",
            ))),
        }
    }
}

impl From<StoreError<Self>> for Page {
    fn from(error: StoreError<Self>) -> Self {
        match error {
            StoreError::Rejected(reason) => reason.into(),
            StoreError::Conflict(conflict) => {
                Self::problem(StatusCode::CONFLICT, &sentence(&conflict.to_string()))
            }
            StoreError::Failed(page) => page,
        }
    }
}

/// Whether a conditional change was made. A form shows a conflict itself.
pub(super) fn is_applied(result: StoreResult<Version, ConsoleClient>) -> Outcome<bool> {
    match result {
        Ok(_) => Ok(true),
        Err(StoreError::Conflict(_)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
