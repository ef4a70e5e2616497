//! Reads a span of keys at one version, in pages.

use quorumkv_protocol::range::{
    KeyValue, Order, Projection, RangeOptions, RangePage, RangeRequest, ReadPoint, Span,
};
use quorumkv_protocol::{Rejection, Request, Response, Version};

use crate::client::Client;
use crate::client::keys::{Count, MAX_RESTARTS, is_snapshot_lost};
use crate::client::request::RequestError;
use crate::endpoint::Endpoint;
use crate::txn::IntoSpan;

impl Client {
    /// Returns a builder for a read of a span. By default, it reads all keys with their values, in ascending
    /// order and linearizably.
    ///
    /// ```no_run
    /// # use quorumkv_client::{Client, RequestError, Span};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let newest = client.range(Span::prefix("log/")).reverse().limit(10).fetch().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn range(&self, keys: impl IntoSpan) -> RangeQuery {
        let (client, span) = (self.clone(), keys.into_span());
        RangeQuery { client, span, options: RangeOptions::default(), limit: None, at: ReadPoint::Quorum }
    }
}

/// A read of a span. All its pages show the same version.
#[derive(Clone, Debug)]
#[must_use = "a range is not read until `fetch`, `pages` or `count`"]
pub struct RangeQuery {
    client: Client,
    span: Span,
    /// The options of each page.
    options: RangeOptions,
    /// The maximum number of keys in all pages.
    limit: Option<u64>,
    at: ReadPoint,
}

/// The keys of a range, or one page of them.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RangeResponse {
    /// The version that was read. A watch that starts after it misses nothing.
    pub at: Version,
    /// The keys, in the requested order.
    pub items: Vec<KeyValue>,
    /// Whether the span has further keys.
    pub more: bool,
}

impl RangeQuery {
    /// Reads at most this many keys; zero for no limit.
    pub fn limit(mut self, keys: u64) -> Self {
        self.limit = (keys > 0).then_some(keys);
        self
    }

    /// Requests at most this many keys at a time. By default, the node decides.
    pub const fn page_size(mut self, keys: u32) -> Self {
        self.options.limit = keys;
        self
    }

    /// Reads from the last key to the first.
    pub const fn reverse(mut self) -> Self {
        self.options.order = Order::Descending;
        self
    }

    /// Leaves the values empty. The node does not read them.
    pub const fn keys_only(mut self) -> Self {
        self.options.projection = Projection::Keys;
        self
    }

    /// Reads the given state.
    pub const fn at(mut self, at: ReadPoint) -> Self {
        self.at = at;
        self
    }

    /// Reads all pages. If the node that holds their snapshot is lost, the read restarts at another one.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn fetch(self) -> Result<RangeResponse, RequestError> {
        self.collect().await.map(|(response, _)| response)
    }

    /// Counts the keys, regardless of the limit.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn count(self) -> Result<Count, RequestError> {
        let options = RangeOptions { projection: Projection::Count, ..RangeOptions::default() };
        let (response, keys) = Self { options, limit: None, ..self }.collect().await?;
        Ok(Count { keys, at: response.at })
    }

    /// The pages, in sequence. With history, any node serves the next page. Without it, one node keeps a
    /// snapshot, for a minute at most between two pages.
    #[must_use]
    pub const fn pages(self) -> RangePages {
        RangePages { rest: self, holder: None, counted: 0, finished: false }
    }

    /// The keys of all pages, and their number.
    async fn collect(self) -> Result<(RangeResponse, u64), RequestError> {
        let (mut pages, mut restarts) = (self.clone().pages(), 0);
        let mut whole = RangeResponse { at: Version::ZERO, items: Vec::new(), more: false };
        while let Some(page) = pages.next().await {
            match page {
                Ok(mut page) => {
                    whole.items.append(&mut page.items);
                    (whole.at, whole.more) = (page.at, page.more);
                }
                Err(error) if pages.holder.is_some() && restarts < MAX_RESTARTS && is_holder_lost(&error) => {
                    (pages, restarts) = (self.clone().pages(), restarts + 1);
                    whole.items.clear();
                }
                Err(error) => return Err(error),
            }
        }
        Ok((whole, pages.counted))
    }
}

/// Keeps a node from dropping the snapshot of [`RangePages`] while their reader is busy.
#[derive(Debug)]
pub struct SnapshotKeeper {
    client: Client,
    holder: Endpoint,
    request: RangeRequest,
}

impl SnapshotKeeper {
    /// Uses the snapshot, so that it lasts for another minute. A failure shows at the next page.
    pub async fn touch(&self) {
        let _ = self.client.request_at(&self.holder, Request::Range(self.request.clone())).await;
    }
}

fn is_holder_lost(error: &RequestError) -> bool {
    match error {
        RequestError::SnapshotGone(_) => true,
        RequestError::Read(error) => is_snapshot_lost(&error.clone().into()),
        RequestError::Rejected { .. } | RequestError::Unsupported { .. } | RequestError::Write(_) => false,
    }
}

/// The pages of a range, in sequence.
#[derive(Debug)]
pub struct RangePages {
    /// The read of the remaining keys.
    rest: RangeQuery,
    /// The node that holds the snapshot, if there is one.
    holder: Option<Endpoint>,
    /// The number of keys in the pages so far.
    counted: u64,
    finished: bool,
}

impl RangePages {
    /// The next page, or `None` after the last. Each page has its own deadline. After an error, the next call
    /// requests the same page again.
    ///
    /// Cancel safe: if this future is dropped, the next call returns the same page.
    pub async fn next(&mut self) -> Option<Result<RangeResponse, RequestError>> {
        if self.finished { None } else { Some(self.page().await) }
    }

    /// Whether this error of [`next`](Self::next) means that the version of the earlier pages cannot be read any more.
    #[must_use]
    pub fn is_version_lost(&self, error: &RequestError) -> bool {
        let is_compacted =
            matches!(error.rejection(), Some(Rejection::Compacted { .. } | Rejection::HistoryOff));
        (self.holder.is_some() && is_holder_lost(error)) || (self.counted > 0 && is_compacted)
    }

    /// A handle that keeps the snapshot of the remaining pages; `None` if they need none.
    #[must_use]
    pub fn keeper(&self) -> Option<SnapshotKeeper> {
        let holder = self.holder.clone().filter(|_| !self.finished)?;
        let options = RangeOptions { limit: 1, projection: Projection::Keys, ..self.rest.options };
        let request = RangeRequest { options, continues: true, ..self.request() };
        Some(SnapshotKeeper { client: self.rest.client.clone(), holder, request })
    }

    async fn page(&mut self) -> Result<RangeResponse, RequestError> {
        self.rest.span.validate()?;
        let request = Request::Range(self.request());
        let (endpoint, response) = match &self.holder {
            None => self.rest.client.request(request).await?,
            Some(holder) => (holder.clone(), self.rest.client.request_at(holder, request).await?),
        };
        let RangePage { result, at, snapshot } = match response {
            // An empty page with `more` set has no key to continue from.
            Response::Range(page) if !page.result.more || !page.result.items.is_empty() => page,
            _ => return Err(RequestError::unexpected_answer(endpoint)),
        };
        let rest = &mut self.rest;
        if let Some(last) = result.items.last() {
            rest.span = rest.span.after(&last.key, rest.options.order);
        }
        rest.at = snapshot.map_or(ReadPoint::At(at), ReadPoint::Snapshot);
        self.holder = snapshot.map(|_| endpoint);
        self.counted = self.counted.saturating_add(result.count);
        self.finished = !result.more || rest.limit.is_some_and(|limit| self.counted >= limit);
        Ok(RangeResponse { at, items: result.items, more: result.more })
    }

    fn request(&self) -> RangeRequest {
        let RangeQuery { span, options, limit, at, .. } = &self.rest;
        let wanted = limit.map(|limit| u32::try_from(limit - self.counted).unwrap_or(u32::MAX));
        let page_size = (options.limit > 0).then_some(options.limit);
        let limit = wanted.into_iter().chain(page_size).min().unwrap_or(0);
        // A node without history would keep a snapshot for a page that is never requested.
        let continues = wanted != Some(limit);
        RangeRequest { span: span.clone(), options: RangeOptions { limit, ..*options }, at: *at, continues }
    }
}
