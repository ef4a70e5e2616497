//! The connections of an HTTP port, plain or TLS.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;
use futures::FutureExt;
use futures::future::{BoxFuture, MaybeDone, maybe_done};
use quorumkv_secure::{AcceptError, Caller, Security, Stream, alpn};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinSet;

use super::login::HttpPeer;
use crate::listener::{Connection, Listener, Slot, set_write_timeout};

/// Beyond this many connections, the oldest is closed. Anyone may connect, and must not get all descriptors.
pub(super) const MAX_CONNECTIONS: usize = 256;

/// Hands axum the connections whose handshake is complete. Plain ones pass in every mode, for health checks.
pub(super) struct HttpPort {
    listener: Listener,
    security: Security,
    handshakes: JoinSet<Option<(HttpStream, HttpPeer)>>,
}

/// Once the connection is evicted, its input ends, and no write waits for the client.
pub(super) struct HttpStream {
    stream: Stream,
    evicted: MaybeDone<BoxFuture<'static, ()>>,
    _slot: Slot,
}

impl AsyncRead for HttpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.evicted.poll_unpin(cx) {
            Poll::Ready(()) => Poll::Ready(Ok(())),
            Poll::Pending => Pin::new(&mut self.stream).poll_read(cx, buf),
        }
    }
}

impl HttpStream {
    fn write<T>(
        &mut self,
        cx: &mut Context<'_>,
        step: impl FnOnce(Pin<&mut Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match step(Pin::new(&mut self.stream), cx) {
            Poll::Pending => {
                self.evicted.poll_unpin(cx).map(|()| Err(io::ErrorKind::ConnectionAborted.into()))
            }
            done @ Poll::Ready(_) => done,
        }
    }
}

impl AsyncWrite for HttpStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.write(cx, |stream, cx| stream.poll_write(cx, buf))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write(cx, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write(cx, AsyncWrite::poll_shutdown)
    }
}

impl HttpPort {
    pub(super) fn new(listener: Listener, security: Security) -> Self {
        Self { listener: listener.evicting(MAX_CONNECTIONS), security, handshakes: JoinSet::new() }
    }
}

impl axum::serve::Listener for HttpPort {
    type Io = HttpStream;
    type Addr = HttpPeer;

    async fn accept(&mut self) -> (HttpStream, HttpPeer) {
        loop {
            tokio::select! {
                (connection, slot) = self.listener.accept() => {
                    self.handshakes.spawn(handshake(connection, slot, self.security.clone()));
                }
                Some(finished) = self.handshakes.join_next() => {
                    if let Ok(Some(accepted)) = finished {
                        return accepted;
                    }
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<HttpPeer> {
        Ok(HttpPeer { address: self.listener.address(), is_tls: false, caller: Caller::Anonymous })
    }
}

async fn handshake(connection: Connection, slot: Slot, security: Security) -> Option<(HttpStream, HttpPeer)> {
    let Connection { stream, address, eviction } = connection;
    set_write_timeout(&stream);
    let mut evicted = maybe_done(eviction.evicted().boxed());
    let accepted = tokio::select! {
        accepted = security.accept(stream, alpn::HTTP1) => accepted,
        () = &mut evicted => return None,
    };
    let stream = match accepted {
        Ok(stream) => stream,
        Err(AcceptError::Plain(stream)) => stream.into(),
        Err(AcceptError::Io(_)) => return None,
    };
    let peer = HttpPeer { address, is_tls: stream.is_tls(), caller: stream.caller().clone() };
    Some((HttpStream { stream, evicted, _slot: slot }, peer))
}

impl Connected<IncomingStream<'_, HttpPort>> for HttpPeer {
    fn connect_info(stream: IncomingStream<'_, HttpPort>) -> Self {
        stream.remote_addr().clone()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use socket2::SockRef;
    use tokio::io::{copy, repeat};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn a_client_that_does_not_read_makes_room() {
        let mut listener = Listener::bind(Ipv4Addr::LOCALHOST.into(), 0).unwrap().evicting(1);
        let address = listener.address();
        let _clients =
            [TcpStream::connect(address).await.unwrap(), TcpStream::connect(address).await.unwrap()];
        let (connection, slot) = listener.accept().await;
        let (mut first, _) = handshake(connection, slot, Security::default()).await.unwrap();
        assert!(SockRef::from(first.stream.tcp()).tcp_user_timeout().unwrap().is_some());
        let written = tokio::spawn(async move { copy(&mut repeat(0), &mut first).await });
        listener.accept().await;
        assert_eq!(written.await.unwrap().unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }
}
