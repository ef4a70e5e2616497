//! Errors in starting, controlling or observing a test's cluster.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use quorumkv_client::NodeError;

/// Starting, controlling or observing a cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The cluster's ZooKeeper failed.
    #[error(transparent)]
    Coordination(Box<dyn std::error::Error + Send + Sync>),

    /// A file in the temporary directory, by which test processes share ports and slots, could not be used.
    #[error("lock {path}")]
    Lock {
        /// The file.
        path: String,
        /// Why.
        source: io::Error,
    },

    /// Every port that tests use is taken.
    #[error("no port is free from {first} to {last}")]
    NoPort {
        /// The first port tried.
        first: u16,
        /// The last port tried.
        last: u16,
    },

    /// An IO error on a file, process or socket.
    #[error("cannot {action}: {source}")]
    Io {
        /// The action that failed.
        action: String,
        /// The error of the system.
        source: io::Error,
    },

    /// `cargo build` failed.
    #[error("`{command}` failed ({status}): {stderr}")]
    Build {
        /// The command with its arguments.
        command: String,
        /// Its exit status.
        status: ExitStatus,
        /// Its output on stderr.
        stderr: String,
    },

    /// The test executable is not in a cargo target directory.
    #[error("{0} is in no directory of cargo's: set KVD_BIN and KVCTL_BIN to the binaries to test")]
    NoProfile(String),

    /// A condition did not hold in time.
    #[error("after {waited:?} it is not true that {what}: {last}")]
    TimedOut {
        /// The awaited condition.
        what: String,
        /// For how long.
        waited: Duration,
        /// The last observation.
        last: String,
    },

    /// A process is not running.
    #[error("{name} is not running")]
    NotRunning {
        /// The process.
        name: String,
    },

    /// A process is still running.
    #[error("{name} is still running")]
    StillRunning {
        /// The process.
        name: String,
    },

    /// A process exited unexpectedly.
    #[error("{name} exited unexpectedly ({status}); its log ends with:\n{log}")]
    Exited {
        /// The process.
        name: String,
        /// Its exit status.
        status: ExitStatus,
        /// The last lines of its log.
        log: String,
    },

    /// A thread or task of a process panicked.
    #[error("{name} panicked: {line}")]
    Panicked {
        /// The process.
        name: String,
        /// The log line of the panic.
        line: String,
    },

    /// A status request failed.
    #[error("node {node}: {source}")]
    Status {
        /// The node.
        node: usize,
        /// The cause.
        source: NodeError,
    },

    /// A node does not serve yet.
    #[error("node {node} is not ready: {remarks}")]
    NotReady {
        /// The node.
        node: usize,
        /// Its own reason.
        remarks: String,
    },

    /// No node leads.
    #[error("no node is leader")]
    NoLeader,

    /// The admin port answered something that is not HTTP.
    #[error("port {port} answered {answer:?}")]
    NotHttp {
        /// The port.
        port: u16,
        /// The first line.
        answer: String,
    },
}

impl ClusterError {
    /// Adds the failed action to an IO error, for `map_err`.
    pub(crate) fn io(action: String) -> impl FnOnce(io::Error) -> Self {
        |source| Self::Io { action, source }
    }
}
