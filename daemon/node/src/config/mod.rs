//! The settings of a node, checked once at the start.

mod console;
mod etcd;
pub(crate) mod etcd_command;
mod etcd_mode;
pub mod flags;
mod peer_port;
mod peers;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ArgMatches;
use kvd_election::{ConnectString, ConnectStringError, HostPort, HostPortError};
use quorumkv_links::Dialer;
use quorumkv_protocol::membership::MAX_MEMBERS;
use quorumkv_scaling::{Pod, PodName, PodNameError};
use quorumkv_secure::Mode;
use quorumkv_server::memory;
use quorumkv_server::settings::{self, Common, Profile, SettingError, Time, in_range};
use thiserror::Error;

use flags::Flags;

pub use console::{ConsoleConfig, ConsolePort};
pub use etcd::{EtcdConfig, EtcdConfigError};
pub use etcd_mode::{Compaction, Endpoint, EtcdMode, Socket};
pub use flags::Storage;
pub(crate) use peer_port::PeerPort;
pub use peers::{Founding, PeersConfig, PeersError};

/// The name of the program, and its defaults.
pub const PROFILE: Profile = Profile {
    name: "kvd",
    port: 5000,
    max_connections: 10_000,
    insecure_reason: "kvd has neither TLS nor logins without --secure",
};

/// The maximum for configured durations. Small multiples of it do not overflow.
const MAX_TIME: Duration = Duration::from_secs(86_400);

/// Linux's tmpfs for shared memory.
const MEMORY_DIRECTORY: &str = "/dev/shm";

/// The checked settings of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The address at which other nodes reach this one.
    pub advertise: HostPort,
    /// The ZooKeeper servers.
    pub zookeeper: ConnectString,
    /// The other nodes, if this one runs its own keeper. `zookeeper` is then unused.
    pub peers: Option<PeersConfig>,
    /// The timeout of the ZooKeeper session.
    pub session_timeout: Duration,
    /// The number of nodes that form the cluster at its first start.
    pub cluster_size: usize,
    /// Whether the operator has asked for several nodes. etcd's list of first members does not count, because etcd
    /// ignores it once there is data.
    pub expects_others: bool,
    /// The pod of this node, if it runs in a StatefulSet.
    pub pod: Option<Pod>,
    /// Whether the data of this node outlives its process.
    pub storage: Storage,
    /// The directory for the data of this node.
    pub data_dir: PathBuf,
    /// The port for health and metrics. Unlike in the other servers, it is enabled by default.
    pub admin_port: Option<u16>,
    /// Whether other machines may stop this node.
    pub allow_remote_kill: bool,
    /// The interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// How long the leader may be silent before a majority replaces it.
    pub failover_timeout: Duration,
    /// The read timeout.
    pub read_timeout: Duration,
    /// The size of the state's cache in bytes.
    pub cache_bytes: u64,
    /// The size of the log kept for replicas that lag, in bytes.
    pub log_retain_bytes: u64,
    /// The size of a log segment in bytes.
    pub log_segment_bytes: u64,
    /// The size of the state's write buffer and of its files of values, in bytes.
    pub state_file_bytes: u64,
    /// Writes are refused when the disk has fewer free bytes than this.
    pub min_free_bytes: u64,
    /// The web console.
    pub console: ConsoleConfig,
    /// The port for etcd's clients, if it is on.
    pub etcd: Option<EtcdConfig>,
    /// The further settings of etcd's command line, if that has started the node.
    pub etcd_mode: Option<EtcdMode>,
    /// The settings common to all servers.
    pub common: Common,
}

impl AsRef<Common> for Config {
    fn as_ref(&self) -> &Common {
        &self.common
    }
}

/// Why settings are refused.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// A setting common to all servers is invalid.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// `--data-dir` was given together with `--storage memory`.
    #[error("--data-dir cannot be used with --storage memory, which keeps nothing: leave out one of them")]
    DataDirInMemory,
    /// `--data-dir` is missing.
    #[error("--data-dir is required (to try out a whole cluster, run kvd dev)")]
    NoDataDir,
    /// `--port` is 0.
    #[error("--port must be 1 to 65535: other nodes need a fixed port to find this one")]
    NoPort,
    /// `--login require` was given without TLS, to a node that has peers.
    #[error(
        "with --login require, nodes accept each other only by their certificates: add --secure DIR, or use --cluster-size 1"
    )]
    LoginWithoutTls,
    /// `--advertise` is missing and cannot be guessed.
    #[error("other nodes cannot connect to --host {0}: add --advertise HOST:PORT")]
    NoAdvertise(IpAddr),
    /// `--advertise` is not an address.
    #[error("--advertise: {0}")]
    Advertise(HostPortError),
    /// `--pod-host` is not the name of a pod.
    #[error(transparent)]
    PodHost(#[from] PodNameError),
    /// `--advertise` was given together with `--pod-host`.
    #[error("--advertise cannot be used with --pod-host, which is the node's address: leave out one of them")]
    AdvertiseInPod,
    /// `--zookeeper` is not a connect string.
    #[error("--zookeeper: {0}")]
    ZooKeeper(ConnectStringError),
    /// `--peers` is invalid.
    #[error(transparent)]
    Peers(#[from] PeersError),
    /// A setting of the port for etcd's clients is invalid.
    #[error(transparent)]
    Etcd(#[from] EtcdConfigError),
}

/// The flags of a node, without the program's other commands.
#[cfg(test)]
#[derive(clap::Parser)]
pub(crate) struct TestCommandLine {
    #[command(flatten)]
    flags: Flags,
}

impl Config {
    /// Builds the settings from flags and variables, falling back to the file of `--config`.
    ///
    /// # Errors
    /// A setting is invalid. The message says in one line what to change.
    ///
    /// # Panics
    /// The matches are not those of a command with [`Flags`].
    pub fn from_matches(matches: &ArgMatches) -> Result<Self, ConfigError> {
        let mut flags: Flags = settings::layered(matches)?;
        peers::locate(&mut flags, peers::resolve)?;
        Self::from_flags(flags)
    }

    /// Opens this node's connections to other nodes.
    pub(crate) fn dialer(&self) -> Dialer {
        let dialer = Dialer::new(self.common.security.clone(), Some(&self.advertise.to_string()));
        let Some(EtcdMode { peer_port, .. }) = &self.etcd_mode else { return dialer };
        dialer.set_destinations(peer_port.destinations());
        dialer.with_tls(peer_port.dialing.clone())
    }

    /// The addresses at which etcd's API is served.
    pub(crate) fn etcd_endpoints(&self) -> Vec<Endpoint> {
        match (&self.etcd_mode, &self.etcd) {
            (Some(mode), _) => mode.endpoints.clone(),
            (None, Some(etcd)) => {
                let tls = self.common.security.tls();
                vec![Endpoint {
                    address: Socket::Tcp(etcd.listen),
                    tls,
                    is_for_probes: false,
                    rules: Default::default(),
                }]
            }
            (None, None) => Vec::new(),
        }
    }

    fn from_flags(flags: Flags) -> Result<Self, ConfigError> {
        let common = PROFILE.check(&flags.common)?;
        let Common { host, port, .. } = common;
        if port == 0 {
            return Err(ConfigError::NoPort);
        }
        let admin_port = match common.admin_port {
            Some(port) => (port != 0).then_some(port),
            None => {
                in_range("admin-port", "given (0 for none) where --port is above 64535", port <= 64_535)?;
                Some(port + 1000)
            }
        };
        let heartbeat = time("heartbeat", flags.heartbeat, Duration::from_millis(100))?;
        let failover_timeout = time("failover-timeout", flags.failover_timeout, heartbeat * 5)?;
        let is_longer = failover_timeout >= heartbeat * 2;
        in_range("failover-timeout", "at least twice --heartbeat", is_longer)?;
        let peers = PeersConfig::from_flags(&flags)?;
        let cluster_size =
            peers.as_ref().map(|peers| peers.addresses.len()).or(flags.cluster_size).unwrap_or(3);
        let is_size_given =
            peers.as_ref().map_or(flags.cluster_size.is_some(), |peers| peers.etcd_dir.is_none());
        let expects_others = is_size_given && cluster_size > 1;
        in_range("cluster-size", "1 to 64", (1..=MAX_MEMBERS).contains(&cluster_size))?;
        if common.security.login() == Mode::Require && common.security.tls() == Mode::Off && cluster_size > 1
        {
            return Err(ConfigError::LoginWithoutTls);
        }
        let log_segment_kib = flags.log_segment_kib.unwrap_or(32 << 10);
        // Every entry within the native limits fits, so that no spare segment has to be enlarged for it.
        in_range("log-segment-kib", "16384 to 1048576", (16 << 10..=1 << 20).contains(&log_segment_kib))?;
        let state_file_kib = flags.state_file_kib.unwrap_or(kvd_state::FILE_BYTES >> 10);
        in_range("state-file-kib", "16 to 65536", (16..=64 << 10).contains(&state_file_kib))?;
        let pod = flags.pod_host.as_deref().map(str::parse::<PodName>).transpose()?;
        let advertise = advertise(flags.advertise.clone(), pod.as_ref(), host, port)?;
        let etcd = EtcdConfig::from_flags(&flags, &common, admin_port, &advertise)?;
        let console = ConsoleConfig::from_flags(&flags, port)?;
        let storage = flags.storage.unwrap_or_default();
        // A cache gains little beside files that are in memory.
        let usable_bytes = memory::usable_bytes().filter(|_| storage == Storage::Disk);
        let data_dir = data_dir(storage, flags.data_dir, &advertise)?;
        Ok(Self {
            pod: pod.map(|name| Pod::new(name, data_dir.clone())),
            data_dir,
            storage,
            advertise,
            zookeeper: zookeeper(flags.zookeeper, flags.zookeeper_port)?,
            peers,
            session_timeout: time("session-timeout", flags.session_timeout, Duration::from_secs(6))?,
            cluster_size,
            expects_others,
            admin_port,
            allow_remote_kill: flags.allow_remote_kill.unwrap_or(false),
            heartbeat,
            failover_timeout,
            read_timeout: time("read-timeout", flags.read_timeout, Duration::from_secs(30))?,
            cache_bytes: amount("cache-mib", flags.cache_mib, default_cache_mib(usable_bytes))? << 20,
            log_retain_bytes: amount("log-retain-kib", flags.log_retain_kib, 64 << 10)? << 10,
            log_segment_bytes: log_segment_kib << 10,
            state_file_bytes: state_file_kib << 10,
            min_free_bytes: amount("min-free-mib", flags.min_free_mib, 256)? << 20,
            console,
            etcd,
            etcd_mode: None,
            common,
        })
    }
}

fn time(flag: &'static str, time: Option<Time>, default: Duration) -> Result<Duration, SettingError> {
    let time = time.map_or(default, |Time(time)| time);
    in_range(flag, "above zero and at most 1day", !time.is_zero() && time <= MAX_TIME)?;
    Ok(time)
}

/// An eighth of the usable memory. The rest is for the page cache, which holds the tables compressed, and for other
/// processes on the machine.
fn default_cache_mib(usable_bytes: Option<u64>) -> u64 {
    usable_bytes.map_or(0, |bytes| (bytes / 8) >> 20).max(32)
}

/// Checks that an amount in KiB or MiB does not overflow in bytes.
fn amount(flag: &'static str, given: Option<u64>, default: u64) -> Result<u64, SettingError> {
    let amount = given.unwrap_or(default);
    in_range(flag, "0 to 1073741824", amount <= 1 << 30)?;
    Ok(amount)
}

/// The data directory. With `--storage memory`, it is on tmpfs.
fn data_dir(storage: Storage, given: Option<PathBuf>, address: &HostPort) -> Result<PathBuf, ConfigError> {
    match (storage, given) {
        (Storage::Disk, given) => given.ok_or(ConfigError::NoDataDir),
        (Storage::Memory, Some(_)) => Err(ConfigError::DataDirInMemory),
        (Storage::Memory, None) => {
            let name = address.to_string().replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
            Ok(Path::new(MEMORY_DIRECTORY).join(format!("kvd-{name}")))
        }
    }
}

fn advertise(
    text: Option<String>,
    pod: Option<&PodName>,
    host: IpAddr,
    port: u16,
) -> Result<HostPort, ConfigError> {
    if text.is_some() && pod.is_some() {
        return Err(ConfigError::AdvertiseInPod);
    }
    match text.or_else(|| pod.map(|pod| format!("{pod}:{port}"))) {
        Some(text) => text.parse().map_err(ConfigError::Advertise),
        None if host.is_unspecified() => Err(ConfigError::NoAdvertise(host)),
        None => std::net::SocketAddr::new(host, port).to_string().parse().map_err(ConfigError::Advertise),
    }
}

/// The connect string. `--zookeeper-port` applies to servers without a port.
fn zookeeper(text: Option<String>, port: Option<u16>) -> Result<ConnectString, ConfigError> {
    let text = text.unwrap_or_else(|| "127.0.0.1".to_owned());
    let text = match port {
        Some(port) => {
            let (servers, root) = text.split_at(text.find('/').unwrap_or(text.len()));
            let has_port = |server: &str| server.rsplit(']').next().is_some_and(|end| end.contains(':'));
            let servers: Vec<String> = servers
                .split(',')
                .map(|server| if has_port(server) { server.to_owned() } else { format!("{server}:{port}") })
                .collect();
            servers.join(",") + root
        }
        None => text,
    };
    text.parse().map_err(ConfigError::ZooKeeper)
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
#[path = "tests.rs"]
mod tests;
