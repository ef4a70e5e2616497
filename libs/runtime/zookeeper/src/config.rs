//! Connection settings and the retry backoff.

use std::time::Duration;

use quorumkv_net::Backoff;

use crate::access::Access;
use crate::connect_string::ConnectString;

/// The ZooKeeper servers and timeouts.
#[derive(Clone, Debug)]
pub struct Config {
    /// The servers, and the znode that holds everything of this cluster.
    pub connect: ConnectString,
    /// The requested session timeout. The servers clamp it to between 2 and 20 of their ticks.
    pub session_timeout: Duration,
    /// The timeout of one operation. Where operations usually take long, the limit is several times that.
    pub operation_timeout: Duration,
    /// TLS, the login, and the ACL of znodes.
    pub access: Access,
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

/// The pauses between failed attempts, up to a [cap](Config::retry_cap).
#[must_use]
pub fn backoff(cap: Duration) -> Backoff {
    Backoff::new(Duration::from_millis(100).min(2 * cap), 2 * cap)
}
