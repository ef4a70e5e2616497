//! Follows a name that moves while a connection to its old address hangs.
//!
//! The address of a removed container is silent for seconds, and its successor is often up before that.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::resolver::Resolver;
use crate::with_port;

/// The pause between two lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(250);

/// Repeats the lookup of a name until it has an address outside `pending` that accepts a connection.
///
/// A new address ends no attempt: if a name server rotates its answers, none would finish on a slow network.
pub(crate) async fn connect_to_new_address(
    resolver: &Arc<Resolver>,
    host: &str,
    port: u16,
    pending: Vec<SocketAddr>,
) -> TcpStream {
    let mut pending = with_port(pending, port);
    let mut attempts = JoinSet::new();
    loop {
        let lookup = async {
            sleep(LOOKUP_INTERVAL).await;
            resolver.poll(host, LOOKUP_INTERVAL).answer().await.unwrap_or_default()
        };
        tokio::select! {
            Some(Ok((address, connected))) = attempts.join_next() => match connected {
                Ok(stream) => return stream,
                // A container has its address before its server listens.
                Err(_) => pending.retain(|other| *other != address),
            },
            current = lookup => for address in with_port(current, port) {
                if !pending.contains(&address) {
                    pending.push(address);
                    attempts.spawn(async move { (address, TcpStream::connect(address).await) });
                }
            },
        }
    }
}
