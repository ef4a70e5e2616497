//! `kvd dev`: a whole cluster on one machine, to try out and develop with.
//!
//! | Module | What it does |
//! |---|---|
//! | `cluster` | the one task that owns the nodes and the coordination service |
//! | `flags`, `cluster_dir` | the settings, and the directory |
//! | `secure` | the certificates of `--secure` |
//! | `coordination` | the keeper in this process, or a running ZooKeeper |
//! | `process` | a node, which is a process of its own, so that killing one is realistic |
//! | `watch`, `events` | ask the nodes for their status, and decide what to report |
//! | `process_file` | publishes the nodes' processes to other local programs |
//! | `text` | prints |
//! | `demo` | `kvd demo`: the same cluster, after a guided tour |

mod cluster;
mod cluster_dir;
mod coordination;
mod demo;
mod events;
mod flags;
#[cfg(test)]
mod fuzz;
mod process;
mod process_file;
mod secure;
mod text;
mod watch;

use std::io::{self, IsTerminal};
use std::net::TcpListener;
use std::path::PathBuf;

use quorumkv_server::data_dir::ForeignEntries;
use thiserror::Error;

use cluster::Cluster;
use cluster_dir::ClusterDir;
use coordination::Coordination;
use flags::HOST;

pub use demo::DemoFlags;
pub use flags::DevFlags;

/// Why the cluster did not start, or ended.
#[derive(Debug, Error)]
pub enum DevError {
    /// The flags contradict each other.
    #[error("{0}")]
    Usage(String),
    /// The directory has a cluster of another shape.
    #[error(
        "the directory holds another cluster: use {remembered} or leave these flags out, or choose another --data-dir"
    )]
    OtherShape {
        /// The flags that fit.
        remembered: String,
    },
    /// The directory holds other files.
    #[error(
        "{0} is not empty, and not a directory of kvd dev: it has no dev.json, and holds {1}; move that away, or choose another --data-dir"
    )]
    Foreign(PathBuf, ForeignEntries),
    /// Another process uses the directory.
    #[error("another kvd dev runs in {0}: stop that one, or choose another --data-dir")]
    InUse(PathBuf),
    /// `dev.json` is malformed.
    #[error("{path} is malformed ({reason}): restore it, or choose another --data-dir")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The reason why it is refused.
        reason: String,
    },
    /// An operation on a file, directory or program failed.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A node cannot be started.
    #[error(transparent)]
    Spawn(io::Error),
    /// The system refused something else.
    #[error("cannot install a signal handler or find this program's path: {0}")]
    System(io::Error),
    /// A node's port cannot be listened on.
    #[error("cannot listen on {HOST}:{port}: {source} (what runs there? --base-port chooses other ports)")]
    Port {
        /// The port.
        port: u16,
        /// The system's error.
        source: io::Error,
    },
    /// The keeper's port cannot be listened on.
    #[error(
        "cannot listen on {HOST}:{port}: {source} (if a ZooKeeper runs there, --zookeeper {HOST}:{port} uses it; \
         --keeper-port chooses another port)"
    )]
    KeeperPort {
        /// The port.
        port: u16,
        /// The system's error.
        source: io::Error,
    },
    /// A port of etcd's API cannot be listened on.
    #[error(
        "cannot listen on {HOST}:{port}: {source} (does etcd run there? --etcd-port chooses other ports)"
    )]
    EtcdPort {
        /// The port.
        port: u16,
        /// The system's error.
        source: io::Error,
    },
    /// The certificates cannot be made or read.
    #[error("{0}")]
    Certificates(String),
    /// The keeper does not start.
    #[error("cannot start the keeper: {0}")]
    Keeper(String),
    /// The keeper has failed.
    #[error("the keeper has failed, and so the cluster was stopped: {0}")]
    KeeperFailed(String),
    /// Nodes that were started manually still run.
    #[error("some manually started nodes are still running, and must be stopped manually: {0}")]
    Left(String),
    /// A node exited before the cluster was ready.
    #[error("node {node} did not start: it {cause}")]
    Start {
        /// The node.
        node: usize,
        /// How it ended.
        cause: String,
    },
    /// A step of the demo had a wrong answer, or none.
    #[error("the demo failed: {0}")]
    Demo(String),
    /// A signal came before the last step of the demo.
    #[error("the demo was interrupted by {0}")]
    Interrupted(&'static str),
}

impl DevError {
    /// Whether the user has to change the command line.
    #[must_use]
    pub fn is_usage(&self) -> bool {
        matches!(self, Self::Usage(_) | Self::OtherShape { .. })
    }
}

/// Runs a cluster until Ctrl-C or SIGTERM. Everything that it started has exited when this returns.
///
/// # Errors
/// See [`DevError`].
pub async fn run(flags: DevFlags) -> Result<(), DevError> {
    run_cluster(&flags, Plan::Serve).await
}

/// Runs the guided tour on a temporary cluster, which then serves until Ctrl-C if stdout is a terminal.
/// Everything that it started has exited when this returns.
///
/// # Errors
/// See [`DevError`].
pub async fn run_demo(flags: DemoFlags) -> Result<(), DevError> {
    let plan = if io::stdout().is_terminal() { Plan::TourThenServe } else { Plan::Tour };
    let settings = demo::Settings::choose(flags)?;
    run_cluster(&settings.flags, plan).await
}

/// The activity to run on a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plan {
    Serve,
    Tour,
    TourThenServe,
}

async fn run_cluster(flags: &DevFlags, plan: Plan) -> Result<(), DevError> {
    let binary = std::env::current_exe().map_err(DevError::System)?;
    // Signals must be caught before anything is created, so that Ctrl-C always cleans up.
    let mut signals = cluster::Signals::new().map_err(DevError::System)?;
    if flags.data_dir.is_none() {
        for path in cluster_dir::sweep() {
            text::say(&format!("deleted {}, which was left by a killed kvd dev\n", path.display()));
        }
    }
    let mut cluster_dir = ClusterDir::open(flags)?;
    let wanted = flags.coordination(cluster_dir.shape(), cluster_dir.keeper_port(), cluster_dir.keepers())?;
    check_ports(&cluster_dir, &wanted)?;
    cluster_dir.save()?;
    cluster_dir.open_certificates(flags)?;
    let mut coordination = Coordination::start(wanted, &cluster_dir).await?;
    cluster_dir.keep();
    if let Err(error) = cluster_dir.controls().reset() {
        text::say(&format!("the buttons of the console will not work: {error}\n"));
    }
    let (shape, zookeeper) = (cluster_dir.shape(), coordination.connect_string());
    let mut processes: Vec<_> =
        (0..shape.nodes).map(|i| process::node(i, shape, &cluster_dir, &zookeeper, &binary)).collect();
    let mut ended = Ok(());
    if plan != Plan::Serve {
        let service = coordination.title();
        ended = tokio::select! {
            toured = demo::run(&mut processes, shape, &service) => toured,
            name = signals.next() => Err(DevError::Interrupted(name)),
        };
    }
    if plan == Plan::TourThenServe && ended.is_ok() {
        text::say(
            "The cluster stays up, as one of `kvd dev` does. The flags named below are those of that command.\n\n",
        );
    }
    let mut cluster = Cluster::new(&cluster_dir, &mut coordination, processes, &binary, flags.restart);
    if plan != Plan::Tour && ended.is_ok() {
        ended = cluster.run(signals).await;
    }
    let left = cluster.stop().await;
    if left.is_some() {
        cluster_dir.leave();
    }
    let stopped = coordination.stop(&cluster_dir).await;
    if matches!(ended, Err(DevError::Demo(_))) {
        cluster_dir.keep_logs();
        text::say(&format!("the logs of the nodes stay in {}\n", cluster_dir.path().display()));
    }
    let deleted = cluster_dir.close();
    let left = match left {
        Some(nodes) => Err(DevError::Left(nodes)),
        None => {
            text::say("stopped: nothing is left running\n");
            Ok(())
        }
    };
    ended.and(stopped).and(left).and(deleted)
}

/// Finds ports in use before anything is created.
fn check_ports(cluster_dir: &ClusterDir, coordination: &flags::Coordination) -> Result<(), DevError> {
    if let Some(etcd) = cluster_dir.etcd_ports() {
        if let flags::Coordination::Keepers(keepers) = *coordination {
            etcd.check_apart_from(keepers.ports().chain(keepers.peer_ports()))?;
        }
        for port in etcd.all() {
            TcpListener::bind((HOST, port)).map_err(|source| DevError::EtcdPort { port, source })?;
        }
    }
    for port in cluster_dir.shape().ports() {
        TcpListener::bind((HOST, port)).map_err(|source| DevError::Port { port, source })?;
    }
    if let flags::Coordination::Keepers(keepers) = *coordination {
        for port in keepers.ports().chain(keepers.peer_ports()) {
            TcpListener::bind((HOST, port)).map_err(|source| DevError::KeeperPort { port, source })?;
        }
    }
    Ok(())
}
