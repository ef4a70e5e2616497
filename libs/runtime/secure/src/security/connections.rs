//! Accepts and opens connections as `--tls` demands.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;

use thiserror::Error;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Security, next_warning};
use crate::acceptor::HANDSHAKE_TIMEOUT;
use crate::alpn::{self, Protocols};
use crate::connector::ClientTls;
use crate::failure::{FailureKind, TlsFailure};
use crate::identity::Caller;
use crate::secret::loggable;
use crate::settings::Mode;
use crate::statistics::HandshakeGuard;
use crate::stream::Stream;

/// The first byte of TLS. In the protocols of our servers, it would begin a frame of more than 350 MiB.
const HANDSHAKE_RECORD: u8 = 0x16;

/// What a plain client is told at a port that requires TLS.
pub const PLAIN_REFUSED: &str =
    "this server requires TLS: turn it on in the client, with the cluster's ca.pem";

/// Why a connection is not accepted.
#[derive(Debug, Error)]
pub enum AcceptError {
    /// It is plain, and TLS is required. Nothing was read, so that it can be refused in its own protocol.
    #[error("{PLAIN_REFUSED}")]
    Plain(TcpStream),
    /// It has closed, stayed silent, or failed its handshake. Whatever deserves it has been logged.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Security {
    /// Accepts a connection on a port that serves both plain and TLS, in a protocol whose client speaks first.
    ///
    /// # Errors
    /// [`AcceptError`].
    pub async fn accept(&self, stream: TcpStream, alpn: Protocols) -> Result<Stream, AcceptError> {
        if self.tls() == Mode::Off {
            return Ok(stream.into());
        }
        let mut first = [0];
        // Health checks connect and say nothing, so neither of these failures is logged.
        if timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first)).await.map_err(io::Error::from)?? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        match (first, self.tls()) {
            ([HANDSHAKE_RECORD], _) => Ok(self.accept_tls(stream, alpn).await?),
            (_, Mode::Require) => Err(AcceptError::Plain(stream)),
            (_, Mode::Off | Mode::Allow) => Ok(stream.into()),
        }
    }

    /// Performs the handshake now, in any mode.
    ///
    /// # Errors
    /// This server has no certificate, or the handshake has failed, which is logged and counted.
    pub async fn accept_tls(&self, stream: TcpStream, alpn: Protocols) -> io::Result<Stream> {
        let acceptor = self.material().and_then(|material| material.acceptor.as_ref());
        let acceptor = acceptor.ok_or_else(|| io::Error::other("this server has no certificate"))?.get();
        let address = match stream.peer_addr() {
            // A Unix socket has no address.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => (Ipv4Addr::LOCALHOST, 0).into(),
            address => address?,
        };
        let _open = HandshakeGuard::new(&self.0.counters);
        // Boxed, or the task of every plain connection would have room for a handshake.
        let stream = Box::pin(acceptor.accept(stream, alpn)).await.inspect_err(|error| {
            self.0.counters.failed_handshakes.fetch_add(1, Relaxed);
            if let Some(suppressed) = next_warning(&self.0.handshake_warnings) {
                let error = acceptor.reword(&error.to_string());
                tracing::warn!(%address, suppressed, "refused a connection: the TLS handshake failed: {error}");
            }
        })?;
        if self.login() != Mode::Off && !stream.caller().is_node() {
            self.explain_certificate(stream.caller(), address);
        }
        Ok(stream)
    }

    /// Logs why an accepted certificate names no user, if so. Few protocols have a place to tell the client.
    pub fn explain_certificate(&self, caller: &Caller, address: SocketAddr) {
        if let Caller::User(certificate) | Caller::Node(certificate) | Caller::Unlisted(certificate) = caller
            && let Some(reason) = caller.why_no_user()
            && let Some(suppressed) = next_warning(&self.0.certificate_warnings)
        {
            let (name, hosts) = (loggable(certificate.common_name()), certificate.hosts());
            tracing::warn!(%address, ?name, ?hosts, suppressed, "{reason}");
        }
    }

    /// This node as a client of other nodes; `None` if TLS is off, or there is no `--tls-ca`.
    #[must_use]
    pub fn node_tls(&self) -> Option<ClientTls> {
        self.material()?.to_nodes.clone()
    }

    /// Connects to the node `host`. With `--tls allow`, it dials again if that node does not speak TLS, but never
    /// after a bad certificate.
    ///
    /// # Errors
    /// That of `dial`, or a [`TlsFailure`].
    pub async fn connect<F>(&self, host: &str, dial: impl Fn() -> F) -> io::Result<Stream>
    where
        F: Future<Output = io::Result<TcpStream>>,
    {
        let tls = self.node_tls().ok_or("TLS between nodes needs their authority: give --tls-ca");
        let stream = connect(self.tls(), tls, host, alpn::QUORUMKV, dial).await?;
        // A leader opens its connections itself, and would otherwise keep replicating to a revoked node.
        let (chain, revoked) =
            (stream.peer_chain(), self.material().map(|it| it.revoked.clone()).unwrap_or_default());
        if revoked.has_any(chain.iter()) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "its certificate is revoked"));
        }
        let revocation = revoked.awaited(chain);
        Ok(stream.until(revocation))
    }

    /// The same to a ZooKeeper server, by `--zookeeper-tls`.
    ///
    /// # Errors
    /// That of `dial`, or a [`TlsFailure`].
    pub async fn connect_to_zookeeper<F>(&self, host: &str, dial: impl Fn() -> F) -> io::Result<Stream>
    where
        F: Future<Output = io::Result<TcpStream>>,
    {
        let tls = self.material().and_then(|material| material.to_zookeeper.clone());
        let tls =
            tls.ok_or("TLS to ZooKeeper needs its authority: give --zookeeper-ca, or --zookeeper-tls off");
        connect(self.settings().zookeeper.tls, tls, host, alpn::NONE, dial).await.map_err(|error| {
            if is_not_tls(&error) {
                let message =
                    "ZooKeeper did not answer in TLS: turn TLS on there, or give --zookeeper-tls off";
                TlsFailure::error(FailureKind::NotTls, message)
            } else {
                error
            }
        })
    }
}

async fn connect<F>(
    mode: Mode,
    tls: Result<ClientTls, &str>,
    host: &str,
    alpn: Protocols,
    dial: impl Fn() -> F,
) -> io::Result<Stream>
where
    F: Future<Output = io::Result<TcpStream>>,
{
    if mode == Mode::Off {
        return Ok(dial().await?.into());
    }
    let tls = tls.map_err(|missing| TlsFailure::error(FailureKind::Other, missing))?;
    let stream = dial().await?;
    // This fails only on a Unix socket, or on a broken connection, which the handshake reports.
    let _ = stream.set_nodelay(true);
    match Box::pin(tls.handshake(stream, host, alpn)).await {
        Err(error) if mode == Mode::Allow && is_not_tls(&error) => Ok(dial().await?.into()),
        result => result,
    }
}

fn is_not_tls(error: &io::Error) -> bool {
    TlsFailure::of(error).is_some_and(|failure| failure.kind == FailureKind::NotTls)
}
