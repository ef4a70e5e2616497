//! The ports of a node. All are bound before the storage is opened, so that a taken one ends the start at once.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use quorumkv_server::listener::{ListenError, Listener, SocketBudget};

use super::error::RunError;
use crate::config::{Config, ConsolePort, Endpoint, Socket};
use crate::files;

pub(super) struct Listeners {
    /// For clients and other nodes, each with whether it is for plain peer URLs of etcd. That one comes
    /// first.
    pub(super) native: Vec<(Listener, bool)>,
    /// For health and metrics.
    pub(super) admin: Option<Listener>,
    /// For etcd's clients.
    pub(super) etcd: Vec<(Listener, Endpoint)>,
    /// For browsers.
    pub(super) console: Option<Listener>,
}

impl Listeners {
    pub(super) fn bind(config: &Config) -> Result<Self, RunError> {
        let bind = |socket: &Socket| -> Result<Listener, RunError> {
            match socket {
                Socket::Unix(path) => Listener::bind_unix(path)
                    .map_err(|source| RunError::Socket { path: socket.to_string(), source }),
                Socket::Tcp(address) if config.etcd_mode.is_some() => Ok(bind_as_go(*address)?),
                Socket::Tcp(address) => Ok(Listener::bind(address.ip(), address.port())?),
            }
        };
        let mut native = Vec::new();
        if let Some(mode) = &config.etcd_mode {
            for is_plain in [true, false] {
                let sockets = mode.peer_port.sockets.iter().filter(|(_, is_tls)| *is_tls != is_plain);
                let bound = sockets.map(|(socket, _)| bind(socket)).collect::<Result<Vec<_>, _>>()?;
                native
                    .extend(bound.into_iter().reduce(Listener::merged).map(|listener| (listener, is_plain)));
            }
        } else {
            native.push((Listener::bind(config.common.host, config.common.port)?, false));
        }
        let etcd =
            config.etcd_endpoints().into_iter().map(|endpoint| Ok((bind(&endpoint.address)?, endpoint)));
        let listeners = Self {
            native,
            admin: config
                .admin_port
                .map(|port| Listener::bind(config.common.admin_host, port))
                .transpose()?,
            etcd: etcd.collect::<Result<_, RunError>>()?,
            // It comes last, so that its default never takes one of the node's other ports.
            console: bind_console(config)?,
        };
        Ok(listeners.within(&files::sockets(config.common.max_connections)))
    }

    fn within(self, budget: &Arc<SocketBudget>) -> Self {
        let Self { native, admin, etcd, console } = self;
        Self {
            native: native.into_iter().map(|(port, is_plain)| (port.within(budget), is_plain)).collect(),
            admin: admin.map(|port| port.within(budget)),
            etcd: etcd.into_iter().map(|(port, endpoint)| (port.within(budget), endpoint)).collect(),
            console: console.map(|port| port.within(budget)),
        }
    }
}

/// In Go, and so in etcd, 0.0.0.0 includes the addresses of IPv6.
fn bind_as_go(address: SocketAddr) -> Result<Listener, ListenError> {
    if address.ip().is_unspecified()
        && fs::read("/proc/sys/net/ipv6/bindv6only").is_ok_and(|setting| setting.starts_with(b"0"))
        && let Ok(listener) = Listener::bind(Ipv6Addr::UNSPECIFIED.into(), address.port())
    {
        return Ok(listener);
    }
    Listener::bind(address.ip(), address.port())
}

/// Without a login, only visitors on loopback may edit, so the console listens there too. Another node on the same
/// machine may have been first.
fn bind_with_loopback(host: IpAddr, port: u16) -> Result<Listener, ListenError> {
    let listener = Listener::bind(host, port)?;
    let local = (!host.is_loopback() && !host.is_unspecified())
        .then(|| Listener::bind(Ipv4Addr::LOCALHOST.into(), port));
    Ok(local.into_iter().flatten().fold(listener, Listener::merged))
}

fn bind_console(config: &Config) -> Result<Option<Listener>, ListenError> {
    let (host, admin_host) = (config.common.host, config.common.admin_host);
    // An admin port may be open to a network that should see metrics, and no keys.
    let default_host = if admin_host.is_loopback() { admin_host } else { host };
    let problem = match config.console.port {
        ConsolePort::Off => return Ok(None),
        // Under etcd's command line, the console exists only where clients are on loopback, and must add no way in.
        ConsolePort::Given(port) if config.etcd_mode.is_some() => {
            return Listener::bind(default_host, port).map(Some);
        }
        ConsolePort::Given(port) => return bind_with_loopback(admin_host, port).map(Some),
        ConsolePort::Default(None) => {
            "its default port would be above 65535, or that of another server".to_owned()
        }
        ConsolePort::Default(Some(port)) => match bind_with_loopback(default_host, port) {
            Ok(listener) => return Ok(Some(listener)),
            Err(ListenError { address, source }) => format!("{address} is not available ({source})"),
        },
    };
    tracing::warn!("starting without the console, because {problem}: choose a --console-port, or 0 for none");
    Ok(None)
}
