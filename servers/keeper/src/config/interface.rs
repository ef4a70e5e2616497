//! The client address when `--host` is not given.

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
    // Like Java's wildcard, `::` accepts IPv4 and IPv6. It is not the default, as IPv6 may be disabled.
    let has_ipv6 =
        ensemble.is_some_and(|it| it.servers.0.values().any(|server| server.host.starts_with('[')));
    let host = address_of(named.unwrap_or(if has_ipv6 { "::" } else { "0.0.0.0" }));
    let is_loopback = host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let is_closed =
        flags.common.security.settings().is_ok_and(|it| (it.tls, it.login) == (Mode::Require, Mode::Require));
    if is_loopback || is_closed || flags.common.insecure == Some(true) {
        flags.common.host = Some(host);
        return None;
    }
    (named.is_some() || has_zoo_cfg).then(|| {
        format!(
            "listening on 127.0.0.1, not on {host} as ZooKeeper would: add --secure DIR, or --insecure if the network is trusted"
        )
    })
}

/// Resolves a host to an IP address, preferring IPv4. An unresolvable name is returned unchanged, and refused
/// later.
pub(super) fn address_of(host: &str) -> String {
    let found = (host.trim_matches(['[', ']']), 0).to_socket_addrs();
    let best = found.into_iter().flatten().min_by_key(SocketAddr::is_ipv6);
    best.map_or_else(|| host.to_owned(), |address| address.ip().to_string())
}
