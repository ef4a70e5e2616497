//! The client and its operations.

mod access;
pub(crate) mod builder;
pub(crate) mod export;
mod history;
pub(crate) mod keys;
pub(crate) mod leases;
pub(crate) mod range;
pub(crate) mod request;
pub(crate) mod session;
pub(crate) mod snapshot;
mod times;
pub(crate) mod transactions;
pub(crate) mod watch;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_protocol::client::{Consistency, Got, Members, NodeStatus, Scanned, Write, Written};
use quorumkv_protocol::membership::Change;
use quorumkv_protocol::{Request, Response, Version};

use crate::client::builder::ClientBuilder;
use crate::client::session::renewer::Renewer;
use crate::client::snapshot::Snapshot;
use crate::client::watch::Watches;
use crate::endpoint::Endpoint;
use crate::error::{ChangeError, NodeError, ReadError, WriteError};
use crate::read;
use crate::shared::Shared;
use crate::write::{LeaderResponse, Operation, Proposal};

/// A client of one cluster. Clones share its connections; when the last one is dropped, they are closed.
///
/// Every operation may be cancelled by dropping its future. A write that is cancelled may have been applied.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    endpoints: Arc<[Endpoint]>,
    renewer: Arc<Renewer>,
    watches: Arc<Watches>,
    timeout: Duration,
}

/// Options for reading a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GetOptions {
    /// The read consistency level.
    pub consistency: Consistency,
    /// Whether the response includes each sampled member's reply.
    pub evidence: bool,
}

/// Options for a prefix scan.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScanOptions {
    /// Only keys after this one.
    pub after: Option<Bytes>,
    /// The maximum number of items in a page.
    pub limit: u32,
    /// The read consistency level.
    pub consistency: Consistency,
}

impl Default for ScanOptions {
    fn default() -> Self {
        Self { after: None, limit: 1000, consistency: Consistency::Quorum }
    }
}

impl Client {
    /// Returns a builder for a client of the cluster with these endpoints (`host:port`). A subset of its
    /// nodes is enough.
    pub fn builder<E: AsRef<str>>(endpoints: impl IntoIterator<Item = E>) -> ClientBuilder {
        ClientBuilder::new(endpoints.into_iter().map(|endpoint| endpoint.as_ref().to_owned()).collect())
    }

    pub(crate) fn new(shared: Shared, endpoints: Vec<Endpoint>, timeout: Duration) -> Self {
        let (renewer, watches) = (Arc::default(), Arc::new(Watches::new(&shared.context)));
        Self { shared: Arc::new(shared), endpoints: endpoints.into(), renewer, watches, timeout }
    }

    /// The endpoints that this client was given.
    #[must_use]
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// The same client with a different operation timeout.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Waits until a node responds.
    ///
    /// # Errors
    /// No node responded before the deadline, or every node refused this client.
    pub async fn ready(&self) -> Result<(), ReadError> {
        match read::read(&self.shared, Request::Status, self.timeout).await? {
            (_, Response::Status(_)) => Ok(()),
            (endpoint, _) => Err(ReadError::UnexpectedAnswer(endpoint)),
        }
    }

    /// Sets a key.
    ///
    /// # Errors
    /// Not applied, or unknown: see [`WriteError`].
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Written, WriteError> {
        self.write(Write::Put { key: key.into(), value: value.into() }).await
    }

    /// Deletes a key. The outcome is [`NotFound`](crate::Outcome::NotFound) if it was absent.
    ///
    /// # Errors
    /// Not applied, or unknown: see [`WriteError`].
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Written, WriteError> {
        self.write(Write::Delete { key: key.into() }).await
    }

    /// Sets a key if it has the given version; [`Version::ZERO`] denotes an absent key. If the key has
    /// another version, the outcome is [`Mismatch`](crate::Outcome::Mismatch).
    ///
    /// # Errors
    /// Not applied, or unknown: see [`WriteError`].
    pub async fn compare_and_set(
        &self,
        key: impl Into<Bytes>,
        expected: Version,
        value: impl Into<Bytes>,
    ) -> Result<Written, WriteError> {
        self.write(Write::CompareAndSet { key: key.into(), expected, value: value.into() }).await
    }

    /// Executes any write.
    ///
    /// # Errors
    /// Not applied, or unknown: see [`WriteError`].
    pub async fn write(&self, write: Write) -> Result<Written, WriteError> {
        match Operation::new(&self.shared, Proposal::Write(write), self.timeout).run().await? {
            LeaderResponse::Written(written) => Ok(written),
            LeaderResponse::Command(_) | LeaderResponse::Refused(_) | LeaderResponse::Permitted => {
                unreachable!("a write does not get this response")
            }
        }
    }

    /// Changes the cluster membership, and returns the entry of the new configuration. With `force`, it
    /// proceeds even if fewer than a quorum of live voters may remain.
    ///
    /// # Errors
    /// Not applied, or unknown: see [`ChangeError`].
    pub async fn change(&self, change: Change, force: bool) -> Result<Written, ChangeError> {
        match self.request_change(change, force, false).await? {
            LeaderResponse::Written(written) => Ok(written),
            LeaderResponse::Refused(refusal) => Err(ChangeError::Refused(refusal)),
            LeaderResponse::Permitted => unreachable!("this is not a dry run"),
            LeaderResponse::Command(_) => unreachable!("this is not a command"),
        }
    }

    /// Checks whether [`change`](Self::change) would succeed now. Changes nothing.
    ///
    /// # Errors
    /// The change would be refused, or no leader could be reached: see [`ChangeError`].
    pub async fn may_change(&self, change: Change, force: bool) -> Result<(), ChangeError> {
        match self.request_change(change, force, true).await? {
            // `Written` would be the result of an earlier change under the same request id, and this id is
            // new.
            LeaderResponse::Written(_) | LeaderResponse::Permitted => Ok(()),
            LeaderResponse::Command(_) => unreachable!("this is not a command"),
            LeaderResponse::Refused(refusal) => Err(ChangeError::Refused(refusal)),
        }
    }

    async fn request_change(
        &self,
        change: Change,
        force: bool,
        dry_run: bool,
    ) -> Result<LeaderResponse, WriteError> {
        let request = Proposal::Change { change, force, dry_run };
        Operation::new(&self.shared, request, self.timeout).run().await
    }

    /// The members of the cluster and their replication progress, as seen by the leader.
    ///
    /// # Errors
    /// No leader could be reached: see [`ReadError`].
    pub async fn members(&self) -> Result<Members, ReadError> {
        match read::read(&self.shared, Request::Members, self.timeout).await? {
            (_, Response::Members(members)) => Ok(*members),
            (endpoint, _) => Err(ReadError::UnexpectedAnswer(endpoint)),
        }
    }

    /// Reads a key, linearizably.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Got, ReadError> {
        self.get_with(key, GetOptions::default()).await
    }

    /// Reads a key.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn get_with(&self, key: impl Into<Bytes>, options: GetOptions) -> Result<Got, ReadError> {
        let GetOptions { consistency, evidence } = options;
        let request = Request::Get { key: key.into(), consistency, evidence };
        match read::read(&self.shared, request, self.timeout).await? {
            (_, Response::Got(got)) => Ok(got),
            (endpoint, _) => Err(ReadError::UnexpectedAnswer(endpoint)),
        }
    }

    /// Reads one page of the keys that begin with `prefix`, in order, from one snapshot.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn scan(&self, prefix: impl Into<Bytes>, options: ScanOptions) -> Result<Scanned, ReadError> {
        let ScanOptions { after, limit, consistency } = options;
        let request = Request::Scan { prefix: prefix.into(), after, limit, consistency };
        match read::read(&self.shared, request, self.timeout).await? {
            // An empty page with `more` set has no key to continue from.
            (_, Response::Scanned(page)) if !page.more || !page.items.is_empty() => Ok(page),
            (endpoint, _) => Err(ReadError::UnexpectedAnswer(endpoint)),
        }
    }

    /// All pages of the keys that begin with `prefix`. Each page is a separate snapshot and has its own
    /// deadline.
    #[must_use]
    pub fn pages(&self, prefix: impl Into<Bytes>, options: ScanOptions) -> Pages {
        Pages { client: self.clone(), prefix: prefix.into(), options, finished: false }
    }

    /// All keys that begin with `prefix` as they are at one version, in pages of at most `limit` items.
    #[must_use]
    pub fn snapshot(&self, prefix: impl Into<Bytes>, limit: u32) -> Snapshot {
        Snapshot::new(self.clone(), prefix.into(), limit)
    }

    /// Sends a read to any node.
    pub(crate) async fn read(&self, request: Request) -> Result<(Endpoint, Response), ReadError> {
        read::read(&self.shared, request, self.timeout).await
    }

    /// Sends a request to one node.
    pub(crate) async fn request_node(
        &self,
        endpoint: &Endpoint,
        request: Request,
    ) -> Result<Response, NodeError> {
        read::request_node(&self.shared, endpoint, request, self.timeout).await
    }

    /// As [`request_node`](Self::request_node), for an address that a caller has given.
    async fn request_named(
        &self,
        address: &str,
        request: Request,
    ) -> Result<(Endpoint, Response), NodeError> {
        let endpoint: Endpoint = address.parse()?;
        let response = self.request_node(&endpoint, request).await?;
        Ok((endpoint, response))
    }

    /// Requests the status of one node. The node need not be one of the given endpoints.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub async fn status(&self, endpoint: &str) -> Result<NodeStatus, NodeError> {
        match self.request_named(endpoint, Request::Status).await? {
            (_, Response::Status(status)) => Ok(*status),
            (endpoint, _) => Err(NodeError::UnexpectedAnswer(endpoint)),
        }
    }

    /// Stops the daemon at `endpoint`. The daemon responds before it exits.
    ///
    /// # Errors
    /// See [`NodeError`]. After [`NodeError::Lost`], the daemon may be stopping.
    pub async fn stop(&self, endpoint: &str) -> Result<(), NodeError> {
        match self.request_named(endpoint, Request::Stop { at_once: false }).await? {
            (_, Response::Stopping) => Ok(()),
            (endpoint, _) => Err(NodeError::UnexpectedAnswer(endpoint)),
        }
    }

    /// Terminates the daemon at `endpoint` immediately, like SIGKILL. It transfers no leadership and finishes
    /// no request.
    ///
    /// # Errors
    /// See [`NodeError`]. A lost connection is the expected outcome, not an error.
    pub async fn kill(&self, endpoint: &str) -> Result<(), NodeError> {
        match self.request_named(endpoint, Request::Stop { at_once: true }).await {
            Err(NodeError::Lost(_)) => Ok(()),
            Ok((endpoint, _)) => Err(NodeError::UnexpectedAnswer(endpoint)),
            Err(error) => Err(error),
        }
    }

    /// Drains the daemon at `endpoint`: it stops serving clients and leading, but remains a voter. `undo`
    /// reverts that. Its status shows when it is no longer the leader.
    ///
    /// # Errors
    /// See [`NodeError`]. After [`NodeError::Lost`], the daemon may have received the request.
    pub async fn drain(&self, endpoint: &str, undo: bool) -> Result<(), NodeError> {
        match self.request_named(endpoint, Request::Drain { undo }).await? {
            (_, Response::Draining) => Ok(()),
            (endpoint, _) => Err(NodeError::UnexpectedAnswer(endpoint)),
        }
    }

    /// Closes all connections of this client and its clones, and waits until they are closed. Operations in
    /// progress fail as if their connections had been lost.
    pub async fn close(&self) {
        self.shared.context.closing.cancel();
        self.shared.context.tasks.close();
        self.shared.context.tasks.wait().await;
    }
}

/// The pages of a scan, in sequence.
#[derive(Debug)]
pub struct Pages {
    client: Client,
    prefix: Bytes,
    options: ScanOptions,
    finished: bool,
}

impl Pages {
    /// The next page, or `None` after the last. After an error, the next call requests the same page again.
    ///
    /// Cancel safe: if this future is dropped, the next call returns the same page.
    pub async fn next(&mut self) -> Option<Result<Scanned, ReadError>> {
        if self.finished {
            return None;
        }
        let page = self.client.scan(self.prefix.clone(), self.options.clone()).await;
        if let Ok(page) = &page {
            self.finished = !page.more;
            if let Some(last) = page.items.last() {
                self.options.after = Some(last.key.clone());
            }
        }
        Some(page)
    }
}
