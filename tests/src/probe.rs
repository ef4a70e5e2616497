//! Blocking observations of a running server.

use std::fs;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::process::wait::WAIT_TIMEOUT;

/// Short, because callers poll, and a paused server never answers.
const MODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends a request, and returns all that arrives until the server closes the connection.
pub fn exchange(address: SocketAddr, request: &str, timeout: Duration) -> Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(request.as_bytes())?;
    Ok(io::read_to_string(stream)?)
}

/// The whole response to an HTTP GET with this `Host` header.
pub fn http_get(address: SocketAddr, host: &str, path: &str) -> Result<String> {
    http_get_within(address, host, path, WAIT_TIMEOUT)
}

/// Like [`http_get`], for a server that may be paused.
pub fn http_get_within(address: SocketAddr, host: &str, path: &str, timeout: Duration) -> Result<String> {
    exchange(address, &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"), timeout)
}

/// The mode that a ZooKeeper reports: `leader`, `follower` or `standalone`; nothing while it does not serve.
pub fn zookeeper_mode(address: SocketAddr) -> Option<String> {
    let answer = exchange(address, "srvr", MODE_TIMEOUT).ok()?;
    answer.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::to_owned)
}

/// The resident memory of a process.
pub fn resident_bytes(pid: u32) -> Result<u64> {
    status_bytes(pid, "VmRSS:")
}

/// The most memory that a process has had resident.
pub fn peak_resident_bytes(pid: u32) -> Result<u64> {
    status_bytes(pid, "VmHWM:")
}

fn status_bytes(pid: u32, field: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB"));
    Ok(kib.with_context(|| format!("no {field}"))?.parse::<u64>()? << 10)
}
