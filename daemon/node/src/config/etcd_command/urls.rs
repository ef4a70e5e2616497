//! The URLs in etcd's flags.

use std::net::{Ipv4Addr, SocketAddr};

use super::error::{CommandError, ensure, invalid};
use super::given::Given;
use crate::config::Socket;
use crate::url::Url;

/// Bounds the URLs of one flag.
const MAX_URLS: usize = 64;

pub(super) fn parse(flag: &str, text: &str) -> Result<Url, CommandError> {
    text.parse().map_err(|error| invalid(flag, error))
}

/// The URLs of a flag, or else `default`, sorted as etcd sorts them.
pub(super) fn list(given: &Given, flag: &str, default: &[Url]) -> Result<Vec<Url>, CommandError> {
    let mut texts = given.list(flag);
    ensure(texts.len() <= MAX_URLS, flag, format!("it has more than {MAX_URLS} URLs"))?;
    texts.sort();
    texts.dedup();
    if texts.is_empty() { Ok(default.to_vec()) } else { texts.iter().map(|text| parse(flag, text)).collect() }
}

/// The default of etcd's URLs.
pub(super) fn localhost(is_tls: bool, port: u16) -> Url {
    Url::at(format!("localhost:{port}").parse().expect("a port that is not 0"), is_tls)
}

/// What is bound to listen at a URL.
pub(super) fn socket(flag: &str, url: &Url) -> Result<Socket, CommandError> {
    if let Some(path) = url.socket() {
        return Ok(Socket::Unix(path.to_owned()));
    }
    let address = url.host_and_port().and_then(|(host, port)| {
        let is_local = host.eq_ignore_ascii_case("localhost");
        Some(SocketAddr::new(if is_local { Ipv4Addr::LOCALHOST.into() } else { host.parse().ok()? }, port))
    });
    address.map(Socket::Tcp).ok_or_else(|| invalid(flag, format!("{url} needs an IP address or localhost")))
}

/// The URL that is advertised for a listen URL if no flag names one.
pub(super) fn default_for(listen: &Url, socket: &Socket) -> Url {
    match socket.tcp().filter(|address| address.ip().is_unspecified() && address.port() > 0) {
        Some(address) => localhost(listen.is_tls, address.port()),
        None => listen.clone(),
    }
}
