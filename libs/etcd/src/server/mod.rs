//! The server: gRPC and the JSON gateway on one port.
//!
//! A connection is one task, in which all its calls run, so that responses that are ready together leave in one
//! write. `http1` and `http2` hand each request to `dispatch`, which finds it in `routes` and starts an
//! `exchange`; `websocket` carries one such stream in place of `http1`.
//! Memory is counted from the `inbox` to the moment when a `chunk` is written; `limits` has the bounds.

mod authority;
mod chunk;
mod connection;
mod decode;
mod dispatch;
mod exchange;
mod gateway;
mod http1;
mod http2;
mod inbox;
mod limits;
mod outbox;
mod routes;
#[cfg(test)]
mod tests;
pub(crate) mod transport;
mod websocket;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::connection::{Connection, Scope};
use self::limits::Limits;
pub use self::routes::{CallKind, served_methods};
use self::transport::{Protocol, Transport};
use crate::budget::Budget;
use crate::login::Peer;
use crate::service::Service;
use crate::status::Code;
use crate::store::PortTraffic;

/// What the connections of a node share.
pub struct Server {
    service: Arc<Service>,
    observer: Observer,
    traffic: Arc<PortTraffic>,
    limits: Limits,
    requests: Arc<Budget>,
    responses: Arc<Budget>,
    /// The calls that are running, or whose responses are not written yet.
    calls: AtomicUsize,
    /// The same for the other [pools](connection::Pool).
    streams: AtomicUsize,
    renewals: AtomicUsize,
}

type Observer = Box<dyn Fn(&'static str, Code, Duration) + Send + Sync>;

impl Server {
    /// `observer` is told the gRPC path, the outcome and the duration of each call of a served method, also of one
    /// through the gateway. It runs in the connection's task.
    pub fn new(
        service: Arc<Service>,
        observer: impl Fn(&'static str, Code, Duration) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let limits = Limits::for_node(service.limits, service.max_response_bytes());
        Self::with_limits(service, Box::new(observer), limits)
    }

    fn with_limits(service: Arc<Service>, observer: Observer, limits: Limits) -> Arc<Self> {
        let lasting = served_methods().filter(|(_, kind)| *kind != CallKind::Unary);
        let started = lasting.map(|(path, _)| (path, 0.into())).collect();
        Arc::new(Self {
            service,
            observer,
            traffic: Arc::new(PortTraffic { started, ..PortTraffic::default() }),
            requests: Budget::new(limits.node_request_bytes),
            responses: Budget::new(limits.node_response_bytes),
            calls: AtomicUsize::new(0),
            streams: AtomicUsize::new(0),
            renewals: AtomicUsize::new(0),
            limits,
        })
    }

    /// Serves a client until it disconnects, or until `stop`. Then streams and blocking calls end with
    /// `Unavailable`, and other calls have up to seven seconds to finish.
    pub async fn serve_connection(
        self: &Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send,
        peer: Arc<Peer>,
        stop: &CancellationToken,
    ) {
        self.serve(stream, peer, Scope::All, stop).await;
    }

    /// As [`serve_connection`](Self::serve_connection), for a port that has only `/metrics`, `/version` and the health
    /// checks. It needs no login, and may be used before the node has joined its cluster.
    pub async fn serve_probes(
        self: &Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send,
        peer: Arc<Peer>,
        stop: &CancellationToken,
    ) {
        self.serve(stream, peer, Scope::Probes, stop).await;
    }

    /// As [`serve_connection`](Self::serve_connection), for a connection beyond the limit of clients. It may make one
    /// probe over HTTP/1.1. One of HTTP/2 is closed before its greeting, so that a gRPC client uses another node.
    pub async fn serve_excess(
        self: &Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send,
        peer: Arc<Peer>,
        stop: &CancellationToken,
    ) {
        self.serve(stream, peer, Scope::Excess, stop).await;
    }

    async fn serve(
        self: &Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send,
        peer: Arc<Peer>,
        scope: Scope,
        stop: &CancellationToken,
    ) {
        // The connection polls its token at each wake-up, and the node's would be contended.
        let stop = &stop.child_token();
        let transport = &Transport::new(stream);
        let detected = stop.run_until_cancelled(timeout(self.limits.preface, transport.detect())).await;
        let Some(Ok(Ok(protocol))) = detected else { return };
        match (protocol, scope) {
            (Protocol::Http2, Scope::All) => transport.count_in(Arc::clone(&self.traffic)),
            (Protocol::Http2, Scope::Excess) => return,
            _ => {}
        }
        let connection = &Connection::new(self, peer, scope);
        let serve = async {
            match protocol {
                Protocol::Http1 => http1::serve(connection, transport, stop).await,
                Protocol::Http2 => http2::serve(connection, transport, stop).await.map_err(|e| e.to_string()),
            }
        };
        tokio::select! {
            biased;
            result = serve => {
                if let Err(error) = result {
                    tracing::debug!(error, "an etcd client's connection failed");
                }
                transport.close().await;
            }
            () = connection.stalled() => {
                tracing::warn!("disconnected an etcd client that does not read, as others need the memory");
            }
            () = connection.stopped(stop) => {}
        }
    }

    /// Whether clients that do not read are in the way of others.
    fn is_short(&self) -> bool {
        [&self.requests, &self.responses].iter().any(|budget| budget.is_short(self.limits.stall))
            || self.calls.load(Relaxed) > self.limits.node_calls / 2
    }
}
