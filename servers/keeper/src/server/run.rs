//! One run of a server, from opening its ports to closing its storage.
//!
//! A server whose identity may have to change ends its run and begins another, in the same process and at the
//! same ports. So no task, queue or connection of the old ensemble reaches the new one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use quorumkv_server::Tasks;
use quorumkv_server::admin::{routes, serve};
use quorumkv_server::listener::{ConnectionLimit, Listener, SocketBudget};
use quorumkv_server::open_files::other_ports;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::admin::Admin;
use super::connection::Context;
use super::four_letter::{self, Status};
use super::frames::packet_budget;
use super::join::join;
use super::listener::Clients;
use super::outbox::OutboxBudget;
use super::owner::{Owner, ServerEvent, Sources};
use super::tls::{Handshakes, Port};
use super::{Config, OWN_FILES, StartError, fail, pods, startup, succession};
use crate::core::Settings;
use crate::core::ensemble::Provenance;
use crate::storage::Storage;

/// The capacity of the owner's event queue. It exceeds what all connections together can queue, so none of
/// them waits.
const QUEUED_EVENTS: usize = 1 << 18;

/// The capacity of the owner's queue of peer messages.
const QUEUED_MESSAGES: usize = 1 << 14;

/// How long clients have to read their last replies at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

type ToFailure = Arc<watch::Sender<Option<String>>>;

/// The addresses for clients, for TLS clients, and for health and metrics.
#[derive(Clone, Copy)]
pub(super) struct Addresses {
    pub(super) address: SocketAddr,
    pub(super) secure_address: Option<SocketAddr>,
    pub(super) admin_address: Option<SocketAddr>,
}

/// A run that serves.
pub(super) struct Run {
    pub(super) addresses: Addresses,
    owner: JoinHandle<Storage>,
    shutdown: Shutdown,
}

impl Run {
    /// Starts runs until one serves. Records in `config` the ports that the system has chosen.
    pub(super) async fn start(
        config: &mut Config,
        to_failure: &ToFailure,
        stopping: &CancellationToken,
    ) -> Result<Self, StartError> {
        loop {
            let (tasks, stopping) = (Tasks::default(), stopping.child_token());
            if let Some(run) = Self::attempt(config, to_failure, &tasks, &stopping).await? {
                return Ok(run);
            }
            stopping.cancel();
            wait_for(&tasks).await;
        }
    }

    /// Follows each run with another, until the server is stopped or fails.
    pub(super) async fn supervise(
        mut self,
        mut config: Config,
        to_failure: ToFailure,
        stopping: CancellationToken,
    ) {
        loop {
            self.shutdown.run(self.owner).await;
            if to_failure.borrow().is_some() {
                break;
            }
            match stopping.run_until_cancelled(Self::start(&mut config, &to_failure, &stopping)).await {
                Some(Ok(next)) => self = next,
                Some(Err(error)) => break fail(&to_failure, error.to_string()),
                None => break,
            }
        }
        stopping.cancel();
        tracing::info!("stopped");
    }

    async fn attempt(
        config: &mut Config,
        to_failure: &ToFailure,
        tasks: &Tasks,
        stopping: &CancellationToken,
    ) -> Result<Option<Self>, StartError> {
        let admin = Admin { pod: config.pod.clone(), ..Admin::default() };
        let mut ports = Ports::open(config, &admin, tasks, stopping)?;
        let (events_in, events) = mpsc::channel(QUEUED_EVENTS);
        let (peers_in, peers) = mpsc::channel(QUEUED_MESSAGES);
        let shutdown = Shutdown {
            to_failure: Arc::clone(to_failure),
            tasks: tasks.clone(),
            stopping: stopping.clone(),
            closing: CancellationToken::new(),
            linked: CancellationToken::new(),
            events: events_in.clone(),
        };
        if let Some(pod) = config.pod.clone() {
            pod.clear_if_removed().map_err(|error| StartError::Ensemble(error.to_string()))?;
            tasks.spawn_until(stopping.clone(), pod.follow());
        }
        if config.ensemble.is_some() {
            // A directory of 0.3.0 has the file in the log's folder.
            quorumkv_net::persist_in(config.data_dir.join("log").join(quorumkv_net::ADDRESSES_FILE));
        }
        let probed = may_wait_for_others(config).then(|| config.four_letter_words.clone());
        let joining = async {
            pods::list_all_pods(config).await?;
            let queues = (events_in.clone(), peers_in);
            join(config, queues, &ports.others, tasks.clone(), stopping, &shutdown.linked, to_failure).await
        };
        let joined = tokio::select! {
            joined = joining => joined?,
            never = startup::refuse_clients(&mut ports.listener, probed.as_ref()) => match never {},
        };
        let Some(joined) = joined else { return Ok(None) };
        let (watched, dialer, stop) =
            (joined.local.clone(), joined.host.peers.dialer.clone(), stopping.clone());
        tasks.spawn_until(stopping.clone(), async move {
            watched.restart.run_until_cancelled(succession::watch(&watched, &dialer)).await;
            stop.cancel();
        });
        let (local, dialer, stop) =
            (joined.local.clone(), joined.host.peers.dialer.clone(), stopping.clone());
        tasks.spawn(async move {
            stop.run_until_cancelled(local.keep_counting(&dialer)).await;
            local.count(&dialer, local.situation().contacts(), false).await;
        });
        admin.owner.get_or_init(|| events_in.clone());
        let addresses = ports.addresses;
        let (status, outboxes) = ports.serve_clients(config, &shutdown);
        let durable = joined.durable.clone();
        let owner = Owner::new(joined, config, status, outboxes, events_in);
        let sources =
            Sources { events, peers, durable, failure: to_failure.subscribe(), stopping: stopping.clone() };
        Ok(Some(Self { addresses, owner: tokio::spawn(owner.run(sources)), shutdown }))
    }
}

/// The open ports of a run that does not serve clients yet.
struct Ports {
    addresses: Addresses,
    listener: Listener,
    secure: Option<Listener>,
    handshakes: Arc<Handshakes>,
    /// The budget of the ports for peers, and for health and metrics.
    others: Arc<SocketBudget>,
}

impl Ports {
    /// Binds the ports, and serves health and metrics.
    fn open(
        config: &mut Config,
        admin: &Admin,
        tasks: &Tasks,
        stopping: &CancellationToken,
    ) -> Result<Self, StartError> {
        if config.secure_port.is_some() {
            config.security.load()?;
        }
        let handshakes = Arc::new(Handshakes::new(config.security.clone()));
        let plain_host = if config.is_tls_only { std::net::Ipv4Addr::LOCALHOST.into() } else { config.host };
        let listener = Listener::bind(plain_host, config.port)?;
        let secure_host = config.secure_host.unwrap_or(config.host);
        let secure = config.secure_port.map(|port| Listener::bind(secure_host, port)).transpose()?;
        let admin_host = config.admin_host.unwrap_or(config.host);
        let admin_listener = config.admin_port.map(|port| Listener::bind(admin_host, port)).transpose()?;
        let address = listener.address();
        let [secure_address, admin_address] =
            [&secure, &admin_listener].map(|it| it.as_ref().map(Listener::address));
        (config.port, config.admin_port) = (address.port(), admin_address.map(|it| it.port()));
        config.secure_port = secure_address.map(|it| it.port());
        let others = other_ports(config.limits.connections.saturating_add(OWN_FILES));
        if let Some(listener) = admin_listener {
            tracing::info!(address = %listener.address(), "listening for health and metrics");
            let routes = routes("keeperd", admin.clone(), &config.security);
            tasks.spawn(serve(listener.within(&others), routes, config.security.clone(), stopping.clone()));
        }
        Ok(Self {
            addresses: Addresses { address, secure_address, admin_address },
            listener,
            secure,
            handshakes,
            others,
        })
    }

    /// Accepts clients, and returns what the owner shares with their connections.
    fn serve_clients(self, config: &Config, shutdown: &Shutdown) -> (Status, Arc<OutboxBudget>) {
        let Self {
            addresses: Addresses { address, secure_address, .. }, listener, secure, handshakes, ..
        } = self;
        let Shutdown { tasks, stopping, closing, events, .. } = shutdown;
        let per_address = Some(config.max_client_connections).filter(|&limit| limit > 0);
        let slots = ConnectionLimit::new(config.limits.connections, per_address);
        let status = Status {
            started: Instant::now(),
            built: built(),
            received: 0,
            sent: 0,
            connect_requests: 0,
            expired_sessions: 0,
            slots: Arc::clone(&slots),
            handshakes: Arc::clone(&handshakes),
            reachable: 1,
            observers: 0,
            is_voter: true,
            is_standalone: false,
            settings: describe(config, address, secure_address),
        };
        let outboxes = Arc::new(OutboxBudget::new(config.limits.all_outbox_bytes));
        let context = Context {
            events: events.clone(),
            whitelist: config.four_letter_words.clone(),
            limits: config.limits.clone(),
            budget: packet_budget(config.limits.packet_bytes.max(config.limits.max_packet as usize)),
            outboxes: Arc::clone(&outboxes),
            security: config.security.clone(),
        };
        let clients = Clients {
            context,
            next: Arc::default(),
            handshakes,
            warnings: Arc::default(),
            tasks: tasks.clone(),
            stopping: stopping.clone(),
            closing: closing.clone(),
        };
        tracing::info!(%address, data_dir = %config.data_dir.display(), "listening");
        tasks.spawn(clients.clone().run(listener.refusing(Arc::clone(&slots)), Port::Main));
        if let Some(listener) = secure {
            tracing::info!(address = %listener.address(), "listening for TLS clients");
            tasks.spawn(clients.run(listener.refusing(slots), Port::Secure));
        }
        (status, outboxes)
    }
}

/// Shuts down the rest of the server when the owner exits.
struct Shutdown {
    to_failure: ToFailure,
    tasks: Tasks,
    stopping: CancellationToken,
    closing: CancellationToken,
    /// Closes the links to peers.
    linked: CancellationToken,
    /// Keeps the owner's queue open as long as the owner lives.
    events: mpsc::Sender<ServerEvent>,
}

impl Shutdown {
    /// Waits for the owner to exit, and then stops the other tasks.
    async fn run(self, owner: JoinHandle<Storage>) {
        let storage = owner.await;
        self.linked.cancel();
        let was_requested = self.stopping.is_cancelled();
        self.stopping.cancel();
        match storage {
            Ok(storage) => {
                let closed = tokio::task::spawn_blocking(move || storage.close()).await;
                if closed.is_err() {
                    self.fail("the storage could not be closed");
                } else if !was_requested && self.to_failure.borrow().is_none() {
                    self.fail("the log has stopped");
                }
            }
            Err(error) => self.fail(&format!("the server's main task has failed: {error}")),
        }
        wait_for(&self.tasks).await;
        self.closing.cancel();
    }

    fn fail(&self, reason: &str) {
        fail(&self.to_failure, reason.to_owned());
    }
}

/// Whether the start can depend on other servers. Without a list, it does only after a shrink.
fn may_wait_for_others(config: &Config) -> bool {
    config.ensemble.is_some()
        || Provenance::read(&config.data_dir).is_ok_and(|it| !it.former_members.is_empty())
}

async fn wait_for(tasks: &Tasks) {
    if timeout(SHUTDOWN_GRACE, tasks.wait()).await.is_err() {
        tracing::debug!("some connections did not close in time");
    }
}

/// When the running program was built.
fn built() -> SystemTime {
    let program = std::env::current_exe().and_then(std::fs::metadata);
    program.and_then(|file| file.modified()).unwrap_or(SystemTime::UNIX_EPOCH)
}

/// The data for `conf`.
fn describe(config: &Config, address: SocketAddr, secure: Option<SocketAddr>) -> four_letter::ConfValues {
    let Settings { tick_ms, min_session_ms, max_session_ms, .. } = config.settings();
    four_letter::ConfValues {
        address,
        secure,
        snapshots: config.data_dir.join("snapshots"),
        log: config.data_dir.join("log"),
        tick_ms,
        max_client_connections: config.max_client_connections,
        min_session_ms,
        max_session_ms,
        ensemble: config.ensemble.clone(),
    }
}
