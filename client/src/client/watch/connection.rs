//! A connection that has been turned into a watch stream.

use bytes::BytesMut;
use quorumkv_protocol::frame::{self, FrameDecoder, LARGE_FRAME_LIMIT};
use quorumkv_protocol::range::Span;
use quorumkv_protocol::watch::{WatchFilter, WatchId, WatchRequest, WatchResponse};
use quorumkv_protocol::{Rejection, Request, RequestEnvelope, Response, ResponseEnvelope, Version};
use quorumkv_secure::ReadHalf;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::AsyncReadExt;

use crate::context::Context;
use crate::endpoint::Endpoint;
use crate::error::{ConnectionError, ConnectionFailure, ReadError, Refusal};
use crate::handshake::{self, OpenConnection};
use crate::transport::{self, Sender, broken};

/// One event may carry two values of the maximum size.
const DECODER: FrameDecoder = FrameDecoder::new(2 * LARGE_FRAME_LIMIT);

/// The minimum buffer space for one read.
const READ_BYTES: usize = 64 << 10;

/// While this many bytes are unsent, no more requests are taken.
const HIGH_WATER_BYTES: usize = 64 << 10;

pub(super) struct WatchConnection {
    reader: ReadHalf,
    writer: Sender,
    inbox: BytesMut,
    outbox: BytesMut,
}

impl WatchConnection {
    /// Connects, and opens the stream. The caller limits the time.
    pub(super) async fn open(endpoint: &Endpoint, context: &Context) -> Result<Self, ReadError> {
        let failed = |failure| unreachable(endpoint, failure);
        let OpenConnection { stream, inbox, .. } =
            handshake::open(endpoint, context).await.map_err(failed)?;
        let (reader, writer) = transport::split(stream);
        let mut connection = Self { reader, writer, inbox, outbox: BytesMut::new() };
        let body = Request::OpenWatchStream;
        frame::encode(
            &RequestEnvelope { correlation: 1, timeout_ms: u32::MAX, body },
            &mut connection.outbox,
        );
        match connection.receive::<ResponseEnvelope>().await.map_err(failed)?.body {
            Response::WatchStreamOpened => Ok(connection),
            Response::Failed(failure) => Err(ReadError::Refused(Refusal::new(endpoint.clone(), failure))),
            _ => Err(ReadError::UnexpectedAnswer(endpoint.clone())),
        }
    }

    /// The oldest version whose events a node has. It names that when it rejects a watch from the beginning.
    pub(super) async fn oldest_at(endpoint: &Endpoint, context: &Context) -> Option<Version> {
        let mut connection = Self::open(endpoint, context).await.ok()?;
        let filter = WatchFilter { spans: vec![Span::range("", "")], previous: false };
        connection.send(&WatchRequest::Create { watch: WatchId(0), filter, after: Some(Version::ZERO) });
        loop {
            match connection.receive().await.ok()? {
                WatchResponse::Created { .. } => return Some(Version::ZERO.next()),
                WatchResponse::Ended { reason: Rejection::Compacted { oldest }, .. } => return Some(oldest),
                WatchResponse::Ended { .. } => return None,
                _ => {}
            }
        }
    }

    pub(super) fn has_space(&self) -> bool {
        self.outbox.len() < HIGH_WATER_BYTES
    }

    /// Queues a request for [`transfer`](Self::transfer).
    pub(super) fn send(&mut self, request: &WatchRequest) {
        frame::encode(request, &mut self.outbox);
    }

    /// Writes or reads some bytes. Cancel safe.
    pub(super) async fn transfer(&mut self) -> Result<Transfer, ConnectionFailure> {
        self.inbox.reserve(READ_BYTES);
        let has_unsent = self.writer.has_work(&self.outbox);
        tokio::select! {
            // A busy stream is always readable, and must not delay a cancellation.
            biased;
            written = self.writer.send(&mut self.outbox), if has_unsent => {
                written.map(|()| Transfer::Sent).map_err(broken)
            }
            read = self.reader.read_buf(&mut self.inbox) => match read.map_err(broken)? {
                0 => Err(ConnectionFailure::Ended),
                _ => Ok(Transfer::Received),
            }
        }
    }

    /// The next message that has been received completely. Keepalives are skipped.
    pub(super) fn decode<T: Serialize + DeserializeOwned>(&mut self) -> Result<Option<T>, ConnectionFailure> {
        while let Some(body) = DECODER.decode(&mut self.inbox)? {
            if body.len() > 16 * READ_BYTES {
                // A large frame must not leave its buffer behind.
                self.inbox = BytesMut::from(&*self.inbox);
            }
            if !body.is_empty() {
                return Ok(Some(frame::decode(&body)?));
            }
        }
        Ok(None)
    }

    async fn receive<T: Serialize + DeserializeOwned>(&mut self) -> Result<T, ConnectionFailure> {
        loop {
            if let Some(message) = self.decode()? {
                return Ok(message);
            }
            self.transfer().await?;
        }
    }
}

/// The direction in which bytes were transferred.
pub(super) enum Transfer {
    Sent,
    Received,
}

pub(super) fn unreachable(endpoint: &Endpoint, failure: ConnectionFailure) -> ReadError {
    ReadError::Unreachable(ConnectionError { endpoint: endpoint.clone(), failure })
}
