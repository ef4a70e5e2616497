//! The URLs in etcd's flags.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};

use kvd_election::HostPort;

use super::error::{CommandError, ensure, invalid};
use super::given::Given;

/// Bounds the URLs of one flag.
const MAX_URLS: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Url {
    pub(super) is_tls: bool,
    pub(super) address: HostPort,
}

impl Url {
    pub(super) fn parse(flag: &str, text: &str) -> Result<Self, CommandError> {
        let lower = text.trim().to_ascii_lowercase();
        ensure(!lower.starts_with("unix"), flag, "kvd has no Unix sockets: use an address on loopback")?;
        let Some((scheme @ ("http" | "https"), address)) = lower.split_once("://") else {
            return Err(invalid(flag, format!("{text:?} must begin with http:// or https://")));
        };
        ensure(!address.contains('/'), flag, format!("{text:?} must not have a path"))?;
        Ok(Self {
            is_tls: scheme == "https",
            address: address.parse().map_err(|error| invalid(flag, error))?,
        })
    }

    /// The URLs of a flag, or else `default`, sorted as etcd sorts them.
    pub(super) fn list(given: &Given, flag: &str, default: &[Self]) -> Result<Vec<Self>, CommandError> {
        let mut texts = given.list(flag);
        ensure(texts.len() <= MAX_URLS, flag, format!("it has more than {MAX_URLS} URLs"))?;
        texts.sort();
        texts.dedup();
        if texts.is_empty() {
            Ok(default.to_vec())
        } else {
            texts.iter().map(|text| Self::parse(flag, text)).collect()
        }
    }

    /// The default of etcd's URLs.
    pub(super) fn localhost(is_tls: bool, port: u16) -> Self {
        Self { is_tls, address: format!("localhost:{port}").parse().expect("a port that is not 0") }
    }

    /// The address to listen on.
    pub(super) fn socket(&self, flag: &str) -> Result<SocketAddr, CommandError> {
        let ip = match self.address.host() {
            "localhost" => Ipv4Addr::LOCALHOST.into(),
            host => {
                host.parse().map_err(|_| invalid(flag, format!("{self} needs an IP address or localhost")))?
            }
        };
        Ok(SocketAddr::new(ip, self.address.port()))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.is_tls { "https" } else { "http" }, self.address)
    }
}

pub(super) fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}
