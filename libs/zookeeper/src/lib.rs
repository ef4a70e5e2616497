//! ZooKeeper sessions for the programs of this project: found on any server, resumed when a connection
//! breaks, and with time limits.
//!
//! [`establish`] finds a server that answers, [`Session`] wraps the client with its traps, and [`LatencyEstimator`] knows
//! how long ZooKeeper takes.

mod connect_string;
mod numbered;
mod pace;
mod servers;
mod session;
mod thread;

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};

pub use connect_string::{
    ConnectString, ConnectStringError, DEFAULT_PORT, DEFAULT_ROOT, HostPort, HostPortError,
};
pub use numbered::{Creation, number_text};
pub use pace::LatencyEstimator;
pub use servers::{Expired, REMINDER_INTERVAL, Reminder, establish};
pub use session::{ConnectError, OperationError, Session, Watch};
pub use zookeeper_client::SessionInfo;

/// Where ZooKeeper is, and how long to wait for it.
#[derive(Clone, Debug)]
pub struct Config {
    /// The servers, and the znode that holds everything of this cluster.
    pub connect: ConnectString,
    /// ZooKeeper ends our session after not hearing us for this time. The servers have bounds of their own (2
    /// and 20 of their ticks) and may grant more or less.
    pub session_timeout: Duration,
    /// The time limit of one operation. Where operations usually take long, the limit is several times that.
    pub operation_timeout: Duration,
}

impl Config {
    /// The longest pause between attempts, about a second at most. Servers that have restarted keep each
    /// session for its timeout. Several attempts must fall into that time, so that the session can be
    /// resumed.
    #[must_use]
    pub fn retry_cap(&self) -> Duration {
        (self.session_timeout / 8).min(Duration::from_millis(500))
    }
}

/// Pauses between failed attempts. They double up to a cap, have jitter, and never end.
pub fn backoff(cap: Duration) -> impl Iterator<Item = Duration> + Send {
    ExponentialBuilder::default()
        .with_min_delay(Duration::from_millis(50).min(cap))
        .with_max_delay(cap)
        .with_jitter()
        .without_max_times()
        .build()
}
