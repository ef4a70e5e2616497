//! The client ports.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorumkv_server::Tasks;
use quorumkv_server::listener::{Connection, Listener, set_silence_timeout};
use quorumkv_server::logging::LogLimit;
use tokio_util::sync::CancellationToken;

use super::connection::{ConnectionError, Context, Peer, serve};
use super::login::certified_user;
use super::subject::subject;
use super::tls::{Handshakes, Port};
use crate::core::ConnectionId;

/// A connection whose peer acknowledges nothing for this long is considered dead.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The state that the connections of all client ports share.
#[derive(Clone, Debug)]
pub(super) struct Clients {
    pub(super) context: Context,
    /// The id of the next connection.
    pub(super) next: Arc<AtomicU64>,
    pub(super) handshakes: Arc<Handshakes>,
    /// Rate-limits the warnings about oversized requests and plain clients.
    pub(super) warnings: Arc<Mutex<LogLimit>>,
    pub(super) tasks: Tasks,
    /// Cancelled when no more connections are accepted.
    pub(super) stopping: CancellationToken,
    /// Cancelled when all connections must be closed at once.
    pub(super) closing: CancellationToken,
}

impl Clients {
    /// Accepts connections until the server stops.
    pub(super) async fn run(self, listener: Listener, port: Port) {
        let (tasks, stopping, clients) = (self.tasks.clone(), self.stopping.clone(), Arc::new(self));
        let handler = move |connection: Connection| {
            let (address, clients) = (connection.address, Arc::clone(&clients));
            let id = ConnectionId(clients.next.fetch_add(1, Ordering::Relaxed));
            async move {
                let served = clients.handshake_and_serve(id, connection, port);
                if let Some(Err(error)) = clients.closing.run_until_cancelled(served).await {
                    clients.report(address, &error);
                }
            }
        };
        listener.serve(tasks, stopping, handler).await;
    }

    async fn handshake_and_serve(
        &self,
        connection: ConnectionId,
        Connection { stream, address, .. }: Connection,
        port: Port,
    ) -> Result<(), ConnectionError> {
        set_silence_timeout(&stream, SILENCE_TIMEOUT)?;
        let stream = self.handshakes.accept(port, stream, address).await?;
        let certificate = stream.caller().certificate().and_then(|certificate| subject(certificate.der()));
        let user = certified_user(&self.context.security, stream.caller());
        let peer = Peer { connection, address, certificate, user, is_tls: stream.is_tls() };
        let (read, write) = stream.into_split();
        serve(self.context.clone(), peer, read, write).await
    }

    /// Logs why a connection has ended. ZooKeeper's protocol has no way to tell the client.
    fn report(&self, address: SocketAddr, error: &ConnectionError) {
        tracing::debug!(%address, "connection ended: {error}");
        let next = || self.warnings.lock().next(Instant::now());
        let limit = self.context.limits.max_packet;
        match error {
            ConnectionError::Plain if let Some(suppressed) = next() => {
                tracing::warn!(%address, suppressed, "refused a connection: {error}");
            }
            // From 256 MiB on, the header is taken for the start of another protocol, such as HTTP or TLS.
            ConnectionError::Length(header)
                if let bytes = u32::from_be_bytes(*header)
                    && (limit + 1..256 << 20).contains(&bytes)
                    && let Some(suppressed) = next() =>
            {
                tracing::warn!(%address, bytes, limit, suppressed, "closed a connection: its request exceeds --jute-maxbuffer");
            }
            _ => {}
        }
    }
}
