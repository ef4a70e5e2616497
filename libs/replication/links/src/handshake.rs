//! The accepting side of the handshake: the checks of version, identity and cluster, in that order, so that
//! a stranger does not learn the id of the cluster.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use quorumkv_protocol::entry::Payload;
use quorumkv_protocol::frame::LARGE_FRAME_LIMIT;
use quorumkv_protocol::hello::{HelloError, HelloReply, Limits, Role, Welcome, negotiate};
use quorumkv_protocol::{ClusterId, ErrorCode, NodeId, Version};
use quorumkv_secure::{ConnectionGuard, Event, Record, Security};
use quorumkv_server::Tasks;
use quorumkv_server::listener::{Connection, Listener, PendingHandshake};
use quorumkv_server::logging::LogLimit;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::address_book::AddressBook;
use crate::admission::{Admission, Claim, admit, admit_by_policy};
use crate::frames::{self, ConnectionError, HELLO_TIMEOUT, Reader, Writer};
use crate::greeting::{Denial, Greeting, refuse};
use crate::links::{self, OwnerEvent, Peers};

/// The maximum number of pending handshakes on a port that is only for other nodes.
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
    /// What [`admit_client`](Self::admit_client) finds out about a client.
    type Client: Send;

    /// This node's current identity.
    fn identity(&self) -> LocalIdentity;

    /// Its certificates and modes.
    fn security(&self) -> &Security;

    /// Whether this listener is without TLS whatever the modes are, as one of etcd's `http` URLs is.
    fn is_plain(&self) -> bool {
        false
    }

    /// The addresses of the members, whose hosts their certificates have to name.
    fn address_book(&self) -> &AddressBook;

    /// Authenticates a connection in the role of a client. `None`, the default, holds it to the rule for nodes.
    fn admit_client(
        &self,
        _greeting: &mut Greeting,
    ) -> impl Future<Output = Result<Option<Admitted<Self::Client>>, Denial>> + Send {
        async { Ok(None) }
    }

    /// Accepts or refuses a connection by its role, and serves it to its end. `client` is `None` for a node.
    fn serve(
        &self,
        handshake: Handshake,
        client: Option<Self::Client>,
    ) -> impl Future<Output = Result<(), ConnectionError>> + Send;
}

/// A client that may connect.
#[derive(Debug)]
pub struct Admitted<C> {
    /// Who it is.
    pub client: C,
    /// Whether it counts as a connection without a login.
    pub is_anonymous: bool,
}

/// Serves a port that speaks the protocol of nodes.
#[derive(Debug)]
pub struct PeerListener<H> {
    handler: H,
    stopping: CancellationToken,
    refusals: Mutex<LogLimit>,
}

/// A connection whose `Hello` has the right version and cluster, and is not answered yet. It has the proof
/// that the modes require of its role.
#[derive(Debug)]
pub struct Handshake {
    /// The role that the other side claims.
    pub role: Role,
    /// The negotiated version of the protocol.
    pub version: u16,
    /// The other side.
    pub address: SocketAddr,
    /// The address that it has connected to.
    pub local_address: SocketAddr,
    /// Whether it was held to the rule for nodes, and has proved its claim by a certificate.
    pub is_proven_node: bool,
    /// The cluster that it expects, if that could not be checked because this node has none yet.
    pub unchecked_cluster: Option<ClusterId>,
    local: LocalIdentity,
    reader: Reader,
    writer: Writer,
    stopping: CancellationToken,
}

impl<H: PeerHandler> PeerListener<H> {
    /// Accepts connections in tasks of `tasks`, until `stopping` is cancelled. The listener
    /// [evicts](Listener::evicting) beyond `max_connections`.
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
        let pending = eviction.handshake();
        let (handshake, client, _counted) = tokio::select! {
            // Boxed, because TLS and the login would enlarge the future of every open connection.
            admitted = Box::pin(self.admit(stream, address, pending)) => admitted?,
            () = eviction.evicted() => return Err(ConnectionError::Evicted),
        };
        self.handler.serve(handshake, client).await
    }

    /// Takes a connection through all checks, or refuses it.
    async fn admit(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        pending: PendingHandshake,
    ) -> Result<(Handshake, Option<H::Client>, ConnectionGuard), ConnectionError> {
        if !timeout(HELLO_TIMEOUT, pending.begin(&stream)).await.map_err(|_| ConnectionError::Silent)? {
            return Err(ConnectionError::Closed);
        }
        let security = self.handler.security();
        let tls = (!self.handler.is_plain()).then_some(security);
        let mut greeting = Greeting::receive(tls, stream, address).await?;
        let identified = self.identify(&mut greeting).await;
        let local = self.handler.identity();
        let checked = identified.and_then(|identified| {
            let version = negotiate(&greeting.hello, local.cluster);
            Ok((identified, version.map_err(|error| self.mismatch(address, error))?))
        });
        let (identified, version) = match checked {
            Ok(checked) => checked,
            Err(denial) => return Err(self.deny(greeting, denial).await),
        };
        let (is_proven_node, is_anonymous, client) = match identified {
            Identified::Node(admission) => {
                (admission == Admission::Proven, admission != Admission::Proven, None)
            }
            Identified::Client(Admitted { client, is_anonymous }) => (false, is_anonymous, Some(client)),
        };
        let counted = security.count_connection(greeting.is_tls, is_anonymous);
        let Greeting { hello, local_address, reader, writer, .. } = greeting;
        let (role, stopping) = (hello.role, self.stopping.clone());
        let handshake = Handshake {
            role,
            version,
            address,
            local_address,
            is_proven_node,
            unchecked_cluster: hello.cluster.filter(|_| local.cluster.is_none()),
            local,
            reader,
            writer,
            stopping,
        };
        Ok((handshake, client, counted))
    }

    async fn identify(&self, greeting: &mut Greeting) -> Result<Identified<H::Client>, Denial> {
        negotiate(&greeting.hello, None).map_err(|error| self.mismatch(greeting.address, error))?;
        greeting.check_tls()?;
        let member_addresses = match greeting.hello.role {
            Role::Peer { node } | Role::Forwarder { node } => self.handler.address_book().addresses_of(node),
            // The rules of etcd's peer port hold for clients too.
            Role::Client { .. } if self.handler.security().policy().is_some() => Vec::new(),
            Role::Client { .. } => match self.handler.admit_client(greeting).await? {
                Some(admitted) => return Ok(Identified::Client(admitted)),
                None => Vec::new(),
            },
        };
        let (security, address) = (self.handler.security(), greeting.claimed_address()?);
        let claim = Claim {
            is_tls: greeting.is_tls,
            caller: &greeting.caller,
            address: address.as_deref(),
            member_addresses: &member_addresses,
        };
        let admission = match security.policy() {
            Some(policy) => {
                admit_by_policy(claim, policy, greeting.address.ip(), greeting.local_address.ip()).await
            }
            None => admit(claim, security.tls(), security.login()),
        };
        let admission = admission.map_err(|error| Denial::NotPermitted(error.to_string()))?;
        if security.policy().is_some()
            && matches!(greeting.hello.role, Role::Client { .. })
            && let Some(admitted) = self.handler.admit_client(greeting).await?
        {
            return Ok(Identified::Client(admitted));
        }
        Ok(Identified::Node(admission))
    }

    fn mismatch(&self, address: SocketAddr, error: HelloError) -> Denial {
        let message = error.to_string();
        self.log_refusal(address, &message);
        Denial::Refused(error.code(), message)
    }

    async fn deny(&self, mut greeting: Greeting, denial: Denial) -> ConnectionError {
        let (code, message) = match denial {
            Denial::Broken(error) => return error,
            Denial::Refused(code, message) => (code, message),
            Denial::NotPermitted(message) => {
                self.log_refusal(greeting.address, &message);
                let action = match greeting.hello.role {
                    Role::Client { .. } => "connect",
                    Role::Forwarder { .. } | Role::Peer { .. } => "connect as a node",
                };
                self.handler.security().audit(Record {
                    event: Event::Refusal,
                    user: greeting.caller.user(),
                    address: Some(greeting.address),
                    action,
                    succeeded: false,
                });
                (ErrorCode::NotPermitted, message)
            }
        };
        refuse(&mut greeting.writer, code, message).await
    }

    fn log_refusal(&self, address: SocketAddr, reason: &str) {
        let logged = self.refusals.lock().next(Instant::now());
        if let Some(suppressed) = logged {
            tracing::warn!(%address, suppressed, "refused a connection: {reason}");
        }
    }
}

/// Who has opened a connection.
enum Identified<C> {
    Node(Admission),
    Client(Admitted<C>),
}

impl Handshake {
    /// Welcomes the other side, and returns the connection.
    pub async fn accept(self) -> Result<(Reader, Writer), ConnectionError> {
        self.accept_with(Limits::DEFAULT).await
    }

    /// Like [`accept`](Self::accept), and announces other limits.
    pub async fn accept_with(mut self, limits: Limits) -> Result<(Reader, Writer), ConnectionError> {
        let LocalIdentity { node, cluster, committed } = self.local;
        let welcome = Welcome { version: self.version, cluster, node, committed, limits };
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
            let message = format!(
                "node {node} is this node itself: it has dialled a former member at its own address, or its data \
                 directory is a copy"
            );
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
        let (stopping, version) = (self.stopping.clone(), self.version);
        let handshake = self.check_member(node).await?;
        let Some((inbound, replies)) = peers.routes.accept(node) else {
            return Err(handshake
                .refuse(ErrorCode::Overloaded, "too many connections from other nodes")
                .await);
        };
        let limit = LARGE_FRAME_LIMIT;
        let (mut reader, writer) = handshake.accept().await?;
        reader.set_limit(limit, None);
        stopping
            .run_until_cancelled(links::serve(peers, node, version, inbound, replies, reader, writer))
            .await
            .map_or(Ok(()), Err)
    }
}

#[cfg(test)]
#[path = "handshake_tests.rs"]
mod tests;
