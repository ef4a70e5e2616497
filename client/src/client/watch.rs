//! Watches: the changes of keys, in order, across failures of nodes (docs/design/watches.md).

mod connection;
mod driver;
mod table;

use std::future::poll_fn;
use std::sync::Arc;

use quorumkv_protocol::frame::{self, CLIENT_FRAME_LIMIT};
use quorumkv_protocol::range::Span;
use quorumkv_protocol::watch::{Event, WatchFilter, WatchId, WatchRequest};
use quorumkv_protocol::{Limit, Rejection, Version};
use tokio::time::timeout;

use crate::client::Client;
use crate::client::request::RequestError;
use crate::endpoint::Endpoint;
use crate::error::{Limited, ReadError, TooLarge};
use crate::txn::IntoSpan;
pub(crate) use driver::Watches;
use table::{Handle, Table};

/// The changes of some keys: each once, in the order of their versions, and those of one version together.
///
/// All watches of a client share one connection. If its node fails, falls silent or is cut off, they resume at
/// another one without a gap. A watch that is not read buffers a few megabytes, pauses, and resumes when it is
/// read again. Dropping a watch cancels it.
///
/// ```no_run
/// use quorumkv_client::{Client, RequestError, Span};
///
/// # async fn example(client: Client) -> Result<(), RequestError> {
/// let current = client.range(Span::prefix("config/")).fetch().await?;
/// let mut watch = client.watch(Span::prefix("config/")).after(current.at).start().await?;
/// loop {
///     for event in watch.next().await?.events() {
///         println!("{:?} {:?}", event.kind, event.item.key);
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Watch {
    client: Client,
    handle: Handle,
    after: Version,
}

/// The events of one or more whole versions. Clones share them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changes {
    events: Arc<[Event]>,
    upto: Version,
}

/// The options of a watch that has not started yet.
#[derive(Clone, Debug)]
#[must_use = "a watch does nothing until it is started"]
pub struct WatchBuilder {
    client: Client,
    filter: WatchFilter,
    after: Option<Version>,
    reports_progress: bool,
}

impl Client {
    /// Watches a key, or the keys of a span.
    pub fn watch(&self, keys: impl IntoSpan) -> WatchBuilder {
        self.watch_all([keys])
    }

    /// Watches several keys or spans, with one order across them. A key in several spans has each event once.
    pub fn watch_all(&self, spans: impl IntoIterator<Item: IntoSpan>) -> WatchBuilder {
        let spans = spans.into_iter().map(IntoSpan::into_span).collect();
        let filter = WatchFilter { spans, previous: false };
        WatchBuilder { client: self.clone(), filter, after: None, reports_progress: false }
    }
}

impl WatchBuilder {
    /// Begins with the events after this version, which may be in the future. By default, a watch begins after a
    /// version that includes every write that was acknowledged before its start.
    ///
    /// Without history, the nodes keep only the last few megabytes of events.
    pub const fn after(mut self, version: Version) -> Self {
        self.after = Some(version);
        self
    }

    /// Includes the previous value in each event. This needs history.
    pub const fn with_previous(mut self) -> Self {
        self.filter.previous = true;
        self
    }

    /// Makes [`Watch::next`] also return without events, about twice a second while [`Watch::upto`] advances.
    pub const fn with_progress(mut self) -> Self {
        self.reports_progress = true;
        self
    }

    /// Starts the watch, and waits until a node has confirmed it.
    ///
    /// # Errors
    /// See [`RequestError`]. The watch is rejected if it exceeds a limit, if no node has the events after its
    /// version, or if it needs history and that is off.
    pub async fn start(self) -> Result<Watch, RequestError> {
        self.validate()?;
        let Self { client, filter, after, reports_progress } = self;
        let handle = client.watches.add(&client, filter, after, reports_progress);
        let mut watch = Watch { client, handle, after: Version::ZERO };
        let started = poll_fn(|context| watch.with_table(|table| table.poll_start(handle, context)));
        watch.after = timeout(watch.client.timeout, started)
            .await
            .unwrap_or_else(|_| Err(watch.with_table(|table| table.last_failure())))?;
        Ok(watch)
    }

    /// A request that a node cannot even read would break the connection for all watches.
    fn validate(&self) -> Result<(), RequestError> {
        let spans = &self.filter.spans;
        if spans.is_empty() {
            return Err(Rejection::LimitExceeded(Limit::WatchSpans).into());
        }
        Limit::WatchSpans.check(spans.len())?;
        spans.iter().try_for_each(Span::validate)?;
        let (watch, after) = (WatchId(u64::MAX), Some(Version::new(u64::MAX)));
        let size = frame::encoded_length(&WatchRequest::Create { watch, filter: self.filter.clone(), after });
        if size > CLIENT_FRAME_LIMIT as usize {
            let endpoint = self.client.endpoints()[0].clone();
            let error = TooLarge { endpoint, what: Limited::Frame, size, limit: CLIENT_FRAME_LIMIT };
            return Err(ReadError::TooLarge(error).into());
        }
        Ok(())
    }
}

impl Watch {
    /// Waits for the next changes, for as long as it takes to reach a node. Cancel safe.
    ///
    /// # Errors
    /// The watch has ended, and all its earlier events were returned. The reason is [`Rejection::Compacted`] if
    /// no node has its next events any more: read the keys again, and watch from the version of that read. A watch
    /// also ends if it needs history and that was turned off, or if the client was closed.
    pub async fn next(&mut self) -> Result<Changes, RequestError> {
        poll_fn(|context| self.with_table(|table| table.poll_next(self.handle, context))).await
    }

    /// The version after which the events begin.
    #[must_use]
    pub const fn after(&self) -> Version {
        self.after
    }

    /// The version up to which [`next`](Self::next) has returned all events. It also advances while the keys do
    /// not change. A new watch [`after`](WatchBuilder::after) this version continues where this one is.
    #[must_use]
    pub fn upto(&self) -> Version {
        self.with_table(|table| table.upto(self.handle))
    }

    /// Makes [`next`](Self::next) return as soon as the node has reported its progress, even without events.
    pub fn request_progress(&self) {
        self.with_table(|table| table.request_progress(self.handle));
    }

    /// The node that serves the client's watches, if one does at the moment.
    #[must_use]
    pub fn endpoint(&self) -> Option<Endpoint> {
        self.with_table(|table| table.endpoint())
    }

    fn with_table<T>(&self, action: impl FnOnce(&mut Table) -> T) -> T {
        self.client.watches.change(action)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.with_table(|table| table.remove(self.handle));
    }
}

impl Changes {
    /// The events, by version, and within a version in the order of the transaction's steps. There are none only
    /// in a report of progress.
    #[must_use]
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// Each version with its events.
    pub fn versions(&self) -> impl Iterator<Item = (Version, &[Event])> {
        self.events
            .chunk_by(|one, next| one.item.version == next.item.version)
            .map(|events| (events[0].item.version, events))
    }

    /// The version up to which the watch has now returned all events.
    #[must_use]
    pub const fn upto(&self) -> Version {
        self.upto
    }
}
