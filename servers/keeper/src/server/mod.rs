//! The server: sockets, threads and clocks around [`crate::core`] and [`crate::storage`].
//!
//! One task, the owner, holds both. Each connection has a task that reads packets for the owner, and writes
//! its outbox.
//!
//! Every queue is bounded, and exerts backpressure instead of dropping. While the log lags, the owner accepts
//! no requests. While a connection has too many outstanding requests or unsent replies, it is not read. A
//! client that reads so slowly that watch events pile up is disconnected.

mod admin;
mod bootstrap;
mod clock;
mod connection;
mod dates;
mod discovery;
mod forwarding;
mod four_letter;
mod frames;
#[cfg(test)]
mod fuzz;
mod interfaces;
mod join;
mod listener;
mod locator;
mod login;
mod notices;
mod outbox;
mod owner;
mod peers;
mod settings;
mod startup;
mod subject;
mod tasks;
mod tls;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures::future::BoxFuture;
use quorumkv_scaling::Pod;
use quorumkv_server::Tasks;
use quorumkv_server::admin::{routes, serve};
use quorumkv_server::listener::{ConnectionLimit, ListenError, Listener};
use thiserror::Error;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::admin::Admin;
use self::connection::Context;
use self::four_letter::Status;
use self::frames::Budget;
use self::join::{JoinedServer, join};
use self::listener::Clients;
use self::outbox::OutboxBudget;
use self::owner::{Event, Owner, Sources};
use self::tls::{Handshakes, Port};
use crate::core::Settings;
use crate::storage::{self, Storage};

pub use self::four_letter::{UnknownWord, Whitelist, Word};
pub use self::settings::{Config, Limits};
pub use self::tls::{TlsConfig, TlsError};

// Released names.
#[doc(hidden)]
pub use self::{TlsConfig as Secure, UnknownWord as NoWord};

/// An event from other servers, for the replica.
type PeerEvent = quorumkv_node::PeerEvent<crate::core::txn::LoggedTxn>;

/// The capacity of the owner's event queue. It exceeds what all connections together can queue, so none of
/// them waits.
const QUEUED_EVENTS: usize = 1 << 18;

/// The capacity of the owner's queue of peer messages.
const QUEUED_MESSAGES: usize = 1 << 14;

/// How long clients have to read their last replies at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// Why a server cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The storage cannot be opened.
    #[error(transparent)]
    Storage(#[from] storage::OpenError),
    /// A port cannot be bound.
    #[error("cannot listen on {address}: {source} (is another server running there?)")]
    Listen {
        /// The address and port.
        address: SocketAddr,
        /// The system's error.
        source: std::io::Error,
    },
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The server's settings or data conflict with the ensemble.
    #[error("{0}")]
    Ensemble(String),
    /// Opening the storage has panicked.
    #[error("the storage could not be opened: {0}")]
    Panic(String),
}

impl From<ListenError> for StartError {
    fn from(ListenError { address, source }: ListenError) -> Self {
        Self::Listen { address, source }
    }
}

/// A running server. Dropping this stops it without waiting.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    secure_address: Option<SocketAddr>,
    admin_address: Option<SocketAddr>,
    failure: watch::Receiver<Option<String>>,
    running: JoinHandle<()>,
    pod: Option<Pod>,
    stopping: DropGuard,
}

impl Server {
    /// Recovers the data in the directory, and serves it. Needs a tokio runtime, which it keeps using.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Self::boxed_start(config).await
    }

    /// The code of a future is generated in the crate that polls it. Boxing compiles the server once, here,
    /// instead of in every program that embeds a keeper.
    #[inline(never)]
    fn boxed_start(config: Config) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::recover_and_serve(config))
    }

    async fn recover_and_serve(config: Config) -> Result<Self, StartError> {
        let handshakes = Arc::new(Handshakes::new(&config.security, config.secure.as_ref())?);
        let plain_host = if config.is_tls_only { std::net::Ipv4Addr::LOCALHOST.into() } else { config.host };
        let mut listener = Listener::bind(plain_host, config.port)?;
        let secure =
            config.secure.as_ref().map(|secure| Listener::bind(config.host, secure.port)).transpose()?;
        let admin_host = config.admin_host.unwrap_or(config.host);
        let admin_listener = config.admin_port.map(|port| Listener::bind(admin_host, port)).transpose()?;
        let address = listener.address();
        let [secure_address, admin_address] =
            [&secure, &admin_listener].map(|it| it.as_ref().map(Listener::address));
        let (to_failure, failure) = watch::channel(None);
        let to_failure = Arc::new(to_failure);
        let (events_in, events) = mpsc::channel(QUEUED_EVENTS);
        let (stopping, closing) = (CancellationToken::new(), CancellationToken::new());
        let tasks = Tasks::default();
        let (peers_in, peers_out) = mpsc::channel(QUEUED_MESSAGES);
        let linked = CancellationToken::new();
        if let Some(pod) = config.pod.clone() {
            pod.clear_if_removed().map_err(|error| StartError::Ensemble(error.to_string()))?;
            tasks.spawn_until(stopping.clone(), pod.follow());
        }
        if config.ensemble.is_some() {
            // Older builds refuse unknown files in the data directory, but not in the log's folder.
            quorumkv_connect::persist_in(config.data_dir.join("log").join(quorumkv_connect::ADDRESSES_FILE));
        }
        // A start that fails or is cancelled closes the ports that are already open.
        let stop_on_drop = stopping.clone().drop_guard();
        let admin = Admin { pod: config.pod.clone(), ..Admin::default() };
        if let Some(listener) = admin_listener {
            tracing::info!(address = %listener.address(), "listening for health and metrics");
            let routes = routes("keeperd", admin.clone(), &config.security);
            tasks.spawn(serve(listener, routes, config.security.clone(), stopping.clone()));
        }
        let probed = config.ensemble.as_ref().map(|_| &config.four_letter_words);
        let joined =
            join(&config, (events_in.clone(), peers_in), tasks.clone(), (&stopping, &linked), &to_failure);
        let JoinedServer { storage, host, members, state, durable } = tokio::select! {
            joined = joined => joined?,
            never = startup::refuse_clients(&mut listener, probed) => match never {},
        };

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
            settings: describe(&config, address, secure_address),
        };
        let keep_open = events_in.clone();
        let outboxes = Arc::new(OutboxBudget::new(config.limits.all_outbox_bytes));
        let context = Context {
            events: events_in,
            whitelist: config.four_letter_words.clone(),
            limits: config.limits.clone(),
            budget: Budget::new(config.limits.packet_bytes.max(config.limits.max_packet as usize)),
            outboxes: Arc::clone(&outboxes),
            security: config.security.clone(),
        };
        admin.owner.get_or_init(|| context.events.clone());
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
        let owner = Owner::new(state, storage, (host, members), &config, status, outboxes, keep_open.clone());
        let sources = Sources {
            events,
            peers: peers_out,
            durable,
            failure: failure.clone(),
            stopping: stopping.clone(),
        };
        let shutdown =
            Shutdown { to_failure, tasks, stopping: stopping.clone(), closing, linked, _events: keep_open };
        let running = tokio::spawn(shutdown.run(tokio::spawn(owner.run(sources))));
        Ok(Self {
            address,
            secure_address,
            admin_address,
            failure,
            running,
            pod: config.pod,
            stopping: stop_on_drop,
        })
    }

    /// The client address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The TLS client address, if there is one.
    #[must_use]
    pub const fn secure_address(&self) -> Option<SocketAddr> {
        self.secure_address
    }

    /// The address for health and metrics, if there is one.
    #[must_use]
    pub const fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    /// Stops accepting connections, finishes the requests in flight, and syncs. Sessions survive, and can be
    /// resumed after the next start. A pod first waits until the ensemble can do without it.
    ///
    /// # Errors
    /// Not everything could be synced. No unsynced write was acknowledged.
    pub async fn stop(self) -> Result<(), String> {
        if let Some(pod) = &self.pod {
            tokio::select! {
                () = pod.before_stop() => {}
                _ = self.failed() => {}
            }
        }
        let Self { stopping, running, failure, .. } = self;
        drop(stopping);
        if let Err(error) = running.await {
            return Err(format!("graceful shutdown failed: {error}"));
        }
        failure.borrow().clone().map_or(Ok(()), Err)
    }

    /// Waits until the server fails, and returns the reason. It has acknowledged nothing that is not on disk.
    /// Never returns while the server is healthy.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        // The channel's guard must be gone before the next wait, or this future would not be `Send`.
        let failed = failure.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match failed {
            Ok(reason) => reason.unwrap_or_default(),
            // The server was stopped.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Shuts down the rest of the server when the owner exits.
struct Shutdown {
    to_failure: Arc<watch::Sender<Option<String>>>,
    tasks: Tasks,
    stopping: CancellationToken,
    closing: CancellationToken,
    /// Closes the links to peers.
    linked: CancellationToken,
    /// Keeps the owner's queue open as long as the owner lives.
    _events: mpsc::Sender<Event>,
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
        if timeout(SHUTDOWN_GRACE, self.tasks.wait()).await.is_err() {
            tracing::debug!("some connections did not close in time");
        }
        self.closing.cancel();
        tracing::info!("stopped");
    }

    fn fail(&self, reason: &str) {
        fail(&self.to_failure, reason.to_owned());
    }
}

/// Records why the server has failed. The first reason wins.
fn fail(to_failure: &watch::Sender<Option<String>>, reason: String) {
    tracing::error!("{reason}; shutting down");
    to_failure.send_if_modified(|first| {
        let is_first = first.is_none();
        first.get_or_insert(reason);
        is_first
    });
}

/// Runs slow work on a blocking thread.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| StartError::Panic(error.to_string()))
}

/// When the running program was built.
fn built() -> SystemTime {
    let program = std::env::current_exe().and_then(std::fs::metadata);
    program.and_then(|file| file.modified()).unwrap_or(SystemTime::UNIX_EPOCH)
}

/// The data for `conf`.
fn describe(config: &Config, address: SocketAddr, secure: Option<SocketAddr>) -> four_letter::Settings {
    let Settings { tick_ms, min_session_ms, max_session_ms, .. } = config.settings();
    four_letter::Settings {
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
