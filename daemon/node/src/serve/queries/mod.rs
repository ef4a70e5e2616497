//! Serves reads from this node's state: queries, ranges, history, the keys of leases,
//! and the gets of committed transactions (docs/design/transactions.md#reads).
//!
//! A read first waits until the state is fresh enough. It then reads one view: in its task if it names a few single
//! keys that are likely to be in memory, and otherwise on a blocking thread.

mod execute;
mod export;
mod interrupt;
mod replay;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kvd_machine::EvaluationError;
use kvd_state::ReadError;
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::export::ExportRequest;
use quorumkv_protocol::history::HistoryRequest;
use quorumkv_protocol::lease::LeaseKeysRequest;
use quorumkv_protocol::range::{Projection, RangeRequest, ReadPoint, Span};
use quorumkv_protocol::transaction::{Step, Transaction};
use quorumkv_protocol::{ErrorCode, Rejection, Response};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout_at;

pub(crate) use replay::Replay;

use crate::shared::replies::{SHUTTING_DOWN, failure_of};
use crate::shared::{DAMAGED_STATE, Lane, Node, ReplyTo, TOO_MANY_SNAPSHOTS, unreadable};

/// The maximum number of single keys that a read looks up without a blocking thread.
const MAX_INLINE_KEYS: usize = 8;

/// A client's read.
#[derive(Debug)]
pub(crate) enum Read {
    Query { transaction: Transaction, at: ReadPoint },
    Range(RangeRequest),
    LeaseKeys(LeaseKeysRequest),
    History(HistoryRequest),
    HistoryStatus,
    Export(ExportRequest),
    Access { keeps_snapshot: bool },
}

/// Why a read has no result.
#[derive(Debug)]
enum ReadFailure {
    Rejected(Rejection),
    Unreadable(ReadError),
    SnapshotGone,
    TooManySnapshots,
    Interrupted(Box<Failure>),
    Denied(Box<Failure>),
}

impl Read {
    /// Checks everything that does not depend on the state.
    pub(crate) fn validate(&self) -> Result<(), Rejection> {
        match self {
            Self::Query { transaction, .. } if !transaction.is_read_only() => {
                Err(Rejection::MalformedTransaction)
            }
            Self::Query { transaction, .. } => transaction.validate(),
            Self::Range(request) => request.span.validate(),
            Self::History(request) => Span::Key(request.key.clone()).validate(),
            Self::LeaseKeys(request) => {
                Span::range(request.after.clone().unwrap_or_default(), Bytes::new()).validate()
            }
            Self::Export(ExportRequest { prefix, cursor }) => {
                let after = cursor.as_ref().and_then(|cursor| cursor.key.clone());
                Span::range(prefix.clone(), after.unwrap_or_default()).validate()
            }
            Self::HistoryStatus | Self::Access { .. } => Ok(()),
        }
    }

    /// Whether the connection's task can [answer](Self::answer) it now.
    pub(crate) fn is_immediate(&self, node: &Node) -> bool {
        self.is_inline(node)
            && match self.point() {
                ReadPoint::Local | ReadPoint::Snapshot(_) => true,
                ReadPoint::Since(version) | ReadPoint::At(version) => node.freshness.has_applied(version),
                _ => false,
            }
    }

    /// Answers it in a task of its own. Each holds a slot of its connection, which bounds their number.
    pub(crate) fn start(self, node: &Arc<Node>, deadline: Instant, reply: ReplyTo) {
        let (tasks, node) = (&node.tasks, Arc::clone(node));
        tasks.spawn(async move {
            if let Err(failure) = self.await_freshness(&node, deadline).await {
                return reply.send(Response::Failed(failure));
            }
            if self.is_inline(&node) {
                return self.answer(&node, deadline, reply);
            }
            if let Some((key, projection)) = self.single_key() {
                return match node.cold_reader.prefetch(key.clone(), projection.into(), deadline).await {
                    Ok(_row) => self.answer(&node, deadline, reply),
                    Err(failure) => reply.send(Response::Failed(failure)),
                };
            }
            if self.is_short() {
                let reader = Arc::clone(&node);
                let answer = node
                    .cold_reader
                    .prefetch_with(Lane::Clients, move |_, _| self.answer(&reader, deadline, reply));
                return drop(answer.await);
            }
            match blocking_slot(&node, deadline).await {
                Ok(slot) => node.tasks.clone().spawn_blocking(move || {
                    self.answer(&node, deadline, reply);
                    drop(slot);
                }),
                Err(failure) => reply.send(Response::Failed(failure)),
            }
        });
    }

    /// Reads the state, which is fresh enough, and responds.
    pub(crate) fn answer(&self, node: &Node, deadline: Instant, reply: ReplyTo) {
        let mut database = node.state().database();
        match self.execute(node, deadline, &reply, &mut database) {
            // Damage may have been found in the state after the read was accepted.
            _ if node.availability.is_damaged(database) => reply.fail(ErrorCode::NotReady, DAMAGED_STATE),
            Ok(response) => reply.send(response),
            Err(ReadFailure::Rejected(reason)) => reply.send(Response::from(reason)),
            Err(ReadFailure::Unreadable(error)) => reply.send(unreadable(node, &error, database)),
            Err(ReadFailure::SnapshotGone) => reply.send(Response::SnapshotGone),
            Err(ReadFailure::TooManySnapshots) => reply.fail(ErrorCode::Overloaded, TOO_MANY_SNAPSHOTS),
            Err(ReadFailure::Interrupted(failure) | ReadFailure::Denied(failure)) => {
                reply.send(Response::Failed(*failure));
            }
        }
    }

    async fn await_freshness(&self, node: &Node, deadline: Instant) -> Result<(), Failure> {
        match self.point() {
            _ if node.availability.is_quarantined() => Err(failure_of(ErrorCode::NotReady, node.remarks())),
            ReadPoint::Local | ReadPoint::Snapshot(_) => Ok(()),
            ReadPoint::Since(version) => node.freshness.await_applied(version, deadline).await,
            ReadPoint::At(version) if node.freshness.has_applied(version) => Ok(()),
            // Only a barrier tells a version in the future from one that this node has yet to apply.
            _ => node.freshness.barrier(deadline).await,
        }
    }

    const fn point(&self) -> ReadPoint {
        match self {
            Self::Query { at, .. } | Self::Range(RangeRequest { at, .. }) => *at,
            Self::Export(ExportRequest { cursor: Some(cursor), .. }) => ReadPoint::Snapshot(cursor.snapshot),
            Self::LeaseKeys(_)
            | Self::History(_)
            | Self::HistoryStatus
            | Self::Export(_)
            | Self::Access { .. } => ReadPoint::Quorum,
        }
    }

    /// The key of a query that reads only that, at the newest version. It needs no view.
    fn single_key(&self) -> Option<(&Bytes, Projection)> {
        if let Self::Query { transaction, at: ReadPoint::Quorum | ReadPoint::Local | ReadPoint::Since(_) } =
            self
            && let [Step::Get { span: Span::Key(key), options }] = transaction.steps.as_slice()
            && options.projection != Projection::Count
        {
            return Some((key, options.projection));
        }
        None
    }

    /// Whether the read needs no blocking thread.
    fn is_inline(&self, node: &Node) -> bool {
        match self.single_key() {
            Some((key, projection)) => node.state().is_resident(key, projection.into()),
            None => self.is_short() && node.state().fits_cache(),
        }
    }

    /// Whether the read touches only a few keys.
    fn is_short(&self) -> bool {
        match self {
            Self::Query { transaction, .. } => {
                let tested = transaction.tests().map(|test| &test.span);
                are_few_keys(tested.chain(transaction.steps.iter().filter_map(span_of_get)))
            }
            Self::Range(request) => matches!(request.span, Span::Key(_)),
            Self::LeaseKeys(_) | Self::History(_) | Self::Export(_) | Self::Access { .. } => false,
            Self::HistoryStatus => true,
        }
    }
}

const fn span_of_get(step: &Step) -> Option<&Span> {
    if let Step::Get { span, .. } = step { Some(span) } else { None }
}

fn are_few_keys<'a>(spans: impl Iterator<Item = &'a Span>) -> bool {
    spans.enumerate().all(|(index, span)| index < MAX_INLINE_KEYS && matches!(span, Span::Key(_)))
}

/// Waits for one of the node's slots for reads on blocking threads.
pub(crate) async fn blocking_slot(node: &Node, deadline: Instant) -> Result<OwnedSemaphorePermit, Failure> {
    let slot = timeout_at(deadline.into(), Arc::clone(&node.limits.blocking_reads).acquire_owned());
    match node.stopping.run_until_cancelled(slot).await {
        Some(Ok(slot)) => Ok(slot.expect("the semaphore is never closed")),
        Some(Err(_)) => Err(failure_of(
            ErrorCode::Overloaded,
            "too many concurrent range reads on this node: try another node",
        )),
        None => Err(failure_of(ErrorCode::ShuttingDown, SHUTTING_DOWN)),
    }
}

impl From<Rejection> for ReadFailure {
    fn from(reason: Rejection) -> Self {
        Self::Rejected(reason)
    }
}

impl From<ReadError> for ReadFailure {
    fn from(error: ReadError) -> Self {
        Self::Unreadable(error)
    }
}

impl<E: Into<Self>> From<EvaluationError<E>> for ReadFailure {
    fn from(error: EvaluationError<E>) -> Self {
        match error {
            EvaluationError::Rejected(reason) => Self::Rejected(reason),
            EvaluationError::Unreadable(error) => error.into(),
        }
    }
}
