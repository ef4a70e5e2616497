//! Looks up users for the logins of Kafka's port and of HTTP: in `--users`, and else in the replicated state.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_secure::Security;
use quorumkv_secure::scram::{Hash, Verifier};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::core::authorizer::User;
use crate::core::catalog::Catalog;

/// How long a login waits for its broker to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The users and ACLs that a broker has applied.
#[derive(Clone, Default, Debug)]
pub struct Published {
    /// The users and ACLs.
    pub catalog: Arc<Catalog>,
    /// Whether the broker has led or passed a read barrier since its start or its last restore. Until then, it
    /// could take a valid user for unknown, and a removed one for valid.
    pub is_current: bool,
}

/// The sources of users.
#[derive(Clone, Debug)]
pub struct Directory {
    /// The modes, `--users` and `--admins`.
    pub security: Security,
    /// The replicated users.
    pub published: watch::Receiver<Published>,
}

/// The verifier with which a name is proved.
#[derive(Clone, Debug)]
pub struct Credential {
    /// The verifier.
    pub verifier: Verifier,
    /// The serial number of its account; `None` if it is from `--users`.
    pub serial: Option<u64>,
}

impl Directory {
    /// The catalog by which a login with this name is decided; `None` if the broker has not caught up in
    /// time. Administrators need no state.
    pub async fn catalog_for(&self, name: &str) -> Option<Arc<Catalog>> {
        let (mut published, is_admin) = (self.published.clone(), self.security.is_admin(name));
        let current = timeout(CATCH_UP_TIMEOUT, published.wait_for(|it| is_admin || it.is_current)).await;
        Some(Arc::clone(&current.ok()?.ok()?.catalog))
    }

    /// The user's verifier for the first of these hash functions that it has one for. A name in `--users` or
    /// `--admins` is never looked up in the catalog, which more people can change.
    #[must_use]
    pub fn credential(&self, catalog: &Catalog, name: &str, hashes: &[Hash]) -> Option<Credential> {
        let users = self.security.users();
        if users.contains(name) || self.security.is_admin(name) {
            let verifier = hashes.iter().find_map(|hash| users.verifier(name, *hash))?;
            return Some(Credential { verifier: verifier.clone(), serial: None });
        }
        let account = catalog.accounts().get(name)?;
        let verifier = hashes.iter().find_map(|hash| account.verifier(*hash))?;
        Some(Credential { verifier: verifier.clone(), serial: Some(account.serial) })
    }

    /// The verifier against which a password in clear is checked.
    #[must_use]
    pub fn password_credential(&self, catalog: &Catalog, name: &str) -> Option<Credential> {
        self.credential(catalog, name, &[Hash::Sha256, Hash::Sha512])
    }

    /// The verifier for HTTP Basic. A broker that is catching up knows no replicated users.
    #[must_use]
    pub fn http_verifier(&self, name: &str) -> Option<Verifier> {
        let Published { catalog, is_current } = self.published.borrow().clone();
        let credential = self.password_credential(&catalog, name)?;
        (is_current || credential.serial.is_none()).then_some(credential.verifier)
    }

    /// The user that a client is after it has proved this name.
    #[must_use]
    pub fn user(&self, name: &str, serial: Option<u64>, address: SocketAddr) -> Arc<User> {
        let is_admin = self.security.is_admin(name);
        Arc::new(User { name: name.to_owned(), is_admin, serial, port: address.port() })
    }

    /// Completes when a password that the user has now is replaced. A further mechanism replaces nothing.
    pub async fn password_replaced(&self, user: &User) {
        let is_replaced = if user.serial.is_some() {
            let stored =
                |catalog: &Catalog| catalog.accounts().get(&user.name).map(|it| it.verifiers.clone());
            let mut published = self.published.clone();
            let before = stored(&published.borrow().catalog).unwrap_or_default();
            let lacks_one = |now: Vec<_>| before.iter().any(|verifier| !now.contains(verifier));
            published.wait_for(|it| stored(&it.catalog).is_some_and(lacks_one)).await.is_ok()
        } else {
            let filed = || {
                let users = self.security.users();
                [Hash::Sha256, Hash::Sha512].map(|hash| users.verifier(&user.name, hash).cloned())
            };
            let before = filed();
            self.security.reloads().wait_for(|_| filed() != before).await.is_ok()
        };
        if !is_replaced {
            std::future::pending::<()>().await;
        }
    }

    /// Completes when a user that has logged in with a password is removed from its source.
    pub async fn removed(&self, user: &User) {
        let is_removed = match user.serial {
            Some(_) => self.published.clone().wait_for(|it| user.is_removed(&it.catalog)).await.is_ok(),
            None => self
                .security
                .reloads()
                .wait_for(|_| !self.security.users().contains(&user.name))
                .await
                .is_ok(),
        };
        if !is_removed {
            // The broker is stopping, and drains the connection.
            std::future::pending::<()>().await;
        }
    }
}
