//! Who is at the other end of a connection.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use crate::pki::{Fields, stands_for};

/// What the other side of an accepted connection has proved with a certificate.
#[derive(Clone, Debug, Default)]
pub enum Caller {
    /// Nothing.
    #[default]
    Anonymous,
    /// Its certificate is signed by `--tls-client-ca`. It is never a node.
    User(Arc<Certificate>),
    /// Its certificate is signed by `--tls-ca`, and fits `--tls-node-names`. It is no user where nodes connect.
    Node(Arc<Certificate>),
    /// Its certificate is signed by `--tls-ca` alone, and names no node. It counts as anonymous.
    Unlisted(Arc<Certificate>),
}

impl Caller {
    /// The name of the user: the common name of its certificate.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::User(certificate) => Some(certificate.common_name()).filter(|name| !name.is_empty()),
            Self::Anonymous | Self::Node(_) | Self::Unlisted(_) => None,
        }
    }

    /// Why its certificate names no [user](Self::user), and the remedy. `None` if it does, or if there is none.
    #[must_use]
    pub fn why_no_user(&self) -> Option<&'static str> {
        match self {
            Self::User(_) if self.user().is_none() => {
                Some("the certificate has no common name: issue it with the user's name as its CN")
            }
            Self::Anonymous | Self::User(_) => None,
            Self::Node(_) => Some(
                "a node's certificate is no user: give one that --tls-client-ca has signed, or a name and a password",
            ),
            Self::Unlisted(_) => Some(
                "the certificate is signed by --tls-ca, but has no host that --tls-node-names admits: list a node's \
                 host there, and give a user a certificate of --tls-client-ca",
            ),
        }
    }

    /// Whether it is a node.
    #[must_use]
    pub const fn is_node(&self) -> bool {
        matches!(self, Self::Node(_))
    }

    /// The certificate of a user or a node.
    #[must_use]
    pub fn certificate(&self) -> Option<&Certificate> {
        match self {
            Self::User(certificate) | Self::Node(certificate) => Some(certificate),
            Self::Anonymous | Self::Unlisted(_) => None,
        }
    }
}

/// A certificate, and the names in it.
#[derive(Debug)]
pub struct Certificate {
    der: CertificateDer<'static>,
    common_name: String,
    hosts: Vec<String>,
    /// When its chain to `--tls-client-ca` expires; `None` without such a chain.
    pub(crate) user_until: Option<SystemTime>,
}

impl Certificate {
    /// A part that cannot be decoded is absent, so it grants nothing.
    pub(crate) fn parse(der: &CertificateDer<'_>) -> Self {
        let fields = Fields::parse(der);
        Self {
            der: der.clone().into_owned(),
            common_name: fields.as_ref().and_then(Fields::common_name).unwrap_or_default(),
            hosts: fields.as_ref().map(Fields::hosts).unwrap_or_default(),
            user_until: None,
        }
    }

    /// Its encoding.
    #[must_use]
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// The last common name of its subject; empty if it has none.
    #[must_use]
    pub fn common_name(&self) -> &str {
        &self.common_name
    }

    /// The host names and IP addresses among its subject alternative names.
    #[must_use]
    pub fn hosts(&self) -> &[String] {
        &self.hosts
    }

    /// Whether it is valid for `host`, by the rule that a client applies to a server.
    #[must_use]
    pub fn names_host(&self, host: &str) -> bool {
        let host = host.trim_start_matches('[').trim_end_matches([']', '.']);
        self.hosts.iter().any(|named| stands_for(named, host))
    }

    /// Whether it has no hosts, and `host` as its common name, in which `*` may be the first label.
    pub(crate) fn is_named_only(&self, host: &str) -> bool {
        self.hosts.is_empty() && stands_for(&self.common_name, host)
    }

    /// Whether one of its hosts fits one of the patterns, in which `*` stands for a part of one label.
    pub(crate) fn fits(&self, patterns: &[String]) -> bool {
        self.hosts.iter().any(|host| patterns.iter().any(|pattern| fits(pattern.as_bytes(), host.as_bytes())))
    }
}

pub(crate) fn system_time(time: UnixTime) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(time.as_secs())
}

fn fits(pattern: &[u8], host: &[u8]) -> bool {
    match (pattern.split_first(), host.split_first()) {
        (Some((b'*', rest)), _) => {
            let label = host.iter().take_while(|byte| **byte != b'.').count();
            (0..=label).any(|skipped| fits(rest, &host[skipped..]))
        }
        (Some((wanted, pattern)), Some((found, host))) => {
            wanted.eq_ignore_ascii_case(found) && fits(pattern, host)
        }
        (None, None) => true,
        _ => false,
    }
}

/// A host as it is written in addresses: a name, perhaps with a final dot, or an IP address, perhaps in brackets.
pub(crate) fn server_name(host: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(host.trim_start_matches('[').trim_end_matches([']', '.']).to_owned()).ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_star_stays_within_one_label() {
        let fits = |pattern: &str, host: &str| super::fits(pattern.as_bytes(), host.as_bytes());
        assert!(
            fits("kv*.example.com", "KV12.example.com") && fits("10.0.0.*", "10.0.0.7") && fits("kv1", "kv1")
        );
        assert!(!fits("kv*.example.com", "kv.other.example.com"));
        assert!(
            !fits("kv1", "kv10") && !fits("kv*", "kv1.example.com") && !fits("*.example.com", "example.com")
        );
    }
}
