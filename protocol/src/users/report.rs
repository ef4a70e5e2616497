//! The responses to requests about users and security.

use serde::{Deserialize, Serialize};

use super::record::{Grant, Row, Scope};
use super::rights::{Right, Rights};
use crate::budget::{MAX_DECODED_ELEMENTS, bounded};
use crate::ids::Version;
use crate::range::Span;

/// All users and roles, and their settings, at one version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccessRows {
    /// The version that was read.
    pub at: Version,
    /// The rows, in the order of their keys.
    #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
    pub rows: Vec<Row>,
    /// The snapshot that the node keeps for the rest of a backup, if that was requested.
    pub snapshot: Option<u64>,
}

/// The caller, as the contacted node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Whoami {
    /// The user's name; `None` for an anonymous caller or a node.
    pub name: Option<String>,
    /// How the caller has proved who it is.
    pub proof: Proof,
    /// The user's roles.
    #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
    pub roles: Vec<String>,
    /// Its rights on keys, from all roles.
    #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
    pub grants: Vec<Grant>,
    /// Whether it may [operate](super::record::Role::operate) the cluster.
    pub operate: bool,
    /// Whether it is an administrator.
    pub admin: bool,
}

/// How a caller has proved who it is. Variants are stable: their order is the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Proof {
    /// It has not.
    Anonymous,
    /// With a client's certificate.
    Certificate,
    /// With a password or a generated secret.
    Password,
    /// With a node's certificate.
    Node,
}

/// The security of one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SecurityStatus {
    /// Its `--tls`.
    pub tls: SecurityMode,
    /// Its `--login`.
    pub login: SecurityMode,
    /// Its open connections without TLS.
    pub plain_connections: u64,
    /// Its open connections without a login.
    pub anonymous_connections: u64,
    /// When its certificate expires, in seconds since the Unix epoch.
    pub certificate_expiry: Option<u64>,
    /// The node enforces each change of users and roles that was acknowledged before the request, at this version
    /// or an earlier one.
    pub enforced: Version,
    /// Whether it knows any users or roles. etcd's API can create them while logins are off.
    pub has_users: bool,
}

/// Whether a node uses TLS, or logins. Variants are stable: their order is the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SecurityMode {
    /// Never.
    Off,
    /// If the other side does.
    Allow,
    /// Always.
    Require,
}

impl Whoami {
    /// The answer for a caller whose rights do not come from roles.
    #[must_use]
    pub fn unnamed(proof: Proof, rights: &Rights) -> Self {
        let (read, write) =
            (rights.permits(&Span::ALL, Right::Read), rights.permits(&Span::ALL, Right::Write));
        let grants =
            (read || write).then_some(Grant { scope: Scope::ALL, read, write }).into_iter().collect();
        let (operate, admin) = (rights.may_operate(), rights.is_admin());
        Self { name: None, proof, roles: Vec::new(), grants, operate, admin }
    }
}

impl Proof {
    /// Its name in tables and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Anonymous => "anonymous",
            Self::Certificate => "certificate",
            Self::Password => "password",
            Self::Node => "node",
        }
    }
}

impl SecurityMode {
    /// Its name in flags, tables and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Allow => "allow",
            Self::Require => "require",
        }
    }
}
