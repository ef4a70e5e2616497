//! The logins of a connection, the ACL of the znodes that it creates, and the change of existing ACLs.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use quorumkv_secure::Secret;
use tokio::time::sleep;
use tracing::{debug, info, warn};
use zookeeper_client::{Acl, Acls, Client, CreateMode, CreateSequence, Error as ZkError};

use crate::access::{Access, OwnedZnodes, SCHEME, credentials, private_acl};

/// The number of znodes whose ACL is checked concurrently. The session's other requests queue behind them.
const CONCURRENT_CLAIMS: usize = 16;

/// The pause before a failed pass over the znodes is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The identities of one connection. Logins do not outlive a connection, even if its session does.
pub(crate) struct Ownership {
    access: Access,
    /// Znodes above this one are shared with other clusters.
    root: String,
    /// The ACL of new znodes; `None` if they are open to all.
    private: Mutex<Option<Arc<[Acl]>>>,
    /// The secrets with which the connection has logged in.
    logins: Mutex<Vec<Secret>>,
}

/// The result of a pass over the owned znodes.
#[derive(Debug, Default)]
struct Claims {
    changed: usize,
    /// The znodes whose ACL does not let us change it.
    refused: Vec<String>,
}

/// The ACL has hashes of the secrets, so it is left out.
impl fmt::Debug for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ownership").field("root", &self.root).finish_non_exhaustive()
    }
}

impl Ownership {
    /// For a connection that has logged in with `first`, if that is given.
    pub(crate) fn new(access: &Access, root: &str, first: Option<Secret>) -> Self {
        Self {
            access: access.clone(),
            root: access.owned().map_or(root, |owned| &owned.root).to_owned(),
            private: Mutex::default(),
            logins: Mutex::new(Vec::from_iter(first)),
        }
    }

    /// Logs in with the secrets that are new to the connection, and derives the ACL from the current ones.
    pub(crate) async fn log_in(&self, client: &Client) -> Result<(), ZkError> {
        let secrets = self.access.security().zookeeper_secrets();
        for secret in &secrets {
            let logins = || self.logins.lock();
            if !logins().iter().any(|known| known.expose() == secret.expose()) {
                client.auth(SCHEME, &credentials(secret)).await?;
                logins().push(secret.clone());
            }
        }
        if self.access.is_private() && (self.access.owned().is_some() || !self.is_root_open(client).await?) {
            *self.private.lock() = Some(private_acl(&secrets).into());
        }
        Ok(())
    }

    async fn is_root_open(&self, client: &Client) -> Result<bool, ZkError> {
        match client.get_acl(&self.root).await {
            Ok((acl, _)) => Ok(acl.iter().any(|entry| entry.scheme() == "world")),
            Err(ZkError::NoNode | ZkError::NoAuth) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The ACL of new znodes, unless they are open to all.
    ///
    /// Read it on the client's thread, just before the request is sent. A znode then has the latest ACL, or
    /// exists before the pass that changes the ACLs.
    pub(crate) fn private_acl(&self) -> Option<Arc<[Acl]>> {
        self.private.lock().clone()
    }

    /// Creates a znode, and returns its sequence number.
    pub(crate) async fn create(
        &self,
        client: &Client,
        path: &str,
        data: &[u8],
        mode: CreateMode,
    ) -> Result<CreateSequence, ZkError> {
        let private = self.private_acl();
        let options = mode.with_acls(acls(private.as_deref()));
        Ok(client.create(path, data, &options).await?.1)
    }

    /// Creates the missing ancestors of a znode. Those above the root are open, so that other clusters can
    /// use them.
    pub(crate) async fn create_parents(&self, client: &Client, path: &str) -> Result<(), ZkError> {
        let open = CreateMode::Persistent.with_acls(Acls::anyone_all());
        let Some(parent) = parent_of(path) else { return Ok(()) };
        let Some(private) = self.private_acl() else { return client.mkdir(parent, &open).await };
        // Creating a znode that exists may be refused, so that is checked first.
        if let Some(shared) = parent_of(&self.root)
            && matches!(client.check_stat(shared).await, Ok(None))
        {
            client.mkdir(shared, &open).await?;
        }
        if path == self.root {
            return Ok(());
        }
        client.mkdir(parent, &CreateMode::Persistent.with_acls(Acls::new(&private))).await
    }

    /// Keeps the logins and the ACLs up to date with the secret file.
    pub(crate) async fn maintain(&self, client: &Client) {
        let mut reloads = self.access.security().reloads();
        loop {
            reloads.mark_unchanged();
            let update = async {
                self.log_in(client).await?;
                self.claim(client).await
            };
            if let Err(error) = update.await {
                // The connection is lost, or ZooKeeper is overloaded.
                debug!(%error, "cannot update the ACLs of the znodes; retrying");
                sleep(RETRY_PAUSE).await;
            } else if reloads.changed().await.is_err() {
                return;
            }
        }
    }

    /// Gives the owned znodes the current ACL, unless this process has done so before.
    async fn claim(&self, client: &Client) -> Result<(), ZkError> {
        let (Some(owned), Some(acl)) = (self.access.owned(), self.private_acl()) else { return Ok(()) };
        if self.access.has_claimed(&acl) {
            return Ok(());
        }
        let Claims { changed, refused } = self.claim_all(client, owned, &acl).await?;
        if changed > 0 {
            info!(
                znodes = changed,
                root = owned.root,
                "restricted znodes to the holders of the ZooKeeper secret"
            );
        }
        match refused.first() {
            None => self.access.set_claimed(&acl),
            Some(first) => warn!(
                znodes = refused.len(),
                first,
                "cannot restrict znodes that belong to another identity: check --zookeeper-secret-file, or let \
                 ZooKeeper's super user delete them"
            ),
        }
        Ok(())
    }

    async fn claim_all(&self, client: &Client, owned: &OwnedZnodes, acl: &[Acl]) -> Result<Claims, ZkError> {
        let mut claims = Claims::default();
        if !owned.root.is_empty() {
            let claimed = self.claim_root(client, acl).await;
            claims.record(&owned.root, claimed)?;
        }
        let mut waiting: Vec<_> =
            owned.children.iter().map(|name| format!("{}/{name}", owned.root)).collect();
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < CONCURRENT_CLAIMS
                && let Some(path) = waiting.pop()
            {
                running.push(async move {
                    let claimed = claim_one(client, &path, acl).await;
                    // A folder is listed after it was closed, so that no stranger adds a child afterwards.
                    (claimed, client.list_children(&path).await, path)
                });
            }
            let Some((claimed, children, path)) = running.next().await else { return Ok(claims) };
            claims.record(&path, claimed)?;
            match children {
                Ok(names) => waiting.extend(names.iter().map(|name| format!("{path}/{name}"))),
                Err(ZkError::NoNode | ZkError::NoAuth) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// A missing root is created, or a stranger could still create it with an open ACL.
    async fn claim_root(&self, client: &Client, acl: &[Acl]) -> Result<bool, ZkError> {
        match claim_one(client, &self.root, acl).await {
            Err(ZkError::NoNode) => {}
            claimed => return claimed,
        }
        self.create_parents(client, &self.root).await?;
        match self.create(client, &self.root, &[], CreateMode::Persistent).await {
            Err(ZkError::NodeExists) => claim_one(client, &self.root, acl).await,
            created => created.map(|_| false),
        }
    }
}

impl Claims {
    fn record(&mut self, path: &str, claimed: Result<bool, ZkError>) -> Result<(), ZkError> {
        match claimed {
            Ok(is_changed) => self.changed += usize::from(is_changed),
            Err(ZkError::NoNode) => {}
            Err(ZkError::NoAuth) => self.refused.push(path.to_owned()),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// The ACL for a request: the private one, or else the open one.
pub(crate) fn acls(private: Option<&[Acl]>) -> Acls<'_> {
    private.map_or(Acls::anyone_all(), Acls::new)
}

/// Sets the ACL of a znode if it differs, and returns whether it did.
async fn claim_one(client: &Client, path: &str, acl: &[Acl]) -> Result<bool, ZkError> {
    if client.get_acl(path).await?.0 == acl {
        return Ok(false);
    }
    client.set_acl(path, acl, None).await.map(|_| true)
}

/// The parent, unless that is the top of the tree.
fn parent_of(path: &str) -> Option<&str> {
    path.rsplit_once('/').map(|(parent, _)| parent).filter(|parent| !parent.is_empty())
}
