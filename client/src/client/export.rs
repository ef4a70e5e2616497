//! Reads the content of a backup: leases, and keys with their metadata, from one snapshot.

use bytes::Bytes;
use quorumkv_protocol::access::{AccessRows, AccessTable};
use quorumkv_protocol::export::{ExportCursor, ExportPage, ExportRequest};
use quorumkv_protocol::{Request, Response};

use crate::client::Client;
use crate::client::request::RequestError;
use crate::client::snapshot::{SnapshotError, of_node};
use crate::endpoint::Endpoint;
use crate::error::ReadError;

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
        let first = export.request(Some(ExportCursor { snapshot, lease: None, key: None }));
        export.position = Position::Next(endpoint, Box::new(first));
        Ok((rows.into_iter().collect(), export))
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
    Next(Endpoint, Box<Request>),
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
    /// See [`SnapshotError`].
    pub async fn next(&mut self) -> Option<Result<ExportPage, SnapshotError>> {
        let answered = match &self.position {
            Position::Start => self.client.read(self.request(None)).await,
            Position::Next(endpoint, request) => {
                let response = self.client.request_node(endpoint, Request::clone(request)).await;
                response.map(|response| (endpoint.clone(), response)).map_err(of_node)
            }
            Position::End => return None,
        };
        Some(answered.map_err(Into::into).and_then(|(endpoint, response)| self.advance(endpoint, response)))
    }

    fn advance(&mut self, endpoint: Endpoint, response: Response) -> Result<ExportPage, SnapshotError> {
        let page = match response {
            Response::Exported(page) => page,
            Response::SnapshotGone => return Err(SnapshotError::Gone(endpoint)),
            _ => return Err(ReadError::UnexpectedAnswer(endpoint).into()),
        };
        let Some(cursor) = &page.next else {
            self.position = Position::End;
            return Ok(page);
        };
        let request = self.request(Some(cursor.clone()));
        // A page without progress would be repeated forever.
        let is_repeated = matches!(&self.position, Position::Next(_, last) if **last == request);
        if is_repeated || (cursor.lease.is_none() && cursor.key.is_none()) {
            return Err(ReadError::UnexpectedAnswer(endpoint).into());
        }
        self.position = Position::Next(endpoint, Box::new(request));
        Ok(page)
    }

    fn request(&self, cursor: Option<ExportCursor>) -> Request {
        Request::Export(ExportRequest { prefix: self.prefix.clone(), cursor })
    }
}
