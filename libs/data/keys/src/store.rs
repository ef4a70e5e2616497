//! The cluster as one user sees it.

use bytes::Bytes;
use quorumkv_protocol::range::{Order, Projection, RangeOptions, RangeResult, ReadPoint, Span};
use quorumkv_protocol::transaction::{Comparison, Operand, Step, Test, Transaction};
use quorumkv_protocol::{LeaseId, Rejection, Version};
use quorumkv_records::text::shortened;
use thiserror::Error;

/// Executes transactions in a user's name.
pub trait Store: Sync {
    /// A failure other than a rejection.
    type Failure;

    /// Executes gets. Returns the version that was read, and a result for each.
    fn query(
        &self,
        gets: Transaction,
        at: ReadPoint,
    ) -> impl Future<Output = StoreResult<(Version, Vec<RangeResult>), Self>> + Send;

    /// Executes a transaction that begins with a condition. Returns its version if that held.
    fn commit(
        &self,
        transaction: Transaction,
    ) -> impl Future<Output = StoreResult<Option<Version>, Self>> + Send;

    /// The TTL of a lease in milliseconds, unless it has ended.
    fn ttl(&self, lease: LeaseId) -> impl Future<Output = StoreResult<Option<u64>, Self>> + Send;

    /// Grants a lease.
    fn grant(&self, ttl_ms: u64) -> impl Future<Output = StoreResult<LeaseId, Self>> + Send;
}

/// The result of an operation on the store `S`.
pub type StoreResult<T, S> = Result<T, StoreError<<S as Store>::Failure>>;

/// Why an operation has no result.
#[derive(Debug)]
pub enum StoreError<F> {
    /// The cluster has rejected a request.
    Rejected(Rejection),
    /// The keys do not permit it.
    Conflict(Conflict),
    /// The store has failed. A write may have been applied.
    Failed(F),
}

/// Why a change was not made.
#[derive(Debug, Error)]
pub enum Conflict {
    /// It would overwrite this key.
    #[error("the key {} exists already", shortened(.0, 200))]
    Exists(Bytes),
    /// A lease is renewed only by a user who may write all its keys, so a key outside of its holder's rights ends it.
    #[error(
        "the key {} would join a lease, whose holder loses all its keys unless it may write that one too",
        shortened(.0, 200)
    )]
    Leased(Bytes),
    /// A key has changed since it was read.
    #[error("another client has made a change meanwhile")]
    Changed,
}

/// The first keys of a span, and the version that was read. Unlike a range, it leaves no snapshot on the node.
pub(crate) async fn page<S: Store>(
    store: &S,
    span: Span,
    limit: u32,
    projection: Projection,
    at: ReadPoint,
) -> StoreResult<(Version, RangeResult), S> {
    let (at, mut reads) = store.query(Transaction { steps: vec![get(span, limit, projection)] }, at).await?;
    Ok((at, reads.pop().unwrap_or_default()))
}

/// The part of a span that follows its page, if that has keys.
pub(crate) fn remainder(span: &Span, page: &RangeResult) -> Option<Span> {
    page.items.last().filter(|_| page.more).map(|last| span.after(&last.key, Order::Ascending))
}

/// Executes the steps if all tests hold.
pub(crate) async fn commit_if<S: Store>(
    store: &S,
    tests: Vec<Test>,
    mut steps: Vec<Step>,
) -> StoreResult<Version, S> {
    steps.insert(0, Step::If { tests, then: u32::try_from(steps.len()).unwrap_or(u32::MAX), otherwise: 0 });
    store.commit(Transaction { steps }).await?.ok_or(StoreError::Conflict(Conflict::Changed))
}

pub(crate) const fn get(span: Span, limit: u32, projection: Projection) -> Step {
    Step::Get { span, options: RangeOptions { limit, order: Order::Ascending, projection } }
}

pub(crate) fn has_version(key: &Bytes, version: Version) -> Test {
    Test { span: Span::Key(key.clone()), comparison: Comparison::Equal, operand: Operand::Version(version) }
}
