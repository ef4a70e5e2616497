//! Opens a connection, with or without TLS.

use std::future::poll_fn;
use std::io;
use std::task::{Poll, ready};

use bytes::Bytes;
use futures::FutureExt;
use h2::client::SendRequest;
use http::Uri;
use http::uri::{Authority, Scheme};
use quorumkv_secure::{ClientTls, Stream, alpn, http_client};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::server::transport::Transport;

/// The bytes that a server may send on a stream that is not being read.
const STREAM_WINDOW: u32 = 4 << 20;

/// The window of all streams together. It is the maximum, so that unread streams do not stall the others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

/// The largest frame that a server may send.
const MAX_FRAME: u32 = 1 << 20;

const MAX_PAGE_BYTES: usize = 1 << 20;

/// Why there is no connection.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// The URL is malformed.
    #[error("expected HOST:PORT, http://HOST:PORT or https://HOST:PORT")]
    Url,
    /// The URL begins with `https://`, and there are no settings for TLS.
    #[error("https:// needs the certificate of a CA")]
    NoTls,
    /// The server cannot be reached.
    #[error(transparent)]
    Tcp(io::Error),
    /// The handshake of TLS failed.
    #[error("TLS: {0}")]
    Tls(io::Error),
    /// The server does not speak HTTP/2. With TLS 1.3, a refused client certificate also shows only here.
    #[error("HTTP/2: {0}")]
    Http2(#[from] h2::Error),
}

/// An open connection. It closes when it and all of its streams are dropped.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) scheme: Scheme,
    pub(super) authority: Authority,
    pub(super) requests: SendRequest<Bytes>,
}

impl Connection {
    pub(super) async fn open(url: &str, tls: Option<&ClientTls>) -> Result<Self, ConnectError> {
        let (scheme, authority, stream) = dial(url, tls, &[b"h2"]).await?;
        Ok(Self { scheme, authority, requests: start(stream).await? })
    }
}

/// Reads a page that etcd serves beside gRPC. Returns its status and its text. There is no deadline.
///
/// # Errors
/// The connection fails, or the response is not HTTP or has more than a mebibyte.
pub async fn get_page(url: &str, tls: Option<&ClientTls>, path: &str) -> io::Result<(u16, String)> {
    let (_, authority, stream) = dial(url, tls, alpn::NONE).await.map_err(io::Error::other)?;
    let response = http_client::get(stream, authority.as_str(), path, &[], MAX_PAGE_BYTES).await?;
    Ok((response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned()))
}

/// A URL without a scheme means TLS if there are settings for it.
async fn dial(
    url: &str,
    tls: Option<&ClientTls>,
    protocols: alpn::Protocols,
) -> Result<(Scheme, Authority, Stream), ConnectError> {
    let (scheme, authority) = parse(url).ok_or(ConnectError::Url)?;
    let scheme = scheme.unwrap_or(if tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP });
    let tls = if scheme == Scheme::HTTPS { Some(tls.ok_or(ConnectError::NoTls)?) } else { None };
    let socket = TcpStream::connect(authority.as_str()).await.map_err(ConnectError::Tcp)?;
    socket.set_nodelay(true).map_err(ConnectError::Tcp)?;
    let host = authority.host().trim_matches(['[', ']']);
    let stream = match tls {
        None => socket.into(),
        Some(tls) => tls.handshake(socket, host, protocols).await.map_err(ConnectError::Tls)?,
    };
    Ok((scheme, authority, stream))
}

fn parse(url: &str) -> Option<(Option<Scheme>, Authority)> {
    let parts = url.parse::<Uri>().ok()?.into_parts();
    let authority =
        parts.authority.filter(|found| found.port().is_some() && !found.as_str().contains('@'))?;
    let is_http = parts.scheme.as_ref().is_none_or(|scheme| [Scheme::HTTP, Scheme::HTTPS].contains(scheme));
    let has_path = parts.path_and_query.is_some_and(|path| path.as_str() != "/");
    (is_http && !has_path).then_some((parts.scheme, authority))
}

/// Starts the task of a connection. The calls report its error.
async fn start(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<SendRequest<Bytes>, h2::Error> {
    let (mut opened, requests) = oneshot::channel();
    tokio::spawn(async move {
        let transport = Transport::new(socket);
        let shaken = tokio::select! {
            shaken = handshake(&transport) => shaken,
            () = opened.closed() => return,
        };
        let (requests, mut connection) = match shaken {
            Ok(both) => both,
            Err(error) => return drop(opened.send(Err(error))),
        };
        drop(opened.send(Ok(requests)));
        // `h2` would make a system call for each request of a few hundred bytes.
        transport.cork();
        poll_fn(|cx| {
            let has_ended = connection.poll_unpin(cx).is_ready();
            if has_ended || ready!(transport.poll_drain(cx)).is_err() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    });
    requests.await.unwrap_or_else(|_| Err(h2::Reason::CANCEL.into()))
}

/// Waits for the answer to a ping, which proves that the server has accepted the connection, and follows its
/// settings.
async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    socket: S,
) -> Result<(SendRequest<Bytes>, h2::client::Connection<S>), h2::Error> {
    let (requests, mut connection) = h2::client::Builder::new()
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(MAX_FRAME)
        .enable_push(false)
        .handshake(socket)
        .await?;
    let mut pings = connection.ping_pong().expect("it is taken once");
    tokio::select! {
        biased;
        ended = &mut connection => return Err(ended.err().unwrap_or_else(|| h2::Reason::CONNECT_ERROR.into())),
        pong = pings.ping(h2::Ping::opaque()) => pong?,
    };
    Ok((requests, connection))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_host_and_a_port_and_nothing_else() {
        for url in ["e:2379", "http://e:2379", "https://10.0.0.1:2379/", "[::1]:2379", "http://[::1]:2379"] {
            assert_eq!(parse(url).and_then(|(_, authority)| authority.port_u16()), Some(2379), "{url}");
        }
        for url in ["", "e", "http://e", "unix://e:1", "http://e:1/v3", "http://root:secret@e:1", "e:70000"] {
            assert!(parse(url).is_none(), "{url}");
        }
    }
}
