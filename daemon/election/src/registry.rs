//! The other data that a cluster keeps in ZooKeeper: the nodes that registered for the first start, how often
//! each node has started, and a copy of the configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorumkv_links::starts::Starts;
use quorumkv_zookeeper::backoff;
use quorumkv_zookeeper::{HostPort, OperationError, Session};
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::Coordinator;

/// Why a call to ZooKeeper failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RegistryError {
    /// There was no response in time. A change may or may not have been made.
    #[error("{call}: not done within {within:?} ({reason})")]
    Deadline {
        /// The operation.
        call: &'static str,
        /// The timeout.
        within: Duration,
        /// The last failure.
        reason: String,
    },
    /// ZooKeeper refused the call, and a retry would not help.
    #[error("{call}: {reason}")]
    Refused {
        /// The operation.
        call: &'static str,
        /// ZooKeeper's reason.
        reason: String,
    },
    /// The node has left ZooKeeper.
    #[error("{call}: this node has left ZooKeeper")]
    Withdrawn {
        /// The operation.
        call: &'static str,
    },
}

/// The registered nodes by id.
pub type Members = BTreeMap<u64, HostPort>;

/// The registry of nodes whose own keepers store nothing. Each node registers there by itself.
pub trait PeerRegistry: std::fmt::Debug + Send + Sync {
    /// The newest known configuration, encoded as in its znode.
    fn configuration(&self) -> Vec<u8>;

    /// The registered nodes.
    fn members(&self) -> Members;

    /// A node's start counter, once a quorum has been heard.
    fn starts(&self, id: u64) -> BoxFuture<'_, Option<Starts>>;

    /// Raises this node's start counter.
    fn store_starts(&self, starts: Starts);
}

/// Executes the operations of the handle on the task's current session.
#[derive(Clone, Debug)]
pub(crate) struct Registry {
    pub(crate) root: String,
    pub(crate) retry_cap: Duration,
    pub(crate) audit_interval: Duration,
    pub(crate) peers: Option<Arc<dyn PeerRegistry>>,
    pub(crate) session: watch::Receiver<Option<Session>>,
    pub(crate) stop: watch::Receiver<Option<Instant>>,
}

impl Coordinator {
    /// A node's start counter; `None` if it was never stored.
    ///
    /// # Errors
    /// The counter could not be read.
    pub async fn starts(&self, id: u64, within: Duration) -> Result<Option<Starts>, RegistryError> {
        self.registry.starts(id, self.stretch(within)).await
    }

    /// Stores a node's start counter.
    ///
    /// # Errors
    /// The counter could not be stored.
    pub async fn store_starts(&self, id: u64, starts: Starts, within: Duration) -> Result<(), RegistryError> {
        self.registry.store_starts(id, starts, self.stretch(within)).await
    }
}

impl Registry {
    /// Runs `attempt` on the current session, and retries it after transient failures.
    pub(crate) async fn call<T, Attempt>(
        &self,
        call: &'static str,
        within: Duration,
        attempt: impl Fn(Session) -> Attempt,
    ) -> Result<T, RegistryError>
    where
        Attempt: Future<Output = Result<T, OperationError>> + Send,
    {
        let mut reason = "no ZooKeeper session".to_owned();
        let persist = async {
            let mut sessions = self.session.clone();
            let mut backoff = backoff(self.retry_cap);
            loop {
                let session = match sessions.wait_for(Option::is_some).await {
                    Ok(session) => session.clone(),
                    Err(_) => return Err(RegistryError::Withdrawn { call }),
                };
                let Some(session) = session else { continue };
                match attempt(session).await {
                    Ok(done) => return Ok(done),
                    Err(OperationError::Refused { source, .. }) => {
                        return Err(RegistryError::Refused { call, reason: source.to_string() });
                    }
                    Err(error) => {
                        debug!(call, %error, "retrying");
                        reason = error.to_string();
                    }
                }
                sleep(backoff.pause()).await;
            }
        };
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            _ = stop.wait_for(Option::is_some) => Err(RegistryError::Withdrawn { call }),
            outcome = persist => outcome,
            () = sleep(within) => Err(RegistryError::Deadline { call, within, reason }),
        }
    }

    pub(crate) async fn register(
        &self,
        id: u64,
        address: &HostPort,
        within: Duration,
    ) -> Result<(), RegistryError> {
        if self.peers.is_some() {
            return Ok(());
        }
        let path = format!("{}/members/{id:016x}", self.root);
        self.write("register member", &path, &address.to_string(), within).await
    }

    /// Writes this text to a znode, and creates the znode if necessary.
    async fn write(
        &self,
        call: &'static str,
        path: &str,
        text: &str,
        within: Duration,
    ) -> Result<(), RegistryError> {
        let attempt = |session: Session| async move {
            loop {
                let done = match session.read(path).await? {
                    None => session.create(path, text.as_bytes()).await?,
                    Some((data, _)) if data == text.as_bytes() => true,
                    Some((_, version)) => session.replace(path, text.as_bytes(), version).await?,
                };
                if done {
                    return Ok(());
                }
            }
        };
        self.call(call, within, attempt).await
    }

    pub(crate) async fn starts(&self, id: u64, within: Duration) -> Result<Option<Starts>, RegistryError> {
        if let Some(peers) = &self.peers {
            return Ok(peers.starts(id).await);
        }
        let path = &format!("{}/starts/{id:016x}", self.root);
        let attempt = |session: Session| async move {
            session.sync(path).await?;
            let Some((text, _)) = session.read(path).await? else { return Ok(None) };
            let starts = Starts::parse(&text);
            if starts.is_none() {
                warn!(path, "ignoring a malformed znode with a node's number of starts");
            }
            Ok(starts)
        };
        self.call("read a node's start counter", within, attempt).await
    }

    pub(crate) async fn store_starts(
        &self,
        id: u64,
        starts: Starts,
        within: Duration,
    ) -> Result<(), RegistryError> {
        if let Some(peers) = &self.peers {
            peers.store_starts(starts);
            return Ok(());
        }
        let path = format!("{}/starts/{id:016x}", self.root);
        self.write("store a node's start counter", &path, &starts.to_string(), within).await
    }

    pub(crate) async fn deregister(&self, id: u64, within: Duration) -> Result<(), RegistryError> {
        let path = &format!("{}/members/{id:016x}", self.root);
        self.call("deregister member", within, |session: Session| async move { session.delete(path).await })
            .await
    }

    pub(crate) async fn members(&self, within: Duration) -> Result<Members, RegistryError> {
        if let Some(peers) = &self.peers {
            return Ok(peers.members());
        }
        let folder = &format!("{}/members", self.root);
        let attempt = |session: Session| async move {
            session.sync(folder).await?;
            let names = session.children(folder).await?.unwrap_or_default();
            read_members(&session, folder, names).await
        };
        self.call("list members", within, attempt).await
    }

    pub(crate) async fn await_members(
        &self,
        count: usize,
        within: Duration,
    ) -> Result<Members, RegistryError> {
        let folder = &format!("{}/members", self.root);
        let attempt = |session: Session| async move {
            loop {
                let (names, watch) = session.watch_children(folder).await?;
                let members = read_members(&session, folder, names).await?;
                info!("{} of {count} nodes have registered", members.len());
                if members.len() >= count {
                    return Ok(members);
                }
                // A periodic check compensates for a lost watch, and logs that the node is still waiting.
                let _ = timeout(self.audit_interval, watch.changed()).await;
            }
        };
        self.call("await members", within, attempt).await
    }

    pub(crate) async fn create_configuration_once(
        &self,
        configuration: &[u8],
        within: Duration,
    ) -> Result<Vec<u8>, RegistryError> {
        let path = &format!("{}/configuration", self.root);
        let attempt = |session: Session| async move {
            loop {
                if session.create(path, configuration).await? {
                    return Ok(configuration.to_vec());
                }
                if let Some((stored, _)) = session.read(path).await? {
                    return Ok(stored);
                }
            }
        };
        self.call("create configuration", within, attempt).await
    }

    pub(crate) async fn replace_configuration(
        &self,
        configuration: &[u8],
        is_older: &(dyn Fn(&[u8]) -> bool + Send + Sync),
        within: Duration,
    ) -> Result<bool, RegistryError> {
        let path = &format!("{}/configuration", self.root);
        let attempt = |session: Session| async move {
            loop {
                let done = match session.read(path).await? {
                    None => session.create(path, configuration).await?,
                    Some((stored, _)) if !is_older(&stored) => return Ok(false),
                    Some((_, version)) => session.replace(path, configuration, version).await?,
                };
                if done {
                    return Ok(true);
                }
            }
        };
        self.call("replace configuration", within, attempt).await
    }

    pub(crate) async fn configuration(&self, within: Duration) -> Result<Option<Vec<u8>>, RegistryError> {
        if let Some(peers) = &self.peers {
            return Ok(Some(peers.configuration()));
        }
        let path = &format!("{}/configuration", self.root);
        let attempt = |session: Session| async move {
            session.sync(path).await?;
            Ok(session.read(path).await?.map(|(stored, _)| stored))
        };
        self.call("read configuration", within, attempt).await
    }
}

/// Reads the registered nodes. A znode that is not a node's is logged and skipped.
async fn read_members(
    session: &Session,
    folder: &str,
    names: Vec<String>,
) -> Result<Members, OperationError> {
    let mut members = Members::new();
    for name in names {
        let Some((data, _)) = session.read(&format!("{folder}/{name}")).await? else { continue };
        match (parse_id(&name), String::from_utf8_lossy(&data).parse()) {
            (Some(id), Ok(address)) => drop(members.insert(id, address)),
            _ => warn!(folder, name, "ignoring a znode that is not a member's"),
        }
    }
    Ok(members)
}

pub(crate) fn parse_id(name: &str) -> Option<u64> {
    let id = u64::from_str_radix(name, 16).ok()?;
    (format!("{id:016x}") == name).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_names_are_sixteen_hex_digits() {
        assert_eq!(parse_id("00000000000000ff"), Some(255));
        for bad in ["ff", "00000000000000FF", "+0000000000000ff", "g000000000000000", ""] {
            assert_eq!(parse_id(bad), None, "{bad:?}");
        }
    }
}
