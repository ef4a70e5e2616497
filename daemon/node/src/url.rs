//! A URL of etcd's flags or of its list of members.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use kvd_election::{HostPort, HostPortError};
use quorumkv_links::destination::Target;
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64;

/// `http://HOST:PORT`, `https://HOST:PORT`, `unix://PATH` or `unixs://PATH`. Spellings of one URL are equal.
#[derive(Clone, Debug)]
pub(crate) struct Url {
    pub(crate) is_tls: bool,
    /// The member's address in the configuration. A URL without a host and a port has one that is derived
    /// from it.
    pub(crate) address: HostPort,
    /// What follows the scheme, as it was written.
    place: String,
    is_unix: bool,
}

/// Why a text is not a [`Url`].
#[derive(Debug, Error)]
pub(crate) enum UrlError {
    #[error("{0:?} must begin with http://, https://, unix:// or unixs://")]
    Scheme(String),
    #[error("{0:?} must not have a path")]
    Path(String),
    #[error("{0:?} names no socket")]
    NoSocket(String),
    #[error(transparent)]
    Address(#[from] HostPortError),
}

impl Url {
    /// The `http` or `https` URL of an address.
    pub(crate) fn at(address: HostPort, is_tls: bool) -> Self {
        Self { is_tls, place: address.to_string(), address, is_unix: false }
    }

    /// The URLs among these texts.
    pub(crate) fn all(texts: &[String]) -> Vec<Self> {
        texts.iter().filter_map(|text| text.parse().ok()).collect()
    }

    /// The path of a Unix socket. As in etcd, `unix://127.0.0.1:1` is a file of that name in the working
    /// directory.
    pub(crate) fn socket(&self) -> Option<&Path> {
        self.is_unix.then(|| Path::new(&self.place))
    }

    /// The host and the port as they were written. The port may be 0.
    pub(crate) fn host_and_port(&self) -> Option<(&str, u16)> {
        let (host, port) = quorumkv_net::split(&self.place).ok().filter(|_| !self.place.contains('/'))?;
        Some((host.trim_matches(['[', ']']), port))
    }

    /// Whether it has this address of a member.
    pub(crate) fn is_at(&self, address: &str) -> bool {
        self.address.to_string() == address
    }

    /// How it is dialled.
    pub(crate) fn target(&self) -> Target {
        let address = if self.host_and_port().is_some() { &self.place } else { "localhost:0" };
        Target { is_tls: self.is_tls, address: address.to_owned(), socket: self.socket().map(PathBuf::from) }
    }
}

impl FromStr for Url {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let (scheme, rest) = text.trim().split_once(':').unwrap_or_default();
        let (is_tls, is_unix, place) = match (&*scheme.to_ascii_lowercase(), rest.strip_prefix("//")) {
            (scheme @ ("http" | "https"), Some(place)) => (scheme == "https", false, place),
            (scheme @ ("unix" | "unixs"), place) => (scheme == "unixs", true, place.unwrap_or(rest)),
            _ => return Err(UrlError::Scheme(text.to_owned())),
        };
        if is_unix && place.is_empty() {
            return Err(UrlError::NoSocket(text.to_owned()));
        }
        if !is_unix && place.contains('/') {
            return Err(UrlError::Path(text.to_owned()));
        }
        let has_any_port = |error: &_| matches!(error, HostPortError::BadPort { port, .. } if port == "0");
        let address = match place.parse() {
            // Addresses are stored, so the formula is stable.
            Err(error) if is_unix || has_any_port(&error) => {
                format!("socket-{:016x}.localhost:1", xxh3_64(place.as_bytes())).parse()?
            }
            parsed => parsed?,
        };
        Ok(Self { is_tls, address, place: place.to_owned(), is_unix })
    }
}

impl PartialEq for Url {
    fn eq(&self, other: &Self) -> bool {
        (self.is_tls, self.is_unix, &self.address) == (other.is_tls, other.is_unix, &other.address)
    }
}

impl Eq for Url {}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_unix { "unix" } else { "http" };
        write!(f, "{scheme}{}://{}", if self.is_tls { "s" } else { "" }, self.place)
    }
}

/// The text of each URL.
pub(crate) fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_etcd_reads_them() {
        for (text, is_tls, address, socket) in [
            ("HTTPS://Kv1:2380", true, "Kv1:2380", None),
            ("http://[::1]:0", false, "[::1]:0", None),
            ("unixs://127.0.0.1:8003", true, "127.0.0.1:8003", Some("127.0.0.1:8003")),
            ("unix://Socket:0", false, "Socket:0", Some("Socket:0")),
            ("unix:///run/Etcd:1", false, "localhost:0", Some("/run/Etcd:1")),
            ("unix:/run/etcd", false, "localhost:0", Some("/run/etcd")),
        ] {
            let url: Url = text.parse().unwrap();
            assert_eq!(
                url.target(),
                Target { is_tls, address: address.to_owned(), socket: socket.map(Into::into) }
            );
            assert_eq!(url.to_string().parse::<Url>().unwrap(), url);
        }
        for wrong in ["", "h:1", "http:h:1", "http://h", "http://h:1/", "http://:0", "unix://", "ftp://h:1"] {
            assert!(wrong.parse::<Url>().is_err(), "{wrong}");
        }
    }
}
