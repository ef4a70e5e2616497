//! The port of a node: hands each connection to the part that serves its role.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use quorumkv_links::AddressBook;
use quorumkv_links::frames::ConnectionError;
use quorumkv_links::greeting::{Denial, Greeting};
use quorumkv_links::handshake::{Admitted, Handshake, LocalIdentity, PeerHandler, PeerListener};
use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::hello::Role;
use quorumkv_secure::Security;
use quorumkv_server::listener::{Listener, MAX_HANDSHAKES};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::clients::Remote;
use super::origin::Origin;
use super::{Clients, login};
use crate::files;
use crate::shared::{MESH_ROLE, NO_MESH, Principal};

/// Accepts connections until `stop` is cancelled. Each listener comes with whether it is always without TLS.
pub(crate) fn listen(listeners: Vec<(Listener, bool)>, clients: &Clients, stop: &CancellationToken) {
    // The other half is for the links of replicas and keepers.
    let node_slots = Arc::new(Semaphore::new(files::NODES / 2));
    for (listener, is_plain) in listeners {
        let node_slots = Arc::clone(&node_slots);
        let port = Port { clients: clients.clone(), is_plain, node_slots, stop: stop.clone() };
        PeerListener::spawn(port, listener, MAX_HANDSHAKES, &clients.node.tasks, stop.clone());
    }
}

struct Port {
    clients: Clients,
    is_plain: bool,
    /// The free slots for nodes that forward requests, or have their own. Further ones take a client's slot.
    node_slots: Arc<Semaphore>,
    stop: CancellationToken,
}

impl PeerHandler for Port {
    type Client = Principal;

    fn identity(&self) -> LocalIdentity {
        let node = &self.clients.node;
        LocalIdentity {
            node: node.id,
            cluster: node.topology.cluster(),
            committed: node.freshness.committed(),
        }
    }

    fn security(&self) -> &Security {
        &self.clients.node.security
    }

    fn is_plain(&self) -> bool {
        self.is_plain
    }

    fn address_book(&self) -> &AddressBook {
        &self.clients.node.topology.address_book
    }

    async fn admit_client(&self, greeting: &mut Greeting) -> Result<Option<Admitted<Principal>>, Denial> {
        let client = login::authenticate(&self.clients.node, greeting).await?;
        Ok(Some(Admitted { is_anonymous: matches!(client, Principal::Anonymous), client }))
    }

    async fn serve(&self, handshake: Handshake, client: Option<Principal>) -> Result<(), ConnectionError> {
        if handshake.role == MESH_ROLE {
            let Some(mesh) = self.clients.node.topology.mesh.get() else {
                self.clients.node.health.record_refused_mesh();
                return Err(handshake.refuse(ErrorCode::NotPermitted, NO_MESH).await);
            };
            let version = handshake.version;
            let (reader, writer) = handshake.accept().await?;
            return mesh.send((reader, writer, version)).await.map_err(|_| ConnectionError::Closed);
        }
        let metrics = &self.clients.node.metrics;
        let forwarded = match handshake.role {
            Role::Peer { node } => {
                let _counted = metrics.connected("member");
                return handshake.serve_peer(node, &self.clients.node.peers()).await;
            }
            Role::Forwarder { .. } => true,
            Role::Client { .. } => false,
        };
        let is_of_node = forwarded || login::calls_itself_node(&handshake.role);
        let slot = if is_of_node { self.node_slots.try_acquire().ok() } else { None };
        let Some(_slot) = slot.or_else(|| self.clients.node.limits.connections.try_acquire().ok()) else {
            let message = "this node has as many connections as it accepts: try another node, or later";
            return Err(handshake.refuse(ErrorCode::Overloaded, message).await);
        };
        let _counted = metrics.connected(if forwarded { "forwarder" } else { "client" });
        let (origin, version) =
            (Origin { peer: handshake.address, local: handshake.local_address }, handshake.version);
        let is_node = login::is_node_without_login(&self.clients.node, &handshake.role);
        let principal =
            client.unwrap_or(if handshake.is_proven_node { Principal::Node } else { Principal::Anonymous });
        let (expected, node) = (handshake.unchecked_cluster, &self.clients.node);
        // A client of the cluster that this one replaces may connect while this node starts. This needs no waker:
        // each request wakes the task, and the check comes first.
        let is_foreign = poll_fn(|_| match expected.zip(node.topology.cluster()) {
            Some((expected, actual)) if expected != actual => Poll::Ready(()),
            Some(_) | None => Poll::Pending,
        });
        let (reader, writer) = handshake.accept_with(self.clients.limits(forwarded)).await?;
        let remote = Remote { origin, principal, forwarded, is_node, version };
        tokio::select! {
            biased;
            () = is_foreign => Err(ConnectionError::Refused("the client expects another cluster".to_owned())),
            ended = self.clients.serve(reader, writer, remote, &self.stop) => ended,
        }
    }
}
