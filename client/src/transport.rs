//! The byte stream under a connection: plain TCP, or TLS.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::{Buf, BytesMut};
use quorumkv_protocol::ErrorCode;
use quorumkv_secure::{ClientTls, FailureKind, ReadHalf, Stream, TlsFailure, WriteHalf, alpn};
use tokio::io::AsyncWrite;

use crate::endpoint::Endpoint;
use crate::error::ConnectionFailure;

/// How a client opens all of its connections.
#[derive(Clone, Debug, Default)]
pub(crate) enum Transport {
    #[default]
    Plain,
    /// TLS, without a fallback.
    Tls(ClientTls),
}

impl Transport {
    /// Opens a stream. The caller limits the time.
    pub(crate) async fn connect(&self, endpoint: &Endpoint) -> Result<Stream, ConnectionFailure> {
        let dial = || async {
            let socket = quorumkv_net::connect(endpoint.as_str()).await?;
            // Everything queued goes out in one write already, so waiting for more would only cost time.
            socket.set_nodelay(true)?;
            Ok(socket)
        };
        let connect = async {
            match self {
                Self::Plain => dial().await.map(Stream::from),
                Self::Tls(tls) => tls.handshake(dial().await?, endpoint.host(), alpn::QUORUMKV).await,
            }
        };
        // Boxed, because the state of a TLS handshake is large.
        Box::pin(connect)
            .await
            .map_err(|error| rejected(&error).unwrap_or_else(|| ConnectionFailure::Connect(Arc::new(error))))
    }
}

/// The halves of a stream, for concurrent reads and writes.
pub(crate) fn split(stream: Stream) -> (ReadHalf, Sender) {
    let (reader, half) = stream.into_split();
    (reader, Sender { half, has_unflushed: false })
}

/// The writing half of a stream. TLS accepts more than the socket does, and sends that rest only if it is flushed.
pub(crate) struct Sender {
    half: WriteHalf,
    has_unflushed: bool,
}

impl Sender {
    /// Whether [`send`](Self::send) has anything to do.
    pub(crate) fn has_work(&self, outbox: &BytesMut) -> bool {
        self.has_unflushed || !outbox.is_empty()
    }

    /// Writes a part of `outbox` and removes it, or completes an earlier flush. Cancel safe.
    pub(crate) fn send(&mut self, outbox: &mut BytesMut) -> impl Future<Output = io::Result<()>> {
        poll_fn(move |context| {
            let writes = !outbox.is_empty();
            if writes {
                match ready!(Pin::new(&mut self.half).poll_write(context, outbox))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    written => outbox.advance(written),
                }
            }
            self.has_unflushed = Pin::new(&mut self.half).poll_flush(context)?.is_pending();
            if self.has_unflushed && !writes { Poll::Pending } else { Poll::Ready(Ok(())) }
        })
    }
}

/// The failure of a read or a write.
pub(crate) fn broken(error: io::Error) -> ConnectionFailure {
    // A node that exits does not end TLS properly. Frames have lengths, so a truncation is detected anyway.
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return ConnectionFailure::Ended;
    }
    rejected(&error).unwrap_or_else(|| ConnectionFailure::Broken(Arc::new(error)))
}

/// A certificate is a login, so its rejection is reported like that of a password.
fn rejected(error: &io::Error) -> Option<ConnectionFailure> {
    let failure = TlsFailure::of(error).filter(|failure| matches!(failure.kind, FailureKind::Rejected))?;
    Some(ConnectionFailure::Refused { code: ErrorCode::NotPermitted, message: failure.to_string() })
}
