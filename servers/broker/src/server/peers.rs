//! The port for other brokers.

use quorumkv_links::frames::ConnectionError;
use quorumkv_links::handshake::{self, Handshake, LocalIdentity, MAX_PEER_CONNECTIONS, PeerHandler};
use quorumkv_links::{AddressBook, PeerEvent, Peers};
use quorumkv_protocol::hello::Role;
use quorumkv_protocol::{ClusterId, ErrorCode, Version};
use quorumkv_secure::Security;
use quorumkv_server::listener::Listener;
use tokio_util::sync::CancellationToken;

use crate::core::log::Change;

/// Serves the port for other brokers.
#[derive(Clone, Debug)]
pub(super) struct PeerListener {
    pub(super) cluster: ClusterId,
    pub(super) peers: Peers<PeerEvent<Change>, Change>,
    pub(super) stopping: CancellationToken,
}

impl PeerListener {
    pub(super) async fn run(self, listener: Listener) {
        let (tasks, stopping) = (self.peers.tasks.clone(), self.stopping.clone());
        handshake::PeerListener::spawn(self, listener, MAX_PEER_CONNECTIONS, &tasks, stopping);
    }
}

impl PeerHandler for PeerListener {
    type Client = ();

    fn identity(&self) -> LocalIdentity {
        LocalIdentity { node: self.peers.me, cluster: Some(self.cluster), committed: Version::ZERO }
    }

    fn security(&self) -> &Security {
        self.peers.dialer.security()
    }

    fn address_book(&self) -> &AddressBook {
        &self.peers.address_book
    }

    async fn serve(&self, handshake: Handshake, _client: Option<()>) -> Result<(), ConnectionError> {
        match handshake.role {
            Role::Peer { node } => handshake.serve_peer(node, &self.peers).await,
            Role::Client { .. } | Role::Forwarder { .. } => {
                Err(handshake.refuse(ErrorCode::NotPermitted, "this port is for other brokers").await)
            }
        }
    }
}
