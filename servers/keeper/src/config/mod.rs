//! The settings of keeperd, validated once at startup.

mod demands;
mod flags;
mod interface;
mod pod;
mod properties;
mod takeover;
mod zoo_cfg;
mod zookeeper;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, FromArgMatches};
use quorumkv_scaling::{Pod, PodNameError};
use quorumkv_secure::{Mode, Security};
use quorumkv_server::settings::{Common, Profile, SecurityFlags, SettingError, Time, in_range, layered};
use thiserror::Error;

use crate::core::ensemble::{EnsembleConfig, ServerListError, Servers};
use crate::import::Source;
use crate::server::{self, Limits, UnknownWord, Whitelist};
use crate::storage;
pub(crate) use flags::Flags;

/// The name of the program, and its defaults.
pub(crate) const PROFILE: Profile = Profile {
    name: "keeperd",
    port: 2181,
    max_connections: 50_000,
    insecure_reason: "keeperd accepts unauthenticated, unencrypted connections",
};

/// The validated settings of the `keeperd` command.
#[derive(Debug)]
pub(crate) struct Startup {
    /// The settings of the server.
    pub(crate) server: server::Config,
    /// The settings common to all servers.
    pub(crate) common: Common,
    /// ZooKeeper's directories, if the server takes their place.
    pub(crate) source: Option<Source>,
    /// A setting of ZooKeeper that keeperd cannot honour. It is no mistake of usage, so it ends the start as
    /// refused data does.
    pub(crate) unmet: Option<ConfigError>,
    /// Warnings about settings that have no effect, to be logged at startup.
    pub(crate) warnings: Vec<String>,
}

impl AsRef<Common> for Startup {
    fn as_ref(&self) -> &Common {
        &self.common
    }
}

/// An invalid configuration.
#[derive(Debug, Error)]
pub(crate) enum ConfigError {
    /// A common setting is invalid.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// `--data-dir` is missing.
    #[error("--data-dir is required (or ZOO_DATA_DIR, or dataDir in zoo.cfg)")]
    NoDataDir,
    /// A TLS setting is given without another that it requires.
    #[error("--{given} requires --{missing}")]
    Tls {
        /// The given setting.
        given: &'static str,
        /// The missing setting.
        missing: &'static str,
    },
    /// Two ports are the same.
    #[error("--port and --secure-port are both {0}: they must differ")]
    SamePort(u16),
    /// The admin port is also a client port.
    #[error("--admin-port {0} is already a client port")]
    AdminPort(u16),
    /// The minimum session timeout exceeds the maximum.
    #[error("--min-session-timeout ({min:?}) is above --max-session-timeout ({max:?})")]
    SessionTimeouts {
        /// The minimum.
        min: Duration,
        /// The maximum.
        max: Duration,
    },
    /// `--super-digest` is not a digest.
    #[error("--super-digest must be USER:HASH, where HASH is the Base64 of the SHA-1 of USER:PASSWORD")]
    SuperDigest,
    /// `--servers` is malformed.
    #[error("--servers: {0}")]
    Servers(#[from] ServerListError),
    /// One of `--id` and `--servers` is missing.
    #[error("an ensemble requires both --servers and --id (or a file myid in the data directory)")]
    HalfEnsemble,
    /// `--servers` does not list this server.
    #[error("--id is {0}, but --servers has no server.{0}")]
    NotListed(u64),
    /// `--pod-host` is not the name of a pod.
    #[error(transparent)]
    PodHost(#[from] PodNameError),
    /// Another setting competes with the StatefulSet for the members.
    #[error(
        "with --pod-host, the StatefulSet decides the members: leave out --id, --servers and --reconfig-enabled"
    )]
    ListInPod,
    /// A ZooKeeper setting has an invalid value.
    #[error("{name} is {value:?}, but must be {expected}")]
    Value {
        /// The key, variable or file.
        name: String,
        /// Its value.
        value: String,
        /// A description of valid values.
        expected: &'static str,
    },
    /// The file `myid` cannot be read.
    #[error("cannot read the server id from {path}: {source}")]
    MyId {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// `--4lw` has an unknown word.
    #[error("--4lw: {0}")]
    FourLetterWords(#[from] UnknownWord),
}

impl Startup {
    /// Reads the settings, in order of precedence: flags, variables, the `--config` file, and ZooKeeper's own
    /// files and variables.
    ///
    /// # Errors
    /// A setting is invalid. The one-line message explains what to change.
    ///
    /// # Panics
    /// The matches are not those of [`Flags`].
    pub(crate) fn from_matches(matches: &ArgMatches) -> Result<Self, ConfigError> {
        Self::from_sources(matches, zookeeper::environment())
    }

    fn from_sources(matches: &ArgMatches, environment: zookeeper::Environment) -> Result<Self, ConfigError> {
        let given = Flags::from_arg_matches(matches).expect("optional flags of this command");
        let (mut flags, file) = match layered(matches) {
            Ok(flags) => (flags, None),
            Err(_) if given.common.config.as_deref().is_some_and(zookeeper::is_zoo_cfg) => {
                (given.clone(), given.common.config)
            }
            Err(error) => return Err(error.into()),
        };
        let pod = pod::apply(&mut flags)?;
        let imported = zookeeper::apply(file, environment, &mut flags)?;
        let mut warnings = imported.warnings;
        if flags.secure_port.is_some() {
            keep_other_ports_plain(&mut flags.common.security);
        }
        let ensemble = ensemble_config(&flags)?;
        warnings.extend(interface::choose(&mut flags, ensemble.as_ref(), imported.is_configured));
        if imported.is_secure_everywhere {
            warnings.extend(interface::choose_secure(&mut flags, ensemble.as_ref()));
        }
        let Self { mut server, common, .. } = Self::from_flags(flags)?;
        (server.is_tls_only, server.login_scheme) = (imported.is_tls_only, imported.login_scheme);
        let source = imported.takeover.apply(&mut server, &mut warnings);
        server.pod = pod.map(|name| Pod::new(name, server.data_dir.clone()));
        Ok(Self { server, common, source, unmet: imported.unmet, warnings })
    }

    fn from_flags(mut flags: Flags) -> Result<Self, ConfigError> {
        let ensemble = ensemble_config(&flags)?;
        let listed = ensemble.as_ref().and_then(|ensemble| ensemble.servers.0[&ensemble.server].client_port);
        flags.common.port = flags.common.port.or(listed);
        let common = PROFILE.check(&flags.common)?;
        let server = server_config(flags, &common, ensemble)?;
        Ok(Self { server, common, source: None, unmet: None, warnings: Vec::new() })
    }
}

fn server_config(
    flags: Flags,
    common: &Common,
    ensemble: Option<EnsembleConfig>,
) -> Result<server::Config, ConfigError> {
    let &Common { host, port, insecure, admin_port, max_connections, .. } = common;
    let (secure_port, secure_host) = (flags.secure_port, secure_host(&flags, &common.security)?);
    if ensemble.as_ref().is_some_and(|ensemble| ensemble.servers.0.len() > 1) {
        check_peers(&common.security)?;
    }
    if port != 0 && secure_port == Some(port) {
        return Err(ConfigError::SamePort(port));
    }
    let ports = [Some(port), secure_port];
    if let Some(taken) = admin_port.filter(|&port| port != 0 && ports.contains(&Some(port))) {
        return Err(ConfigError::AdminPort(taken));
    }
    let tick = time("tick-time", flags.tick_time)?.unwrap_or(Duration::from_secs(2));
    let min = time("min-session-timeout", flags.min_session_timeout)?;
    let max = time("max-session-timeout", flags.max_session_timeout)?;
    let bounds = (min.unwrap_or(tick * 2), max.unwrap_or(tick * 20));
    if bounds.0 > bounds.1 {
        return Err(ConfigError::SessionTimeouts { min: bounds.0, max: bounds.1 });
    }
    let limits = limits(&flags, max_connections)?;
    let storage = storage_options(&flags)?;
    let data_dir = flags.data_dir.ok_or(ConfigError::NoDataDir)?;
    // `conf` and the log show the absolute path. Only an empty path cannot be made absolute.
    let data_dir = std::path::absolute(&data_dir).map_err(|_| ConfigError::NoDataDir)?;
    Ok(server::Config {
        host,
        insecure,
        quorum_listen_on_all_ips: flags.quorum_listen_on_all_ips == Some(true),
        port,
        secure_port,
        secure_host,
        admin_port,
        admin_host: flags.common.admin_host.is_some().then_some(common.admin_host),
        security: common.security.clone(),
        ensemble,
        rescue: flags.rescue,
        reconfig_enabled: flags.reconfig_enabled == Some(true),
        read_only_mode: flags.read_only_mode == Some(true),
        tick,
        min_session_timeout: min,
        max_session_timeout: max,
        container_check_interval: time("container-check-interval", flags.container_check_interval)?
            .unwrap_or(Duration::from_secs(60)),
        super_digest: flags.super_digest.map(super_digest).transpose()?,
        four_letter_words: match flags.four_letter_words {
            Some(text) if flags.read_only_mode == Some(true) => format!("{text},isro").parse()?,
            Some(text) => text.parse()?,
            None if flags.read_only_mode == Some(true) => Whitelist::with_read_only_mode(),
            None => Whitelist::default(),
        },
        max_client_connections: flags.max_client_cnxns.unwrap_or(60),
        limits,
        storage,
        ..server::Config::new(data_dir)
    })
}

fn storage_options(flags: &Flags) -> Result<storage::Options, SettingError> {
    let snapshot_txns = flags.snapshot_txns.unwrap_or(100_000);
    in_range("snapshot-txns", "at least 1", snapshot_txns > 0)?;
    let snapshot_kib = flags.snapshot_kib.unwrap_or(64 << 10);
    in_range("snapshot-kib", "1 to 1073741824", (1..=1 << 30).contains(&snapshot_kib))?;
    let min_free_mib = flags.min_free_mib.unwrap_or(128);
    in_range("min-free-mib", "0 to 1073741824", (0..=1 << 30).contains(&min_free_mib))?;
    Ok(storage::Options {
        snapshot_txns,
        snapshot_bytes: snapshot_kib << 10,
        min_free_bytes: min_free_mib << 20,
        ..storage::Options::default()
    })
}

fn limits(flags: &Flags, connections: usize) -> Result<Limits, SettingError> {
    let defaults = Limits::default();
    let max_packet = flags.jute_maxbuffer.unwrap_or(defaults.max_packet);
    in_range("jute-maxbuffer", "1024 to 8388608", (1024..=Limits::LARGEST_PACKET).contains(&max_packet))?;
    Ok(Limits { connections, max_packet, ..defaults })
}

fn ensemble_config(flags: &Flags) -> Result<Option<EnsembleConfig>, ConfigError> {
    let (server, servers) = match (flags.id, &flags.servers) {
        (None, None) => return Ok(None),
        (Some(server), Some(servers)) => (server, servers.parse::<Servers>()?),
        _ => return Err(ConfigError::HalfEnsemble),
    };
    if servers.get(server).is_none() {
        return Err(ConfigError::NotListed(server));
    }
    Ok(Some(EnsembleConfig { server: Servers::slot_of(server), servers }))
}

fn time(flag: &'static str, time: Option<Time>) -> Result<Option<Duration>, SettingError> {
    let Some(Time(time)) = time else { return Ok(None) };
    in_range(flag, "1ms to 1day", (1..=86_400_000).contains(&time.as_millis()))?;
    Ok(Some(time))
}

/// Without `--tls` or `--secure`, `--secure-port` takes the certificate for itself, and leaves the other
/// ports plain.
fn keep_other_ports_plain(security: &mut SecurityFlags) {
    if security.secure.is_none() {
        security.tls.get_or_insert(Mode::Off);
    }
}

/// Refuses settings with which the servers of an ensemble would refuse each other.
fn check_peers(security: &Security) -> Result<(), ConfigError> {
    match (security.tls(), security.login()) {
        (Mode::Off, Mode::Require) => Err(ConfigError::Tls {
            given: "login require in an ensemble",
            missing: "secure or --tls, because servers prove themselves with certificates",
        }),
        (Mode::Allow | Mode::Require, _) if security.settings().ca.is_none() => {
            Err(ConfigError::Tls { given: "tls in an ensemble", missing: "secure or --tls-ca" })
        }
        _ => Ok(()),
    }
}

/// Checks the settings of the secure port, and returns its own address, if it has one.
fn secure_host(flags: &Flags, security: &Security) -> Result<Option<IpAddr>, ConfigError> {
    if flags.secure_port.is_some() && security.settings().cert.is_none() {
        return Err(ConfigError::Tls {
            given: "secure-port",
            missing: "tls-cert and --tls-key, or --secure",
        });
    }
    let Some(host) = flags.secure_host.clone() else { return Ok(None) };
    if flags.secure_port.is_none() {
        return Err(ConfigError::Tls { given: "secure-host", missing: "secure-port" });
    }
    Ok(Some(PROFILE.address("secure-host", Some(host), &flags.common, security)?))
}

/// Checks that the hash is 20 bytes in Base64.
fn super_digest(text: String) -> Result<String, ConfigError> {
    let is_hash = |hash: &str| hash.len() == 28 && hash.ends_with('=');
    let is_digest = text.split_once(':').is_some_and(|(user, hash)| !user.is_empty() && is_hash(hash));
    if is_digest { Ok(text) } else { Err(ConfigError::SuperDigest) }
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod zookeeper_tests;
