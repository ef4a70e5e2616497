//! The port that takes only TLS (`--secure-port`), and the handshakes of both client ports.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use quorumkv_secure::{AcceptError, Security, Stream, alpn};
use quorumkv_server::logging::LogLimit;
use tokio::net::TcpStream;

/// The kinds of client ports.
#[derive(Clone, Copy, Debug)]
pub(super) enum Port {
    /// `--port`, which takes TLS as `--tls` says.
    Main,
    /// `--secure-port`.
    Secure,
}

/// Performs and counts the handshakes of clients.
#[derive(Debug)]
pub(super) struct Handshakes {
    security: Security,
    /// Clients that came to the secure port without the certificate that it needs.
    uncertified: AtomicU64,
    limit: Mutex<LogLimit>,
}

impl Handshakes {
    pub(super) fn new(security: Security) -> Self {
        Self { security, uncertified: AtomicU64::new(0), limit: Mutex::default() }
    }

    /// Accepts a connection. A plain one is returned even if TLS is required: it may bring a four-letter
    /// word.
    pub(super) async fn accept(
        &self,
        port: Port,
        stream: TcpStream,
        address: SocketAddr,
    ) -> io::Result<Stream> {
        let security = &self.security;
        if let Port::Main = port {
            return match security.accept(stream, alpn::NONE).await {
                Ok(stream) => Ok(stream),
                Err(AcceptError::Plain(stream)) => Ok(stream.into()),
                Err(AcceptError::Io(error)) => Err(error),
            };
        }
        let stream = security.accept_tls(stream, alpn::NONE).await?;
        if security.settings().client_ca.is_none() || stream.caller().certificate().is_some() {
            return Ok(stream);
        }
        self.uncertified.fetch_add(1, Ordering::Relaxed);
        let reason = "--secure-port requires a client certificate of --tls-client-ca";
        let limit = self.limit.lock().next(Instant::now());
        if let Some(suppressed) = limit {
            tracing::warn!(%address, suppressed, "refused a connection: the TLS handshake failed: {reason}");
        }
        Err(io::Error::other(reason))
    }

    /// The handshakes in progress, and those that have failed since startup.
    pub(super) fn counts(&self) -> (u64, u64) {
        let statistics = self.security.statistics();
        (statistics.open_handshakes, statistics.failed_handshakes + self.uncertified.load(Ordering::Relaxed))
    }
}
