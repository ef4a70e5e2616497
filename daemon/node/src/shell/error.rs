//! The errors that stop a node, and their exit codes.

use std::io;

use kvd_data_dir::DataDirError;
use kvd_etcd_move::MoveError;
use kvd_old_formats::ConversionError;
use quorumkv_protocol::{ClusterId, NodeId};
use quorumkv_server::listener::ListenError;
use thiserror::Error;

use super::bootstrap::FormError;

/// The exit code of a node that was removed from its cluster.
pub const REMOVED: u8 = 3;

/// Why a node did not start, or could not continue.
#[derive(Debug, Error)]
pub enum RunError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A port cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// A Unix socket cannot be listened on.
    #[error("cannot listen on the Unix socket {path}: {source}")]
    Socket {
        /// Its path.
        path: String,
        /// The system's error.
        source: io::Error,
    },
    /// The state cannot be opened.
    #[error("the state cannot be opened: {0}")]
    State(#[from] ConversionError),
    /// The log cannot be opened.
    #[error("the log cannot be opened: {0}")]
    Log(String),
    /// The log is damaged, and no other node could restore this one.
    #[error(
        "the log cannot be opened: {0}. This node may be the only one of its cluster: if files were moved, put them \
         back. Otherwise keep the directory, and restore a backup or run `kvd recover` on it"
    )]
    OnlyCopy(String),
    /// A thread could not be started, or a signal handler not installed.
    #[error("cannot start a thread or install a signal handler: {0}")]
    System(#[from] io::Error),
    /// This node cannot join the cluster.
    #[error(transparent)]
    Form(#[from] FormError),
    /// etcd's data cannot be converted, or a new cluster cannot be forced.
    #[error(transparent)]
    Conversion(Box<MoveError>),
    /// etcd's data is that of a removed member.
    #[error(
        "the data directory is that of member {0}, which was removed from its etcd cluster: empty it, and add the member again"
    )]
    RemovedFromEtcd(NodeId),
    /// A member of etcd has peer URLs that no node can have.
    #[error(
        "etcd's data has a member at {0:?}: start etcd, and give the member a valid URL with `etcdctl member update`"
    )]
    EtcdPeerUrls(String),
    /// The node advertises the address of another node.
    #[error(
        "this node was at {known}, and now advertises {now}, where another node answers: start it with its own address in --advertise"
    )]
    Moved {
        /// The address in the configuration.
        known: String,
        /// The address in the settings.
        now: String,
    },
    /// Another process has the same identity.
    #[error(
        "node {node} runs already at {address}, so this data directory is a copy: start this node with an empty --data-dir"
    )]
    Duplicate {
        /// The identity of both.
        node: NodeId,
        /// The address of the other process.
        address: String,
    },
    /// The node was removed from its cluster.
    #[error(
        "this node was removed from cluster {cluster} and is no longer needed; to add it again, start it with an empty --data-dir and use `kvctl member add {address}`"
    )]
    Removed {
        /// The cluster.
        cluster: ClusterId,
        /// The address of the node.
        address: String,
    },
}

impl RunError {
    /// The exit code of the process. Scripts can tell from it which nodes need not be restarted.
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Removed { .. } => REMOVED,
            Self::Duplicate { .. } => 4,
            Self::DataDir(_)
            | Self::Listen(_)
            | Self::State(_)
            | Self::Log(_)
            | Self::OnlyCopy(_)
            | Self::System(_)
            | Self::Form(_)
            | Self::Conversion(_)
            | Self::Socket { .. }
            | Self::RemovedFromEtcd(_)
            | Self::EtcdPeerUrls(_)
            | Self::Moved { .. } => 1,
        }
    }
}
