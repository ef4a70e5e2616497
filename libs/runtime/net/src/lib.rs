//! TCP connections to host names, which may have several addresses and whose name server may fail.
//!
//! Every connection looks its name up, and repeats that while it hangs, so a changed address is followed at
//! once. If a lookup fails or is slow, the addresses that the name last had are used. One cache serves the
//! whole process; a server keeps it over a restart with [`persist_in`].

mod backoff;
mod file;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod names_tests;
mod race;
mod relocation;
mod resolver;

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::net::TcpStream;

pub use backoff::Backoff;

use race::connect_to_any;
use relocation::connect_to_new_address;
use resolver::{Lookup, Resolver};

/// The name of a server's file of last known addresses.
pub const ADDRESSES_FILE: &str = "addresses";

/// How long a lookup may take before the last known addresses are tried. It is short, because the handshake
/// of nodes and their clients detects a server of another identity.
const RESOLUTION_DELAY: Duration = Duration::from_millis(50);

/// The same for ZooKeeper and PostgreSQL, unless the last lookup failed. A server at a stale address may
/// still accept the connection, so a working name server must win even if it is slow.
const SERVICE_RESOLUTION_DELAY: Duration = Duration::from_secs(2);

/// How long a lookup may take before a failure at the last known addresses is reported. It is short, because
/// a refused connection is how nodes notice that their leader has died.
const FAILURE_DELAY: Duration = Duration::from_millis(250);

static RESOLVER: LazyLock<Arc<Resolver>> =
    LazyLock::new(|| Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));

/// Connects to `host:port`: to whichever of its addresses answers first. There is no deadline; dropping the
/// future ends all attempts.
///
/// # Errors
/// The name has no address, now or earlier, or all that it had at the start failed. A refused connection takes
/// precedence over other errors.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let (host, port) = split(address)?;
    connect_to(host, port).await
}

/// As [`connect`], with separate host and port.
///
/// # Errors
/// As for [`connect`].
pub async fn connect_to(host: &str, port: u16) -> io::Result<TcpStream> {
    match literal(host, port) {
        Some(address) => TcpStream::connect(address).await,
        None => connect_by_name(&RESOLVER, host, port, RESOLUTION_DELAY).await,
    }
}

/// As [`connect_to`], for a server whose identity the caller cannot check. It waits longer for the lookup.
///
/// # Errors
/// As for [`connect`].
pub async fn connect_to_service(host: &str, port: u16) -> io::Result<TcpStream> {
    match literal(host, port) {
        Some(address) => TcpStream::connect(address).await,
        None => connect_by_name(&RESOLVER, host, port, service_delay(&RESOLVER, host)).await,
    }
}

/// The addresses of `host:port`: the current ones, or the last known ones if the lookup fails or is slow.
///
/// # Errors
/// The name has no address, now or earlier.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = split(address)?;
    if let Some(address) = literal(host, port) {
        return Ok(vec![address]);
    }
    let (known, mut lookup) = RESOLVER.look_up(host);
    let addresses = if known.is_empty() {
        lookup.answer().await?
    } else {
        lookup.answer_within(service_delay(&RESOLVER, host)).await.unwrap_or(known)
    };
    Ok(with_port(addresses, port))
}

/// Starts a lookup of the host in `host:port`, so that its addresses are known if the name server fails
/// before the first connection. Needs no runtime.
pub fn prefetch(address: &str) {
    if let Ok((host, _)) = split(address)
        && is_name(host)
    {
        RESOLVER.look_up(host);
    }
}

/// Whether the addresses of this host depend on a name server.
#[must_use]
pub fn is_name(host: &str) -> bool {
    host != "localhost" && literal(host, 0).is_none()
}

/// Loads the last known addresses from a file, and saves them there whenever they change. A process has one
/// such file. Failures are ignored, and the file's directory is not created.
pub fn persist_in(file: PathBuf) {
    RESOLVER.persist_in(file);
}

/// The host and the port of `host:port`.
///
/// # Errors
/// The address has no port.
pub fn split(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("{address:?} is not host:port")))
}

/// The address, if the host is an IP address, with or without brackets.
fn literal(host: &str, port: u16) -> Option<SocketAddr> {
    match host.parse::<IpAddr>() {
        Ok(ip) => Some(SocketAddr::new(ip, port)),
        Err(_) => format!("{host}:{port}").parse().ok(),
    }
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    addresses.iter_mut().for_each(|address| address.set_port(port));
    addresses
}

fn service_delay(resolver: &Resolver, host: &str) -> Duration {
    if resolver.is_failing(host) { RESOLUTION_DELAY } else { SERVICE_RESOLUTION_DELAY }
}

async fn connect_by_name(
    resolver: &Arc<Resolver>,
    host: &str,
    port: u16,
    delay: Duration,
) -> io::Result<TcpStream> {
    let (known, mut lookup) = resolver.look_up(host);
    let first = connect_after_lookup(known.clone(), lookup.clone(), port, delay);
    let relocated = async {
        let pending = lookup.answer().await.unwrap_or(known);
        connect_to_new_address(resolver, host, port, pending).await
    };
    tokio::select! {
        biased;
        connected = first => connected,
        stream = relocated => Ok(stream),
    }
}

/// Connects to the result of one lookup, or to the known addresses if that fails or takes longer than `delay`.
async fn connect_after_lookup(
    known: Vec<SocketAddr>,
    mut lookup: Lookup,
    port: u16,
    delay: Duration,
) -> io::Result<TcpStream> {
    let attempt = |addresses| connect_to_any(with_port(addresses, port));
    if known.is_empty() {
        return attempt(lookup.answer().await?).await;
    }
    if let Some(current) = lookup.answer_within(delay).await {
        return attempt(current).await;
    }
    let has_moved = |current: &Vec<SocketAddr>| current.iter().any(|address| !known.contains(address));
    let moved = async { lookup.answer().await.ok().filter(has_moved) };
    let connected = tokio::select! {
        // The old addresses may be silent, so a late answer ends the attempt on them.
        biased;
        Some(current) = moved => return attempt(current).await,
        connected = attempt(known.clone()) => connected,
    };
    if connected.is_err()
        && let Some(current) = lookup.answer_within(FAILURE_DELAY).await.filter(has_moved)
    {
        return attempt(current).await;
    }
    connected
}
