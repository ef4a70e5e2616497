//! The accepting side of the handshake: `Hello`, and the checks of version, cluster and identity.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use quorumkv_protocol::entry::Payload;
use quorumkv_protocol::hello::{Hello, HelloReply, Limits, Role, Welcome, negotiate};
use quorumkv_protocol::{ClusterId, ErrorCode, NodeId, Version};
use quorumkv_server::Tasks;
use quorumkv_server::listener::{Connection, Listener};
use quorumkv_server::logging::LogLimit;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::frames::{self, ConnectionError, HELLO_TIMEOUT, Reader};
use crate::links::{self, OwnerEvent, Peers};

/// The maximum number of connections on a port that is only for other nodes.
pub const MAX_PEER_CONNECTIONS: usize = 256;

/// This node, as it presents itself.
#[derive(Clone, Copy, Debug)]
pub struct LocalIdentity {
    /// Its identity.
    pub node: NodeId,
    /// Its cluster, once it belongs to one.
    pub cluster: Option<ClusterId>,
    /// The commit index reported to clients.
    pub committed: Version,
}

/// The part of a server that takes the connections of a [`PeerListener`].
pub trait PeerHandler: Send + Sync + 'static {
    /// This node's current identity.
    fn identity(&self) -> LocalIdentity;

    /// Accepts or refuses a connection by its role, and serves it to its end.
    fn serve(&self, handshake: Handshake) -> impl Future<Output = Result<(), ConnectionError>> + Send;
}

/// Serves a port that speaks the protocol of nodes.
#[derive(Debug)]
pub struct PeerListener<H> {
    handler: H,
    stopping: CancellationToken,
    refusals: Mutex<LogLimit>,
}

/// A connection whose `Hello` has the right version and cluster, and is not answered yet.
#[derive(Debug)]
pub struct Handshake {
    /// The role that the other side claims.
    pub role: Role,
    /// The negotiated version of the protocol.
    pub version: u16,
    /// The other side.
    pub address: SocketAddr,
    local: LocalIdentity,
    reader: Reader,
    writer: OwnedWriteHalf,
    stopping: CancellationToken,
}

impl<H: PeerHandler> PeerListener<H> {
    /// Accepts up to `max_connections` in tasks of `tasks`, until `stopping` is cancelled.
    pub fn spawn(
        handler: H,
        listener: Listener,
        max_connections: usize,
        tasks: &Tasks,
        stopping: CancellationToken,
    ) {
        let this = Arc::new(Self { handler, stopping: stopping.clone(), refusals: Mutex::default() });
        tasks.spawn(listener.evicting(max_connections).serve(tasks.clone(), stopping, move |connection| {
            let (this, address) = (Arc::clone(&this), connection.address);
            async move {
                if let Err(error) = this.serve(connection).await {
                    tracing::debug!(%address, "connection ended: {error}");
                }
            }
        }));
    }

    async fn serve(
        &self,
        Connection { stream, address, eviction }: Connection,
    ) -> Result<(), ConnectionError> {
        let (mut reader, mut writer) = frames::split(stream)?;
        let hello = tokio::select! {
            hello = timeout(HELLO_TIMEOUT, frames::receive::<Hello>(&mut reader)) => hello,
            () = eviction.evicted() => return Err(ConnectionError::Evicted),
        };
        let hello = match hello.unwrap_or(Err(ConnectionError::Silent)) {
            Err(ConnectionError::Frame(error)) => {
                let message = format!("this is a quorumkv port, and the first frame is not a Hello: {error}");
                return Err(refuse(&mut writer, ErrorCode::Malformed, message).await);
            }
            hello => hello?,
        };
        let (local, stopping) = (self.handler.identity(), self.stopping.clone());
        match negotiate(&hello, local.cluster) {
            Ok(version) => {
                self.handler
                    .serve(Handshake { role: hello.role, version, address, local, reader, writer, stopping })
                    .await
            }
            Err(error) => {
                let logged =
                    self.refusals.lock().unwrap_or_else(PoisonError::into_inner).next(Instant::now());
                if let Some(suppressed) = logged {
                    tracing::warn!(%address, suppressed, "refused a connection: {error}");
                }
                Err(refuse(&mut writer, error.code(), error.to_string()).await)
            }
        }
    }
}

impl Handshake {
    /// Welcomes the other side, and returns the connection.
    pub async fn accept(mut self) -> Result<(Reader, OwnedWriteHalf), ConnectionError> {
        let LocalIdentity { node, cluster, committed } = self.local;
        let welcome = Welcome { version: self.version, cluster, node, committed, limits: Limits::DEFAULT };
        frames::send(&mut self.writer, &HelloReply::Welcome(welcome)).await?;
        Ok((self.reader, self.writer))
    }

    /// Tells the other side why it is refused, and returns that as an error.
    pub async fn refuse(mut self, code: ErrorCode, message: &str) -> ConnectionError {
        refuse(&mut self.writer, code, message.to_owned()).await
    }

    /// Refuses `node` if it cannot be another member of this cluster. An unknown node passes: it may be a member
    /// in a configuration that this node does not have yet, and a removed one has to hear of its removal.
    pub async fn check_member(self, node: NodeId) -> Result<Self, ConnectionError> {
        if self.local.cluster.is_none() {
            Err(self.refuse(ErrorCode::NotReady, "this node does not belong to a cluster yet").await)
        } else if node == self.local.node {
            let message = format!("node {node} is this node itself: is its data directory a copy?");
            Err(self.refuse(ErrorCode::NotPermitted, &message).await)
        } else {
            Ok(self)
        }
    }

    /// Checks the replica `node`, and hands its requests to the owner until the connection or the listener ends.
    pub async fn serve_peer<E: OwnerEvent<P>, P: Payload>(
        self,
        node: NodeId,
        peers: &Peers<E, P>,
    ) -> Result<(), ConnectionError> {
        let stopping = self.stopping.clone();
        let handshake = self.check_member(node).await?;
        let Some(route) = peers.routes.accept(node) else {
            return Err(handshake
                .refuse(ErrorCode::Overloaded, "too many connections from other nodes")
                .await);
        };
        let (reader, writer) = handshake.accept().await?;
        stopping
            .run_until_cancelled(links::serve(peers, node, route, reader, writer))
            .await
            .map_or(Ok(()), Err)
    }
}

async fn refuse(writer: &mut OwnedWriteHalf, code: ErrorCode, message: String) -> ConnectionError {
    let sent = frames::send(writer, &HelloReply::Refused { code, message: message.clone() }).await;
    sent.map_or_else(ConnectionError::Io, |()| ConnectionError::Refused(message))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::net::TcpStream;

    use super::*;

    /// Accepts other members, and holds their connections.
    struct Holder;

    impl PeerHandler for Holder {
        fn identity(&self) -> LocalIdentity {
            LocalIdentity { node: NodeId::new(1), cluster: Some(ClusterId::new(7)), committed: Version::ZERO }
        }

        async fn serve(&self, handshake: Handshake) -> Result<(), ConnectionError> {
            let Role::Peer { node } = handshake.role else { unreachable!("the test connects as a peer") };
            handshake.check_member(node).await?.accept().await?.0.begin().await
        }
    }

    fn start(max_connections: usize) -> String {
        let listener = Listener::bind(Ipv4Addr::LOCALHOST.into(), 0).unwrap();
        let address = listener.address().to_string();
        PeerListener::spawn(Holder, listener, max_connections, &Tasks::default(), CancellationToken::new());
        address
    }

    async fn connect(address: &str, cluster: u64, node: u64) -> Result<impl Sized, ConnectionError> {
        let hello = Hello::new(Some(ClusterId::new(cluster)), Role::Peer { node: NodeId::new(node) });
        frames::connect(address, &hello, 1 << 10).await
    }

    #[tokio::test]
    async fn another_cluster_and_a_copy_of_this_node_are_refused() {
        let address = start(4);
        assert!(connect(&address, 7, 2).await.is_ok());
        assert!(matches!(connect(&address, 8, 2).await, Err(ConnectionError::Refused(_))));
        assert!(
            matches!(connect(&address, 7, 1).await, Err(ConnectionError::Refused(why)) if why.contains("itself"))
        );
    }

    #[tokio::test]
    async fn the_limit_evicts_a_silent_connection_and_holds_against_members() {
        let address = start(2);
        let _member = connect(&address, 7, 2).await.unwrap();
        let _silent = TcpStream::connect(&address).await.unwrap();
        let _second =
            timeout(HELLO_TIMEOUT / 2, connect(&address, 7, 3)).await.expect("not kept out").unwrap();
        assert!(
            timeout(HELLO_TIMEOUT / 20, connect(&address, 7, 4)).await.is_err(),
            "served beyond the limit"
        );
    }
}
