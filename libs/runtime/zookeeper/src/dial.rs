//! Connects the client to one server: directly, or through a [`Relay`].

use std::io;
use std::net::SocketAddr;

use quorumkv_secure::{Secret, TlsFailure};
use zookeeper_client::{Client, Connector, Error as ZkError};

use crate::access::{SCHEME, credentials};
use crate::relay::{Relay, Upstream};

/// Why the client is not connected.
#[derive(Debug)]
pub(crate) enum DialError {
    /// The client has failed.
    Client(ZkError),
    /// The relay could not be started, or its TLS connection has failed.
    Tls(io::Error),
}

/// Connects, and logs in with the secret. Must run on the client's thread.
pub(crate) async fn dial(
    mut connector: Connector,
    upstream: Upstream,
    login: Option<Secret>,
) -> Result<Client, DialError> {
    if !upstream.needs_relay() {
        if let Some(secret) = &login {
            connector = connector.with_auth(SCHEME, &credentials(secret));
        }
        return connector.connect(&as_name(upstream.address)).await.map_err(DialError::Client);
    }
    let relay = Relay::start(upstream, login).await.map_err(DialError::Tls)?;
    let connector = connector.with_auth(SCHEME, &credentials(relay.token()));
    connector.connect(&as_name(relay.address())).await.map_err(|error| match relay.take_failure() {
        // In TLS 1.3, a client learns at its first read that its certificate was rejected.
        Some(failure) if TlsFailure::of(&failure).is_some() && !error_is_reply(&error) => {
            DialError::Tls(failure)
        }
        _ => DialError::Client(error),
    })
}

/// Whether the server has answered, so that it does not matter how the connection ended afterwards.
const fn error_is_reply(error: &ZkError) -> bool {
    matches!(error, ZkError::SessionExpired | ZkError::AuthFailed)
}

/// Formats an address so that the client treats it as a host name. The client resolves names on another
/// thread, so its task yields before each connection attempt and can be cancelled there.
fn as_name(address: SocketAddr) -> String {
    match address {
        SocketAddr::V4(address) => format!("{:#010x}:{}", u32::from(*address.ip()), address.port()),
        SocketAddr::V6(address) => format!("[{}%{}]:{}", address.ip(), address.scope_id(), address.port()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, ToSocketAddrs};

    use super::*;

    #[test]
    fn an_address_formatted_as_a_name_resolves_to_itself() {
        for address in ["127.0.0.1:2181", "10.0.7.254:1", "[::1]:2181", "[2001:db8::7]:65535"] {
            let address: SocketAddr = address.parse().expect("an address");
            let name = as_name(address);
            let (host, _) = name.rsplit_once(':').expect("a port");
            let host = host.trim_matches(['[', ']']);
            assert!(host.parse::<IpAddr>().is_err(), "{name} is no name");
            let found: Vec<SocketAddr> = (host, address.port()).to_socket_addrs().expect(&name).collect();
            assert_eq!(found, [address]);
        }
    }
}
