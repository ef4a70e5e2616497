//! The IO around the core: the front end, the ZooKeeper log, the database task and background work.

pub mod addresses;
mod admin;
mod admission;
pub(crate) mod append;
mod audit;
mod ballots;
pub(crate) mod checksums;
mod database;
pub(crate) mod decisions;
pub mod front;
mod listener;
mod locks;
pub(crate) mod log;
mod maintenance;
mod migration;
mod orderer;
mod owner;
mod probe;
pub(crate) mod records;
mod roles;
pub mod servers;
mod sizes;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_secure::Security;
use quorumkv_server::listener::{ListenError, Listener, SocketBudget};
use quorumkv_server::open_files::share_of_other_ports;
use quorumkv_zookeeper::{Access, ConnectString, Session};
use thiserror::Error;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::core::request::Request;
use crate::core::turn::{Grant, OpenTurn};
use crate::core::{Answer, Hold, Input, Ticket};
use crate::server::front::{Backend, Front, Readers, TurnLimits};
use crate::storage::Installation;
use crate::storage::postgres::{
    self, Address, Budget, CatalogCache, LockMonitor, Overhearer, Postmaster, Redefinitions,
};
use crate::storage::sqlite::{self, Sessions};

use admin::Admin;
pub use audit::AuditResult;
use audit::Auditor;
use checksums::Checksummer;
use database::{DatabaseTask, TaskContext};
use listener::{accept, fit_clients};
pub use locks::Locks;
use log::Log;
use maintenance::Maintenance;
pub use orderer::Orderer;
use owner::Owner;

/// The capacity of the owner's event queue.
const EVENTS: usize = 4_096;

/// How long a stopping server waits for running statements and open transactions.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for closing the ZooKeeper session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

const OUTVOTED: &str = "this database differs from those of the majority, so its server rejects clients: \
    give it a copy (sequeld copy)";

/// Settings of a server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The address for clients.
    pub listen: SocketAddr,
    /// The database.
    pub database: DatabaseLocation,
    /// ZooKeeper, and the znode of this log.
    pub zookeeper: ConnectString,
    /// The name of this server among those of the log.
    pub name: String,
    /// The advertised address.
    pub advertised: String,
    /// TLS and logins, for clients and towards ZooKeeper.
    pub security: Security,
    /// The users that may only read.
    pub readers: Readers,
    /// The maximum number of client connections.
    pub max_connections: usize,
    /// The address for health and metrics.
    pub admin_host: IpAddr,
    /// The port for health and metrics; 0 for any free port.
    pub admin_port: Option<u16>,
    /// The minimum interval between comparisons of the databases; zero disables them.
    pub compare_every: Duration,
    /// The maximum estimated cost of a write.
    pub max_cost: Option<u64>,
    /// The time limits of transactions that write while they are held open; `None` refuses such writes.
    pub turn_limits: Option<TurnLimits>,
}

/// The location of a database.
#[derive(Clone, Debug)]
pub enum DatabaseLocation {
    /// A PostgreSQL server.
    Postgres(Address),
    /// A SQLite file.
    Sqlite(PathBuf),
}

/// Why a server failed to start, or stopped.
#[derive(Debug, Error)]
pub enum ServerError {
    /// The port cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// A fatal error.
    #[error("{0}")]
    Stopped(String),
}

/// The server's state, shared by all its tasks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Status {
    /// Whether the database has been open, so that it belongs to this log and its position is known.
    pub admitted: bool,
    /// Whether the database has applied everything that was ordered before it was opened.
    pub caught_up: bool,
    /// The findings of the comparisons.
    pub finding: AuditResult,
    /// Whether clients are served.
    pub serving: bool,
    /// The next position to apply.
    pub position: u64,
    /// The position up to which the database is durable.
    pub durable: u64,
    /// The number of executed requests of this server's clients.
    pub answered: u64,
    /// Requests before this position have to be trimmed, because the log is too large.
    pub trim_before: u64,
    /// Why the server makes no progress.
    pub trouble: Option<String>,
    /// Its sender id.
    pub sender: u64,
    /// The hold at which it has stopped.
    pub held: Option<Hold>,
    /// The position of a batch whose local outcome differs from the recorded one.
    pub diverged: Option<u64>,
    /// The turn that it holds or waits for.
    pub turn: Option<OpenTurn>,
    /// Whether a server of 0.3.0 is registered.
    pub has_older_servers: bool,
    /// Whether a request waits for the turn that it holds.
    pub is_turn_contended: bool,
}

impl Status {
    fn has_held_turn_for(&self, time: Duration) -> bool {
        self.turn.as_ref().is_some_and(|turn| turn.sender == self.sender && turn.seconds >= time.as_secs())
    }

    /// Why clients should not wait for this server.
    fn unavailable_reason(&self) -> Option<String> {
        self.finding.outvoted.then(|| OUTVOTED.to_owned()).or_else(|| self.trouble.clone())
    }
}

enum Event {
    AuditResult(AuditResult),
    Input(Input),
    /// The log is connected, and executes the commands of this queue until the connection is lost.
    LogConnected(mpsc::Sender<log::Command>),
    Order(Ticket, Request, oneshot::Sender<Answer>),
    /// A session orders a turn. It reports its commit to `ended`, or gives the turn up by dropping the sender.
    Turn {
        ticket: Ticket,
        request: Request,
        reply: oneshot::Sender<Answer>,
        grant: oneshot::Sender<Grant>,
        commit: oneshot::Sender<()>,
        ended: oneshot::Receiver<()>,
    },
    Stop(String),
}

/// A running server. Dropping it stops it.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    admin_address: Option<SocketAddr>,
    pub(crate) tls: quorumkv_secure::Mode,
    orderer: Orderer,
    session: watch::Receiver<Option<Session>>,
    tasks: JoinSet<Option<String>>,
    drain: Drain,
}

/// The beginning and the end of draining the clients.
#[derive(Debug, Default)]
struct Drain {
    begun: CancellationToken,
    ended: CancellationToken,
}

impl Server {
    /// Starts the server and accepts connections. Clients are served once the database has caught up.
    ///
    /// # Errors
    ///
    /// The port cannot be bound.
    pub async fn start(config: Config) -> Result<Self, ServerError> {
        let listener = Listener::bind(config.listen.ip(), config.listen.port())?;
        let admin = config.admin_port.map(|port| Listener::bind(config.admin_host, port)).transpose()?;
        let (address, admin_address) = (listener.address(), admin.as_ref().map(Listener::address));
        let (events, received) = mpsc::channel(EVENTS);
        let (session_sender, session) = watch::channel(None);
        let (status_sender, status) = watch::channel(Status::default());
        let orderer = Orderer {
            events: events.clone(),
            status,
            session: session.clone(),
            root: config.zookeeper.root().into(),
            tickets: Arc::default(),
        };
        let sessions = quorumkv_zookeeper::Config {
            connect: config.zookeeper.clone(),
            session_timeout: log::SESSION_TIMEOUT,
            operation_timeout: Duration::from_secs(5),
            access: Access::server(&config.security, config.zookeeper.root(), log::CHILDREN),
        };
        let root = config.zookeeper.root().to_owned();
        let mut tasks = JoinSet::new();
        let about = Arc::default();
        let log = Log {
            config: sessions,
            events: events.clone(),
            session: session_sender,
            about: Arc::clone(&about),
            newest: None,
        };
        tasks.spawn(async move {
            log.run().await;
            None
        });
        let (steps, runs) = mpsc::channel(4);
        let interrupts = Arc::new(Notify::new());
        let (sums, own) = watch::channel(None);
        let auditor = Auditor {
            sessions: session.clone(),
            own,
            orderer: orderer.clone(),
            root: root.clone(),
            name: config.name.clone(),
            every: config.compare_every,
        };
        tasks.spawn(auditor.run());
        let redefinitions = Redefinitions::default();
        let (installation_sender, installation) = watch::channel((Installation::new(), None));
        let context = TaskContext {
            installation: installation_sender,
            redefinitions: redefinitions.clone(),
            status: orderer.status.clone(),
            checksummer: Checksummer::new(sums),
            runs,
            interrupts: Arc::clone(&interrupts),
            events,
            session: session.clone(),
            root: root.clone(),
            name: config.name.clone(),
            about,
        };
        let backend = match &config.database {
            DatabaseLocation::Postgres(address) => {
                let applier = postgres::Applier::new(address.clone(), format!("sequeld {}", config.name))
                    .with_redefinitions(context.redefinitions.clone());
                let postmaster = applier.postmaster();
                tasks.spawn(DatabaseTask::new(applier, context).run());
                (Backend::Postgres(address.clone()), Some(postmaster))
            }
            DatabaseLocation::Sqlite(path) => {
                tasks.spawn(DatabaseTask::new(sqlite::Applier::new(path.clone()), context).run());
                (Backend::Sqlite(Sessions::new(path.clone())), None)
            }
        };
        let owner = Owner::new(received, steps, interrupts, status_sender);
        tasks.spawn(async move { Some(owner.run().await) });
        let host = config.advertised.strip_suffix(":0");
        let maintenance = Maintenance {
            sessions: session.clone(),
            orderer: orderer.clone(),
            root,
            name: config.name.clone(),
            address: host
                .map_or_else(|| config.advertised.clone(), |host| format!("{host}:{}", address.port())),
            installation,
        };
        tasks.spawn(maintenance.run());
        let tls = config.security.tls();
        let drain = serve(config, backend, redefinitions, &orderer, listener, admin, &mut tasks);
        Ok(Self { address, admin_address, tls, orderer, session, tasks, drain })
    }

    /// The address for clients.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address for health and metrics.
    #[must_use]
    pub const fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    /// Waits until clients are served.
    pub fn serves(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut status = self.orderer.status.clone();
        async move {
            // Without an owner the server has stopped, which `failed` reports.
            if status.wait_for(|status| status.serving).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Lets running statements finish, stops the server, and removes its liveness znode.
    pub async fn stop(self) {
        self.drain.begun.cancel();
        // The clients that remain are disconnected.
        let _ = timeout(DRAIN_TIMEOUT, self.drain.ended.cancelled()).await;
        self.stop_now().await;
    }

    pub(crate) async fn stop_now(mut self) {
        let session = self.session.borrow().clone();
        self.tasks.shutdown().await;
        if let Some(session) = session {
            session.close(tokio::time::Instant::now() + CLOSE_TIMEOUT).await;
        }
    }

    /// The current status.
    #[must_use]
    pub fn status(&self) -> Status {
        self.orderer.status.borrow().clone()
    }

    /// Waits for a fatal error, and returns it.
    pub async fn failed(&mut self) -> String {
        loop {
            match self.tasks.join_next().await {
                Some(Ok(Some(reason))) => return reason,
                Some(Ok(None)) => {}
                Some(Err(error)) => return format!("a server task failed: {error}"),
                None => return "the server has stopped".to_owned(),
            }
        }
    }
}

/// Spawns the tasks for clients and for the admin endpoints.
fn serve(
    config: Config,
    (backend, postmaster): (Backend, Option<Postmaster>),
    redefinitions: Redefinitions,
    orderer: &Orderer,
    listener: Listener,
    admin: Option<Listener>,
    tasks: &mut JoinSet<Option<String>>,
) -> Drain {
    let drain = Drain::default();
    let (mut budget, mut catalog, mut locks) = (None, None, None);
    if let Some(postmaster) = &postmaster {
        budget = config.max_cost.map(|most| Budget::new(postmaster.clone(), most));
        catalog = Some(CatalogCache::new(postmaster.clone(), redefinitions));
        tasks.spawn(probe::run(orderer.clone(), postmaster.clone()));
        let service = Arc::new(Locks::new(orderer.clone()));
        let (monitor, monitoring) = LockMonitor::new(postmaster.clone());
        locks = Some((Arc::clone(&service), monitor));
        tasks.spawn(async move {
            tokio::join!(service.run(), monitoring);
            None
        });
    }
    let max_clients = fit_clients(config.max_connections);
    let permits = Arc::new(Semaphore::new(max_clients));
    let front = Arc::new(Front {
        permits: Arc::clone(&permits),
        cancels: front::Cancels::default(),
        database: match &config.database {
            DatabaseLocation::Postgres(address) => address.database.clone(),
            DatabaseLocation::Sqlite(path) => {
                path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
            }
        },
        backend,
        overhearer: postmaster.clone().map(Overhearer::new),
        postmaster,
        orderer: orderer.clone(),
        security: config.security.clone(),
        readers: config.readers,
        turn_limits: config.turn_limits,
        budget,
        catalog,
        locks,
        draining: drain.begun.clone(),
    });

    if let Some(listener) = admin {
        let (status, permits) = (orderer.status.clone(), Arc::clone(&permits));
        let admin = Admin { status, permits, most: max_clients };
        let routes = quorumkv_server::admin::routes("sequeld", admin, &config.security);
        let listener = listener.within(&SocketBudget::new(share_of_other_ports()));
        tasks.spawn(async move {
            quorumkv_server::admin::serve(listener, routes, config.security, CancellationToken::new()).await;
            Some("health and metrics are no longer served".to_owned())
        });
    }
    tasks.spawn(accept(listener, front, max_clients, drain.ended.clone()));
    drain
}
