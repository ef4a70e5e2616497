//! The settings as users write them: flags, `KVD_…` variables and the TOML file. All of them are optional
//! here; the parent module checks them and adds the defaults.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use quorumkv_server::settings::{CommonFlags, ServerFlags, Time, listed};
use serde::Deserialize;

/// Whether the data of a node outlives its process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Storage {
    /// The data outlives the process.
    #[default]
    Disk,
    /// The data is lost when the process exits. Each start creates a new node.
    Memory,
}

/// Where to listen, as users write it. A file may have a port as a number.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(untagged, expecting = "not an address (write 2379 or \"HOST:PORT\")")]
pub enum ListenAddress {
    /// A port on `--host`.
    Port(u16),
    /// `PORT`, `HOST:PORT` or a URL.
    Text(String),
}

impl From<String> for ListenAddress {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

// No doc comment: clap would use it as the text above the help.
#[allow(missing_docs, reason = "the settings of one node, as people write them")]
#[derive(Args, Deserialize, Clone, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Flags {
    /// HOST:PORT at which other nodes reach this one [default: host and port]
    #[arg(long, alias = "advertised", value_name = "HOST:PORT")]
    #[serde(alias = "advertised")]
    pub advertise: Option<String>,
    /// The nodes of a new cluster, or some of the cluster to join. They need no ZooKeeper. The port defaults to
    /// --port [default: none]
    #[arg(long, value_name = "HOST[:PORT],…")]
    #[serde(deserialize_with = "listed")]
    pub peers: Option<String>,
    /// The ZooKeeper servers, and the znode that holds everything of this cluster [default:
    /// 127.0.0.1:2181/quorumkv]
    #[arg(long, value_name = "HOST[:PORT][,…][/ROOT]")]
    pub zookeeper: Option<String>,
    /// Port of ZooKeeper servers that are given without one [default: 2181]
    #[arg(long, value_name = "PORT")]
    pub zookeeper_port: Option<u16>,
    /// ZooKeeper session timeout; when the session expires, another node may be elected [default: 6s]
    #[arg(long, value_name = "TIME")]
    pub session_timeout: Option<Time>,
    /// Number of nodes that form the cluster at its first start [default: that of --peers, or 3]
    #[arg(long, value_name = "N")]
    pub cluster_size: Option<usize>,
    /// DNS name of this server's pod in a Kubernetes StatefulSet, whose replicas then decide the members
    /// [default: none]
    #[arg(long, value_name = "NAME")]
    pub pod_host: Option<String>,
    /// Directory for the data of this node; created at its first start
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Whether data outlives the process. With `memory`, each start is like one with a lost disk: the other
    /// nodes restore this one [default: disk]
    #[arg(long, value_name = "WHERE")]
    pub storage: Option<Storage>,
    /// Permit `kvctl kill` from other machines
    #[arg(long)]
    pub allow_remote_kill: Option<bool>,
    /// How often the leader sends heartbeats to the other nodes [default: 100ms]
    #[arg(long, value_name = "TIME")]
    pub heartbeat: Option<Time>,
    /// A majority replaces a leader that has been silent for this long, without waiting for its ZooKeeper
    /// session to expire; at least twice --heartbeat [default: five times --heartbeat]
    #[arg(long, value_name = "TIME")]
    pub failover_timeout: Option<Time>,
    /// Maximum duration of a read [default: 30s]
    #[arg(long, value_name = "TIME")]
    pub read_timeout: Option<Time>,
    /// Size of the read cache (rows and table blocks), in MiB [default: an eighth of the usable memory, at least 32]
    #[arg(long, value_name = "MIB")]
    pub cache_mib: Option<u64>,
    /// Log retained for lagging replicas, in KiB; a replica that lags further gets a snapshot [default:
    /// 65536]
    #[arg(long, value_name = "KIB")]
    pub log_retain_kib: Option<u64>,
    /// Size of a log segment, in KiB: 16384 to 1048576 [default: 32768]
    #[arg(long, value_name = "KIB")]
    pub log_segment_kib: Option<u64>,
    /// Size of the state's write buffer and of its files of values, in KiB [default: 8192]
    #[arg(long, value_name = "KIB")]
    pub state_file_kib: Option<u64>,
    /// The disk counts as full with less free space than this, in MiB [default: 256]
    #[arg(long, value_name = "MIB")]
    pub min_free_mib: Option<u64>,
    /// Serve etcd's v3 API (gRPC and JSON) at this address, such as 2379, and turn history on; the host
    /// defaults to --host [default: off]
    #[arg(long, value_name = "[HOST:]PORT")]
    pub etcd_listen: Option<ListenAddress>,
    /// URL at which etcd's clients reach this node, for the member list [default: that of --etcd-listen]
    #[arg(long, value_name = "URL")]
    pub etcd_advertise: Option<String>,
    /// Version that the node reports to etcd's clients [default: 3.7.0]
    #[arg(long, value_name = "X.Y.Z")]
    pub etcd_version: Option<String>,
    /// Size of the largest request of etcd's clients; values above 67108864 count as that [default: 1572864]
    #[arg(long, value_name = "BYTES")]
    pub max_request_bytes: Option<usize>,
    /// Most operations or comparisons in a transaction of etcd's clients; values above 32000 count as that
    /// [default: 128]
    #[arg(long, value_name = "N")]
    pub max_txn_ops: Option<usize>,
    /// TCP port of the web console, on --admin-host if both are given; 0 for none [default: 2500 above --port, if
    /// that is free]
    #[arg(long, value_name = "PORT")]
    pub console_port: Option<u16>,
    /// Host names under which the console answers, besides addresses, localhost and the host of --advertise,
    /// such as kv.example.org [default: none]
    #[arg(long, value_name = "NAME,…")]
    #[serde(deserialize_with = "listed")]
    pub console_hosts: Option<String>,
    /// The directory through which the console's buttons reach `kvd dev`
    #[arg(long, hide = true, value_name = "DIR")]
    #[serde(skip)]
    pub dev_controls: Option<PathBuf>,
    /// The flags of all servers.
    #[command(flatten)]
    #[serde(skip)]
    pub common: CommonFlags,
}

impl ServerFlags for Flags {
    fn common(&mut self) -> &mut CommonFlags {
        &mut self.common
    }
}
