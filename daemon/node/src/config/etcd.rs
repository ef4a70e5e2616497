//! The settings of the port for etcd's clients.

use std::net::SocketAddr;

use kvd_election::{HostPort, HostPortError};
use quorumkv_etcd::service::RequestLimits;
use quorumkv_etcd::store::EtcdSettings;
use quorumkv_secure::Mode;
use quorumkv_server::settings::{self, Common, SettingError};
use thiserror::Error;

use super::flags::{Flags, ListenAddress};

/// The default of `--etcd-version`: the newest release whose API is served. Kubernetes serves consistent lists from its
/// cache only from 3.5.13 on, and kubeadm refuses an external etcd below 3.5.24.
pub(super) const VERSION: &str = "3.7.0";

/// The checked settings of the port for etcd's clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EtcdConfig {
    /// The address to listen on.
    pub listen: SocketAddr,
    /// The URL at which clients reach the port.
    pub advertise: String,
    /// The version of etcd that the node reports.
    pub version: String,
    /// The limits on requests as they were given, perhaps above the highest.
    pub limits: RequestLimits,
    /// How many learners etcd's API may add.
    pub max_learners: usize,
    /// What etcd's flags change about leases, the quota and removals.
    pub settings: EtcdSettings,
}

/// Why the settings of the port for etcd's clients are refused.
#[derive(Debug, Error)]
pub enum EtcdConfigError {
    /// The flag was given without `--etcd-listen`.
    #[error("--{0} has no effect without --etcd-listen")]
    NotListening(&'static str),
    /// The value of the flag is not an address.
    #[error("--{0}: {1}")]
    Address(&'static str, HostPortError),
    /// The value of the flag lists several addresses.
    #[error("--{0} takes one address; 0.0.0.0 listens on all")]
    SeveralAddresses(&'static str),
    /// The host of `--etcd-listen` is a name.
    #[error("--etcd-listen: {0:?} is not an IP address or localhost; give a name in --etcd-advertise")]
    NamedHost(String),
    /// `--etcd-listen` asks for TLS, which is off.
    #[error(
        "--etcd-listen: https needs certificates: add --secure DIR, or --tls with --tls-cert and --tls-key"
    )]
    Tls,
    /// `--etcd-listen` asks for plain HTTP, which is refused.
    #[error("--etcd-listen: --tls require serves no http; write https://HOST:PORT, or give --tls allow")]
    Plain,
    /// The address is not loopback, the node is not closed, and `--insecure` is missing.
    #[error(
        "--etcd-listen {0} is reachable from other machines, but {1}: add --secure DIR, or --insecure if the network is trusted"
    )]
    NotLoopback(SocketAddr, &'static str),
    /// The port is another one of the node.
    #[error("--etcd-listen needs a port of its own, and {0} is that of --{1}")]
    PortTaken(u16, &'static str),
    /// `--etcd-version` is not a version.
    #[error("--etcd-version: {0:?} is not a version such as {VERSION}")]
    Version(String),
    /// The limit is zero.
    #[error("--{0} must be at least 1")]
    Zero(&'static str),
}

impl EtcdConfig {
    /// `None` if the port is off. `node` is the address at which other nodes reach this one.
    pub(super) fn from_flags(
        flags: &Flags,
        common: &Common,
        admin_port: Option<u16>,
        node: &HostPort,
    ) -> Result<Option<Self>, EtcdConfigError> {
        let Some(listen) = &flags.etcd_listen else {
            let given = [
                ("etcd-advertise", flags.etcd_advertise.is_some()),
                ("etcd-version", flags.etcd_version.is_some()),
                ("max-request-bytes", flags.max_request_bytes.is_some()),
                ("max-txn-ops", flags.max_txn_ops.is_some()),
            ];
            let useless = given.into_iter().find(|(_, is_given)| *is_given);
            return useless.map_or(Ok(None), |(flag, _)| Err(EtcdConfigError::NotListening(flag)));
        };
        let (scheme, listen) = listen_address(listen, common)?;
        for (flag, port) in [("port", Some(common.port)), ("admin-port", admin_port)] {
            if listen.ip() == common.host && port == Some(listen.port()) {
                return Err(EtcdConfigError::PortTaken(listen.port(), flag));
            }
        }
        // A node's certificate names its advertised host, and may lack the address.
        let is_named = scheme == "https" && listen.ip() == common.host;
        let advertise = match &flags.etcd_advertise {
            Some(url) => {
                let (given, address) = parse_url("etcd-advertise", url)?;
                format!("{}://{address}", given.unwrap_or(scheme))
            }
            None if !listen.ip().is_unspecified() && !is_named => format!("{scheme}://{listen}"),
            None if node.host().contains(':') => format!("{scheme}://[{}]:{}", node.host(), listen.port()),
            None => format!("{scheme}://{}:{}", node.host(), listen.port()),
        };
        let version = flags.etcd_version.clone().unwrap_or_else(|| VERSION.to_owned());
        let numbers: Vec<_> = version.split('.').map(str::parse::<u16>).collect();
        if !matches!(numbers[..], [Ok(_), Ok(_), Ok(_)]) {
            return Err(EtcdConfigError::Version(version));
        }
        let limit = |flag, given: Option<usize>, default| match given {
            Some(0) => Err(EtcdConfigError::Zero(flag)),
            given => Ok(given.unwrap_or(default)),
        };
        let limits = RequestLimits {
            bytes: limit("max-request-bytes", flags.max_request_bytes, RequestLimits::DEFAULT.bytes)?,
            operations: limit("max-txn-ops", flags.max_txn_ops, RequestLimits::DEFAULT.operations)?,
        };
        Ok(Some(Self {
            listen,
            advertise,
            version,
            limits,
            max_learners: 1,
            settings: EtcdSettings::DEFAULT,
        }))
    }
}

/// The scheme that clients are told, and the address. With `--tls allow` they stay on http unless the URL says https.
fn listen_address(
    given: &ListenAddress,
    common: &Common,
) -> Result<(&'static str, SocketAddr), EtcdConfigError> {
    let text = match given {
        ListenAddress::Port(port) => &port.to_string(),
        ListenAddress::Text(text) => text,
    };
    let port = text.strip_prefix(':').unwrap_or(text);
    let (scheme, address) = if port.bytes().all(|byte| byte.is_ascii_digit()) {
        let host = if common.host.is_ipv6() { format!("[{}]", common.host) } else { common.host.to_string() };
        parse_url("etcd-listen", &format!("{host}:{port}"))?
    } else {
        parse_url("etcd-listen", text)?
    };
    let scheme = match (scheme, common.security.tls()) {
        (Some("https"), Mode::Off) => return Err(EtcdConfigError::Tls),
        (Some("http"), Mode::Require) => return Err(EtcdConfigError::Plain),
        (Some(scheme), _) => scheme,
        (None, Mode::Require) => "https",
        (None, Mode::Off | Mode::Allow) => "http",
    };
    let may_be_reached = common.insecure || common.security.is_closed();
    let reason = super::PROFILE.insecure_reason;
    match settings::host(Some(address.host().to_owned()), Some(may_be_reached), reason) {
        Ok(host) => Ok((scheme, SocketAddr::new(host, address.port()))),
        Err(SettingError::NotLoopback { host, .. }) => {
            Err(EtcdConfigError::NotLoopback(SocketAddr::new(host, address.port()), reason))
        }
        Err(_) => Err(EtcdConfigError::NamedHost(address.host().to_owned())),
    }
}

/// Splits `[SCHEME://]HOST:PORT[/]`. etcd's own flags take URLs, so people bring those.
fn parse_url(flag: &'static str, url: &str) -> Result<(Option<&'static str>, HostPort), EtcdConfigError> {
    if url.contains(',') {
        return Err(EtcdConfigError::SeveralAddresses(flag));
    }
    let (scheme, address) = match url.split_once("://") {
        Some(("https", address)) => (Some("https"), address),
        Some(("http", address)) => (Some("http"), address),
        _ => (None, url),
    };
    let address = address.trim_end_matches('/').parse();
    Ok((scheme, address.map_err(|error| EtcdConfigError::Address(flag, error))?))
}
