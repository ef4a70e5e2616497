//! The state that all connections of a client share.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorumkv_protocol::hello::{Hello, Role};
use quorumkv_protocol::{ClusterId, Response, Version};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::login::Login;
use crate::transport::Transport;

/// Connection timeouts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// For connecting and the handshake together.
    pub(crate) hello: Duration,
    /// A connection with outstanding requests is closed after this long without a byte.
    pub(crate) silence: Duration,
}

impl Timeouts {
    pub(crate) const DEFAULT: Self = Self { hello: Duration::from_secs(5), silence: Duration::from_secs(3) };

    /// The silence after which a node with outstanding requests is probed.
    pub(crate) fn probe(&self) -> Duration {
        self.silence / 12
    }

    /// The silence after which requests that any node can serve go to another node. The connection is kept,
    /// because the node may only be slow or far away.
    pub(crate) fn suspect(&self) -> Duration {
        self.silence / 6
    }

    /// How long to wait for a node that is alive but not responding to requests of this kind, before hedging
    /// to another node.
    pub(crate) fn hedge(&self) -> Duration {
        self.silence / 3
    }
}

/// The state that all connections of a client share.
#[derive(Debug)]
pub(crate) struct Context {
    name: String,
    pub(crate) timeouts: Timeouts,
    pub(crate) transport: Transport,
    pub(crate) login: Option<Login>,
    /// The cluster that was configured, or that of the first node contacted. One client never talks to two
    /// clusters.
    cluster: OnceLock<ClusterId>,
    /// The highest version known to be committed.
    committed: AtomicU64,
    /// Cancelled when the client is closed or its last clone is dropped.
    pub(crate) closing: CancellationToken,
    /// All tasks of the client.
    pub(crate) tasks: TaskTracker,
}

impl Context {
    pub(crate) fn new(
        name: String,
        cluster: Option<ClusterId>,
        timeouts: Timeouts,
        transport: Transport,
        login: Option<Login>,
    ) -> Self {
        Self {
            name,
            timeouts,
            transport,
            login,
            cluster: cluster.map_or_else(OnceLock::new, OnceLock::from),
            committed: AtomicU64::new(0),
            closing: CancellationToken::new(),
            tasks: TaskTracker::new(),
        }
    }

    /// The first message of this client on a connection.
    pub(crate) fn hello(&self) -> Hello {
        let role = Role::Client { name: self.name.clone() };
        Hello::new(self.cluster.get().copied(), role)
    }

    /// Records the first node's cluster. Returns the expected cluster if this node belongs to another.
    pub(crate) fn check_cluster(&self, cluster: ClusterId) -> Result<(), ClusterId> {
        let expected = *self.cluster.get_or_init(|| cluster);
        if expected == cluster { Ok(()) } else { Err(expected) }
    }

    /// The highest version that is known to be committed.
    pub(crate) fn committed(&self) -> Version {
        Version::new(self.committed.load(Ordering::Acquire))
    }

    /// Records a committed version.
    pub(crate) fn observe(&self, committed: Version) {
        self.committed.fetch_max(committed.get(), Ordering::AcqRel);
    }

    /// Records the committed version that a response shows.
    pub(crate) fn observe_response(&self, response: &Response) {
        self.observe(version_shown(response));
    }
}

/// The committed version that a response shows; zero if it shows none.
fn version_shown(response: &Response) -> Version {
    match response {
        Response::Written(written) => written.version,
        Response::Got(got) => got.value.as_ref().map_or(Version::ZERO, |value| value.version),
        Response::Scanned(page) => page.at,
        Response::SnapshotScanned(page) => page.page.at,
        Response::Status(status) => status.committed,
        Response::Keys(page) => page.at,
        Response::Counted(step) => step.at,
        Response::Executed(result) => result.version,
        Response::Queried(result) => result.at,
        Response::Range(page) => page.at,
        Response::History(page) => page.at,
        Response::HistoryStatus(status) => status.at,
        Response::Exported(page) => page.at,
        _ => Version::ZERO,
    }
}
