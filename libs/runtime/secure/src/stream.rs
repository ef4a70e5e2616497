//! A connection that is plain or encrypted.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::SystemTime;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{Sleep, sleep};
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::ProtocolVersion;
use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::failure::{FailureKind, Side, TlsFailure, blame, explain};
use crate::identity::Caller;
use crate::pki::algorithms;

/// A TCP connection, with or without TLS.
///
/// **Every write must be flushed**, since TLS may buffer what it has accepted. On a plain connection that costs
/// nothing. Reads fail once the certificate of a [user](Caller::User) has expired; that of a node does not end its
/// connections, so that a quorum does not dissolve at midnight. They also fail once any caller's certificate is revoked.
#[derive(Debug)]
pub struct Stream(Either<TcpStream, Box<Tls>>);

/// The reading half of a [`Stream`].
#[derive(Debug)]
pub struct ReadHalf(Either<OwnedReadHalf, tokio::io::ReadHalf<Box<Tls>>>);

/// The writing half of a [`Stream`]. Every write must be flushed.
#[derive(Debug)]
pub struct WriteHalf(Either<OwnedWriteHalf, tokio::io::WriteHalf<Box<Tls>>>);

#[derive(Debug)]
enum Either<P, T> {
    Plain(P),
    Tls(T),
}

struct Tls {
    stream: TlsStream<TcpStream>,
    caller: Caller,
    server_certificate: Option<CertificateDer<'static>>,
    expiry: Option<Pin<Box<Sleep>>>,
    /// Completes when the caller's certificate is revoked.
    revocation: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
    is_revoked: bool,
    /// What a server may object to in the certificate of this client.
    flaw: Option<String>,
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Self(Either::Plain(stream))
    }
}

impl Stream {
    pub(crate) fn encrypted(
        stream: TlsStream<TcpStream>,
        caller: Caller,
        server_certificate: Option<CertificateDer<'static>>,
        flaw: Option<String>,
    ) -> Self {
        let expiry = expiry_of(&caller);
        Self(Either::Tls(Box::new(Tls {
            stream,
            caller,
            server_certificate,
            expiry,
            revocation: None,
            is_revoked: false,
            flaw,
        })))
    }

    /// The certificates of the other side.
    pub(crate) fn peer_chain(&self) -> &[CertificateDer<'static>] {
        match &self.0 {
            Either::Tls(tls) => tls.stream.get_ref().1.peer_certificates().unwrap_or_default(),
            Either::Plain(_) => &[],
        }
    }

    /// Makes reads fail once `revocation` has completed.
    pub(crate) fn until(
        mut self,
        revocation: Option<impl Future<Output = ()> + Send + Sync + 'static>,
    ) -> Self {
        if let (Either::Tls(tls), Some(revocation)) = (&mut self.0, revocation) {
            tls.revocation = Some(Box::pin(revocation));
        }
        self
    }

    /// For a port to which no node connects. There, any certificate of `--tls-client-ca` is a user's, even one that
    /// would also prove a node.
    #[must_use]
    pub fn without_nodes(mut self) -> Self {
        if let Either::Tls(tls) = &mut self.0
            && let Caller::Node(certificate) = &tls.caller
            && certificate.user_until.is_some()
        {
            tls.caller = Caller::User(Arc::clone(certificate));
            tls.expiry = expiry_of(&tls.caller);
        }
        self
    }

    fn tls(&self) -> Option<&Tls> {
        match &self.0 {
            Either::Plain(_) => None,
            Either::Tls(tls) => Some(tls),
        }
    }

    /// The socket, for its options and addresses.
    #[must_use]
    pub fn tcp(&self) -> &TcpStream {
        match &self.0 {
            Either::Plain(stream) => stream,
            Either::Tls(tls) => tls.stream.get_ref().0,
        }
    }

    /// Whether it is encrypted.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.tls().is_some()
    }

    /// Who has connected. Anonymous on the side that has connected.
    #[must_use]
    pub fn caller(&self) -> &Caller {
        self.tls().map_or(&Caller::Anonymous, |tls| &tls.caller)
    }

    /// The negotiated application protocol.
    #[must_use]
    pub fn alpn(&self) -> Option<&[u8]> {
        self.tls()?.stream.get_ref().1.alpn_protocol()
    }

    /// The channel binding `tls-exporter` (RFC 9266), which needs TLS 1.3.
    #[must_use]
    pub fn exporter(&self) -> Option<[u8; 32]> {
        const LABEL: &[u8] = b"EXPORTER-Channel-Binding";
        let stream = &self.tls()?.stream;
        match stream {
            _ if stream.get_ref().1.protocol_version() != Some(ProtocolVersion::TLSv1_3) => None,
            TlsStream::Client(stream) => stream.get_ref().1.export_keying_material([0; 32], LABEL, None).ok(),
            TlsStream::Server(stream) => stream.get_ref().1.export_keying_material([0; 32], LABEL, None).ok(),
        }
    }

    /// The channel binding `tls-server-end-point` (RFC 5929): the server's certificate, hashed as its signature
    /// is. `None` if the signature's algorithm names no hash, as with Ed25519.
    #[must_use]
    pub fn end_point(&self) -> Option<Vec<u8>> {
        algorithms::end_point(self.tls()?.server_certificate.as_ref()?)
    }

    /// Splits it for two tasks. The halves of a plain connection take no lock.
    #[must_use]
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self.0 {
            Either::Plain(stream) => {
                let (reader, writer) = stream.into_split();
                (ReadHalf(Either::Plain(reader)), WriteHalf(Either::Plain(writer)))
            }
            Either::Tls(tls) => {
                let (reader, writer) = tokio::io::split(tls);
                (ReadHalf(Either::Tls(reader)), WriteHalf(Either::Tls(writer)))
            }
        }
    }
}

fn expiry_of(caller: &Caller) -> Option<Pin<Box<Sleep>>> {
    let Caller::User(certificate) = caller else { return None };
    Some(Box::pin(sleep(certificate.user_until?.duration_since(SystemTime::now()).unwrap_or_default())))
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").field("socket", self.stream.get_ref().0).finish_non_exhaustive()
    }
}

impl AsyncRead for Tls {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.expiry.as_mut().is_some_and(|expiry| expiry.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(Err(TlsFailure::error(
                FailureKind::Untrusted,
                "the client's certificate or its authority has expired",
            )));
        }
        if self.is_revoked || self.revocation.as_mut().is_some_and(|it| it.as_mut().poll(cx).is_ready()) {
            self.is_revoked = true;
            return Poll::Ready(Err(TlsFailure::error(
                FailureKind::Untrusted,
                "the client's certificate is revoked",
            )));
        }
        let side = if matches!(self.stream, TlsStream::Client(_)) { Side::Client } else { Side::Server };
        Pin::new(&mut self.stream).poll_read(cx, buf).map(|result| match result {
            // Many clients close without `close_notify`. All our protocols are framed, so they notice truncation.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            result => result.map_err(|error| blame(explain(error, side), self.flaw.as_deref())),
        })
    }
}

impl<P: AsyncRead + Unpin, T: AsyncRead + Unpin> Either<P, T> {
    fn read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(inner) => Pin::new(inner).poll_read(cx, buf),
            Self::Tls(inner) => Pin::new(inner).poll_read(cx, buf),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.0.read(cx, buf)
    }
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.0.read(cx, buf)
    }
}

impl<P: AsyncWrite + Unpin, T: AsyncWrite + Unpin> Either<P, T> {
    fn writer(&mut self) -> &mut (dyn AsyncWrite + Unpin) {
        match self {
            Self::Plain(inner) => inner,
            Self::Tls(inner) => inner,
        }
    }
}

/// Implements `AsyncWrite` for a type by the writer that a closure finds in it.
macro_rules! delegate_write {
    ($type:ty, |$this:ident| $writer:expr) => {
        impl AsyncWrite for $type {
            fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
                let $this = self.get_mut();
                Pin::new($writer).poll_write(cx, buf)
            }

            fn poll_write_vectored(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bufs: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                let $this = self.get_mut();
                Pin::new($writer).poll_write_vectored(cx, bufs)
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                let $this = self.get_mut();
                Pin::new($writer).poll_flush(cx)
            }

            fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                let $this = self.get_mut();
                Pin::new($writer).poll_shutdown(cx)
            }
        }
    };
}

delegate_write!(Tls, |tls| &mut tls.stream);
delegate_write!(Stream, |stream| stream.0.writer());
delegate_write!(WriteHalf, |half| half.0.writer());
