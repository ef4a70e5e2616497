//! The settings and limits under which a node serves its clients.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_scaling::Pod;
use quorumkv_secure::Mode;
use tokio::sync::Semaphore;

use super::snapshots::ClientSnapshots;
use crate::config::Config;

/// The settings that a node's tasks consult. They do not change while it runs.
#[derive(Debug)]
pub(crate) struct NodeSettings {
    pub(crate) read_timeout: Duration,
    pub(crate) allow_remote_kill: bool,
    pub(crate) data_dir: PathBuf,
    pub(crate) min_free_bytes: u64,
    /// Whether the node was started with etcd's command line.
    pub(crate) runs_as_etcd: bool,
    /// Whether one of its peer URLs is without TLS then.
    pub(crate) has_plain_peer_url: bool,
    /// The pod of this node, if it runs in a StatefulSet.
    pub(crate) pod: Option<Pod>,
    /// Whether a forwarder counts as a node without a proof. That is so if none can have one, and etcd's clients
    /// have to change users through any node, since they cannot be sent to the leader.
    pub(crate) trusts_forwarders: bool,
}

impl NodeSettings {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            read_timeout: config.read_timeout,
            allow_remote_kill: config.allow_remote_kill,
            data_dir: config.data_dir.clone(),
            min_free_bytes: config.min_free_bytes,
            runs_as_etcd: config.peers.as_ref().is_some_and(|peers| peers.etcd_dir.is_some()),
            has_plain_peer_url: config.etcd_mode.as_ref().is_some_and(|mode| mode.peer_port.has_plain()),
            pod: config.pod.clone(),
            trusts_forwarders: config.etcd.is_some() && config.common.security.tls() == Mode::Off,
        }
    }
}

/// The bounded resources that the clients of all ports share.
#[derive(Debug)]
pub(crate) struct ClientLimits {
    /// The free slots for connections.
    pub(crate) connections: Semaphore,
    /// The free slots for ranges and queries on blocking threads. Further ones wait until their deadline.
    pub(crate) blocking_reads: Arc<Semaphore>,
    /// The snapshots of the state that clients read.
    pub(crate) snapshots: ClientSnapshots,
}

impl ClientLimits {
    pub(super) fn new(config: &Config) -> Self {
        // Few, because a thread's allocator keeps the memory of its largest responses.
        let threads = std::thread::available_parallelism().map_or(1, usize::from).clamp(4, 16);
        Self {
            connections: Semaphore::new(config.common.max_connections),
            blocking_reads: Arc::new(Semaphore::new(threads)),
            snapshots: ClientSnapshots::default(),
        }
    }
}
