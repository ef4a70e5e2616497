//! Opens an HTTP/2 connection, with or without TLS.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::Bytes;
use futures::FutureExt;
use h2::client::SendRequest;
use http::Uri;
use http::uri::{Authority, Scheme};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore};

use crate::server::transport::Transport;

/// The bytes that a server may send on a stream that is not being read.
const STREAM_WINDOW: u32 = 4 << 20;

/// The same for all streams. It is the maximum, so that unread streams do not stall the others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

/// The largest frame that a server may send.
const MAX_FRAME: u32 = 1 << 20;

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

/// Why certificates cannot be used.
#[derive(Debug, Error)]
pub enum TlsError {
    /// There is no valid certificate of a CA.
    #[error("the CA's file has no valid certificate in PEM format")]
    Authority,
    /// There is no valid certificate of the client.
    #[error("the client's certificate file has no valid certificate in PEM format")]
    Certificate,
    /// There is no private key.
    #[error("the key file has no unencrypted private key in PEM format ({0})")]
    Key(pem::Error),
    /// The key is of an unsupported kind, or is not that of the certificate.
    #[error("the client's certificate and key cannot be used together: {0}")]
    Identity(rustls::Error),
}

/// The CAs that a client trusts, and its own certificate.
#[derive(Clone, Debug)]
pub struct Tls(Arc<ClientConfig>);

impl Tls {
    /// Parses the certificates of the CAs, and optionally the client's certificate chain and its private key.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn from_pem(authorities: &[u8], identity: Option<(&[u8], &[u8])>) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(authorities).flatten());
        if roots.is_empty() {
            return Err(TlsError::Authority);
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(roots);
        let mut config = match identity {
            None => builder.with_no_client_auth(),
            Some((chain, key)) => {
                let chain = CertificateDer::pem_slice_iter(chain).collect::<Result<Vec<_>, _>>();
                let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or(TlsError::Certificate)?;
                let key = PrivateKeyDer::from_pem_slice(key).map_err(TlsError::Key)?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certify(chain, &key)?)))
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self(Arc::new(config)))
    }
}

/// Unlike rustls' own constructor, this accepts certificates of X.509 version 1, which etcd does too.
fn certify(
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'static>,
) -> Result<CertifiedKey, TlsError> {
    let identity = CertifiedKey::new(chain, ring::sign::any_supported_type(key).map_err(TlsError::Identity)?);
    match identity.keys_match() {
        Err(error @ rustls::Error::InconsistentKeys(_)) => Err(TlsError::Identity(error)),
        _ => Ok(identity),
    }
}

/// An open connection. It closes when it and all of its streams are dropped.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) scheme: Scheme,
    pub(super) authority: Authority,
    pub(super) requests: SendRequest<Bytes>,
}

impl Connection {
    /// A URL without a scheme means TLS if there are settings for it.
    pub(super) async fn open(url: &str, tls: Option<&Tls>) -> Result<Self, ConnectError> {
        let (scheme, authority) = parse(url).ok_or(ConnectError::Url)?;
        let scheme = scheme.unwrap_or(if tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP });
        let tls = if scheme == Scheme::HTTPS { Some(tls.ok_or(ConnectError::NoTls)?) } else { None };
        let socket = TcpStream::connect(authority.as_str()).await.map_err(ConnectError::Tcp)?;
        socket.set_nodelay(true).map_err(ConnectError::Tcp)?;
        let requests = match tls {
            None => start(socket).await?,
            Some(Tls(config)) => {
                let host = authority.host().trim_matches(['[', ']']).to_owned();
                let name = ServerName::try_from(host).map_err(|_| ConnectError::Url)?;
                let socket = TlsConnector::from(Arc::clone(config)).connect(name, socket).await;
                start(socket.map_err(ConnectError::Tls)?).await?
            }
        };
        Ok(Self { scheme, authority, requests })
    }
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
