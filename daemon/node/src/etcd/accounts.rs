//! The node's users and rights, for etcd's API.

use std::net::SocketAddr;
use std::sync::Arc;

use quorumkv_etcd::status::Status;
use quorumkv_etcd::store::{Accounts, CurrentRights};
use quorumkv_protocol::access::{AccessTable, Identity, Proof, Requirement};
use quorumkv_protocol::hello::ACTORS;
use quorumkv_secure::{Mode, Security};
use tokio::sync::watch;

use crate::shared::{Node, Principal, Session};

/// The users of this node.
pub(super) struct NodeAccounts {
    node: Arc<Node>,
    /// The address of the node's native port.
    native: SocketAddr,
    /// Whether the node is in etcd's place. As etcd does, it then enables logins however open the peer port is.
    is_lenient: bool,
}

impl NodeAccounts {
    pub(super) const fn new(node: Arc<Node>, native: SocketAddr, is_lenient: bool) -> Self {
        Self { node, native, is_lenient }
    }

    /// The native port, if other machines can pose as a node there.
    pub(super) fn unguarded_port(&self) -> Option<SocketAddr> {
        let security = &self.node.security;
        let are_nodes_proven = match security.policy() {
            Some(policy) => policy.requires_certificate && !self.node.settings.has_plain_peer_url,
            None => security.tls() == Mode::Require || security.login() == Mode::Require,
        };
        (!are_nodes_proven && !self.native.ip().to_canonical().is_loopback()).then_some(self.native)
    }
}

impl Accounts for NodeAccounts {
    fn security(&self) -> &Security {
        &self.node.security
    }

    fn login(&self) -> Mode {
        self.node.users.login_mode()
    }

    fn table(&self) -> Result<Arc<AccessTable>, Status> {
        Ok(self.node.users.access()?)
    }

    fn tables(&self) -> watch::Receiver<Arc<AccessTable>> {
        self.node.state().watch_access()
    }

    /// The port itself ends a login whose password is gone, so the kind of proof makes no difference here.
    fn current_rights(&self, user: Identity, address: SocketAddr) -> Result<CurrentRights, Status> {
        let session = Session::new(&self.node, Principal::user(user, Proof::Certificate), address);
        Ok(CurrentRights { rights: session.rights()?, actor: session.authorize(&Requirement::Login)? })
    }

    fn has_jwt_everywhere(&self) -> bool {
        !self.node.topology.has_member_below(ACTORS)
    }

    fn exposed_port(&self) -> Option<SocketAddr> {
        self.unguarded_port().filter(|_| !self.is_lenient)
    }
}
