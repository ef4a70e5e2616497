//! The broker as a server: a task that owns core, log and records, and one for each connection.

pub mod client;
mod connection;
mod discovery;
mod fetches;
mod frames;
mod owner;
mod peers;
pub mod registry;
mod repair;
mod tasks;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_node::log::OpenLogError;
use quorumkv_server::Tasks;
use quorumkv_server::listener::{Connection, ConnectionLimit, ListenError, Listener};
use quorumkv_zookeeper::ConnectString;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::owner::Owner;
use crate::console::Page;
use crate::console::metrics::{self, Names};
use crate::core::{Broker, Settings};
use crate::storage::data_dir::{First, Home, HomeError};

/// Requests of all connections that wait for the owner.
const MAX_EVENTS: usize = 4_096;

/// How long connections may take for what is being answered when the server stops.
const DRAIN: Duration = Duration::from_secs(5);

/// The settings of the server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The address to listen on.
    pub host: IpAddr,
    /// The port; 0 for any free one.
    pub port: u16,
    /// Where clients reach this broker, if that is another place.
    pub advertised: Option<(String, Option<u16>)>,
    /// The folder for its data.
    pub data_dir: PathBuf,
    /// Its number.
    pub id: u8,
    /// The port of the page; 0 for any free one, `None` for no page.
    pub page_port: Option<u16>,
    /// The port for health and metrics; 0 for any free one.
    pub admin_port: Option<u16>,
    /// Where it finds others; `None` if it is alone.
    pub cluster: Option<Cluster>,
    /// Where it stands.
    pub rack: Option<String>,
    /// Whether topics come into being when they are first named.
    pub auto_create: bool,
    /// How many partitions a topic has if nobody says.
    pub partitions: i32,
    /// How long a new group waits for more members.
    pub group_delay: Duration,
    /// How long a group without members keeps its offsets.
    pub offsets_retention: Duration,
    /// The shortest session timeout that a member of a group may ask for.
    pub min_session_timeout: Duration,
    /// The most connections.
    pub max_connections: usize,
}

/// How a broker finds others.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// ZooKeeper's servers.
    pub servers: ConnectString,
    /// The prefix of all znodes: nothing, or a path.
    pub root: String,
    /// How many brokers begin together.
    pub size: usize,
    /// Where others reach this one, if that is not where clients do.
    pub peer_host: Option<String>,
    /// The port for other brokers; 0 for any free one.
    pub peer_port: u16,
}

/// Why the server does not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Home(#[from] HomeError),
    /// The log cannot be used.
    #[error("the log cannot be used: {0}")]
    Log(#[from] OpenLogError),
    /// The records or the checkpoint cannot be used.
    #[error("the records cannot be used: {0}")]
    Records(io::Error),
    /// The port cannot be used.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// It ended before it served anybody.
    #[error("{0}")]
    Ended(String),
}

/// A running server.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    page_address: Option<SocketAddr>,
    admin_address: Option<SocketAddr>,
    failure: watch::Receiver<Option<String>>,
    stopping: CancellationToken,
    closing: CancellationToken,
    tasks: Tasks,
    owner: tokio::task::JoinHandle<Result<(), String>>,
}

impl Server {
    /// Opens the data, and serves clients from the moment at which this returns.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(config: Config) -> Result<Self, StartError> {
        let mut home = Home::open(&config.data_dir, config.id)?;
        let listener = Listener::bind(config.host, config.port)?;
        let page_listener = config.page_port.map(|port| Listener::bind(config.host, port)).transpose()?;
        let admin_listener = config.admin_port.map(|port| Listener::bind(config.host, port)).transpose()?;
        let address = listener.address();
        let [page_address, admin_address] =
            [&page_listener, &admin_listener].map(|it| it.as_ref().map(Listener::address));
        let (host, port) = config.advertised.clone().unwrap_or_else(|| (reachable(address.ip()), None));
        let (port, rack) = (port.unwrap_or_else(|| address.port()), config.rack.clone());
        let name = host.clone();
        let page_port = page_address.map(|address| address.port());
        let me = Broker { id: i32::from(config.id), host, port, rack };
        let (tasks, stopping) = (Tasks::default(), CancellationToken::new());
        let (to_view, view) = watch::channel(Arc::default());
        // Liveness probes must succeed while the broker waits for the others.
        if let Some(listener) = admin_listener {
            let routes = metrics::routes(view.clone(), Names::Shown);
            tasks.spawn(quorumkv_server::admin::serve(listener, routes, stopping.clone()));
        }
        let others = match &config.cluster {
            Some(cluster) => {
                let others = discovery::find(
                    &mut home,
                    cluster,
                    config.host,
                    (&me, page_port),
                    &tasks,
                    stopping.clone(),
                )
                .await?;
                Some(others)
            }
            None if home.identity.first.as_ref().is_some_and(|first| first.members.len() > 1) => {
                return Err(StartError::Ended(
                    "this data directory belongs to a cluster: give --zookeeper".to_owned(),
                ));
            }
            None => {
                if home.identity.first.is_none() {
                    let members = vec![(home.identity.node, "localhost:0".to_owned())];
                    home.remember(First { cluster: rand::random(), members })?;
                }
                None
            }
        };
        let settings = Settings {
            me,
            cluster: home.identity.first.as_ref().map(First::name).unwrap_or_default(),
            auto_create: config.auto_create,
            partitions: config.partitions,
            offsets_retention_ms: u64::try_from(config.offsets_retention.as_millis()).unwrap_or(u64::MAX),
            min_session_ms: u64::try_from(config.min_session_timeout.as_millis()).unwrap_or(u64::MAX),
            group_delay_ms: u64::try_from(config.group_delay.as_millis()).unwrap_or(u64::MAX),
        };
        let (to_failure, failure) = watch::channel(None);
        let (events, inbox) = mpsc::channel(MAX_EVENTS);
        let (ready, is_ready) = oneshot::channel();
        let closing = CancellationToken::new();
        let links = closing.clone();
        let brokers = others.as_ref().map(|others| others.brokers.clone());
        let (owner, store) = tokio::task::spawn_blocking(move || {
            Owner::open(home, settings, others, to_failure, links, to_view)
        })
        .await
        .map_err(|error| StartError::Ended(error.to_string()))??;
        let owner = tokio::spawn(owner.run(inbox, ready, closing.clone()));
        if is_ready.await.is_err() {
            let ended = owner.await.map_err(|error| error.to_string()).and_then(|ended| ended);
            return Err(StartError::Ended(ended.err().unwrap_or_else(|| "the broker has ended".to_owned())));
        }
        let repairer = repair::Repairer {
            store: Arc::clone(&store),
            me: i32::from(config.id),
            brokers: brokers.clone(),
        };
        tasks.spawn_until(stopping.clone(), repairer.run());
        if let Some(listener) = page_listener {
            let page = Page { view, store: Arc::clone(&store), names: Arc::from([name]) };
            tasks.spawn(page.serve(listener, stopping.clone()));
        }
        let serving = connection::Serving::new(events, store, brokers, stopping.clone());
        let listener = listener.refusing(ConnectionLimit::new(config.max_connections, None));
        tasks.spawn(
            listener.serve(tasks.clone(), stopping.clone(), move |client| serve(serving.clone(), client)),
        );
        Ok(Self { address, page_address, admin_address, failure, stopping, closing, tasks, owner })
    }

    /// Where it listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Where its page is.
    #[must_use]
    pub const fn page_address(&self) -> Option<SocketAddr> {
        self.page_address
    }

    /// The address for health and metrics.
    #[must_use]
    pub const fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    /// Waits until it cannot go on: the reason.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        match failure.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => "the broker has ended".to_owned(),
        }
    }

    /// Answers what was asked, and closes log and records.
    ///
    /// # Errors
    /// Something could not be written.
    pub async fn stop(self) -> Result<(), String> {
        self.stopping.cancel();
        if timeout(DRAIN, self.tasks.wait()).await.is_err() {
            tracing::warn!("some connections did not end in time");
        }
        self.closing.cancel();
        self.owner.await.map_err(|error| error.to_string())?
    }
}

/// The address that clients of this machine or of others can connect to.
fn reachable(address: IpAddr) -> String {
    if address.is_unspecified() { "localhost".to_owned() } else { address.to_string() }
}

async fn serve(serving: connection::Serving, Connection { stream, address, .. }: Connection) {
    if let Err(reason) = serving.serve(stream, address.ip()).await {
        tracing::info!(%address, "closed a connection: {reason}");
    }
}
