//! ZooKeeper sessions with server discovery, resumption after a lost connection, and timeouts.
//!
//! [`establish`] finds a responsive server, [`Session`] wraps the client library and works around its
//! pitfalls, and [`LatencyEstimator`] adapts the timeouts. [`Access`] adds TLS, a login, and private
//! znodes.

mod access;
mod config;
mod connect_string;
mod dial;
mod error;
mod latency;
mod local;
mod ownership;
mod relay;
mod sequential;
mod servers;
mod session;
mod thread;

pub use access::Access;
pub use config::{Config, backoff};
pub use connect_string::{
    ConnectString, ConnectStringError, DEFAULT_PORT, DEFAULT_ROOT, HostPort, HostPortError,
};
pub use error::{ConnectError, OperationError};
pub use latency::LatencyEstimator;
pub use local::LocalServer;
pub use sequential::{Creation, number_text};
pub use servers::{Expired, REMINDER_INTERVAL, Reminder, establish};
pub use session::{Session, Watch};
pub use zookeeper_client::SessionInfo;
