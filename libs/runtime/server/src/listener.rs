//! The accept loop of every port: connection limits, socket options, and the eviction of
//! connections that do not complete their handshake.

mod budget;
mod limit;
#[cfg(test)]
mod tests;
pub mod unix;

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorumkv_files::is_out_of_descriptors;
use socket2::{SockRef, TcpKeepalive};
use thiserror::Error;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::CancellationToken;

use self::budget::Share;
pub use self::budget::{Eviction, MAX_HANDSHAKES, PendingHandshake, SocketBudget};
pub use self::limit::{ConnectionLimit, Slot};
use crate::logging::LogLimit;
use crate::tasks::Tasks;

/// The length of the system's queue of new connections. The usual 128 overflow when all clients reconnect after
/// a restart, and a client that finds the queue full waits for a second or more.
const BACKLOG: u32 = 4096;

/// The pause after the system had no file descriptor or memory for another connection.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(100);

/// Detects a vanished peer after about two minutes. A peer that only stops reading stays connected.
pub const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(15))
    .with_retries(4);

/// How long the client of an HTTP port may leave its responses unread.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A port cannot be listened on.
#[derive(Debug, Error)]
#[error("cannot listen on {address}: {source} (is another server running there?)")]
pub struct ListenError {
    /// The address and port.
    pub address: SocketAddr,
    /// The system's error.
    pub source: io::Error,
}

/// A bound port.
#[derive(Debug)]
pub struct Listener {
    /// Never empty.
    sockets: Vec<Socket>,
    address: SocketAddr,
    limit: Arc<ConnectionLimit>,
    /// `Some` if the listener evicts at its limit, and does not refuse.
    share: Option<Share>,
    /// The budget from which it takes that share.
    budget: Option<Arc<SocketBudget>>,
    /// An accepted connection for which there is no room yet.
    waiting: Option<(TcpStream, SocketAddr)>,
    warnings: LogLimit,
}

#[derive(Debug)]
enum Socket {
    Tcp(TcpListener),
    Unix(unix::SocketFile),
}

/// An accepted connection, with `TCP_NODELAY` and [`KEEPALIVE`].
#[derive(Debug)]
pub struct Connection {
    /// The socket.
    pub stream: TcpStream,
    /// The other side.
    pub address: SocketAddr,
    /// To be dropped when the handshake is complete.
    pub eviction: Eviction,
}

impl Listener {
    /// Binds a port, or any free one for 0. It has no limit yet.
    ///
    /// # Errors
    /// The system's error.
    pub fn bind(host: IpAddr, port: u16) -> Result<Self, ListenError> {
        let address = SocketAddr::new(host, port);
        let bind = || {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            Ok((socket.local_addr()?, socket.listen(BACKLOG)?))
        };
        let (address, socket) = bind().map_err(|source| ListenError { address, source })?;
        Ok(Self::new(Socket::Tcp(socket), address))
    }

    /// Binds a [Unix socket](unix). It has no limit yet.
    ///
    /// # Errors
    /// The system's error.
    pub fn bind_unix(path: &Path) -> io::Result<Self> {
        Ok(Self::new(Socket::Unix(unix::SocketFile::bind(path)?), unix::ADDRESS))
    }

    fn new(socket: Socket, address: SocketAddr) -> Self {
        let limit = ConnectionLimit::new(usize::MAX, None);
        let (sockets, warnings) = (vec![socket], LogLimit::default());
        Self { sockets, address, limit, share: None, budget: None, waiting: None, warnings }
    }

    /// Also accepts at the addresses of `other`, within this listener's limit.
    #[must_use]
    pub fn merged(mut self, other: Self) -> Self {
        self.sockets.extend(other.sockets);
        self
    }

    /// Closes new connections beyond `limit`, which several listeners may share.
    #[must_use]
    pub fn refusing(self, limit: Arc<ConnectionLimit>) -> Self {
        Self { limit, ..self }
    }

    /// Makes [`evicting`](Self::evicting) share a budget with other listeners.
    #[must_use]
    pub fn within(self, budget: &Arc<SocketBudget>) -> Self {
        Self { budget: Some(Arc::clone(budget)), ..self }
    }

    /// Closes the oldest connection that still has its [`Eviction`] if `most` have one, or if the budget is used up.
    /// So idle connections keep nobody out. If there is none, new connections wait in the backlog.
    /// A listener that shares no budget has `most` connections in all.
    #[must_use]
    pub fn evicting(self, most: usize) -> Self {
        let budget = self.budget.clone().unwrap_or_else(|| SocketBudget::new(most));
        Self { share: Some(Share::new(budget, most)), ..self }
    }

    /// The first bound address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Runs `handler` in a task for each connection, until `stopping` is cancelled. Connections that are open
    /// then are left to their handlers.
    pub async fn serve<F>(
        mut self,
        tasks: Tasks,
        stopping: CancellationToken,
        handler: impl Fn(Connection) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        while let Some((connection, slot)) = stopping.run_until_cancelled(self.accept()).await {
            // Boxed, or the task would hold two copies of it.
            let served = Box::pin(handler(connection));
            tasks.spawn(async move {
                served.await;
                drop(slot);
            });
        }
    }

    /// The next connection within the limit. It counts until its slot is dropped. Cancel safe.
    pub async fn accept(&mut self) -> (Connection, Slot) {
        loop {
            let address = self.next_address().await;
            let admitted = match &self.share {
                Some(share) => Ok(share.admit(address.ip().to_canonical()).await),
                None => {
                    self.limit.acquire(address.ip().to_canonical()).map(|slot| (slot, Eviction::default()))
                }
            };
            let (stream, _) = self.waiting.take().expect("a connection has this address");
            match admitted {
                Ok((slot, eviction)) => {
                    // These fail only on a Unix socket, or on a broken connection, which its first read
                    // reports.
                    let _ = stream.set_nodelay(true);
                    let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
                    return (Connection { stream, address, eviction }, slot);
                }
                Err(reason) => {
                    if let Some(suppressed) = self.warnings.next(std::time::Instant::now()) {
                        tracing::warn!(%address, suppressed, "refused a connection: {reason}");
                    }
                }
            }
        }
    }

    /// Accepts a connection, unless one is waiting, and returns the address of that.
    async fn next_address(&mut self) -> SocketAddr {
        loop {
            if let Some((_, address)) = &self.waiting {
                return *address;
            }
            match poll_fn(|cx| self.poll_accept(cx)).await {
                Ok(accepted) => self.waiting = Some(accepted),
                Err(error) => {
                    if let Some(suppressed) = self.warnings.next(std::time::Instant::now()) {
                        let port = self.address.port();
                        tracing::warn!(port, suppressed, "cannot accept a connection: {error}");
                    }
                    if let Some(share) = self.share.as_ref().filter(|_| is_out_of_descriptors(&error)) {
                        share.evict();
                    }
                    sleep(EXHAUSTED_PAUSE).await;
                }
            }
        }
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        // The sockets take turns, so that a busy one starves no other.
        self.sockets.rotate_left(1);
        let poll = |socket: &Socket| match socket {
            Socket::Tcp(socket) => socket.poll_accept(cx),
            Socket::Unix(socket) => socket.poll_accept(cx),
        };
        self.sockets.iter().map(poll).find(Poll::is_ready).unwrap_or(Poll::Pending)
    }
}

/// Makes a connection fail if the other side acknowledges nothing for `silence`, or reads nothing for that long.
///
/// # Errors
/// The system's error.
pub fn set_silence_timeout(stream: &TcpStream, silence: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_user_timeout(Some(silence))?;
    socket.set_tcp_keepalive(
        &TcpKeepalive::new().with_time(silence / 2).with_interval(silence / 8).with_retries(4),
    )
}

/// Makes a connection of an HTTP port fail if its client takes none of the bytes that wait for it for 30 s. The
/// system sees the progress of a slow reader long before a write would return.
pub fn set_write_timeout(stream: &TcpStream) {
    // This fails only on a Unix socket, or on a broken connection, which its first read reports.
    let _ = SockRef::from(stream).set_tcp_user_timeout(Some(WRITE_TIMEOUT));
}

/// The idle timeout of a connection. It only moves the deadline of one timer, which is cheaper than a `timeout`
/// for each request.
#[derive(Debug)]
pub struct IdleTimer {
    timer: Pin<Box<Sleep>>,
    limit: Duration,
}

impl IdleTimer {
    /// A timer with this limit.
    #[must_use]
    pub fn new(limit: Duration) -> Self {
        Self { timer: Box::pin(sleep(limit)), limit }
    }

    /// Restarts the timer, and waits until it expires.
    pub async fn restart(&mut self) {
        self.timer.as_mut().reset(Instant::now() + self.limit);
        self.timer.as_mut().await;
    }
}
