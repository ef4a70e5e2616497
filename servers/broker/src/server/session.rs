//! Runs the [registry](super::registry) on a real session at ZooKeeper, and a real data directory.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorumkv_links::starts::{MAX_STOP_DELAY, StartsFile};
use quorumkv_protocol::ClusterId;
use quorumkv_replica::Timestamp;
use quorumkv_secure::Security;
use quorumkv_zookeeper::{Access, Config, Reminder, Session, establish};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Cluster;
use super::records::Records;
use super::registry::{Host, REFRESH_INTERVAL, Registry, SESSION_TIMEOUT};

/// Timeout of one operation.
const ZOOKEEPER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a stopping broker waits for its session to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How late ZooKeeper may expire a session: its usual tick.
const EXPIRY_DELAY: Duration = Duration::from_secs(2);

/// The machine of this broker.
#[derive(Debug)]
pub(super) struct LocalHost {
    starts: StartsFile,
    /// The number in that file.
    count: AtomicU64,
    origin: Instant,
}

impl LocalHost {
    pub(super) fn new(starts: StartsFile) -> io::Result<Self> {
        Ok(Self { count: starts.read()?.into(), starts, origin: Instant::now() })
    }
}

impl Host for LocalHost {
    fn starts(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    async fn write_starts(&self, count: u64) -> io::Result<()> {
        let file = self.starts.clone();
        spawn_blocking(move || file.write(count)).await??;
        self.count.store(count, Ordering::Relaxed);
        Ok(())
    }

    fn now(&self) -> Timestamp {
        Timestamp::ZERO + self.origin.elapsed()
    }

    fn has_outlived_sessions(&self) -> bool {
        self.origin.elapsed() >= SESSION_TIMEOUT + EXPIRY_DELAY
    }

    fn new_cluster(&self) -> ClusterId {
        ClusterId::new(rand::random())
    }
}

pub(super) fn config(cluster: &Cluster, security: &Security) -> Config {
    Config {
        connect: cluster.servers.clone(),
        session_timeout: SESSION_TIMEOUT,
        operation_timeout: ZOOKEEPER_TIMEOUT,
        access: Access::server(security, &cluster.root, &["brokers"]),
    }
}

/// Keeps this broker registered until `stopping` is cancelled.
pub(super) async fn run(
    mut registry: Registry<LocalHost>,
    config: Config,
    root: String,
    stopping: CancellationToken,
) {
    let (pace, mut reminder) = (Arc::default(), Reminder::default());
    let mut current: Option<Session> = None;
    let keep_registered = async {
        loop {
            let earlier = current.take().map(|broken| broken.info());
            // An expired session is followed by a new one.
            let Ok(session) = establish(&config, &pace, earlier).await else { continue };
            let session = &*current.insert(session);
            // The registry may have lost the counter with the rest of its data.
            registry.counted = None;
            while !session.is_broken() {
                if let Err(reason) = registry.refresh(&Records { session, root: &root }).await
                    && reminder.is_due()
                {
                    tracing::warn!(zookeeper = config.connect.servers_text(), "not registered: {reason}");
                }
                sleep(REFRESH_INTERVAL).await;
            }
        }
    };
    stopping.run_until_cancelled(keep_registered).await;
    if let Some(session) = current {
        // A stop that is not counted looks like a crash.
        let _ =
            timeout(MAX_STOP_DELAY, registry.count_stop(&Records { session: &session, root: &root })).await;
        session.close(Instant::now() + CLOSE_TIMEOUT).await;
    }
}
