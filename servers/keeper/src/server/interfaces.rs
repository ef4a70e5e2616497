//! The addresses at which a server listens for peers. Anyone who reaches the peer port is trusted, so it is
//! bound to the server's listed address, as in ZooKeeper.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use quorumkv_server::listener::{ListenError, Listener};
use tokio::time::{Instant, sleep, timeout};

use super::Config;
use crate::core::ensemble::{Address, Servers};

/// The timeout of a DNS lookup at startup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for this server's own name to resolve, and the interval between lookups.
const OWN_NAME_TIMEOUT: Duration = Duration::from_secs(15);
const OWN_NAME_RETRY: Duration = Duration::from_secs(1);

/// Opens the peer port. If the listed address is not local, as behind NAT, the port is opened at the client
/// address.
pub(super) async fn listen_for_servers(
    config: &Config,
    own: &Address,
    servers: &Servers,
) -> Result<Vec<Listener>, ListenError> {
    let mut listeners = Vec::new();
    let is_permitted = |ip: &IpAddr| {
        ip.is_loopback() || config.insecure || config.security.is_closed() || !config.host.is_loopback()
    };
    for ip in candidates(config, own, servers).await.into_iter().filter(is_permitted) {
        match Listener::bind(ip, own.port) {
            Ok(listener) => listeners.push(listener),
            Err(ListenError { source, .. }) if source.kind() != std::io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(error),
        }
    }
    if listeners.is_empty() {
        tracing::warn!(
            listed = own.peer_address(), host = %config.host,
            "opening the peer port at --host: the listed address does not resolve, is not local, or requires --insecure"
        );
        listeners.push(Listener::bind(config.host, own.port)?);
    }
    Ok(listeners)
}

async fn candidates(config: &Config, own: &Address, servers: &Servers) -> BTreeSet<IpAddr> {
    let all = if config.host.is_unspecified() { config.host } else { Ipv4Addr::UNSPECIFIED.into() };
    if config.quorum_listen_on_all_ips {
        return BTreeSet::from([all]);
    }
    let ips = resolve_own(&own.host, || resolve(own)).await;
    if ips.iter().any(IpAddr::is_unspecified) && config.host.is_unspecified() {
        return BTreeSet::from([all]);
    }
    // Many systems resolve their own name to loopback, where servers on other machines cannot connect.
    let is_name = own.peer_address().parse::<SocketAddr>().is_err();
    if is_name && !config.host.is_loopback() && ips.iter().all(IpAddr::is_loopback) {
        let everybody = join_all(servers.0.values().map(resolve)).await;
        if everybody.iter().any(|ips| ips.is_empty() || !ips.iter().all(IpAddr::is_loopback)) {
            return BTreeSet::new();
        }
    }
    ips
}

/// Waits for this server's name, which may be published after its start, as in a Kubernetes `StatefulSet`.
async fn resolve_own<F: Future<Output = BTreeSet<IpAddr>>>(
    name: &str,
    look_up: impl Fn() -> F,
) -> BTreeSet<IpAddr> {
    let deadline = Instant::now() + OWN_NAME_TIMEOUT;
    loop {
        let ips = look_up().await;
        if !ips.is_empty() || Instant::now() >= deadline {
            return ips;
        }
        tracing::warn!(name, "the name of this server does not resolve; retrying");
        sleep(OWN_NAME_RETRY).await;
    }
}

async fn resolve(server: &Address) -> BTreeSet<IpAddr> {
    let found = timeout(LOOKUP_TIMEOUT, quorumkv_net::resolve(&server.peer_address())).await;
    found.into_iter().flatten().flatten().map(|address| address.ip()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn bound(config: &Config, own: &str, other: &str) -> Vec<String> {
        let servers = Servers(
            [(1, own), (2, other)].map(|(n, host)| (n, Address::participant(n.into(), host, 0))).into(),
        );
        let listeners = listen_for_servers(config, &servers.0[&1], &servers).await.expect("it listens");
        listeners.iter().map(|listener| listener.address().ip().to_string()).collect()
    }

    #[tokio::test]
    async fn the_port_is_bound_to_the_listed_address_if_peers_can_reach_it() {
        let open = Config { host: Ipv4Addr::UNSPECIFIED.into(), ..Config::new("d") };
        assert_eq!(bound(&open, "127.0.0.1", "127.0.0.1").await, ["127.0.0.1"]);
        assert!(bound(&open, "localhost", "localhost").await.contains(&"127.0.0.1".to_owned()));
        assert_eq!(bound(&open, "localhost", "203.0.113.2").await, ["0.0.0.0"]);
        assert_eq!(bound(&open, "203.0.113.1", "203.0.113.2").await, ["0.0.0.0"], "as behind NAT");
        let everywhere = Config { quorum_listen_on_all_ips: true, ..open };
        assert_eq!(bound(&everywhere, "127.0.0.1", "127.0.0.1").await, ["0.0.0.0"]);
    }

    #[tokio::test]
    async fn only_loopback_is_bound_without_permission() {
        let closed = Config::new("d");
        assert_eq!(bound(&closed, "0.0.0.0", "127.0.0.1").await, ["127.0.0.1"]);
        assert_eq!(bound(&Config { insecure: true, ..closed }, "0.0.0.0", "127.0.0.1").await, ["0.0.0.0"]);
    }

    #[tokio::test(start_paused = true)]
    async fn startup_waits_a_limited_time_for_its_own_name() {
        let ip = IpAddr::from([192, 0, 2, 1]);
        for (published_after, expected) in [(3, vec![ip]), (1000, vec![])] {
            let (begun, published_after) = (Instant::now(), Duration::from_secs(published_after));
            let look_up =
                || async move { (begun.elapsed() >= published_after).then_some(ip).into_iter().collect() };
            assert_eq!(Vec::from_iter(resolve_own("own", look_up).await), expected);
            assert_eq!(begun.elapsed(), published_after.min(OWN_NAME_TIMEOUT));
        }
    }
}
