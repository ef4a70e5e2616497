//! Lists and counts keys without reading their values.
//!
//! A node that speaks a protocol version before [`LISTS_KEYS`] is sent a scan instead, and the values are
//! discarded. The choice is made for each connection, so a cluster may be in the middle of an upgrade.

use bytes::Bytes;
use quorumkv_protocol::Version;
use quorumkv_protocol::client::{Consistency, Request, Response, Scanned, SnapshotPage};
use quorumkv_protocol::extension::{
    AnyRequest, AnyResponse, CountCursor, CountStep, ExtensionRequest, ExtensionResponse, KeyItem, KeyPage,
};
use quorumkv_protocol::hello::{KEEPS_SNAPSHOTS, LISTS_KEYS};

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
    /// The version at which there were exactly that many. `None` if an older node had to be scanned in pages
    /// that show different versions. Keys that were added or deleted meanwhile may or may not be counted.
    pub at: Option<Version>,
}

impl Client {
    /// As [`scan`](Self::scan), without values. The node neither reads nor sends them, unless it is older
    /// than 0.2.0.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn scan_keys(
        &self,
        prefix: impl Into<Bytes>,
        options: ScanOptions,
    ) -> Result<KeyPage, ReadError> {
        let (prefix, ScanOptions { after, limit, consistency }) = (prefix.into(), options);
        let request = |protocol: u16| -> AnyRequest {
            let (prefix, after) = (prefix.clone(), after.clone());
            if protocol >= LISTS_KEYS {
                ExtensionRequest::ScanKeys { prefix, after, limit, consistency }.into()
            } else {
                Request::Scan { prefix, after, limit, consistency }.into()
            }
        };
        let (endpoint, response) = self.read_by_version(request).await?;
        let page = match response {
            AnyResponse::Extension(ExtensionResponse::Keys(page)) => page,
            AnyResponse::Base(Response::Scanned(page)) => without_values(page),
            _ => return Err(ReadError::UnexpectedAnswer(endpoint)),
        };
        // An empty page with `more` set has no key to continue from.
        if page.more && page.items.is_empty() { Err(ReadError::UnexpectedAnswer(endpoint)) } else { Ok(page) }
    }

    /// Counts the keys that begin with `prefix`, in one snapshot. The node reads no values, unless it is older
    /// than 0.2.0.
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
            let first = counter.first_step().await?;
            match counter.finish(first).await {
                Err(error) if restarts < MAX_RESTARTS && is_snapshot_lost(&error) => restarts += 1,
                result => return result,
            }
        }
    }
}

fn without_values(Scanned { items, more, at }: Scanned) -> KeyPage {
    let items =
        items.into_iter().map(|item| KeyItem { key: item.key, version: item.value.version }).collect();
    KeyPage { items, more, at }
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

/// The result of one request of a count.
struct Step {
    keys: u64,
    at: Version,
    /// The request for the remaining keys, and the node that must serve it.
    next: Option<(Endpoint, AnyRequest)>,
}

impl Counter<'_> {
    async fn first_step(&self) -> Result<Step, SnapshotError> {
        let request = |protocol: u16| match self.consistency {
            _ if protocol >= LISTS_KEYS => self.count_from(None),
            Consistency::Quorum if protocol >= KEEPS_SNAPSHOTS => self.scan_snapshot(None, None),
            Consistency::Quorum | Consistency::Local => self.scan(None),
        };
        let (endpoint, response) = self.client.read_by_version(request).await?;
        self.step(endpoint, response)
    }

    async fn finish(&self, first: Step) -> Result<Count, SnapshotError> {
        let (mut count, mut next) = (Count { keys: first.keys, at: Some(first.at) }, first.next);
        while let Some((endpoint, request)) = next {
            let response = self.client.request_node_any(&endpoint, request).await.map_err(of_node)?;
            let step = self.step(endpoint, response)?;
            count.keys = count.keys.saturating_add(step.keys);
            count.at = count.at.filter(|at| *at == step.at);
            next = step.next;
        }
        Ok(count)
    }

    fn step(&self, endpoint: Endpoint, response: AnyResponse) -> Result<Step, SnapshotError> {
        let last_key = |page: &Scanned| page.items.last().map(|item| item.key.clone());
        let (keys, at, next) = match response {
            AnyResponse::Extension(ExtensionResponse::Counted(CountStep { keys, next, at })) => {
                (keys, at, next.map(|cursor| self.count_from(Some(cursor))))
            }
            AnyResponse::Base(Response::SnapshotScanned(SnapshotPage { snapshot, page })) => {
                let next = page.more.then(|| self.scan_snapshot(Some(snapshot), last_key(&page)));
                (page.items.len() as u64, page.at, next)
            }
            AnyResponse::Base(Response::Scanned(page)) => {
                (page.items.len() as u64, page.at, page.more.then(|| self.scan(last_key(&page))))
            }
            AnyResponse::Base(Response::SnapshotGone) => return Err(SnapshotError::Gone(endpoint)),
            _ => return Err(ReadError::UnexpectedAnswer(endpoint).into()),
        };
        // A step without progress would be repeated forever.
        if keys == 0 && next.is_some() {
            return Err(ReadError::UnexpectedAnswer(endpoint).into());
        }
        Ok(Step { keys, at, next: next.map(|request| (endpoint, request)) })
    }

    fn count_from(&self, cursor: Option<CountCursor>) -> AnyRequest {
        let (prefix, consistency) = (self.prefix.clone(), self.consistency);
        ExtensionRequest::Count { prefix, cursor, limit: NO_LIMIT, consistency }.into()
    }

    fn scan_snapshot(&self, snapshot: Option<u64>, after: Option<Bytes>) -> AnyRequest {
        Request::ScanSnapshot { snapshot, prefix: self.prefix.clone(), after, limit: NO_LIMIT }.into()
    }

    fn scan(&self, after: Option<Bytes>) -> AnyRequest {
        let (prefix, consistency) = (self.prefix.clone(), self.consistency);
        Request::Scan { prefix, after, limit: NO_LIMIT, consistency }.into()
    }
}
