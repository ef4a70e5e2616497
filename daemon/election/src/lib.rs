//! Coordination through ZooKeeper: leader election, epochs, and the bootstrap of a cluster.
//!
//! ZooKeeper provides liveness, never safety: it nominates a leader, and the quorum's votes decide. So
//! anything here may be late, lost or wrong, and only costs time. This module knows nothing of the quorum
//! protocol.
//!
//! Znodes, all below the root of the connect string (`/quorumkv` unless written):
//!
//! | Znode | Kind | Holds |
//! |---|---|---|
//! | `election/<host:port>_<sequence>` | ephemeral, sequential | no data; the lowest sequence leads |
//! | `epoch` | persistent | the last epoch given out, in decimal |
//! | `members/<node id, 16 hex digits>` | persistent | the `host:port` of a node that registered for the first start, or that has moved |
//! | `configuration` | persistent | the configuration: created exactly once, then kept up by the leaders as a copy |
//! | `starts/<node id>` | persistent | a number that grows while the node is used, and is in its directory too; ` copy` after it if the node last started with an older copy |
//! | `etcd/<node id>_<escaped URL>` | persistent | no data; the node serves etcd's API at that URL |
//! | `consoles/<node id>_<escaped URL>` | persistent | no data; the node serves its console at that URL |
//!
//! One task owns the session ([`Coordinator::start`]); [`Coordinator`] is its handle and [`ElectionEvent`]s are its
//! output. `candidates` has the decisions (pure functions), `enrolment` maintains this node's znode, `epochs`,
//! `registry` and `client_urls` manage the other znodes, and `task` has the loop. The session is in
//! `quorumkv-zookeeper`.

mod candidates;
mod client_urls;
mod enrolment;
mod epochs;
#[cfg(test)]
mod fuzz;
mod nomination;
mod registry;
mod task;

use std::sync::Arc;
use std::time::Duration;

use quorumkv_links::Tasks;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};

pub use client_urls::ClientUrl;
pub use epochs::AllocateEpochError;
pub use quorumkv_links::starts::Starts;
pub use quorumkv_zookeeper::{
    ConnectString, ConnectStringError, DEFAULT_PORT, DEFAULT_ROOT, HostPort, HostPortError,
};
pub use registry::{Members, PeerRegistry, RegistryError};

use quorumkv_secure::Security;
use quorumkv_zookeeper::{Access, LatencyEstimator, Session};

use candidates::Listing;
use epochs::Epochs;
use registry::Registry;
use task::{Channels, CoordinationTask, PolicySince, Request};

/// The capacity of the event queue. When it is full, the election waits.
const QUEUED_EVENTS: usize = 64;

/// The capacity of the request queue. When it is full, callers wait until their deadlines.
const QUEUED_REQUESTS: usize = 16;

/// The children of the root that belong to the cluster; see the table above.
const ZNODES: [&str; 7] = ["election", "epoch", "members", "configuration", "starts", "etcd", "consoles"];

/// Settings of the coordination.
#[derive(Clone, Debug)]
pub struct Config {
    /// The ZooKeeper servers, and the znode that holds everything of this cluster.
    pub connect: ConnectString,
    /// The requested session timeout. When the session expires, another node may be elected. The servers
    /// clamp it to between 2 and 20 of their ticks.
    pub session_timeout: Duration,
    /// The timeout of one ZooKeeper operation. It is extended to a multiple of the usual latency if that is
    /// high.
    pub operation_timeout: Duration,
    /// How often to check the election although no watch has fired. This refreshes [`ElectionEvent::Leader`] where
    /// neither neighbour has changed, and compensates for a lost watch.
    pub audit_interval: Duration,
    /// The address of this node, and its name in the election. No two nodes may share it.
    pub address: HostPort,
    /// TLS, the login, and the ACL of the znodes.
    pub access: Access,
    /// Replaces the persistent znodes, if the server is the node's own keeper.
    pub peers: Option<Arc<dyn PeerRegistry>>,
}

impl Config {
    /// The default session timeout.
    pub const DEFAULT_SESSION_TIMEOUT: Duration = Duration::from_secs(6);

    /// Settings with the default timeouts.
    pub fn new(connect: ConnectString, address: HostPort) -> Self {
        Self {
            connect,
            address,
            session_timeout: Self::DEFAULT_SESSION_TIMEOUT,
            operation_timeout: Duration::from_secs(3),
            audit_interval: Duration::from_secs(10),
            access: Access::default(),
            peers: None,
        }
    }

    /// Connects and protects the znodes as these settings say.
    #[must_use]
    pub fn with_security(self, security: &Security) -> Self {
        Self { access: Access::server(security, self.connect.root(), &ZNODES), ..self }
    }

    /// The settings of the session.
    fn sessions(&self) -> quorumkv_zookeeper::Config {
        quorumkv_zookeeper::Config {
            connect: self.connect.clone(),
            session_timeout: self.session_timeout,
            operation_timeout: self.operation_timeout,
            access: self.access.clone(),
        }
    }
}

/// Events, in the order in which they happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ElectionEvent {
    /// The session has changed.
    Session(SessionState),
    /// Our znode is the lowest, so this node should take over.
    Elected,
    /// The last `Elected` no longer holds: our znode or its session is gone. A leader that holds a quorum
    /// need not stop for that.
    Unseated,
    /// The address in the lowest znode, or `None` if there is none. This is a hint, as old as the last
    /// listing. (A node lists the election when its own znode or its predecessor changes, and every
    /// [`Config::audit_interval`].)
    Leader(Option<String>),
}

/// The state of the session, as far as this node can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionState {
    /// There is no session. Servers are being tried.
    Connecting,
    /// There is a session with a connection.
    Connected {
        /// ZooKeeper's id of the session. It is the same as before a `Lost` if ZooKeeper still knew the
        /// session.
        session: i64,
    },
    /// The connection is lost. The session may be resumed until it expires.
    Disconnected,
    /// The session has expired, or must be assumed to have.
    Lost,
}

/// Whether a node without a znode in the election may create one. The policy does not affect an existing
/// znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EnrolPolicy {
    /// Enrol immediately.
    Enrol,
    /// Wait until the leader that this node still hears has enrolled. Set this whenever a leader is
    /// established, so that it is in force before a session is re-established.
    Wait {
        /// The `host:port` of that leader.
        incumbent: String,
        /// Enrol anyway after this time, counted from when there are a session and this policy.
        at_most: Duration,
    },
}

impl EnrolPolicy {
    /// Never enrol, because this node has no vote.
    pub const NEVER: Self =
        Self::Wait { incumbent: String::new(), at_most: Duration::from_secs(u64::MAX / 4) };
}

/// Why resigning or deposing the leader may have failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ResignError {
    /// ZooKeeper was unreachable or did not respond within the timeout. The operation is not retried, but one
    /// that was already sent may still succeed; the events will show that.
    #[error("ZooKeeper did not answer within {0:?}")]
    Deadline(Duration),
    /// The connection failed during the operation.
    #[error("ZooKeeper may or may not have done it: {0}")]
    Interrupted(String),
    /// The node has left ZooKeeper.
    #[error("this node has left ZooKeeper")]
    Withdrawn,
}

/// The session may still exist after [`Coordinator::withdraw`]. It will expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("cannot close the ZooKeeper session in time; this node's znode remains until the session expires")]
pub struct WithdrawError;

/// The handle of the coordination. Clones share it. When the last one is dropped, the node withdraws.
///
/// The timeout `within` of a call assumes low latency to ZooKeeper. It is scaled up with the measured
/// latency: see [`stretch`](Self::stretch).
#[derive(Clone, Debug)]
pub struct Coordinator {
    registry: Registry,
    epochs: Arc<Epochs>,
    pace: Arc<LatencyEstimator>,
    requests: mpsc::Sender<Request>,
    policy: watch::Sender<PolicySince>,
    stop: watch::Sender<Option<Instant>>,
    departed: watch::Receiver<Option<bool>>,
    /// The child of the root in which this handle registers and lists URLs.
    url_folder: &'static str,
}

impl Coordinator {
    /// Starts the task among `tasks`. It connects, and enrols as soon as there is a session.
    ///
    /// The receiver must be drained, because a full queue stops the election. It ends when the task does:
    /// after a [`withdraw`](Self::withdraw), or because of a bug, after which the process should not
    /// continue.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start(config: Config, tasks: &Tasks) -> (Self, mpsc::Receiver<ElectionEvent>) {
        let (events_in, events) = mpsc::channel(QUEUED_EVENTS);
        let (requests, requests_out) = mpsc::channel(QUEUED_REQUESTS);
        let (policy, policy_out) =
            watch::channel(PolicySince { policy: EnrolPolicy::Enrol, since: Instant::now() });
        let (session_in, session) = watch::channel(None);
        let (stop, stop_out) = watch::channel(None);
        let (departed_in, departed) = watch::channel(None);
        let (pace, epochs) =
            (Arc::<LatencyEstimator>::default(), Arc::new(Epochs::new(config.connect.root())));
        let registry = Registry {
            root: config.connect.root().to_owned(),
            retry_cap: config.sessions().retry_cap(),
            audit_interval: config.audit_interval,
            peers: config.peers.clone(),
            session,
            stop: stop_out.clone(),
        };
        let channels = Channels {
            events: events_in,
            requests: requests_out,
            policy: policy_out,
            session: session_in,
            stop: stop_out,
            departed: departed_in,
        };
        tasks.spawn(CoordinationTask::new(config, channels, Arc::clone(&pace), Arc::clone(&epochs)).run());
        (Self { registry, epochs, pace, requests, policy, stop, departed, url_folder: "etcd" }, events)
    }

    /// Scales the timeout `within`, which assumes low latency, to the measured latency.
    #[must_use]
    pub fn stretch(&self, within: Duration) -> Duration {
        self.pace.scale_timeout(within)
    }

    /// Sets the enrolment policy, initially [`EnrolPolicy::Enrol`]. Idempotent.
    pub fn set_enrolment(&self, policy: EnrolPolicy) {
        self.policy.send_if_modified(|present| {
            let differs = present.policy != policy;
            if differs {
                *present = PolicySince { policy, since: Instant::now() };
            }
            differs
        });
    }

    /// Deletes our znode, and enrols again at the tail (subject to the enrolment policy). The successor is
    /// notified immediately. Does nothing if there is no znode.
    pub async fn resign(&self, within: Duration) -> Result<(), ResignError> {
        self.ask(Request::Resign, within).await
    }

    /// Deletes the lowest znode if it belongs to the node at `leader`, and ours is the next. Returns whether
    /// it did.
    ///
    /// # Errors
    /// As for [`resign`](Self::resign).
    pub async fn depose(&self, leader: String, within: Duration) -> Result<bool, ResignError> {
        self.ask(|reply| Request::Depose { leader, reply }, within).await
    }

    /// Closes the session, which deletes our znode, and opens a new one at any server. A stuck server may
    /// show an outdated election.
    pub fn renew_session(&self) {
        // A full queue means that ZooKeeper is unresponsive, so the session will soon be lost anyway.
        let _ = self.requests.try_send(Request::RenewSession);
    }

    async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, ResignError>>) -> Request,
        within: Duration,
    ) -> Result<T, ResignError> {
        let asked = async {
            let (reply, outcome) = oneshot::channel();
            self.requests.send(request(reply)).await.map_err(|_| ResignError::Withdrawn)?;
            outcome.await.unwrap_or(Err(ResignError::Withdrawn))
        };
        let within = self.stretch(within);
        timeout(within, asked).await.unwrap_or(Err(ResignError::Deadline(within)))
    }

    /// Leaves permanently: closes the session, which deletes our znode, and stops the task. Later calls
    /// return the outcome of the first. `within` is capped at a day.
    pub async fn withdraw(&self, within: Duration) -> Result<(), WithdrawError> {
        const DAY: Duration = Duration::from_secs(24 * 60 * 60);
        let deadline = Instant::now() + within.min(DAY);
        self.stop.send_if_modified(|stop| {
            let first = stop.is_none();
            stop.get_or_insert(deadline);
            first
        });
        let mut departed = self.departed.clone();
        match timeout_at(deadline, departed.wait_for(Option::is_some)).await {
            Ok(Ok(departed)) if *departed == Some(true) => Ok(()),
            _ => Err(WithdrawError),
        }
    }

    /// Allocates an epoch that is greater than `above` and than every epoch allocated before. No other caller
    /// gets it. (`above` compensates for a znode that was wiped or set back.)
    pub async fn allocate_epoch(&self, above: u64, within: Duration) -> Result<u64, AllocateEpochError> {
        self.epochs.allocate(&self.registry, above, self.stretch(within)).await
    }

    /// The addresses in the election, the nominated one first.
    pub async fn election_order(&self, within: Duration) -> Result<Vec<String>, RegistryError> {
        let folder = &format!("{}/election", self.registry.root);
        let attempt = |session: Session| async move { session.children(folder).await };
        let names = self.registry.call("list the election", self.stretch(within), attempt).await?;
        Ok(Listing::new(names.unwrap_or_default()).into_addresses())
    }

    /// Registers a node by its id, or changes its registered address.
    pub async fn register(&self, id: u64, address: &HostPort, within: Duration) -> Result<(), RegistryError> {
        self.registry.register(id, address, self.stretch(within)).await
    }

    /// Removes the registration of a node.
    pub async fn deregister(&self, id: u64, within: Duration) -> Result<(), RegistryError> {
        self.registry.deregister(id, self.stretch(within)).await
    }

    /// The registered nodes.
    pub async fn members(&self, within: Duration) -> Result<Members, RegistryError> {
        self.registry.members(self.stretch(within)).await
    }

    /// Waits until at least `count` nodes have registered, and returns them. Logs the progress.
    pub async fn await_members(&self, count: usize, within: Duration) -> Result<Members, RegistryError> {
        self.registry.await_members(count, self.stretch(within)).await
    }

    /// Stores the first configuration unless there is one, and returns the stored one. ZooKeeper refuses more
    /// than about a megabyte.
    pub async fn create_configuration_once(
        &self,
        configuration: &[u8],
        within: Duration,
    ) -> Result<Vec<u8>, RegistryError> {
        self.registry.create_configuration_once(configuration, self.stretch(within)).await
    }

    /// Stores a configuration if there is none, or if the stored one `is_older`. Returns false otherwise.
    pub async fn replace_configuration(
        &self,
        configuration: &[u8],
        is_older: &(dyn Fn(&[u8]) -> bool + Send + Sync),
        within: Duration,
    ) -> Result<bool, RegistryError> {
        self.registry.replace_configuration(configuration, is_older, self.stretch(within)).await
    }

    /// The stored configuration, if there is one.
    pub async fn configuration(&self, within: Duration) -> Result<Option<Vec<u8>>, RegistryError> {
        self.registry.configuration(self.stretch(within)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Callers spawn these futures, so they must be `Send`, whatever lifetimes they borrow with.
    #[test]
    fn every_call_can_be_spawned() {
        fn spawnable<T: Send + 'static>(_: T) {}
        fn calls(handle: Coordinator, address: HostPort) {
            let within = Duration::ZERO;
            spawnable(async move {
                let _ = handle.allocate_epoch(0, within).await;
                let _ = handle.register(0, &address, within).await;
                let _ = handle.deregister(0, within).await;
                let _ = handle.members(within).await;
                let _ = handle.await_members(0, within).await;
                let _ = handle.create_configuration_once(&[], within).await;
                let _ = handle.configuration(within).await;
                let _ = handle.replace_configuration(&[], &|_| false, within).await;
                let _ = handle.resign(within).await;
                let _ = handle.depose(String::new(), within).await;
                handle.renew_session();
                let _ = handle.withdraw(within).await;
            });
        }
        let _ = calls;
    }
}
