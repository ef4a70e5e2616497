//! The raw settings: flags, `KEEPERD_…` variables and the TOML file. All are optional here; the parent module
//! validates them and applies the defaults.

use std::path::PathBuf;

use clap::Parser;
use quorumkv_server::settings::{CommonFlags, ServerFlags, Time, listed};
use serde::Deserialize;

/// A coordination server that any ZooKeeper client can use.
///
/// Every flag has a variable (KEEPERD_PORT for --port) and a key in the --config file (port = 2181). Flags
/// override variables, and variables override the file.
#[derive(Parser, Deserialize, Clone, Debug, Default)]
#[command(after_help = EXAMPLE, mut_arg("config", |arg| arg.help("TOML file with any of these settings, or ZooKeeper's zoo.cfg")))]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub(crate) struct Flags {
    /// A further port that takes only TLS, and requires a client certificate if there is a --tls-client-ca.
    /// Without --secure or --tls, the other ports stay plain [default: none]
    #[arg(long, value_name = "PORT")]
    pub(crate) secure_port: Option<u16>,
    /// Address of the secure port [default: --host]
    #[arg(long, value_name = "HOST")]
    pub(crate) secure_host: Option<String>,
    /// Data directory; created at the first start. If it is Apache ZooKeeper's, its data is imported
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Force a new ensemble after a permanent loss of quorum, from the directory of the most up-to-date
    /// survivor. Its data is copied to --data-dir, which must be empty; the other servers then join
    #[arg(long, value_name = "DIR")]
    pub(crate) rescue: Option<PathBuf>,
    /// Id of this server in --servers [default: read from the file myid in --data-dir]
    #[arg(long, value_name = "N")]
    pub(crate) id: Option<u64>,
    /// All servers of the ensemble, in ZooKeeper's syntax: the peer port comes first, the client port last
    /// [default: standalone]
    #[arg(long, value_name = "server.1=HOST:2888:3888;2181 …")]
    #[serde(deserialize_with = "listed")]
    pub(crate) servers: Option<String>,
    /// DNS name of this server's pod in a Kubernetes StatefulSet, whose replicas then decide the members
    /// [default: none]
    #[arg(long, value_name = "NAME")]
    pub(crate) pod_host: Option<String>,
    /// With --pod-host: the number of pods that form the ensemble at its first start [default: 3]
    #[arg(long, value_name = "N")]
    pub(crate) cluster_size: Option<u8>,
    /// Listen for peers on all interfaces, not only at this server's address in --servers
    #[arg(long)]
    pub(crate) quorum_listen_on_all_ips: Option<bool>,
    /// Allow the super user to change the membership with `reconfig`
    #[arg(long)]
    pub(crate) reconfig_enabled: Option<bool>,
    /// Serve read-only clients while there is no leader
    #[arg(long)]
    pub(crate) read_only_mode: Option<bool>,
    /// The unit of session timeouts [default: 2s]
    #[arg(long, value_name = "TIME")]
    pub(crate) tick_time: Option<Time>,
    /// Minimum session timeout [default: 2 ticks]
    #[arg(long, value_name = "TIME")]
    pub(crate) min_session_timeout: Option<Time>,
    /// Maximum session timeout [default: 20 ticks]
    #[arg(long, value_name = "TIME")]
    pub(crate) max_session_timeout: Option<Time>,
    /// The super user, who bypasses ACLs: a user name and the digest of user and password, as in ZooKeeper
    /// [default: none]
    #[arg(long, value_name = "USER:HASH", hide_env_values = true)]
    pub(crate) super_digest: Option<String>,
    /// Enabled four-letter words, or * for all [default: srvr]
    #[arg(long = "4lw", value_name = "WORD,…")]
    #[serde(rename = "4lw", deserialize_with = "listed")]
    pub(crate) four_letter_words: Option<String>,
    /// Maximum number of connections from one address; 0 for no limit [default: 60]
    #[arg(long, value_name = "N")]
    pub(crate) max_client_cnxns: Option<usize>,
    /// Maximum request size, at most 8388608 [default: 1048575]
    #[arg(long, value_name = "BYTES")]
    pub(crate) jute_maxbuffer: Option<u32>,
    /// Interval between checks for empty containers and expired TTL znodes [default: 1min]
    #[arg(long, value_name = "TIME")]
    pub(crate) container_check_interval: Option<Time>,
    /// Take a snapshot after this many transactions [default: 100000]
    #[arg(long, value_name = "N")]
    pub(crate) snapshot_txns: Option<u64>,
    /// Take a snapshot after this much log, in KiB [default: 65536]
    #[arg(long, value_name = "KIB")]
    pub(crate) snapshot_kib: Option<u64>,
    /// Refuse requests that add data when the free disk space is below this, in MiB [default: 128]
    #[arg(long, value_name = "MIB")]
    pub(crate) min_free_mib: Option<u64>,
    /// The flags common to all servers.
    #[command(flatten)]
    #[serde(skip)]
    pub(crate) common: CommonFlags,
}

impl ServerFlags for Flags {
    fn common(&mut self) -> &mut CommonFlags {
        &mut self.common
    }
}

const EXAMPLE: &str = r#"Examples:
  # A server for this machine.
  keeperd --port 2181 --data-dir /var/lib/keeperd
  # In place of a stopped Apache ZooKeeper, with its data.
  keeperd --config /etc/zookeeper/conf/zoo.cfg --insecure
  # The first of three servers, on the machines a, b and c, after `kvctl certs init certs a b c`.
  keeperd --id 1 --host 0.0.0.0 --secure certs/a --data-dir /var/lib/keeperd \
    --servers "server.1=a:2888:3888;2181 server.2=b:2888:3888;2181 server.3=c:2888:3888;2181""#;
