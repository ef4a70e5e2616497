//! The security settings of a server, and the names of the files in a folder of `kvctl certs`.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::Deserialize;

pub(crate) const CA_FILE: &str = "ca.pem";
pub(crate) const CLIENT_CA_FILE: &str = "client-ca.pem";
pub(crate) const CERT_FILE: &str = "cert.pem";
pub(crate) const KEY_FILE: &str = "key.pem";
pub(crate) const REVOKED_FILE: &str = "revoked.pem";
pub(crate) const ZOOKEEPER_SECRET_FILE: &str = "zookeeper.secret";

/// The administrator whose certificate `kvctl certs init` makes.
pub(crate) const ADMIN: &str = "admin";

/// How far a server insists on TLS, or on logins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Not offered.
    #[default]
    Off,
    /// Optional, so that a running cluster can switch over.
    Allow,
    /// Mandatory, also on loopback.
    Require,
}

impl FromStr for Mode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "off" => Ok(Self::Off),
            "allow" => Ok(Self::Allow),
            "require" => Ok(Self::Require),
            _ => Err("write off, allow or require"),
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Off => "off",
            Self::Allow => "allow",
            Self::Require => "require",
        })
    }
}

/// The security settings of a server. By default, everything is off.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Settings {
    /// `--tls`.
    pub tls: Mode,
    /// `--login`.
    pub login: Mode,
    /// This server's certificate chain.
    pub cert: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
    /// The authorities that sign the certificates of nodes.
    pub ca: Option<PathBuf>,
    /// The authorities that sign the certificates of users.
    pub client_ca: Option<PathBuf>,
    /// The certificates that are revoked: revocation lists, or the certificates themselves.
    pub revocations: Option<PathBuf>,
    /// Whether that file may be missing, as in a folder of `kvctl certs` before the first revocation.
    pub may_lack_revocations: bool,
    /// Patterns for the hosts that may be nodes; any host if empty.
    pub node_names: Vec<String>,
    /// The file of [users](crate::Users).
    pub users: Option<PathBuf>,
    /// The users who may do everything.
    pub admins: Vec<String>,
    /// The file to which audit records are appended.
    pub audit_log: Option<PathBuf>,
    /// How this server connects to ZooKeeper.
    pub zookeeper: ZooKeeperSettings,
}

/// How a server connects to ZooKeeper.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ZooKeeperSettings {
    /// `--zookeeper-tls`.
    pub tls: Mode,
    /// The authorities that sign ZooKeeper's certificates; those of the nodes if `None`.
    pub ca: Option<PathBuf>,
    /// The secret of the cluster's `digest` identity; during a rotation, two.
    pub secret_file: Option<PathBuf>,
    /// Whether the cluster's znodes belong to that identity (`--zookeeper-acl ours`).
    pub is_private: bool,
}

impl Settings {
    /// Whether they name any file.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.first_file().is_some()
    }

    pub(crate) fn first_file(&self) -> Option<&PathBuf> {
        [&self.cert, &self.users, &self.audit_log, &self.zookeeper.secret_file].into_iter().flatten().next()
    }

    /// The meaning of `--secure DIR`.
    #[must_use]
    pub fn from_folder(dir: &Path) -> Self {
        let file = |name| Some(dir.join(name));
        Self {
            tls: Mode::Require,
            login: Mode::Require,
            cert: file(CERT_FILE),
            key: file(KEY_FILE),
            ca: file(CA_FILE),
            client_ca: file(CLIENT_CA_FILE),
            revocations: file(REVOKED_FILE),
            may_lack_revocations: true,
            admins: vec![ADMIN.to_owned()],
            zookeeper: ZooKeeperSettings {
                tls: Mode::Require,
                ca: None,
                secret_file: file(ZOOKEEPER_SECRET_FILE),
                is_private: true,
            },
            ..Self::default()
        }
    }
}
