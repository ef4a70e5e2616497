//! The coordination service of the cluster: keepers in this process, or a running ZooKeeper.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{join_all, select_all, try_join_all};
use quorumkv_keeper::core::ensemble::{Address, EnsembleConfig, Servers};
use quorumkv_keeper::server::{Config, Server, StartError, Whitelist};
use quorumkv_secure::Security;
use quorumkv_zookeeper::establish;
use tokio::time::{Instant, timeout};
use tracing_subscriber::EnvFilter;

use super::DevError;
use super::cluster_dir::ClusterDir;
use super::flags::{Coordination as Wanted, HOST, Keepers};
use super::text;

/// The timeout for deleting a temporary cluster's znodes.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The keeper's tick. Sessions last at least two ticks, and short ones make it possible to watch an election.
const KEEPER_TICK: Duration = Duration::from_millis(500);

/// The log level of the keeper.
const KEEPER_LOG_LEVEL: &str = "info";

/// The coordination service of the nodes.
pub(super) enum Coordination {
    /// Keepers in this process. None of them run if one has failed.
    Keepers { keepers: Keepers, servers: Vec<Server> },
    /// A running ZooKeeper, where this cluster has a znode of its own.
    ZooKeeper { servers: String, root: String, is_ours: bool },
}

impl Coordination {
    /// Starts the service, unless it runs already.
    pub(super) async fn start(wanted: Wanted, cluster_dir: &ClusterDir) -> Result<Self, DevError> {
        match wanted {
            Wanted::Keepers(keepers) => {
                log_to(&cluster_dir.keeper_log())?;
                Ok(Self::Keepers { keepers, servers: start_keepers(keepers, cluster_dir).await? })
            }
            // Clusters at one ZooKeeper must not share znodes, so each has its own root unless one was given.
            Wanted::ZooKeeper { connect, has_root, is_ours } => {
                let named = if has_root { connect.root() } else { "" };
                let root = if is_ours {
                    format!("{}/quorumkv-dev-{}", named.trim_end_matches('/'), cluster_dir.id())
                } else {
                    named.to_owned()
                };
                Ok(Self::ZooKeeper { servers: connect.servers_text(), root, is_ours })
            }
        }
    }

    /// The value of the nodes' `--zookeeper`.
    pub(super) fn connect_string(&self) -> String {
        match self {
            Self::Keepers { keepers, .. } => {
                let addresses: Vec<String> = keepers.ports().map(|port| format!("{HOST}:{port}")).collect();
                addresses.join(",")
            }
            Self::ZooKeeper { servers, root, .. } => format!("{servers}{root}"),
        }
    }

    /// The name of the service, for use in a sentence.
    pub(super) fn title(&self) -> String {
        match self {
            Self::Keepers { .. } => "the embedded keeper".to_owned(),
            Self::ZooKeeper { servers, .. } => format!("ZooKeeper at {servers}"),
        }
    }

    /// The service's name, its address, a remark, and its log.
    pub(super) fn describe(&self, cluster_dir: &ClusterDir) -> [String; 4] {
        match self {
            Self::Keepers { keepers, .. } => {
                let log = cluster_dir.keeper_log().display().to_string();
                let name = if keepers.count == 1 { "keeper" } else { "keepers" };
                [name.to_owned(), self.connect_string(), "in this process".to_owned(), log]
            }
            Self::ZooKeeper { servers, root, .. } => {
                ["zookeeper".to_owned(), servers.clone(), format!("below {root}"), String::new()]
            }
        }
    }

    /// Returns the reason when the service in this process has failed.
    pub(super) async fn failed(&self) -> String {
        match self {
            Self::Keepers { servers, .. } if !servers.is_empty() => {
                select_all(servers.iter().map(|server| Box::pin(server.failed()))).await.0
            }
            Self::Keepers { .. } | Self::ZooKeeper { .. } => std::future::pending().await,
        }
    }

    /// Stops the remaining keepers after one has failed, which frees ports and directories.
    pub(super) async fn clear(&mut self) {
        if let Self::Keepers { servers, .. } = self {
            // The reason for the failure is already known.
            let _ = stop_all(std::mem::take(servers)).await;
        }
    }

    /// Restarts cleared keepers from their logs.
    pub(super) async fn restart(&mut self, cluster_dir: &ClusterDir) -> Result<(), DevError> {
        if let Self::Keepers { keepers, servers } = self {
            *servers = start_keepers(*keepers, cluster_dir).await?;
        }
        Ok(())
    }

    /// Stops what was started. The nodes that use it must have exited.
    pub(super) async fn stop(self, cluster_dir: &ClusterDir) -> Result<(), DevError> {
        match self {
            Self::Keepers { servers, .. } => stop_all(servers).await,
            Self::ZooKeeper { servers, root, is_ours } => {
                if is_ours && cluster_dir.is_temporary() {
                    let forgotten =
                        timeout(CLEANUP_TIMEOUT, forget(&servers, &root, &security(cluster_dir))).await;
                    if forgotten != Ok(Some(())) {
                        text::say(&format!(
                            "the znode {root} could not be deleted at {servers}, and may stay behind there\n"
                        ));
                    }
                }
                Ok(())
            }
        }
    }
}

/// Stops them all at once: the last ones would otherwise wait for a leader.
async fn stop_all(servers: Vec<Server>) -> Result<(), DevError> {
    let stopped = join_all(servers.into_iter().map(Server::stop)).await;
    stopped.into_iter().collect::<Result<(), String>>().map_err(DevError::KeeperFailed)
}

/// Starts them all at once, because the first start needs each of them.
async fn start_keepers(keepers: Keepers, cluster_dir: &ClusterDir) -> Result<Vec<Server>, DevError> {
    let security = security(cluster_dir);
    if keepers.count == 1 {
        return Ok(vec![start_keeper(keepers.port, cluster_dir.keeper(), None, security).await?]);
    }
    let ports: Vec<(u8, (u16, u16))> = (1..).zip(keepers.ports().zip(keepers.peer_ports())).collect();
    let address = |(server, (port, peers)): (u8, (u16, u16))| {
        (server, Address { client_port: Some(port), ..Address::participant(server.into(), HOST, peers) })
    };
    let servers = Servers(ports.iter().copied().map(address).collect());
    let start = |(server, (port, _)): (u8, (u16, u16))| {
        let ensemble = EnsembleConfig { server, servers: servers.clone() };
        start_keeper(port, cluster_dir.keeper_of(server), Some(ensemble), security.clone())
    };
    try_join_all(ports.into_iter().map(start)).await
}

fn security(cluster_dir: &ClusterDir) -> Security {
    cluster_dir.certificates().map(|certificates| certificates.security.clone()).unwrap_or_default()
}

async fn start_keeper(
    port: u16,
    data_dir: PathBuf,
    ensemble: Option<EnsembleConfig>,
    security: Security,
) -> Result<Server, DevError> {
    let config = Config {
        host: HOST.parse().expect("the host is an address"),
        port,
        tick: KEEPER_TICK,
        four_letter_words: Whitelist::all(),
        // All nodes and all clients have the same address.
        max_client_connections: 0,
        ensemble,
        security,
        ..Config::new(data_dir)
    };
    Server::start(config).await.map_err(|error| match error {
        StartError::Listen { source, .. } => DevError::KeeperPort { port, source },
        other => DevError::Keeper(other.to_string()),
    })
}

/// Writes this process's log to the keeper's log. Everything else is printed for the user.
fn log_to(path: &Path) -> Result<(), DevError> {
    let file = OpenOptions::new().create(true).append(true).open(path);
    let file = file.map_err(|source| DevError::Io { action: "open", path: path.to_owned(), source })?;
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(KEEPER_LOG_LEVEL))
        .with_writer(Mutex::new(file))
        .log_internal_errors(false)
        .with_ansi(false)
        .with_target(false)
        .init();
    Ok(())
}

/// Deletes a znode and all znodes below it, children first. `None` if that fails.
async fn forget(servers: &str, root: &str, security: &Security) -> Option<()> {
    let (connect, timeout) = (servers.parse().ok()?, CLEANUP_TIMEOUT);
    let config = quorumkv_zookeeper::Config {
        connect,
        session_timeout: timeout,
        operation_timeout: timeout,
        access: quorumkv_zookeeper::Access::tool(security),
    };
    let session = establish(&config, &Arc::default(), None).await.ok()?;
    let mut found = vec![root.to_owned()];
    let mut next = 0;
    while let Some(parent) = found.get(next).cloned() {
        next += 1;
        let children = session.children(&parent).await.ok()?.unwrap_or_default();
        found.extend(children.into_iter().map(|child| format!("{parent}/{child}")));
    }
    for path in found.iter().rev() {
        session.delete(path).await.ok()?;
    }
    session.close(Instant::now() + timeout / 5).await;
    Some(())
}
