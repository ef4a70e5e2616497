//! Decides whether a connection comes from the node's own machine.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The two ends of an accepted connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    /// The client's address.
    pub(super) peer: SocketAddr,
    /// The address that the client has connected to.
    pub(super) local: SocketAddr,
}

impl Origin {
    /// Whether the client's address belongs to this machine. Another machine cannot complete a TCP handshake
    /// from such an address, because the replies never leave this one.
    pub(super) fn is_this_machine(&self) -> bool {
        let peer = canonical(self.peer);
        peer.ip().is_loopback()
            || same_host(peer, canonical(self.local))
            || source_towards(peer).is_ok_and(|source| same_host(source, peer))
    }
}

/// A listener on `::` sees IPv4 clients at IPv4-mapped addresses.
fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

fn same_host(one: SocketAddr, other: SocketAddr) -> bool {
    match (one, other) {
        // The same link-local address may belong to different machines on different links.
        (SocketAddr::V6(one), SocketAddr::V6(other)) => {
            one.ip() == other.ip() && one.scope_id() == other.scope_id()
        }
        _ => one.ip() == other.ip(),
    }
}

/// The source address that the system chooses for `destination`; nothing is sent. It equals the destination
/// only for an address of this machine. A client that connects to a secondary address comes from the primary
/// one, which only this finds. Trying to bind the address would not do: with `ip_nonlocal_bind`, every address
/// can be bound.
fn source_towards(destination: SocketAddr) -> io::Result<SocketAddr> {
    let socket = match destination {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };
    socket.connect(destination)?;
    socket.local_addr()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn loopback_is_this_machine_in_every_notation() {
        for peer in ["127.0.0.1:1", "127.9.9.9:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert!(
                Origin { peer: address(peer), local: address("127.0.0.2:2") }.is_this_machine(),
                "{peer}"
            );
        }
    }

    #[test]
    fn hosts_are_compared_without_ports_and_with_scopes() {
        let same = |one, other| same_host(canonical(address(one)), canonical(address(other)));
        assert!(same("[::ffff:192.0.2.1]:1", "192.0.2.1:2"));
        assert!(same("[fe80::1%2]:1", "[fe80::1%2]:2"));
        assert!(!same("[fe80::1%2]:1", "[fe80::1%3]:1"));
        assert!(!same("192.0.2.1:1", "192.0.2.2:1"));
    }
}
