//! The listener: accepts connections, shakes hands, and hands each connection to the part that serves it.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_node::Tasks;
use quorumkv_node::links;
use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::hello::{Hello, HelloReply, Limits, Role, Welcome, negotiate};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Clients;
use crate::files;
use crate::net::frames::{self, ConnectionError, HELLO_TIMEOUT, Reader};

/// The most connections without a handshake. Beyond it, the one that has been silent for longest is closed,
/// so that silent connections keep nobody out.
const MAX_HANDSHAKES: usize = 1024;

/// If there is no file left for another connection, the newest one gets this long for its handshake.
const SHORT_HELLO_TIMEOUT: Duration = Duration::from_millis(20);

/// The pause after the system had no file descriptor or memory for another connection.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(100);

/// Serves one port.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    clients: Clients,
    connections: Arc<Semaphore>,
    /// The free places for nodes that forward requests, besides those that take a client's place.
    forwarders: Arc<Semaphore>,
    /// The free places for connections of any kind.
    sockets: Arc<Semaphore>,
    tasks: Tasks,
    stop: CancellationToken,
}

impl Server {
    pub(crate) fn new(
        clients: Clients,
        max_connections: usize,
        tasks: Tasks,
        stop: CancellationToken,
    ) -> Self {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        let (connections, forwarders) = (semaphore(max_connections), semaphore(files::NODES));
        let sockets = semaphore(max_connections + files::NODES + files::of_handshakes());
        Self { clients, connections, forwarders, sockets, tasks, stop }
    }

    /// Accepts connections until the node stops.
    pub(crate) async fn run(self, listener: TcpListener) {
        let mut handshakes = PendingHandshakes::default();
        loop {
            let accepted = tokio::select! {
                accepted = self.accept(&listener, &mut handshakes) => accepted,
                () = self.stop.cancelled() => return,
            };
            match accepted {
                Ok((stream, address, socket)) => {
                    let (server, eviction) = (self.clone(), handshakes.begin());
                    self.tasks.spawn(async move {
                        let _socket = socket;
                        if let Err(error) = server.serve(stream, address, eviction).await {
                            tracing::debug!(%address, "connection ended: {error}");
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!("cannot accept a connection: {error}");
                    sleep(EXHAUSTED_PAUSE).await;
                }
            }
        }
    }

    /// Accepts the next connection, once there is a file for it. That is soon, because clients and nodes
    /// leave some files for connections without a handshake.
    async fn accept(
        &self,
        listener: &TcpListener,
        handshakes: &mut PendingHandshakes,
    ) -> io::Result<(TcpStream, SocketAddr, OwnedSemaphorePermit)> {
        let socket = loop {
            match timeout(SHORT_HELLO_TIMEOUT, Arc::clone(&self.sockets).acquire_owned()).await {
                Ok(socket) => break socket.expect("the semaphore is never closed"),
                Err(_) => handshakes.end_oldest(),
            }
        };
        let (stream, address) = listener.accept().await?;
        Ok((stream, address, socket))
    }

    async fn serve(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        eviction: Eviction,
    ) -> Result<(), ConnectionError> {
        let (mut reader, mut writer) = frames::split(stream)?;
        let hello = tokio::select! {
            hello = timeout(HELLO_TIMEOUT, frames::receive::<Hello>(&mut reader)) => hello,
            // An error would mean that the listener has ended, and the node with it.
            _ = eviction => return Err(ConnectionError::Crowded),
        };
        let hello = match hello.unwrap_or(Err(ConnectionError::Silent)) {
            Ok(hello) => hello,
            Err(error @ ConnectionError::Frame(_)) => {
                let message = format!("this is a quorumkv port, and the first frame is not a Hello: {error}");
                refuse(&mut writer, ErrorCode::Malformed, message).await?;
                return Err(error);
            }
            Err(error) => return Err(error),
        };
        let ours = self.clients.node.cluster();
        let version = match negotiate(&hello, ours) {
            Ok(version) => version,
            Err(error) => {
                tracing::warn!(%address, "refused a connection: {error}");
                return Ok(refuse(&mut writer, error.code(), error.to_string()).await?);
            }
        };
        let welcome = HelloReply::Welcome(Welcome {
            version,
            cluster: ours,
            node: self.clients.node.id,
            committed: self.clients.node.committed(),
            limits: Limits::DEFAULT,
        });
        match hello.role {
            Role::Peer { node } => {
                if let Some((code, message)) = self.objection(node) {
                    return Ok(refuse(&mut writer, code, message).await?);
                }
                let served = self.serve_peer(node, &welcome, reader, writer);
                self.stop.run_until_cancelled(served).await.unwrap_or(Ok(()))
            }
            Role::Client { .. } | Role::Forwarder { .. } => {
                let forwarded = matches!(hello.role, Role::Forwarder { .. });
                let place = if forwarded { self.forwarders.try_acquire().ok() } else { None };
                let Some(_place) = place.or_else(|| self.connections.try_acquire().ok()) else {
                    let message =
                        "this node has as many connections as it accepts: try another node, or later"
                            .to_owned();
                    return Ok(refuse(&mut writer, ErrorCode::Overloaded, message).await?);
                };
                let role = if forwarded { "forwarder" } else { "client" };
                let _counted = self.clients.node.metrics.connected(role);
                frames::send(&mut writer, &welcome).await?;
                self.clients.serve(reader, writer, address, (forwarded, version), &self.stop).await
            }
        }
    }

    /// Why a node may not send peer messages here. An unknown node is accepted: it may be a member in a
    /// configuration that this node does not have yet, and a removed one has to hear of its removal.
    fn objection(&self, node: NodeId) -> Option<(ErrorCode, String)> {
        if self.clients.node.cluster().is_none() {
            return Some((ErrorCode::NotReady, "this node does not belong to a cluster yet".to_owned()));
        }
        let is_this = node == self.clients.node.id;
        is_this.then(|| (ErrorCode::NotPermitted, format!("node {node} is this node itself")))
    }

    /// Receives a member's requests. The replies go back over this connection.
    async fn serve_peer(
        &self,
        node: NodeId,
        welcome: &HelloReply,
        reader: Reader,
        mut writer: OwnedWriteHalf,
    ) -> Result<(), ConnectionError> {
        let Some(way) = self.clients.node.routes.accept(node) else {
            let message = "this node has more connections of members than members need".to_owned();
            return Ok(refuse(&mut writer, ErrorCode::Overloaded, message).await?);
        };
        let _counted = self.clients.node.metrics.connected("member");
        frames::send(&mut writer, welcome).await?;
        Err(links::serve(&self.clients.node.peers(), node, way, reader, writer).await)
    }
}

/// Fires when a connection without a handshake has to make room for others.
type Eviction = oneshot::Receiver<()>;

/// The connections without a handshake, oldest first, and some that have completed it since.
#[derive(Default)]
struct PendingHandshakes(VecDeque<oneshot::Sender<()>>);

impl PendingHandshakes {
    /// Adds a connection. If there are too many, the oldest one has to go.
    fn begin(&mut self) -> Eviction {
        while self.0.front().is_some_and(oneshot::Sender::is_closed) {
            self.0.pop_front();
        }
        if self.0.len() >= MAX_HANDSHAKES {
            self.0.retain(|eviction| !eviction.is_closed());
        }
        if self.0.len() >= MAX_HANDSHAKES {
            self.end_oldest();
        }
        let (end, eviction) = oneshot::channel();
        self.0.push_back(end);
        eviction
    }

    /// Closes the oldest connection, if there is one.
    fn end_oldest(&mut self) {
        while let Some(oldest) = self.0.pop_front() {
            // If it has just completed the handshake, nobody listens here, and the next one has to go.
            if oldest.send(()).is_ok() {
                return;
            }
        }
    }
}

async fn refuse(writer: &mut OwnedWriteHalf, code: ErrorCode, message: String) -> io::Result<()> {
    frames::send(writer, &HelloReply::Refused { code, message }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_keeps_nobody_out_and_costs_those_who_spoke_nothing() {
        let mut handshakes = PendingHandshakes::default();
        let mut silent: Vec<Eviction> = (0..MAX_HANDSHAKES).map(|_| handshakes.begin()).collect();
        // The second connection shakes hands, so there is room for one more.
        drop(silent.remove(1));
        silent.push(handshakes.begin());
        assert!(silent.iter_mut().all(|eviction| eviction.try_recv().is_err()), "nobody has to go yet");
        silent.push(handshakes.begin());
        assert_eq!(silent[0].try_recv(), Ok(()), "the oldest goes");
        assert!(silent[1..].iter_mut().all(|eviction| eviction.try_recv().is_err()), "and nobody else");
    }
}
