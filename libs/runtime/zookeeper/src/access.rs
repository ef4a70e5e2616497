//! How a program identifies itself to ZooKeeper, and which znodes it owns.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use quorumkv_secure::{Mode, Secret, Security};
use sha1::{Digest, Sha1};
use zookeeper_client::{Acl, AuthId, Permission};

use crate::local::LocalServer;

/// ZooKeeper's scheme for a user name and a password.
pub(crate) const SCHEME: &str = "digest";

/// The user name in that scheme. All servers that share a secret are one identity.
const USER: &str = "quorumkv";

/// The TLS settings, login and ownership of a program's sessions. The default is plain TCP, no login, and
/// znodes that are open to all. Clones share their state, so make one for each server.
#[derive(Clone, Default)]
pub struct Access(Arc<Inner>);

#[derive(Default)]
struct Inner {
    security: Security,
    /// The server that takes the place of those in the connect string.
    local: Option<LocalServer>,
    /// `None` for a tool.
    owned: Option<OwnedZnodes>,
    /// The ACL that all owned znodes were last given.
    claimed: Mutex<Vec<Acl>>,
    last_error: Mutex<Option<String>>,
}

/// The znodes of a cluster.
#[derive(Debug)]
pub(crate) struct OwnedZnodes {
    /// Empty for the top of the tree, which is shared.
    pub(crate) root: String,
    /// The names of the root's children that belong to the cluster, with everything below them.
    pub(crate) children: Vec<String>,
}

/// An ACL has hashes of the secrets, so it is left out.
impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").field("owned", &self.0.owned).finish_non_exhaustive()
    }
}

impl Access {
    /// For a server that keeps its data in these children of `root`. With `--zookeeper-acl ours`, it makes
    /// them and the root private. Other children may be the roots of other clusters, and stay as they are. An
    /// empty `root` is the top of the tree, which is never changed.
    #[must_use]
    pub fn server(security: &Security, root: &str, children: &[&str]) -> Self {
        if security.login() == Mode::Require && security.settings().zookeeper.secret_file.is_none() {
            tracing::warn!(
                "every client of ZooKeeper can read and change this cluster's znodes: give --zookeeper-secret-file"
            );
        }
        let children = children.iter().map(ToString::to_string).collect();
        let owned = Some(OwnedZnodes { root: root.to_owned(), children });
        Self(Arc::new(Inner { security: security.clone(), owned, ..Inner::default() }))
    }

    /// For a command that an operator runs. It must not lock out servers that have no secret yet, so it
    /// changes no ACL, and creates private znodes only below a private root.
    #[must_use]
    pub fn tool(security: &Security) -> Self {
        Self(Arc::new(Inner { security: security.clone(), ..Inner::default() }))
    }

    /// For the only client of a server in this process, which needs neither TLS nor ACLs.
    #[must_use]
    pub fn local(server: LocalServer) -> Self {
        Self(Arc::new(Inner { local: Some(server), ..Inner::default() }))
    }

    pub(crate) fn local_server(&self) -> Option<&LocalServer> {
        self.0.local.as_ref()
    }

    /// Why the last attempt to get a session has failed; `None` if it has succeeded.
    #[must_use]
    pub fn last_error(&self) -> Option<String> {
        self.0.last_error.lock().clone()
    }

    pub(crate) fn set_last_error(&self, error: Option<String>) {
        *self.0.last_error.lock() = error;
    }

    pub(crate) fn security(&self) -> &Security {
        &self.0.security
    }

    pub(crate) fn owned(&self) -> Option<&OwnedZnodes> {
        self.0.owned.as_ref()
    }

    pub(crate) fn is_private(&self) -> bool {
        self.0.security.settings().zookeeper.is_private
    }

    /// Whether an earlier session has given all owned znodes this ACL.
    pub(crate) fn has_claimed(&self, acl: &[Acl]) -> bool {
        *self.0.claimed.lock() == acl
    }

    pub(crate) fn set_claimed(&self, acl: &[Acl]) {
        *self.0.claimed.lock() = acl.to_vec();
    }
}

/// The payload of the `auth` request for a secret.
pub(crate) fn credentials(secret: &Secret) -> Vec<u8> {
    format!("{USER}:{}", secret.expose()).into_bytes()
}

/// The ACL that grants everything to the holders of these secrets.
///
/// The scheme `auth` would also add the subject of this node's certificate, which a client's certificate may
/// have too. The entries are sorted, so that the order in the file does not matter.
pub(crate) fn private_acl(secrets: &[Secret]) -> Vec<Acl> {
    let id = |secret| format!("{USER}:{}", STANDARD.encode(Sha1::digest(credentials(secret))));
    let mut ids: Vec<String> = secrets.iter().map(id).collect();
    ids.sort_unstable();
    ids.dedup();
    ids.iter().map(|id| Acl::new(Permission::ALL, AuthId::new(SCHEME, id))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_acl_does_not_depend_on_the_order_of_the_secrets() {
        let acl =
            |secrets: &[&str]| private_acl(&secrets.iter().map(|it| Secret::new(*it)).collect::<Vec<_>>());
        assert_eq!(acl(&["new", "old"]), acl(&["old", "new", "old"]));
        assert_eq!(acl(&["new", "old"]).len(), 2);
    }
}
