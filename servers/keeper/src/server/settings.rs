//! The settings of a server.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use quorumkv_scaling::Pod;
use quorumkv_secure::{Mode, Security};

use super::Whitelist;
use crate::core::Settings;
use crate::core::ensemble::EnsembleConfig;
use crate::storage;
use crate::wire::MAX_PACKET;

/// The settings of a server. [`Config::new`] has the defaults.
#[derive(Clone, Debug)]
pub struct Config {
    /// The address to listen on. Default 127.0.0.1.
    pub host: IpAddr,
    /// Whether the peer port may be opened at a listed non-loopback address although `host` is loopback.
    /// Default no.
    pub insecure: bool,
    /// Whether the peer port is opened on all interfaces, not only at the listed address. Default no.
    pub quorum_listen_on_all_ips: bool,
    /// The port; 0 for any free port. Default 2181.
    pub port: u16,
    /// Whether `port` is opened on loopback only, so that other machines have to use TLS. Default no.
    pub is_tls_only: bool,
    /// A further port that takes only TLS, with the files of `security`; 0 for any free port. Default none.
    pub secure_port: Option<u16>,
    /// The address of that port. Default `host`.
    pub secure_host: Option<IpAddr>,
    /// The port for health and metrics over HTTP; 0 for any free port. Default none.
    pub admin_port: Option<u16>,
    /// The address of that port. Default `host`.
    pub admin_host: Option<IpAddr>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The directory of a survivor from which to force a new ensemble, if `data_dir` is empty. Default none.
    pub rescue: Option<PathBuf>,
    /// The ensemble, unless the server is standalone. Default none.
    pub ensemble: Option<EnsembleConfig>,
    /// The pod of this server, whose StatefulSet then decides the members. Default none.
    pub pod: Option<Pod>,
    /// Whether the super user may change the membership. Default no.
    pub reconfig_enabled: bool,
    /// Whether read-only clients are served while there is no leader. Default no.
    pub read_only_mode: bool,
    /// ZooKeeper's tick. Session timeouts are 2 to 20 ticks. Default 2 s.
    pub tick: Duration,
    /// The minimum session timeout. Default two ticks.
    pub min_session_timeout: Option<Duration>,
    /// The maximum session timeout. Default twenty ticks.
    pub max_session_timeout: Option<Duration>,
    /// The interval between checks for empty containers and expired TTL znodes. Default 1 min.
    pub container_check_interval: Duration,
    /// `user:digest` of the super user, who bypasses ACLs. Default none.
    pub super_digest: Option<String>,
    /// The enabled four-letter words. Default only `srvr`.
    pub four_letter_words: Whitelist,
    /// The maximum number of connections from one address; 0 for no limit. Default 60.
    pub max_client_connections: usize,
    /// Limits that protect the server.
    pub limits: Limits,
    /// Settings of snapshots and log.
    pub storage: storage::Options,
    /// TLS and logins, on all ports, with their files loaded. Default off.
    pub security: Security,
    /// The scheme, `sasl` or `x509`, in which a required login has to be made. Default either.
    pub login_scheme: Option<&'static str>,
}

/// Limits that protect a server from its clients.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The maximum number of connections in total. Default 50,000.
    pub connections: usize,
    /// The timeout for a client's connect request. Default 10 s.
    pub connect_timeout: Duration,
    /// The timeout for completing a packet, for progress in reading replies, and for a required login.
    /// Default 30 s.
    pub progress_timeout: Duration,
    /// The maximum output queued for one connection. Beyond it, the connection is closed. Default 4 MiB.
    pub outbox_bytes: usize,
    /// The maximum output queued for all connections together. Beyond it, the connection with the most output
    /// is closed. Default 256 MiB.
    pub all_outbox_bytes: usize,
    /// The memory for large packets of all connections together. Default 128 MiB, twice what the connections
    /// of one address can use.
    pub packet_bytes: usize,
    /// The maximum packet size, ZooKeeper's `jute.maxbuffer`. At most [`Self::LARGEST_PACKET`]. Default one
    /// byte less than 1 MiB.
    pub max_packet: u32,
}

impl Limits {
    /// The highest limit for packets. With the ACLs that a request can add, its transaction fits one log
    /// entry.
    pub const LARGEST_PACKET: u32 = 8 << 20;
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 50_000,
            connect_timeout: Duration::from_secs(10),
            progress_timeout: Duration::from_secs(30),
            outbox_bytes: 4 << 20,
            all_outbox_bytes: 256 << 20,
            packet_bytes: 128 << 20,
            max_packet: MAX_PACKET,
        }
    }
}

impl Config {
    /// ZooKeeper's defaults, with everything in this directory.
    #[must_use]
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            host: IpAddr::V4(Ipv4Addr::LOCALHOST),
            insecure: false,
            quorum_listen_on_all_ips: false,
            port: 2181,
            is_tls_only: false,
            secure_port: None,
            secure_host: None,
            admin_port: None,
            admin_host: None,
            data_dir: data_dir.into(),
            ensemble: None,
            pod: None,
            rescue: None,
            reconfig_enabled: false,
            read_only_mode: false,
            tick: Duration::from_secs(2),
            min_session_timeout: None,
            max_session_timeout: None,
            container_check_interval: Duration::from_secs(60),
            super_digest: None,
            four_letter_words: Whitelist::default(),
            max_client_connections: 60,
            limits: Limits::default(),
            storage: storage::Options::default(),
            security: Security::default(),
            login_scheme: None,
        }
    }

    /// The slot of this server; 0 without a list.
    pub(super) fn slot(&self) -> u8 {
        self.ensemble.as_ref().map_or(0, |ensemble| ensemble.server)
    }

    /// The settings for the keeper's core.
    pub(super) fn settings(&self) -> Settings {
        let ms = |time: Duration| i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        let tick_ms = u32::try_from(self.tick.as_millis()).unwrap_or(u32::MAX).clamp(1, MAX_TICK_MS);
        let defaults = Settings::with_tick(tick_ms);
        Settings {
            server: self.slot(),
            min_session_ms: self.min_session_timeout.map_or(defaults.min_session_ms, ms),
            max_session_ms: self.max_session_timeout.map_or(defaults.max_session_ms, ms),
            super_digest: self.super_digest.clone(),
            x509_enabled: self.secure_port.is_some() || self.security.tls() != Mode::Off,
            sasl_enabled: self.security.login() != Mode::Off,
            is_login_required: self.security.login() == Mode::Require,
            login_scheme: self.login_scheme,
            is_audited: self.security.login() != Mode::Off || self.security.settings().audit_log.is_some(),
            reconfig_enabled: self.reconfig_enabled,
            read_only_mode: self.read_only_mode,
            configuration: self
                .ensemble
                .as_ref()
                .map(|ensemble| format!("{}version=0", ensemble.servers).into()),
            reap_ms: u64::try_from(self.container_check_interval.as_millis()).unwrap_or(u64::MAX),
            ..defaults
        }
    }
}

/// The maximum tick in milliseconds: a session timeout of twenty ticks must fit into 31 bits.
const MAX_TICK_MS: u32 = 100_000_000;
