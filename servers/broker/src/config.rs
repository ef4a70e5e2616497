//! The settings of brokerd: flags, `BROKERD_…` variables and a TOML file, validated once at startup.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, Parser};
use quorumkv_scaling::{Pod, PodName, PodNameError};
use quorumkv_secure::Mode;
use quorumkv_server::settings::{
    self, Common, CommonFlags, Profile, ServerFlags, SettingError, Time, in_range,
};
use quorumkv_zookeeper::ConnectStringError;
use serde::Deserialize;
use thiserror::Error;

use crate::server;

/// A Kafka-compatible message broker.
///
/// Every flag has a variable (BROKERD_PORT for --port) and a key in the --config file (port = 9092). Flags
/// override variables, and variables override the file.
#[derive(Parser, Deserialize, Clone, Debug, Default)]
#[command(after_help = EXAMPLE)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Flags {
    /// Address advertised to clients, if it differs from the listen address: HOST or HOST:PORT
    #[arg(long, alias = "advertise", value_name = "HOST:PORT")]
    #[serde(alias = "advertise")]
    pub advertised: Option<String>,
    /// Data directory; created at the first start
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Force a new cluster after a permanent loss of quorum, from the directory of the most up-to-date
    /// survivor. Its data is copied to --data-dir, which must be empty; the other brokers then join
    #[arg(long, value_name = "DIR")]
    pub rescue: Option<PathBuf>,
    /// TCP port of the web console, which also serves /metrics, /health/live and /health/ready; 0 for any
    /// free port, which is printed [default: none]
    #[arg(long, value_name = "PORT")]
    pub page_port: Option<u16>,
    /// ZooKeeper or keeperd, for broker discovery: HOST:PORT,…/PATH [default: standalone]
    #[arg(long, value_name = "HOST:PORT")]
    pub zookeeper: Option<String>,
    /// Number of brokers that bootstrap a new cluster; 3, 5, 7 or 9 tolerate failures [default: 3]
    #[arg(long, value_name = "N")]
    pub cluster_size: Option<usize>,
    /// DNS name of this server's pod in a Kubernetes StatefulSet, whose replicas then decide the members
    /// [default: none]
    #[arg(long, value_name = "NAME")]
    pub pod_host: Option<String>,
    /// TCP port for the other brokers; 0 for any free port [default: 9093]
    #[arg(long, value_name = "PORT")]
    pub peer_port: Option<u16>,
    /// Host advertised to the other brokers [default: as --advertised]
    #[arg(long, value_name = "HOST")]
    pub peer_host: Option<String>,
    /// Rack or zone of this broker; consumers with the same client.rack fetch from it [default: none]
    #[arg(long, value_name = "NAME")]
    pub rack: Option<String>,
    /// Broker id, 1 to 254 [default: 1]
    #[arg(long, value_name = "N")]
    pub id: Option<u8>,
    /// Create topics on first use [default: true]
    #[arg(long)]
    pub auto_create_topics: Option<bool>,
    /// Default number of partitions of a new topic [default: 1]
    #[arg(long, value_name = "N")]
    pub partitions: Option<i32>,
    /// How long a new consumer group waits for more members before its first rebalance [default: 3s]
    #[arg(long, value_name = "TIME")]
    pub group_delay: Option<Time>,
    /// How long a consumer group without members keeps its offsets; at least 1s [default: 7days]
    #[arg(long, value_name = "TIME")]
    pub offsets_retention: Option<Time>,
    /// Minimum session timeout that a consumer may request; at most 30min [default: 6s]
    #[arg(long, value_name = "TIME")]
    pub min_session_timeout: Option<Time>,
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

const EXAMPLE: &str = "Examples:\n  \
    brokerd dev                                   three local brokers, for development\n  \
    brokerd dev --secure                          the same with TLS and logins\n  \
    brokerd demo                                  produce the goals of a simulated match\n  \
    brokerd compose --brokers 5                   a compose file for a cluster\n  \
    brokerd brokers --broker HOST:PORT            list the brokers; --remove N removes one\n  \
    brokerd --data-dir /var/lib/brokerd           a standalone broker\n  \
    echo hello | kcat -b localhost:9092 -P -t greetings\n  \
    kcat -b localhost:9092 -C -t greetings -e\n  \
    brokerd --id 1 --zookeeper localhost:2181 --data-dir /var/lib/brokerd   one broker of a cluster";

/// The name of the program, and its defaults.
pub const PROFILE: Profile = Profile {
    name: "brokerd",
    port: 9092,
    max_connections: 50_000,
    insecure_reason: "anyone who reaches brokerd could read and change all topics",
};

/// The validated settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The broker's own settings.
    pub server: server::Config,
    /// The settings of all servers.
    pub common: Common,
}

impl AsRef<Common> for Config {
    fn as_ref(&self) -> &Common {
        &self.common
    }
}

/// An invalid setting.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// A setting common to all servers is invalid.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// `--data-dir` is missing.
    #[error("--data-dir DIR is required")]
    NoDataDir,
    /// `--zookeeper` is not a valid connect string.
    #[error("--zookeeper: {0}")]
    ZooKeeper(#[from] ConnectStringError),
    /// `--advertised` is not a valid address.
    #[error("--advertised {0:?} is neither HOST nor HOST:PORT")]
    Advertised(String),
    /// `--pod-host` is not the name of a pod.
    #[error(transparent)]
    PodHost(#[from] PodNameError),
    /// `--pod-host` conflicts with other settings.
    #[error("--pod-host requires --zookeeper, and decides --id and --peer-host: leave these two out")]
    Pod,
}

impl Config {
    /// Builds the settings from flags and variables, falling back to the `--config` file.
    ///
    /// # Errors
    /// A setting is invalid. The message says in one line what to change.
    ///
    /// # Panics
    /// The matches are not those of [`Flags`].
    pub fn from_matches(matches: &ArgMatches) -> Result<Self, ConfigError> {
        let mut flags: Flags = settings::layered(matches)?;
        let pod = apply_pod_host(&mut flags)?;
        let common = PROFILE.check(&flags.common)?;
        let Common { host, port, admin_port, admin_host, max_connections, .. } = common;
        let security = &common.security;
        if flags.zookeeper.is_some() && security.login() != Mode::Off && security.tls() == Mode::Off {
            let missing = "--secure or --tls, because brokers prove themselves with certificates";
            return Err(SettingError::Missing { given: "login in a cluster", missing }.into());
        }
        let data_dir = flags.data_dir.ok_or(ConfigError::NoDataDir)?;
        let data_dir = std::path::absolute(&data_dir).map_err(|_| ConfigError::NoDataDir)?;
        let id = flags.id.unwrap_or(1);
        in_range("id", "1 to 254", (1..=254).contains(&id))?;
        let size = flags.cluster_size.unwrap_or(3);
        in_range("cluster-size", "1 to 9", (1..=9).contains(&size))?;
        let partitions = flags.partitions.unwrap_or(1);
        in_range("partitions", "1 to 1000", (1..=1_000).contains(&partitions))?;
        let cluster = |text: String| {
            // Unlike in the other servers, the chroot may be empty.
            let (servers, root) = text.split_at(text.find('/').unwrap_or(text.len()));
            let root = root.trim_end_matches('/').to_owned();
            let (peer_host, peer_port) = (flags.peer_host, flags.peer_port.unwrap_or(9_093));
            servers.parse().map(|servers| server::Cluster { servers, root, size, peer_host, peer_port })
        };
        let offsets_retention = flags.offsets_retention.map_or(Duration::from_hours(7 * 24), |time| time.0);
        in_range("offsets-retention", "at least 1s", offsets_retention >= Duration::from_secs(1))?;
        let min_session_timeout = flags.min_session_timeout.map_or(Duration::from_secs(6), |time| time.0);
        in_range("min-session-timeout", "at most 30min", min_session_timeout <= Duration::from_mins(30))?;
        Ok(Self {
            server: server::Config {
                host,
                port,
                admin_port,
                admin_host,
                advertised: flags.advertised.map(advertised).transpose()?,
                pod: pod.map(|name| Pod::new(name, data_dir.clone())),
                data_dir,
                rescue: flags.rescue,
                id,
                cluster: flags.zookeeper.map(cluster).transpose()?,
                rack: flags.rack,
                page_port: flags.page_port,
                auto_create: flags.auto_create_topics != Some(false),
                partitions,
                offsets_retention,
                min_session_timeout,
                group_delay: flags.group_delay.map_or(Duration::from_secs(3), |time| time.0),
                max_connections,
                security: common.security.clone(),
            },
            common,
        })
    }
}

/// Derives the id and the addresses from `--pod-host`, if that is given.
fn apply_pod_host(flags: &mut Flags) -> Result<Option<PodName>, ConfigError> {
    let Some(host) = &flags.pod_host else { return Ok(None) };
    let pod: PodName = host.parse()?;
    if flags.zookeeper.is_none() || flags.id.is_some() || flags.peer_host.is_some() {
        return Err(ConfigError::Pod);
    }
    flags.id = Some(pod.ordinal() + 1);
    flags.peer_host = Some(pod.to_string());
    flags.advertised.get_or_insert_with(|| pod.to_string());
    Ok(Some(pod))
}

fn advertised(text: String) -> Result<(String, Option<u16>), ConfigError> {
    let (host, port) = match text.rsplit_once(':') {
        // An IPv6 address contains colons, so it has a port only if it is in brackets.
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (text.as_str(), None),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    match port.map(str::parse).transpose() {
        Ok(port) if !host.is_empty() && port != Some(0) => Ok((host, port)),
        _ => Err(ConfigError::Advertised(text)),
    }
}
