//! The IO around the core: the owner task, one task per connection, discovery and repair.

pub mod client;
mod connection;
mod discovery;
pub mod enrolment;
pub(crate) mod envelope;
mod fetches;
mod frames;
mod owner;
mod peers;
pub mod records;
mod recovery;
pub mod registry;
mod repair;
mod session;
pub mod standing;
mod tasks;
pub mod znodes;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorumkv_links::log::OpenLogError;
use quorumkv_scaling::Pod;
use quorumkv_secure::{Mode, Security};
use quorumkv_server::listener::{Connection, ConnectionLimit, ListenError, Listener};
use quorumkv_server::logging::LogLimit;
use quorumkv_server::open_files::other_ports;
use quorumkv_server::{Tasks, admin};
use quorumkv_zookeeper::ConnectString;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::client::Connector;
use self::connection::CloseReason;
use self::owner::{Access, Owner};
use self::standing::Standing;
use crate::console::Console;
use crate::console::inspector::Inspector;
use crate::console::metrics::{self, Names};
use crate::core::{Broker, SecuritySettings, Settings};
use crate::directory::{Directory, Published};
use crate::storage::data_dir::{DataDir, InitialMembers, OpenError};
use crate::storage::rescue::RescueError;

/// Capacity of the queue from all connections to the owner.
const MAX_EVENTS: usize = 4_096;

/// File descriptors reserved for the log, segments, and the links to other brokers.
pub(crate) const OWN_FILES: usize = 744;

/// How long in-flight requests may take at shutdown.
const DRAIN: Duration = Duration::from_secs(5);

/// The settings of the server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The address to listen on.
    pub host: IpAddr,
    /// The port; 0 for any free one.
    pub port: u16,
    /// The advertised host and port, if they differ from the listen address.
    pub advertised: Option<(String, Option<u16>)>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The directory of a survivor from which to force a new cluster, if `data_dir` is empty.
    pub rescue: Option<PathBuf>,
    /// The broker id.
    pub id: u8,
    /// The console port; 0 for any free one, `None` for no console.
    pub page_port: Option<u16>,
    /// The port for health and metrics; 0 for any free one.
    pub admin_port: Option<u16>,
    /// The address to listen on for health and metrics.
    pub admin_host: IpAddr,
    /// The cluster settings; `None` if standalone.
    pub cluster: Option<Cluster>,
    /// The pod of this broker, whose StatefulSet then decides the members.
    pub pod: Option<Pod>,
    /// The rack.
    pub rack: Option<String>,
    /// Whether topics are created on first use.
    pub auto_create: bool,
    /// The default partition count.
    pub partitions: i32,
    /// The initial rebalance delay of a new group.
    pub group_delay: Duration,
    /// How long a group without members keeps its offsets.
    pub offsets_retention: Duration,
    /// Minimum session timeout of a group member.
    pub min_session_timeout: Duration,
    /// Maximum number of client connections.
    pub max_connections: usize,
    /// TLS, logins and the audit log.
    pub security: Security,
}

/// The settings of a clustered broker.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// ZooKeeper's servers.
    pub servers: ConnectString,
    /// The chroot: empty, or a path.
    pub root: String,
    /// The number of brokers that bootstrap the cluster.
    pub size: usize,
    /// The host advertised to peers, if it differs from that for clients.
    pub peer_host: Option<String>,
    /// The port for other brokers; 0 for any free one.
    pub peer_port: u16,
}

/// Why the server failed to start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] OpenError),
    /// The log cannot be used.
    #[error("{}", explain(.0))]
    Log(#[from] OpenLogError),
    /// The records or the checkpoint cannot be used.
    #[error("the records cannot be used: {0}")]
    Records(io::Error),
    /// The data of `--rescue` cannot be used.
    #[error(transparent)]
    Rescue(#[from] RescueError),
    /// A port cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// Startup was aborted.
    #[error("{0}")]
    Aborted(String),
}

/// Describes a log that cannot be used, and what to do if data is lost.
fn explain(error: &OpenLogError) -> String {
    const ADVICE: &str = "; no record was deleted. While a majority of the other brokers runs, start this one with an \
        empty directory. Otherwise --rescue one that has its data (docs/brokerd/recovery.md#lost-files)";
    match error {
        OpenLogError::Gap { base, .. } => {
            format!(
                "the file `checkpoint` is missing or too old for the log, which begins after entry {base}{ADVICE}"
            )
        }
        error => format!("the log cannot be used: {error}{}", if error.is_loss() { ADVICE } else { "" }),
    }
}

/// A running server.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    page_address: Option<SocketAddr>,
    admin_address: Option<SocketAddr>,
    scheme: &'static str,
    failure: watch::Receiver<Option<String>>,
    stopping: CancellationToken,
    closing: CancellationToken,
    tasks: Tasks,
    pod: Option<Pod>,
    owner: tokio::task::JoinHandle<Result<(), String>>,
}

/// One attempt to start. Another follows in the same process if the registry objects to the data directory.
#[derive(Default)]
struct Attempt {
    tasks: Tasks,
    /// These outlast the others, until the owner has ended.
    peer_tasks: Tasks,
    stopping: CancellationToken,
    closing: CancellationToken,
    standing: watch::Sender<Standing>,
}

impl Config {
    fn core_settings(&self, me: Broker, cluster: String) -> Settings {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let (admins, protocol) =
            (self.security.settings().admins.clone(), registry::protocol(&self.security));
        Settings {
            me,
            cluster,
            auto_create: self.auto_create,
            partitions: self.partitions,
            offsets_retention_ms: ms(self.offsets_retention),
            min_session_ms: ms(self.min_session_timeout),
            group_delay_ms: ms(self.group_delay),
            security: SecuritySettings { admins, protocol },
        }
    }
}

impl Server {
    /// Opens the data directory. The server accepts clients once this returns.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(config: Config) -> Result<Self, StartError> {
        config.pod.as_ref().map(Pod::clear_if_removed).transpose().map_err(OpenError::from)?;
        recovery::rescue(&config).await?;
        loop {
            let attempt = Attempt::default();
            let started = Self::attempt(&config, &attempt).await;
            let standing = *attempt.standing.borrow();
            match started {
                Ok(Some(server)) => return Ok(server),
                Err(error) if standing.objection().is_none() => return Err(error),
                Ok(None) | Err(_) => {}
            }
            attempt.stopping.cancel();
            attempt.closing.cancel();
            let _ =
                timeout(DRAIN, async { tokio::join!(attempt.tasks.wait(), attempt.peer_tasks.wait()) }).await;
            recovery::act_on(standing, &config)?;
        }
    }

    async fn attempt(config: &Config, attempt: &Attempt) -> Result<Option<Self>, StartError> {
        let mut data_dir = DataDir::open(&config.data_dir, config.id)?;
        data_dir.check_complete()?;
        let listener = Listener::bind(config.host, config.port)?;
        let others = other_ports(config.max_connections.saturating_add(OWN_FILES));
        let bind = |host, port| Listener::bind(host, port).map(|listener| listener.within(&others));
        let page_listener = config.page_port.map(|port| bind(config.host, port)).transpose()?;
        let admin_listener = config.admin_port.map(|port| bind(config.admin_host, port)).transpose()?;
        let address = listener.address();
        let [page_address, admin_address] =
            [&page_listener, &admin_listener].map(|it| it.as_ref().map(Listener::address));
        let (host, port) = config.advertised.clone().unwrap_or_else(|| (reachable(address.ip()), None));
        let (port, rack) = (port.unwrap_or_else(|| address.port()), config.rack.clone());
        let name = host.clone();
        let page_port = page_address.map(|address| address.port());
        let me = Broker { id: i32::from(config.id), host, port, rack };
        let (tasks, stopping) = (attempt.tasks.clone(), attempt.stopping.clone());
        let (to_view, view) = watch::channel(Arc::default());
        let (to_directory, published) = watch::channel(Published::default());
        let directory = Directory { security: config.security.clone(), published };
        // Liveness probes must succeed while the broker waits for the others.
        if let Some(listener) = admin_listener {
            let routes = metrics::routes(view.clone(), directory.clone(), Names::Shown);
            tasks.spawn(admin::serve(listener, routes, config.security.clone(), stopping.clone()));
        }
        let discovery = match &config.cluster {
            Some(cluster) => {
                match discovery::join(&mut data_dir, config, cluster, &me, page_port, &others, attempt)
                    .await?
                {
                    None => return Ok(None),
                    joined => joined,
                }
            }
            None if data_dir.identity.first.as_ref().is_some_and(|first| first.members.len() > 1) => {
                return Err(StartError::Aborted(
                    "this data directory belongs to a cluster: --zookeeper is required".to_owned(),
                ));
            }
            None => {
                if data_dir.identity.first.is_none() {
                    data_dir.save_initial_members(InitialMembers::alone(data_dir.node()))?;
                }
                None
            }
        };
        let cluster = data_dir.identity.first.as_ref().map(InitialMembers::name).unwrap_or_default();
        let settings = config.core_settings(me, cluster);
        let (to_failure, failure) = watch::channel(None);
        let (events, inbox) = mpsc::channel(MAX_EVENTS);
        let (ready, is_ready) = oneshot::channel();
        let closing = attempt.closing.clone();
        let links = closing.clone();
        let brokers = discovery.as_ref().map(|discovery| discovery.brokers.clone());
        let access = Access { security: config.security.clone(), published: to_directory };
        let (owner, store) = tokio::task::spawn_blocking(move || {
            Owner::open(data_dir, settings, discovery, to_failure, links, to_view, access)
        })
        .await
        .map_err(|error| StartError::Aborted(error.to_string()))??;
        let (inspector, queries) = Inspector::new();
        let owner = tokio::spawn(owner.run(inbox, queries, ready, closing.clone()));
        if is_ready.await.is_err() {
            let ended = owner.await.map_err(|error| error.to_string()).and_then(|ended| ended);
            return Err(StartError::Aborted(
                ended.err().unwrap_or_else(|| "the broker has stopped".to_owned()),
            ));
        }
        let repairer = repair::Repairer {
            store: Arc::clone(&store),
            connector: Connector::Broker(config.security.clone()),
            me: i32::from(config.id),
            brokers: brokers.clone(),
        };
        tasks.spawn_until(stopping.clone(), repairer.run());
        if let Some(listener) = page_listener {
            let page = Console {
                view,
                inspector,
                store: Arc::clone(&store),
                names: Arc::from([name]),
                directory: directory.clone(),
            };
            tasks.spawn(page.serve(listener, stopping.clone()));
        }
        let context = connection::ConnectionContext::new(events, store, directory, brokers, stopping.clone());
        let listener = listener.refusing(ConnectionLimit::new(config.max_connections, None));
        tasks.spawn(
            listener.serve(tasks.clone(), stopping.clone(), move |client| serve(context.clone(), client)),
        );
        let scheme = if config.security.tls() == Mode::Off { "http" } else { "https" };
        Ok(Some(Self {
            address,
            page_address,
            admin_address,
            scheme,
            failure,
            stopping,
            closing,
            tasks,
            pod: config.pod.clone(),
            owner,
        }))
    }

    /// The client address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The scheme of the console and the admin port.
    #[must_use]
    pub const fn scheme(&self) -> &'static str {
        self.scheme
    }

    /// The console address.
    #[must_use]
    pub const fn page_address(&self) -> Option<SocketAddr> {
        self.page_address
    }

    /// The address for health and metrics.
    #[must_use]
    pub const fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    /// Waits for a fatal error, and returns its message.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        match failure.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => "the broker has stopped".to_owned(),
        }
    }

    /// Drains the connections, and closes the log and the store. A pod first waits until the cluster can do
    /// without it.
    ///
    /// # Errors
    /// A write failed.
    pub async fn stop(self) -> Result<(), String> {
        if let Some(pod) = &self.pod {
            tokio::select! {
                () = pod.before_stop() => {}
                _ = self.failed() => {}
            }
        }
        self.stopping.cancel();
        if timeout(DRAIN, self.tasks.wait()).await.is_err() {
            tracing::warn!("timed out draining connections");
        }
        self.closing.cancel();
        self.owner.await.map_err(|error| error.to_string())?
    }
}

/// The default advertised host for a listen address.
fn reachable(address: IpAddr) -> String {
    if address.is_unspecified() { "localhost".to_owned() } else { address.to_string() }
}

async fn serve(context: connection::ConnectionContext, Connection { stream, address, .. }: Connection) {
    static REFUSALS: LazyLock<Mutex<LogLimit>> = LazyLock::new(Mutex::default);
    match context.serve(stream, address).await {
        Ok(()) => {}
        Err(CloseReason::Refused(reason)) => {
            let due = REFUSALS.lock().next(Instant::now());
            if let Some(suppressed) = due {
                tracing::info!(%address, suppressed, "refused a connection: {reason}");
            }
        }
        Err(reason) => tracing::info!(%address, "closed a connection: {reason}"),
    }
}
