//! The settings as users write them: flags, `KVD_…` variables and the TOML file. All of them are optional
//! here; the parent module checks them and adds the defaults.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::{Args, ValueEnum};
use quorumkv_keeper::config::settings::Time;
use quorumkv_keeper::process::LogFormat;
use serde::Deserialize;

/// Whether the data of a node outlives its process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Storage {
    /// The data outlives the process.
    #[default]
    Disk,
    /// The data ends with the process. Each start makes a new node.
    Memory,
}

// No doc comment: clap would use it as the text above the help.
#[allow(missing_docs, reason = "the settings of one node, as people write them")]
#[derive(Args, Deserialize, Clone, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Flags {
    /// Address to listen on; other addresses than loopback need --insecure [default: 127.0.0.1]
    #[arg(long, env = "KVD_HOST")]
    pub host: Option<String>,
    /// TCP port for clients and other nodes [default: 5000]
    #[arg(long, env = "KVD_PORT")]
    pub port: Option<u16>,
    /// HOST:PORT at which other nodes reach this one [default: host and port]
    #[arg(long, env = "KVD_ADVERTISE", value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Permit listening on other addresses than loopback, although nothing is encrypted and there are no
    /// passwords
    #[arg(
        long,
        env = "KVD_INSECURE",
        num_args = 0..=1,
        default_missing_value = "true",
        value_parser = BoolishValueParser::new()
    )]
    pub insecure: Option<bool>,
    /// The ZooKeeper servers, and the znode that holds everything of this cluster [default:
    /// 127.0.0.1:2181/quorumkv]
    #[arg(long, env = "KVD_ZOOKEEPER", value_name = "HOST[:PORT][,…][/ROOT]")]
    pub zookeeper: Option<String>,
    /// Port of ZooKeeper servers that are given without one [default: 2181]
    #[arg(long, env = "KVD_ZOOKEEPER_PORT", value_name = "PORT")]
    pub zookeeper_port: Option<u16>,
    /// ZooKeeper ends this node's session after this much silence; another node may then be elected [default:
    /// 6s]
    #[arg(long, env = "KVD_SESSION_TIMEOUT", value_name = "TIME")]
    pub session_timeout: Option<Time>,
    /// Number of nodes that form the cluster at its first start [default: 3]
    #[arg(long, env = "KVD_CLUSTER_SIZE", value_name = "N")]
    pub cluster_size: Option<usize>,
    /// Directory for the data of this node; created at its first start
    #[arg(long, env = "KVD_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Whether data outlives the process. With `memory`, each start is like one with a lost disk: the other
    /// nodes restore this one [default: disk]
    #[arg(long, env = "KVD_STORAGE", value_name = "WHERE")]
    pub storage: Option<Storage>,
    /// Port for /metrics, /health/live and /health/ready; 0 for none [default: 1000 above --port]
    #[arg(long, env = "KVD_ADMIN_PORT", value_name = "PORT")]
    pub admin_port: Option<u16>,
    /// Permit `kvctl kill` from other machines
    #[arg(
        long,
        env = "KVD_ALLOW_REMOTE_KILL",
        num_args = 0..=1,
        default_missing_value = "true",
        value_parser = BoolishValueParser::new()
    )]
    pub allow_remote_kill: Option<bool>,
    /// How often the leader sends heartbeats to the other nodes [default: 100ms]
    #[arg(long, env = "KVD_HEARTBEAT", value_name = "TIME")]
    pub heartbeat: Option<Time>,
    /// A majority replaces a leader that it has not heard for this time, without waiting for its ZooKeeper
    /// session; at least twice --heartbeat [default: five times --heartbeat]
    #[arg(long, env = "KVD_FAILOVER_TIMEOUT", value_name = "TIME")]
    pub failover_timeout: Option<Time>,
    /// Longest time that a read may take before it gives up [default: 30s]
    #[arg(long, env = "KVD_READ_TIMEOUT", value_name = "TIME")]
    pub read_timeout: Option<Time>,
    /// Most client connections [default: 10000]
    #[arg(long, env = "KVD_MAX_CONNECTIONS", value_name = "N")]
    pub max_connections: Option<usize>,
    /// Memory for parts of the state that were read lately (rows and blocks of tables), in MiB [default: 32]
    #[arg(long, env = "KVD_CACHE_MIB", value_name = "MIB")]
    pub cache_mib: Option<u64>,
    /// Log kept for replicas that lag, in KiB; a replica that lags further gets a snapshot [default: 65536]
    #[arg(long, env = "KVD_LOG_RETAIN_KIB", value_name = "KIB")]
    pub log_retain_kib: Option<u64>,
    /// Size of one file of the log, in KiB [default: 32768]
    #[arg(long, env = "KVD_LOG_SEGMENT_KIB", value_name = "KIB")]
    pub log_segment_kib: Option<u64>,
    /// Writes are refused when the disk has less free space than this, in MiB [default: 256]
    #[arg(long, env = "KVD_MIN_FREE_MIB", value_name = "MIB")]
    pub min_free_mib: Option<u64>,
    /// What to log: error, warn, info, debug, trace, or a filter such as info,kvd::shell=debug [default:
    /// info]
    #[arg(long, env = "KVD_LOG", value_name = "FILTER")]
    pub log: Option<String>,
    /// How to log [default: human]
    #[arg(long, env = "KVD_LOG_FORMAT", value_name = "FORMAT")]
    pub log_format: Option<LogFormat>,
    /// TOML file with any of these settings
    #[arg(long, env = "KVD_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,
}
