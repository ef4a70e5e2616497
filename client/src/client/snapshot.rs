//! Reads a consistent snapshot of many keys, page by page.

use bytes::Bytes;
use quorumkv_protocol::client::{Scanned, SnapshotPage};
use quorumkv_protocol::{Request, Response};
use thiserror::Error;

use crate::client::Client;
use crate::endpoint::Endpoint;
use crate::error::{Cause, NodeError, ReadError};

/// The keys with a prefix, all at the version of the first page, which includes everything that was committed
/// before it was requested.
///
/// One node keeps the snapshot between the pages, for a minute at most. If that node is lost, so is the
/// snapshot, and the caller must start a new one.
#[derive(Debug)]
pub struct Snapshot {
    client: Client,
    prefix: Bytes,
    limit: u32,
    after: Option<Bytes>,
    /// The node that holds the snapshot, and the snapshot's id there.
    location: Option<(Endpoint, u64)>,
    finished: bool,
}

impl Snapshot {
    pub(crate) const fn new(client: Client, prefix: Bytes, limit: u32) -> Self {
        Self { client, prefix, limit, after: None, location: None, finished: false }
    }

    /// The next page, or `None` after the last. Each page has its own deadline.
    ///
    /// After a [`SnapshotError::Read`], the next call requests the same page again.
    ///
    /// Cancel safe: if this future is dropped, the next call returns the same page.
    ///
    /// # Errors
    /// See [`SnapshotError`].
    pub async fn next(&mut self) -> Option<Result<Scanned, SnapshotError>> {
        if self.finished {
            return None;
        }
        let page = self.page().await;
        if let Ok(page) = &page {
            self.finished = !page.more;
            if let Some(last) = page.items.last() {
                self.after = Some(last.key.clone());
            }
        }
        Some(page)
    }

    async fn page(&mut self) -> Result<Scanned, SnapshotError> {
        let snapshot = self.location.as_ref().map(|(_, snapshot)| *snapshot);
        let (prefix, after) = (self.prefix.clone(), self.after.clone());
        let request = Request::ScanSnapshot { snapshot, prefix, after, limit: self.limit };
        let (endpoint, response) = match &self.location {
            None => self.client.read(request).await?,
            Some((endpoint, _)) => {
                (endpoint.clone(), self.client.request_node(endpoint, request).await.map_err(of_node)?)
            }
        };
        match response {
            // An empty page with `more` set has no key to continue from.
            Response::SnapshotScanned(SnapshotPage { snapshot, page })
                if !page.more || !page.items.is_empty() =>
            {
                self.location = Some((endpoint, snapshot));
                Ok(page)
            }
            Response::SnapshotGone => Err(SnapshotError::Gone(endpoint)),
            _ => Err(ReadError::UnexpectedAnswer(endpoint).into()),
        }
    }
}

/// Why a page of a snapshot could not be read.
#[derive(Clone, Debug, Error)]
pub enum SnapshotError {
    /// The node no longer holds the snapshot: it has restarted, or no page was requested for a minute. Start
    /// a new snapshot.
    #[error("{0} no longer keeps the snapshot")]
    Gone(Endpoint),
    /// The page could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// The error of a read that only one node can serve.
pub(crate) fn of_node(error: NodeError) -> ReadError {
    match error {
        NodeError::Unreachable(error) | NodeError::Lost(error) => ReadError::Unreachable(error),
        NodeError::TimedOut(_) => ReadError::TimedOut { cause: Cause::TimedOut },
        NodeError::Refused(refusal) => ReadError::Refused(refusal),
        NodeError::UnexpectedAnswer(endpoint) => ReadError::UnexpectedAnswer(endpoint),
        NodeError::Endpoint(_) => unreachable!("the endpoint has answered before"),
    }
}
