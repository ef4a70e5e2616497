//! What the calls of a connection share, and when the connection is given up.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Server;
use super::limits::{DEFAULT_TIMEOUT, PROGRESS_BYTES};
use crate::budget::Account;
use crate::login::Peer;

/// After a stop, a connection on which nothing happens for this long is closed.
const QUIET: Duration = Duration::from_millis(250);

/// The requests that a port serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scope {
    All,
    /// Only metrics, health checks and the version.
    Probes,
    /// One probe over HTTP/1.1, on a connection beyond the limit of clients.
    Excess,
}

pub(super) struct Connection {
    pub(super) server: Arc<Server>,
    pub(super) peer: Arc<Peer>,
    pub(super) scope: Scope,
    pub(super) requests: Arc<Account>,
    pub(super) responses: Arc<Account>,
    pub(super) large_requests: Arc<Semaphore>,
    /// Ends streams and blocking calls, once the client has been told to start no others here.
    pub(super) closing: CancellationToken,
    /// The calls that have no reply yet.
    pub(super) running: AtomicUsize,
    /// The bytes of all responses so far. It wraps around, as does `written`.
    pub(super) queued: AtomicUsize,
    /// Those of them that were written or discarded.
    pub(super) written: AtomicUsize,
}

/// A call's place among those of the node.
pub(super) struct Slot {
    pub(super) connection: Arc<Connection>,
    /// Whether the node had all the calls of its pool that it takes already.
    pub(super) is_excess: bool,
    pool: Pool,
}

/// The kinds of calls that have places of their own, so that none of them starves another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pool {
    Calls,
    Streams,
    Renewals,
}

impl Connection {
    pub(super) fn new(server: &Arc<Server>, peer: Arc<Peer>, scope: Scope) -> Arc<Self> {
        Arc::new(Self {
            server: Arc::clone(server),
            peer,
            scope,
            requests: Account::new(server.limits.connection_request_bytes, &server.requests),
            responses: Account::new(server.limits.connection_response_bytes, &server.responses),
            large_requests: Arc::new(Semaphore::new(server.limits.large_requests)),
            closing: CancellationToken::new(),
            running: AtomicUsize::new(0),
            queued: AtomicUsize::new(0),
            written: AtomicUsize::new(0),
        })
    }

    /// Resolves when the client leaves responses unread while the node is short of memory. It must be polled in
    /// the connection's task, after the calls: nothing else wakes it when a backlog begins.
    pub(super) async fn stalled(&self) {
        loop {
            let (written, backlog) = poll_fn(|_| {
                let written = self.written.load(Relaxed);
                match self.queued.load(Relaxed).wrapping_sub(written) {
                    0 => Poll::Pending,
                    backlog => Poll::Ready((written, backlog)),
                }
            })
            .await;
            sleep(self.server.limits.stall).await;
            // The timer may have fired because this task, and not the client, was held up.
            tokio::task::yield_now().await;
            let progress = self.written.load(Relaxed).wrapping_sub(written);
            if progress < backlog.min(PROGRESS_BYTES) && self.server.is_short() {
                return;
            }
        }
    }

    /// Resolves after `stop`, when there is no use in waiting longer for the client.
    pub(super) async fn stopped(&self, stop: &CancellationToken) {
        stop.cancelled().await;
        let quiet = async {
            loop {
                let written = self.written.load(Relaxed);
                sleep(QUIET).await;
                if self.running.load(Relaxed) == 0 && self.written.load(Relaxed) == written {
                    return;
                }
            }
        };
        let _ = timeout(DEFAULT_TIMEOUT, quiet).await;
    }
}

impl Slot {
    pub(super) fn new(connection: &Arc<Connection>) -> Self {
        Self::in_pool(connection, Pool::Calls)
    }

    pub(super) fn in_pool(connection: &Arc<Connection>, pool: Pool) -> Self {
        let (taken, limit) = pool.places(&connection.server);
        Self { connection: Arc::clone(connection), is_excess: taken.fetch_add(1, Relaxed) >= limit, pool }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.pool.places(&self.connection.server).0.fetch_sub(1, Relaxed);
    }
}

impl Pool {
    /// How many are taken, and how many there are.
    const fn places(self, server: &Server) -> (&AtomicUsize, usize) {
        match self {
            Self::Calls => (&server.calls, server.limits.node_calls),
            Self::Streams => (&server.streams, server.limits.node_streams),
            Self::Renewals => (&server.renewals, server.limits.node_renewals),
        }
    }
}
