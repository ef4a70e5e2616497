//! The client ports.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorumkv_server::Tasks;
use quorumkv_server::listener::{Connection, Listener, set_silence_timeout};
use quorumkv_server::logging::LogLimit;
use tokio_util::sync::CancellationToken;

use super::connection::{ConnectionError, Context, Peer, serve};
use super::subject::subject;
use super::tls::Acceptor;
use crate::core::ConnectionId;

/// A connection whose peer acknowledges nothing for this long is considered dead.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The state that the connections of all client ports share.
#[derive(Clone, Debug)]
pub(super) struct Clients {
    pub(super) context: Context,
    /// The id of the next connection.
    pub(super) next: Arc<AtomicU64>,
    /// Rate-limits the warnings about oversized requests.
    pub(super) oversized: Arc<Mutex<LogLimit>>,
    pub(super) tasks: Tasks,
    /// Cancelled when no more connections are accepted.
    pub(super) stopping: CancellationToken,
    /// Cancelled when all connections must be closed at once.
    pub(super) closing: CancellationToken,
}

impl Clients {
    /// Accepts connections until the server stops. With an acceptor, they use TLS.
    pub(super) async fn run(self, listener: Listener, tls: Option<Acceptor>) {
        let handler = move |connection: Connection| {
            let (address, closing) = (connection.address, self.closing.clone());
            let id = ConnectionId(self.next.fetch_add(1, Ordering::Relaxed));
            let (context, tls) = (self.context.clone(), tls.clone());
            let (oversized, limit) = (Arc::clone(&self.oversized), context.limits.max_packet);
            async move {
                let served = handshake_and_serve(context, id, connection, tls);
                if let Some(Err(error)) = closing.run_until_cancelled(served).await {
                    tracing::debug!(%address, "connection ended: {error}");
                    if let Some(bytes) = oversized_request(&error)
                        && let Some(suppressed) =
                            oversized.lock().unwrap_or_else(PoisonError::into_inner).next(Instant::now())
                    {
                        tracing::warn!(%address, bytes, limit, suppressed, "closed a connection: its request exceeds --jute-maxbuffer");
                    }
                }
            }
        };
        listener.serve(self.tasks, self.stopping, handler).await;
    }
}

/// The length of the request, if that is why a connection has ended. From 256 MiB on, the header is taken for
/// the start of another protocol, such as HTTP or TLS.
fn oversized_request(error: &ConnectionError) -> Option<u32> {
    let ConnectionError::Length(header) = error else { return None };
    Some(u32::from_be_bytes(*header)).filter(|bytes| (1024..256 << 20).contains(bytes))
}

async fn handshake_and_serve(
    context: Context,
    connection: ConnectionId,
    Connection { stream, address, .. }: Connection,
    tls: Option<Acceptor>,
) -> Result<(), ConnectionError> {
    set_silence_timeout(&stream, SILENCE_TIMEOUT)?;
    let Some(acceptor) = tls else {
        let peer = Peer { connection, address, certificate: None };
        return serve(context, peer, stream.into_split()).await;
    };
    let stream = acceptor.accept(stream, address, context.limits.connect_timeout).await?;
    let certificates = stream.get_ref().1.peer_certificates();
    let certificate = certificates.and_then(|chain| subject(chain.first()?));
    let peer = Peer { connection, address, certificate };
    serve(context, peer, tokio::io::split(stream)).await
}
