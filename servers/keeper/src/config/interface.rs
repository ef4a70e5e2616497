//! The client addresses when `--host` is not given.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use quorumkv_secure::Mode;

use super::flags::Flags;
use crate::core::ensemble::EnsembleConfig;

/// Sets the host at which ZooKeeper would listen: that of the server's own entry in the list, or all
/// interfaces. Beyond loopback, that needs required TLS and logins, or `--insecure`. Returns a warning if the
/// operator would expect another address.
pub(super) fn choose(
    flags: &mut Flags,
    ensemble: Option<&EnsembleConfig>,
    has_zoo_cfg: bool,
) -> Option<String> {
    let own = ensemble.map(|ensemble| &ensemble.servers.0[&ensemble.server]);
    let named = own.and_then(|own| own.client_host.as_deref());
    let is_listed = own.is_some_and(|own| own.client_port.is_some());
    if flags.common.host.is_some() || !(is_listed || has_zoo_cfg) {
        return None;
    }
    let host = address_of(named.unwrap_or(wildcard(ensemble)));
    if host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) || may_leave_loopback(flags) {
        flags.common.host = Some(host);
        return None;
    }
    (named.is_some() || has_zoo_cfg).then(|| {
        format!(
            "listening on 127.0.0.1, not on {host} as ZooKeeper would: add --secure DIR, or --insecure if the network is trusted"
        )
    })
}

/// Opens the secure port on all interfaces, as ZooKeeper does wherever its plain port is. The conditions and
/// the result are those of [`choose`].
pub(super) fn choose_secure(flags: &mut Flags, ensemble: Option<&EnsembleConfig>) -> Option<String> {
    if !may_leave_loopback(flags) {
        return Some(
            "the secure port is not opened on all interfaces, as ZooKeeper's would be: add --secure DIR, or --insecure if the network is trusted"
                .to_owned(),
        );
    }
    // The wildcard of the plain port may include IPv6.
    let plain =
        flags.common.host.clone().filter(|host| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()));
    flags.secure_host = plain.or_else(|| Some(wildcard(ensemble).to_owned()));
    None
}

fn may_leave_loopback(flags: &Flags) -> bool {
    let security = flags.common.security.settings();
    flags.common.insecure == Some(true)
        || security.is_ok_and(|it| (it.tls, it.login) == (Mode::Require, Mode::Require))
}

/// Like Java's wildcard, `::` accepts IPv4 and IPv6. It is not the default, as IPv6 may be disabled.
fn wildcard(ensemble: Option<&EnsembleConfig>) -> &'static str {
    let has_ipv6 =
        ensemble.is_some_and(|it| it.servers.0.values().any(|server| server.host.starts_with('[')));
    if has_ipv6 { "::" } else { "0.0.0.0" }
}

/// Resolves a host to an IP address, preferring IPv4. An unresolvable name is returned unchanged, and refused
/// later.
pub(super) fn address_of(host: &str) -> String {
    let found = (host.trim_matches(['[', ']']), 0).to_socket_addrs();
    let best = found.into_iter().flatten().min_by_key(SocketAddr::is_ipv6);
    best.map_or_else(|| host.to_owned(), |address| address.ip().to_string())
}
