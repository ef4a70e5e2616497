//! ZooKeeper sessions with server discovery, resumption after a lost connection, and timeouts.
//!
//! [`establish`] finds a responsive server, [`Session`] wraps the client library and works around its
//! pitfalls, and [`LatencyEstimator`] adapts the timeouts.

mod connect_string;
mod latency;
mod sequential;
mod servers;
mod session;
mod thread;

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};

pub use connect_string::{
    ConnectString, ConnectStringError, DEFAULT_PORT, DEFAULT_ROOT, HostPort, HostPortError,
};
pub use latency::LatencyEstimator;
pub use sequential::{Creation, number_text};
pub use servers::{Expired, REMINDER_INTERVAL, Reminder, establish};
pub use session::{ConnectError, OperationError, Session, Watch};
pub use zookeeper_client::SessionInfo;

/// The ZooKeeper servers and timeouts.
#[derive(Clone, Debug)]
pub struct Config {
    /// The servers, and the znode that holds everything of this cluster.
    pub connect: ConnectString,
    /// The requested session timeout. The servers clamp it to between 2 and 20 of their ticks.
    pub session_timeout: Duration,
    /// The timeout of one operation. Where operations usually take long, the limit is several times that.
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
