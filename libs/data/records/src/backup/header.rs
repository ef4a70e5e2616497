//! The first and the last line of a backup.

use quorumkv_protocol::Version;
use quorumkv_protocol::history::Retention;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::text::as_string;

/// The format of a backup without leases.
pub(super) const FORMAT: u32 = 1;

/// The format of a backup with leases.
pub(super) const FORMAT_WITH_LEASES: u32 = 2;

/// The format of a backup with users or roles.
pub(super) const FORMAT_WITH_ACCESS: u32 = 3;

/// The maximum size of a header or a trailer. Parsing takes many times the memory of the text.
const MAX_BYTES: usize = 64 << 10;

/// The first line of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Header {
    #[serde(rename = "quorumkv_backup")]
    pub(super) format: u32,
    /// The id of the cluster.
    pub cluster: String,
    /// The version of the cluster's log at which the backup was taken.
    #[serde(with = "version_string")]
    pub version: Version,
    /// When the backup started, in RFC 3339.
    pub taken: String,
    /// The settings of the cluster; `None` in a backup by an earlier release, which has only keys and values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<Settings>,
    /// Whether the cluster has users or logins, and the backup was taken without the right to read its users.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_users: bool,
    /// Whether, in addition, the cluster refused clients without a login.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub requires_login: bool,
}

/// The settings that a backup keeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "SettingsJson", into = "SettingsJson")]
pub struct Settings {
    /// The retention of the history, if that is on. The history itself is not part of a backup.
    pub history: Option<Retention>,
}

/// The last line of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Summary {
    /// A copy of the first line.
    #[serde(flatten)]
    pub header: Header,
    /// The number of keys.
    #[serde(with = "as_string")]
    pub records: u64,
    /// The checksum of keys and values.
    pub checksum: String,
    /// Present if the header has [`settings`](Header::settings).
    #[serde(flatten)]
    pub metadata: Option<MetadataTotals>,
    /// Present if the backup has users, roles or their settings.
    #[serde(flatten)]
    pub access: Option<AccessTotals>,
}

/// The totals of users and roles.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccessTotals {
    /// The number of users.
    #[serde(with = "as_string")]
    pub users: u64,
    /// The number of roles.
    #[serde(with = "as_string")]
    pub roles: u64,
    /// The checksum of their lines.
    #[serde(rename = "access_checksum")]
    pub checksum: String,
}

/// The totals of everything besides keys and values.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MetadataTotals {
    /// The number of leases.
    #[serde(with = "as_string")]
    pub leases: u64,
    /// The checksum of the leases, and of each key's versions, count and lease.
    #[serde(rename = "metadata_checksum")]
    pub checksum: String,
}

impl Header {
    /// The header of a new backup.
    #[must_use]
    pub const fn new(cluster: String, version: Version, taken: String, settings: Settings) -> Self {
        Self {
            format: FORMAT,
            cluster,
            version,
            taken,
            settings: Some(settings),
            lacks_users: false,
            requires_login: false,
        }
    }

    /// Whether the backup has users, roles or their settings.
    #[must_use]
    pub const fn has_users(&self) -> bool {
        self.format == FORMAT_WITH_ACCESS
    }

    pub(super) fn parse(line: &[u8]) -> Result<Self, String> {
        /// The only member that all formats must have.
        #[derive(Deserialize)]
        struct Format {
            quorumkv_backup: u32,
        }
        match parse::<Format>(line)?.quorumkv_backup {
            FORMAT | FORMAT_WITH_LEASES | FORMAT_WITH_ACCESS => parse(line),
            format => Err(format!("it has format {format}: a later release reads it")),
        }
    }
}

impl Summary {
    /// The number of leases.
    #[must_use]
    pub fn leases(&self) -> u64 {
        self.metadata.as_ref().map_or(0, |metadata| metadata.leases)
    }
}

/// Parses a header or a trailer.
pub(super) fn parse<T: DeserializeOwned>(line: &[u8]) -> Result<T, String> {
    if line.len() > MAX_BYTES {
        return Err(format!("damaged: the line is longer than {MAX_BYTES} bytes"));
    }
    serde_json::from_slice(line).map_err(|error| format!("damaged: {error}"))
}

#[derive(Serialize, Deserialize)]
struct SettingsJson {
    history: Option<RetentionJson>,
}

#[derive(Serialize, Deserialize)]
struct RetentionJson {
    #[serde(with = "as_string")]
    keep_ms: u64,
    #[serde(with = "as_string")]
    max_bytes: u64,
}

impl From<SettingsJson> for Settings {
    fn from(SettingsJson { history }: SettingsJson) -> Self {
        Self { history: history.map(|RetentionJson { keep_ms, max_bytes }| Retention { keep_ms, max_bytes }) }
    }
}

impl From<Settings> for SettingsJson {
    fn from(Settings { history }: Settings) -> Self {
        Self { history: history.map(|Retention { keep_ms, max_bytes }| RetentionJson { keep_ms, max_bytes }) }
    }
}

mod version_string {
    use serde::Deserializer;

    use super::{Version, as_string};
    pub(super) use crate::text::as_string::serialize;

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Version, D::Error> {
        as_string::deserialize(deserializer).map(Version::new)
    }
}
