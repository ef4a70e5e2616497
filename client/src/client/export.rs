//! Reads the content of a backup: leases, and keys with their metadata, from one snapshot.
//!
//! A node that speaks a protocol version before [`TRANSACTIONS`] is asked for a plain snapshot instead. That loses
//! nothing: such a node cannot serve a cluster that has ever had leases or history.

use bytes::Bytes;
use quorumkv_protocol::access::{AccessRows, AccessTable};
use quorumkv_protocol::client::{Consistency, Item, Request, Response, Scanned, SnapshotPage};
use quorumkv_protocol::export::{ExportCursor, ExportPage, ExportRequest};
use quorumkv_protocol::extension::{AnyRequest, AnyResponse, ExtensionRequest, ExtensionResponse};
use quorumkv_protocol::hello::TRANSACTIONS;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::range::{KeyValue, Order, RangeOptions, RangePage, RangeRequest, ReadPoint, Span};

use crate::client::Client;
use crate::client::range::RangeResponse;
use crate::client::request::RequestError;
use crate::client::snapshot::{SnapshotError, of_node};
use crate::endpoint::Endpoint;
use crate::error::ReadError;

/// The limit of each page of a plain snapshot: none, so that the node applies its own.
const NO_LIMIT: u32 = u32::MAX;

impl Client {
    /// Reads all leases, and then the keys that begin with `prefix`, with their versions and leases. Leases that
    /// are ending are left out, and so are their keys. Nothing is sent before the first page is requested.
    #[must_use]
    pub fn export(&self, prefix: impl Into<Bytes>) -> Export {
        Export { client: self.clone(), prefix: prefix.into(), position: Position::Start }
    }

    /// As [`export`](Self::export), and also reads the users and roles at the version of its pages. Only an
    /// administrator may. The snapshot is taken at once.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn export_with_access(
        &self,
        prefix: impl Into<Bytes>,
    ) -> Result<(AccessTable, Export), RequestError> {
        let (endpoint, AccessRows { rows, snapshot, .. }) = self.read_access(true).await?;
        let Some(snapshot) = snapshot else { return Err(RequestError::unexpected_answer(endpoint)) };
        let mut export = self.export(prefix);
        let first = export.request(true, Some(ExportCursor { snapshot, lease: None, key: None }));
        export.position = Position::Next(endpoint, Box::new(first));
        Ok((rows.into_iter().collect(), export))
    }

    /// As a linearizable [`scan`](Self::scan), with the lease and the other metadata of each key. Unlike
    /// [`range`](Self::range), it works with nodes of all releases.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn scan_with_metadata(
        &self,
        prefix: impl Into<Bytes>,
        after: Option<Bytes>,
        limit: u32,
    ) -> Result<RangeResponse, ReadError> {
        let prefix = prefix.into();
        let mut span = Span::prefix(prefix.clone());
        if let Some(after) = after.as_ref().filter(|after| **after >= prefix) {
            span = span.after(after, Order::Ascending);
        }
        // A scan gives the answer for bounds that are no range.
        let is_range = span.validate().is_ok() && !span.is_empty();
        let request = |protocol: u16| -> AnyRequest {
            if protocol >= TRANSACTIONS && is_range {
                let (span, options) = (span.clone(), RangeOptions { limit, ..RangeOptions::default() });
                ExtensionRequest::Range(RangeRequest {
                    span,
                    options,
                    at: ReadPoint::Quorum,
                    continues: false,
                })
                .into()
            } else {
                let (prefix, after) = (prefix.clone(), after.clone());
                Request::Scan { prefix, after, limit, consistency: Consistency::Quorum }.into()
            }
        };
        let (endpoint, response) = self.read_by_version(request).await?;
        let page = match response {
            AnyResponse::Extension(ExtensionResponse::Range(RangePage { result, at, .. })) => {
                RangeResponse { at, items: result.items, more: result.more }
            }
            AnyResponse::Base(Response::Scanned(Scanned { items, more, at })) => {
                RangeResponse { at, items: items.into_iter().map(plain_key).collect(), more }
            }
            _ => return Err(ReadError::UnexpectedAnswer(endpoint)),
        };
        // An empty page with `more` set has no key to continue from.
        if page.more && page.items.is_empty() { Err(ReadError::UnexpectedAnswer(endpoint)) } else { Ok(page) }
    }
}

/// The pages of a backup, all at the version of the first one, which includes everything that was committed before
/// it was requested. One node keeps that version, as for a [`Snapshot`](crate::Snapshot).
#[derive(Debug)]
pub struct Export {
    client: Client,
    prefix: Bytes,
    position: Position,
}

#[derive(Debug)]
enum Position {
    Start,
    /// The node that keeps the snapshot, and the request for its next page.
    Next(Endpoint, Box<AnyRequest>),
    End,
}

impl Export {
    /// The next page, which may be empty, or `None` after the last. Each page has its own deadline.
    ///
    /// After a [`SnapshotError::Read`], the next call requests the same page again.
    ///
    /// Cancel safe: if this future is dropped, the next call returns the same page.
    ///
    /// # Errors
    /// See [`SnapshotError`]. Nodes that speak only protocol version 1 do not support snapshots, and are
    /// skipped.
    pub async fn next(&mut self) -> Option<Result<ExportPage, SnapshotError>> {
        let answered = match &self.position {
            Position::Start => {
                self.client.read_by_version(|protocol| self.request(protocol >= TRANSACTIONS, None)).await
            }
            Position::Next(endpoint, request) => {
                let response = self.client.request_node_any(endpoint, AnyRequest::clone(request)).await;
                response.map(|response| (endpoint.clone(), response)).map_err(of_node)
            }
            Position::End => return None,
        };
        Some(answered.map_err(Into::into).and_then(|(endpoint, response)| self.advance(endpoint, response)))
    }

    fn advance(&mut self, endpoint: Endpoint, response: AnyResponse) -> Result<ExportPage, SnapshotError> {
        let (page, has_metadata) = match response {
            AnyResponse::Extension(ExtensionResponse::Exported(page)) => (page, true),
            AnyResponse::Base(Response::SnapshotScanned(page)) => (with_default_metadata(page), false),
            AnyResponse::Base(Response::SnapshotGone) => return Err(SnapshotError::Gone(endpoint)),
            _ => return Err(ReadError::UnexpectedAnswer(endpoint).into()),
        };
        let Some(cursor) = &page.next else {
            self.position = Position::End;
            return Ok(page);
        };
        let request = self.request(has_metadata, Some(cursor.clone()));
        // A page without progress would be repeated forever.
        let is_repeated = matches!(&self.position, Position::Next(_, last) if **last == request);
        if is_repeated || (cursor.lease.is_none() && cursor.key.is_none()) {
            return Err(ReadError::UnexpectedAnswer(endpoint).into());
        }
        self.position = Position::Next(endpoint, Box::new(request));
        Ok(page)
    }

    fn request(&self, with_metadata: bool, cursor: Option<ExportCursor>) -> AnyRequest {
        let prefix = self.prefix.clone();
        if with_metadata {
            return ExtensionRequest::Export(ExportRequest { prefix, cursor }).into();
        }
        let (snapshot, after) = cursor.map_or((None, None), |cursor| (Some(cursor.snapshot), cursor.key));
        Request::ScanSnapshot { snapshot, prefix, after, limit: NO_LIMIT }.into()
    }
}

fn with_default_metadata(SnapshotPage { snapshot, page }: SnapshotPage) -> ExportPage {
    let Scanned { items, more, at } = page;
    let next =
        more.then(|| ExportCursor { snapshot, lease: None, key: items.last().map(|item| item.key.clone()) });
    let items = items.into_iter().map(plain_key).collect();
    ExportPage { at, settings: ClusterSettings::default(), leases: Vec::new(), items, next }
}

fn plain_key(Item { key, value }: Item) -> KeyValue {
    KeyMeta::default().item(key, value.value, value.version)
}
