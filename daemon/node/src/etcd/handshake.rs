//! A connection before its login: TLS, and how long it may stay without one.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_etcd::login::Peer;
use quorumkv_etcd::status::{Code, Status};
use quorumkv_secure::{AcceptError, Login, Mode, PLAIN_REFUSED, Stream, alpn};
use quorumkv_server::listener::{PendingHandshake, set_write_timeout};
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::config::{Endpoint, EtcdMode};
use crate::shared::Node;

/// How long a connection may stay without a login where one is required. gRPC clients open an idle one again.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a plain connection is told that it needs TLS.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Completes the handshake of TLS, if there is one. `None` if that fails, which is logged already.
pub(super) async fn accept(
    node: &Node,
    mode: Option<&EtcdMode>,
    endpoint: &Endpoint,
    socket: TcpStream,
    address: SocketAddr,
    protocols: alpn::Protocols,
) -> Option<(Stream, Arc<Peer>)> {
    set_write_timeout(&socket);
    let security = mode.map_or(&node.security, |mode| &mode.client_security);
    let accepted =
        if endpoint.tls == Mode::Off { Ok(socket.into()) } else { security.accept(socket, protocols).await };
    let stream = match accepted {
        Ok(stream) => Stream::without_nodes(stream),
        Err(AcceptError::Plain(socket)) if endpoint.tls == Mode::Allow => socket.into(),
        Err(AcceptError::Plain(socket)) => {
            // Clients do not repeat a call after this code, and so print the text.
            let status = Status::new(Code::FailedPrecondition, format!("kvd: {PLAIN_REFUSED}, and https://"));
            return Some((socket.into(), Peer::refused(address, status)));
        }
        Err(AcceptError::Io(_)) => return None,
    };
    if stream.caller().is_node() && node.users.login_mode() != Mode::Off {
        node.security.explain_certificate(stream.caller(), address);
    }
    let user = stream.caller().user().filter(|_| mode.is_none_or(|mode| mode.has_certificate_logins));
    if let Some(user) = user.filter(|_| node.users.login_mode() != Mode::Off) {
        node.security.conclude_login(Login { user, address, mechanism: "certificate" }, true).await.ok()?;
    }
    let peer = Peer::at_port(address, user, Arc::clone(&endpoint.rules), stream.is_tls());
    Some((stream, peer))
}

/// Counts a connection for as long as it is polled. It resolves if the connection has to make way, because it has
/// not logged in where it must, and returns whether another one waits for its descriptor. A required login is
/// part of the `handshake`, so that a storm of clients queues instead of evicting those whose passwords are checked.
pub(super) async fn overstayed(
    node: &Node,
    endpoint: &Endpoint,
    peer: &Peer,
    is_tls: bool,
    handshake: PendingHandshake,
    evicted: impl Future<Output = ()>,
) -> bool {
    if !is_tls && endpoint.tls == Mode::Require {
        drop(handshake);
        return tokio::select! {
            () = evicted => true,
            () = sleep(REFUSAL_TIMEOUT) => false,
        };
    }
    let anonymous = node.security.count_connection(is_tls, true);
    if node.users.login_mode() == Mode::Require {
        tokio::select! {
            biased;
            () = peer.logged_in() => {}
            () = evicted => return true,
            () = sleep(LOGIN_TIMEOUT) => return false,
        }
        drop(handshake);
    } else {
        drop((handshake, evicted));
        peer.logged_in().await;
    }
    drop(anonymous);
    let _counted = node.security.count_connection(is_tls, false);
    pending().await
}
