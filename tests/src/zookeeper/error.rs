//! Errors in starting or controlling a test's ZooKeeper. The messages say what a person can do about them.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use crate::process::ClusterError;

/// Starting, controlling or reaching a test's ZooKeeper failed.
#[derive(Debug, thiserror::Error)]
pub enum ZooKeeperError {
    /// The `docker` command does not exist.
    #[error(
        "tests need Docker for ZooKeeper, and there is no `docker` command: install it (Debian: \
         `apt-get install docker.io`; elsewhere: https://docs.docker.com/engine/install), or set \
         KV_TEST_ZOOKEEPER=embedded to use this workspace's own keeper, or host:port for a ZooKeeper that runs already"
    )]
    DockerMissing,

    /// The `docker` command exists but its daemon does not answer.
    #[error(
        "Docker is installed but its daemon does not answer: start it with `systemctl start docker`, or as \
         root with `dockerd &`, and make sure that this user may use it; docker said: {stderr}"
    )]
    DaemonDown {
        /// The output of the `docker` command.
        stderr: String,
    },

    /// A command failed.
    #[error("`{command}` failed ({status}): {stderr}")]
    Command {
        /// The command with its arguments.
        command: String,
        /// Its exit status.
        status: ExitStatus,
        /// Its output on stderr.
        stderr: String,
    },

    /// A command could not be run at all.
    #[error("run `{command}`")]
    Spawn {
        /// The command.
        command: String,
        /// The cause.
        source: io::Error,
    },

    /// The servers run but did not serve in time.
    #[error("ZooKeeper does not serve after {waited:?}; its logs end with:\n{logs}")]
    NotServing {
        /// How long the harness waited.
        waited: Duration,
        /// The last lines of every server's log.
        logs: String,
    },

    /// The test does something that only servers of its own allow.
    #[error(
        "this test needs to {action}, which it can only do with its own: set KV_TEST_ZOOKEEPER to `docker` or `embedded`"
    )]
    NeedsOwnServers {
        /// The action that the test wanted.
        action: &'static str,
    },

    /// The test refers to a server that does not exist.
    #[error(
        "this test needs the servers {servers:?}, and there are not so many: set KV_TEST_ZOOKEEPER to `ensemble`, or let it take \
         ZooKeeper::in_docker"
    )]
    NeedsEnsemble {
        /// The servers it wanted.
        servers: Vec<usize>,
    },

    /// The embedded keeper failed, or no port could be reserved.
    #[error(transparent)]
    Process(Box<ClusterError>),

    /// `KV_TEST_ZOOKEEPER` is not understood.
    #[error(
        "KV_TEST_ZOOKEEPER must be `docker`, `embedded`, `ensemble` or host:port[,host:port…], not {value:?}"
    )]
    BadVariable {
        /// The value found.
        value: String,
    },

    /// An operation on the ZooKeeper of `KV_TEST_ZOOKEEPER` failed.
    #[error("{action} at the ZooKeeper {address} of KV_TEST_ZOOKEEPER")]
    Existing {
        /// The action that failed.
        action: &'static str,
        /// Its addresses.
        address: String,
        /// Why it failed.
        source: Box<zookeeper_client::Error>,
    },
}

impl From<ClusterError> for ZooKeeperError {
    fn from(error: ClusterError) -> Self {
        Self::Process(Box::new(error))
    }
}

impl From<ZooKeeperError> for ClusterError {
    fn from(error: ZooKeeperError) -> Self {
        Self::Coordination(Box::new(error))
    }
}
