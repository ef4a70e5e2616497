//! Lists and counts keys without reading their values.

use bytes::Bytes;
use quorumkv_protocol::client::{Consistency, CountCursor, CountStep, KeyPage};
use quorumkv_protocol::{Request, Response, Version};

use crate::client::snapshot::{SnapshotError, of_node};
use crate::client::{Client, ScanOptions};
use crate::endpoint::Endpoint;
use crate::error::ReadError;

/// The maximum number of restarts of a count or a range after it has lost its snapshot.
pub(super) const MAX_RESTARTS: u32 = 3;

/// The limit of each step of a count: none, so that the node applies its own.
const NO_LIMIT: u32 = u32::MAX;

/// The number of keys with a prefix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Count {
    /// The number of keys.
    pub keys: u64,
    /// The version at which there were exactly that many.
    pub at: Version,
}

impl Client {
    /// As [`scan`](Self::scan), without values. The node neither reads nor sends them.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn scan_keys(
        &self,
        prefix: impl Into<Bytes>,
        options: ScanOptions,
    ) -> Result<KeyPage, ReadError> {
        let (prefix, ScanOptions { after, limit, consistency }) = (prefix.into(), options);
        let (endpoint, response) = self.read(Request::ScanKeys { prefix, after, limit, consistency }).await?;
        let Response::Keys(page) = response else { return Err(ReadError::UnexpectedAnswer(endpoint)) };
        // An empty page with `more` set has no key to continue from.
        if page.more && page.items.is_empty() { Err(ReadError::UnexpectedAnswer(endpoint)) } else { Ok(page) }
    }

    /// Counts the keys that begin with `prefix`, in one snapshot. The node reads no values.
    ///
    /// One node counts in short steps, each with its own deadline, so the number of keys is not limited by
    /// the timeout. If that node is lost, the count restarts at another one.
    ///
    /// # Errors
    /// A step failed, or the snapshot was lost four times: see [`SnapshotError`].
    pub async fn count(
        &self,
        prefix: impl Into<Bytes>,
        consistency: Consistency,
    ) -> Result<Count, SnapshotError> {
        let counter = Counter { client: self, prefix: prefix.into(), consistency };
        let mut restarts = 0;
        loop {
            let (endpoint, response) = self.read(counter.request(None)).await?;
            let first = step(&endpoint, response)?;
            match counter.finish(&endpoint, first).await {
                Err(error) if restarts < MAX_RESTARTS && is_snapshot_lost(&error) => restarts += 1,
                result => return result,
            }
        }
    }
}

/// Whether a new snapshot, possibly at another node, can succeed after this error.
pub(super) const fn is_snapshot_lost(error: &SnapshotError) -> bool {
    match error {
        SnapshotError::Gone(_)
        | SnapshotError::Read(ReadError::Unreachable(_) | ReadError::TimedOut { .. }) => true,
        SnapshotError::Read(ReadError::Refused(refusal)) => refusal.code.is_worth_retrying(),
        SnapshotError::Read(
            ReadError::Conflict(_) | ReadError::TooLarge(_) | ReadError::UnexpectedAnswer(_),
        ) => false,
    }
}

/// The parameters of one count.
struct Counter<'a> {
    client: &'a Client,
    prefix: Bytes,
    consistency: Consistency,
}

impl Counter<'_> {
    /// Takes the remaining steps at the node that keeps the snapshot.
    async fn finish(&self, endpoint: &Endpoint, first: CountStep) -> Result<Count, SnapshotError> {
        let (mut count, mut next) = (Count { keys: first.keys, at: first.at }, first.next);
        while next.is_some() {
            let response = self.client.request_node(endpoint, self.request(next)).await.map_err(of_node)?;
            let step = step(endpoint, response)?;
            count.keys = count.keys.saturating_add(step.keys);
            next = step.next;
        }
        Ok(count)
    }

    fn request(&self, cursor: Option<CountCursor>) -> Request {
        Request::Count { prefix: self.prefix.clone(), cursor, limit: NO_LIMIT, consistency: self.consistency }
    }
}

fn step(endpoint: &Endpoint, response: Response) -> Result<CountStep, SnapshotError> {
    match response {
        // A step without progress would be repeated forever.
        Response::Counted(step) if step.keys > 0 || step.next.is_none() => Ok(step),
        Response::SnapshotGone => Err(SnapshotError::Gone(endpoint.clone())),
        _ => Err(ReadError::UnexpectedAnswer(endpoint.clone()).into()),
    }
}
