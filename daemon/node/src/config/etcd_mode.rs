//! The settings that only etcd's command line can express.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use quorumkv_etcd::port::PortRules;
use quorumkv_protocol::history::Retention;
use quorumkv_secure::{Mode, Secret, Security};

use super::PeerPort;

/// The further settings of a node in etcd's place. The node's own security is that of its peer port.
#[derive(Clone, Debug)]
pub struct EtcdMode {
    /// The node's native port.
    pub(crate) peer_port: PeerPort,
    /// The addresses for clients and metrics.
    pub endpoints: Vec<Endpoint>,
    /// The certificates of those that have TLS.
    pub client_security: Security,
    /// Whether the common name of a client's certificate is its user.
    pub has_certificate_logins: bool,
    /// With this, the node enables logins before it serves clients, and adds `root` if that user is missing.
    pub root_password: Option<Secret>,
    /// What this node compacts while it leads.
    pub compaction: Compaction,
}

/// An address at which etcd's API is served.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The address to listen on.
    pub address: Socket,
    /// Whether it takes plain connections, those with TLS, or both.
    pub tls: Mode,
    /// Whether it serves only health and metrics.
    pub is_for_probes: bool,
    /// The requests that it takes.
    pub rules: Arc<PortRules>,
}

/// What a listen URL binds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Socket {
    /// A port; any free one for 0.
    Tcp(SocketAddr),
    /// The path of a Unix socket.
    Unix(PathBuf),
}

impl Socket {
    pub(crate) const fn tcp(&self) -> Option<SocketAddr> {
        if let Self::Tcp(address) = self { Some(*address) } else { None }
    }

    /// Whether both would bind the same.
    pub(crate) fn collides_with(&self, other: &Self) -> bool {
        self == other && self.tcp().is_none_or(|address| address.port() > 0)
    }
}

impl fmt::Display for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "{address}"),
            Self::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

/// The bounds of the history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compaction {
    /// Its age and size.
    pub retention: Retention,
    /// The number of its revisions.
    pub revisions: Option<u64>,
}
