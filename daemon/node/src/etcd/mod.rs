//! The port for etcd's clients (docs/design/etcd.md). `quorumkv_etcd` speaks the protocol; this module gives it the
//! node.
//!
//! | Module | Job |
//! |---|---|
//! | `store`, `view` | keys and leases |
//! | `batcher`, `blocks`, `quorum` | calls that arrive together; their writes; their read barrier |
//! | `leader_client` | request ids, sending to the leader, retries |
//! | `events` | watches |
//! | `cluster` | members and status |
//! | `compaction` | etcd's flags for the history |
//! | `handshake`, `accounts` | TLS; users and rights |

mod accounts;
mod batcher;
mod blocks;
mod cluster;
mod compaction;
mod events;
mod handshake;
mod leader_client;
mod quorum;
mod store;
mod view;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorumkv_etcd::call::Call;
use quorumkv_etcd::server::Server;
use quorumkv_etcd::service::Service;
use quorumkv_etcd::store::Accounts;
use quorumkv_secure::{Mode, alpn};
use quorumkv_server::listener::{Connection, Listener, MAX_HANDSHAKES};
use quorumkv_server::logging::LogLimit;
use sd_notify::NotifyState;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::config::{Endpoint, EtcdConfig, EtcdMode};
use crate::serve::Forwarder;
use crate::shared::Node;
use crate::watch::Hub;
use accounts::NodeAccounts;
use compaction::Compactor;
use store::NodeStore;

/// The pause between attempts to catch up, or to turn history on.
const START_PAUSE: Duration = Duration::from_millis(20);

/// The pause between attempts to enable logins.
const CLOSE_PAUSE: Duration = Duration::from_secs(1);

/// How long the port stays closed while history cannot be turned on. It then opens, so that clients get an error.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a stopping node keeps its replica running for a connection that was told to go away.
const GOAWAY_GRACE: Duration = Duration::from_secs(1);

/// Bounds the connections to an address for probes. The oldest makes way for a new one.
const PROBE_CONNECTIONS: usize = 256;

/// How long a connection may stay without sending a byte.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// The port of one node.
pub(crate) struct Port {
    node: Arc<Node>,
    store: Arc<NodeStore>,
    accounts: Arc<NodeAccounts>,
    service: Arc<Service>,
    server: Arc<Server>,
    mode: Option<EtcdMode>,
    refusals: Mutex<LogLimit>,
    closing: CancellationToken,
}

impl Port {
    /// Connections are closed at the latest when `closing` is cancelled. `native` is the node's own port.
    pub(crate) fn new(
        node: &Arc<Node>,
        forwarder: Forwarder,
        hub: &Arc<Hub>,
        config: &EtcdConfig,
        mode: Option<&EtcdMode>,
        native: SocketAddr,
        closing: CancellationToken,
    ) -> Self {
        let (given, limits) = (config.limits, config.limits.capped());
        for (flag, given, most) in [
            ("max-request-bytes", given.bytes, limits.bytes),
            ("max-txn-ops", given.operations, limits.operations),
        ] {
            if given > most {
                tracing::warn!("--{flag} {given} counts as {most}, the most that kvd supports");
            }
        }
        let store = Arc::new(NodeStore::new(Arc::clone(node), Arc::clone(hub), forwarder, limits));
        let cluster = Arc::new(cluster::NodeCluster::new(Arc::clone(node), config, Arc::clone(&store)));
        let accounts = Arc::new(NodeAccounts::new(Arc::clone(node), native, mode.is_some()));
        let events = Arc::new(events::HubEvents {
            node: Arc::clone(node),
            hub: Arc::clone(hub),
            store: Arc::clone(&store),
        });
        let service = Arc::new(Service::new(store.clone(), events, cluster, accounts.clone(), limits));
        let metrics = Arc::clone(&node.metrics);
        let server =
            Server::new(Arc::clone(&service), move |path, code, took| metrics.etcd_called(path, code, took));
        let (mode, refusals) = (mode.cloned(), Mutex::default());
        Self { node: Arc::clone(node), store, accounts, service, server, mode, refusals, closing }
    }

    /// Accepts connections from when the node has caught up until it stops. Earlier ones wait in the backlog, as
    /// with etcd: gRPC clients send nothing to a server that has not greeted them, and use the other nodes.
    /// The addresses for probes answer from the start.
    pub(crate) async fn serve(self, listeners: Vec<(Listener, Endpoint)>) {
        let port = &Arc::new(self);
        let (probes, clients): (Vec<_>, Vec<_>) = listeners.into_iter().partition(|(_, it)| it.is_for_probes);
        for (listener, endpoint) in probes {
            let (this, tasks) = (Arc::clone(port), port.node.tasks.clone());
            let serve = move |connection| Arc::clone(&this).serve_probes(endpoint.clone(), connection);
            port.node.tasks.spawn(listener.evicting(PROBE_CONNECTIONS).serve(
                tasks,
                port.closing.clone(),
                serve,
            ));
        }
        let Node { tasks, stopping, security, .. } = &*port.node;
        if stopping.run_until_cancelled(port.prepare()).await.is_none() {
            return;
        }
        if let Some(mode) = &port.mode {
            let (node, store) = (Arc::clone(&port.node), Arc::clone(&port.store));
            let compactor = Compactor { node, store, wanted: mode.compaction };
            compactor.set_retention().await;
            tasks.spawn_until(stopping.clone(), compactor.run());
        }
        for (listener, endpoint) in clients {
            tracing::info!(address = %listener.address(), "serving etcd's API");
            let is_open = endpoint.tls == Mode::Off && security.login() == Mode::Off;
            let listener = listener.evicting(if is_open { usize::MAX } else { MAX_HANDSHAKES });
            let this = Arc::clone(port);
            let serve = move |connection| Arc::clone(&this).serve_connection(endpoint.clone(), connection);
            tasks.spawn(listener.serve(tasks.clone(), stopping.clone(), serve));
        }
        stopping.run_until_cancelled(port.announce()).await;
    }

    async fn announce(&self) {
        if let Some(address) =
            self.accounts.unguarded_port().filter(|_| self.accounts.login() == Mode::Require)
        {
            let remedy =
                if self.mode.is_some() { "https and --peer-trusted-ca-file" } else { "--secure DIR" };
            tracing::warn!(
                "authentication is enabled, but whoever reaches {address} can pose as a node: start with {remedy}"
            );
        }
        // The next member may be stopped as soon as systemd reports this one as started.
        while self.node.awaits_vote() {
            sleep(START_PAUSE).await;
        }
        if self.mode.is_some()
            && let Err(error) = sd_notify::notify(&[NotifyState::Ready])
        {
            tracing::warn!("cannot tell systemd that the node is ready: {error}");
        }
    }

    /// Catches up, so that no client sees an older revision than before a restart, enables logins if the settings
    /// ask for them, and turns history on.
    async fn prepare(&self) {
        let deadline = || Instant::now() + self.node.settings.read_timeout;
        while !self.node.serves_reads() || self.store.quorum().catch_up(deadline()).await.is_err() {
            sleep(START_PAUSE).await;
        }
        // The barrier can pass before the node has published that its users are current.
        while self.node.users.access().is_err() && self.node.users.refresh_access().await.is_err() {
            sleep(START_PAUSE).await;
        }
        if let Some(password) = self.mode.as_ref().and_then(|mode| mode.root_password.as_ref()) {
            while let Err(status) = self.service.close_cluster(&Call::new(deadline()), password).await {
                tracing::warn!("serving no clients until ETCD_ROOT_PASSWORD has taken effect: {status}");
                sleep(CLOSE_PAUSE).await;
            }
        }
        let started = Instant::now();
        while let Err(status) = self.store.require_history(started + HISTORY_TIMEOUT).await {
            if started.elapsed() >= HISTORY_TIMEOUT {
                return tracing::warn!(
                    "etcd's API needs history, which cannot be turned on yet ({status}): upgrade and start all members"
                );
            }
            sleep(START_PAUSE).await;
        }
    }

    async fn serve_probes(
        self: Arc<Self>,
        endpoint: Endpoint,
        Connection { stream, address, eviction }: Connection,
    ) {
        let served = async {
            let accepted =
                handshake::accept(&self.node, self.mode.as_ref(), &endpoint, stream, address, alpn::HTTP)
                    .await;
            if let Some((stream, peer)) = accepted {
                self.server.serve_probes(stream, peer, &self.closing).await;
            }
        };
        tokio::select! {
            () = served => {}
            () = eviction.evicted() => {}
        }
    }

    fn log_excess(&self, address: SocketAddr) {
        if let Some(suppressed) = self.refusals.lock().next(Instant::now()) {
            tracing::warn!(
                %address, suppressed,
                "serving only probes on a connection: reached the limit of clients (--max-connections, or ulimit -n)"
            );
        }
    }

    async fn serve_connection(
        self: Arc<Self>,
        endpoint: Endpoint,
        Connection { stream, address, eviction }: Connection,
    ) {
        let (node, pending) = (&self.node, eviction.handshake());
        let mut evicted = Box::pin(eviction.evicted());
        let accept = async {
            // A silent connection takes no client's slot.
            timeout(SILENCE_TIMEOUT, pending.begin(&stream)).await.ok()?.then_some(())?;
            let slot = node.limits.connections.try_acquire().ok();
            let protocols = if slot.is_some() { alpn::HTTP } else { alpn::HTTP1 };
            if slot.is_none() {
                self.log_excess(address);
            }
            Some((
                handshake::accept(node, self.mode.as_ref(), &endpoint, stream, address, protocols).await?,
                slot,
            ))
        };
        let accepted = tokio::select! {
            biased;
            accepted = accept => accepted,
            () = &mut evicted => None,
        };
        let Some(((stream, peer), slot)) = accepted else { return };
        let Some(_slot) = slot else {
            drop(pending);
            // Boxed, because its future would enlarge that of every connection.
            return tokio::select! {
                () = Box::pin(self.server.serve_excess(stream, peer, &self.closing)) => {}
                () = evicted => {}
            };
        };
        let _counted = node.metrics.connected("etcd");
        let mut overstayed =
            pin!(handshake::overstayed(node, &endpoint, &peer, stream.is_tls(), pending, evicted));
        let (awaited, go_away) = (node.forwarded.token(), CancellationToken::new());
        let mut served = pin!(self.server.serve_connection(stream, Arc::clone(&peer), &go_away));
        tokio::select! {
            biased;
            () = node.availability.out_of_service() => {}
            is_evicted = &mut overstayed => {
                if is_evicted {
                    return;
                }
            }
            () = &mut served => return,
        }
        // Calls in flight complete, and clients send the next ones to other nodes.
        go_away.cancel();
        if timeout(GOAWAY_GRACE, &mut served).await.is_err() {
            drop(awaited);
            self.closing.run_until_cancelled(served).await;
        }
    }
}
