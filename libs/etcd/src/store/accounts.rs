//! The interface to a node's users and rights (docs/design/etcd-logins.md).

use std::net::SocketAddr;
use std::sync::Arc;

use quorumkv_protocol::access::{AccessTable, Actor, Identity, Rights};
use quorumkv_secure::{Mode, Security};
use tokio::sync::watch;

use crate::status::Status;

/// The users and roles, as one node has applied them.
pub trait Accounts: Send + Sync {
    /// The node's certificates, its file of users and its audit log.
    fn security(&self) -> &Security;

    /// The node's `--login`, or [`Mode::Require`] after `AuthEnable`. It is asked for each call.
    fn login(&self) -> Mode;

    /// The users and roles. They change before the keys of the same or later entries are visible.
    ///
    /// # Errors
    /// The state is unavailable.
    fn table(&self) -> Result<Arc<AccessTable>, Status>;

    /// Whether all members verify JSON web tokens. During an upgrade, simple tokens take their place.
    fn has_jwt_everywhere(&self) -> bool {
        true
    }

    /// Changes when the [`table`](Self::table) has changed.
    fn tables(&self) -> watch::Receiver<Arc<AccessTable>>;

    /// The current rights of a user who has logged in.
    ///
    /// # Errors
    /// The user has been removed, or the state is unavailable.
    fn current_rights(&self, user: Identity, address: SocketAddr) -> Result<CurrentRights, Status>;

    /// The node's native port, if callers on other machines can pose as a node there.
    fn exposed_port(&self) -> Option<SocketAddr>;
}

/// The rights of a user at one moment.
#[derive(Clone, Debug)]
pub struct CurrentRights {
    /// The rights that this node checks.
    pub rights: Arc<Rights>,
    /// The actor that the leader judges.
    pub actor: Actor,
}
