//! The lines between the header and the trailer of a backup.

use std::io::BufRead;

use quorumkv_protocol::access::Record as AccessRecord;
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::{LeaseId, Version};
use serde::{Deserialize, Serialize};

use super::access;
use crate::lines::{self, Lines, Record};
use crate::text::{AsString, to_json};

/// The prefix of a lease's line.
const LEASE_BEGINNING: &[u8] = br#"{"lease":"#;

/// The keys of a backup as the lines of an import, for a second pass after a [`Reader`](super::Reader) has
/// verified it. All other lines have no record.
pub const fn records<R: BufRead>(text: R) -> Lines<R> {
    Lines::with_parser(text, |text| {
        Ok(match parse(text)? {
            BackupLine::Key(record, _) => Some(record),
            BackupLine::Blank
            | BackupLine::HeaderOrTrailer
            | BackupLine::Access(_)
            | BackupLine::Lease(_) => None,
        })
    })
}

/// A line of a backup.
pub(super) enum BackupLine {
    Blank,
    HeaderOrTrailer,
    Access(AccessRecord),
    Lease(Lease),
    Key(Record, Option<VersionJson>),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct LeaseJson {
    lease: AsString<LeaseId>,
    ttl_ms: AsString<u64>,
}

/// The metadata of a key. What a first put without a lease has is omitted.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct VersionJson {
    modified: AsString<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<AsString<u64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<AsString<u64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<AsString<LeaseId>>,
}

impl VersionJson {
    /// The metadata of a first put at this version.
    pub(super) const fn created_at(version: Version) -> Self {
        Self { modified: AsString(version.get()), created: None, count: None, lease: None }
    }

    /// The key with this metadata.
    pub(super) fn item(self, Record { key, value, .. }: Record) -> KeyValue {
        KeyValue {
            key,
            value,
            version: Version::new(self.modified.0),
            created: Version::new(self.created.unwrap_or(self.modified).0),
            count: self.count.map_or(1, |count| count.0),
            lease: self.lease.map(|lease| lease.0),
        }
    }
}

pub(super) fn format_lease(lease: &Lease) -> String {
    to_json(&LeaseJson { lease: AsString(lease.id), ttl_ms: AsString(lease.ttl_ms) })
}

pub(super) fn format_key(item: &KeyValue) -> String {
    let version = VersionJson {
        modified: AsString(item.version.get()),
        created: (item.created != item.version).then_some(AsString(item.created.get())),
        count: (item.count != 1).then_some(AsString(item.count)),
        lease: item.lease.map(AsString),
    };
    lines::format_with(&item.key, &item.value, Some(version))
}

pub(super) fn parse(line: &[u8]) -> Result<BackupLine, String> {
    let Some(line) = lines::content(line) else { return Ok(BackupLine::Blank) };
    if lines::is_backup_header(line) {
        return Ok(BackupLine::HeaderOrTrailer);
    }
    if line.trim_ascii_start().starts_with(access::BEGINNING) {
        return access::parse(line).map(BackupLine::Access);
    }
    if line.trim_ascii_start().starts_with(LEASE_BEGINNING) {
        let LeaseJson { lease, ttl_ms } =
            serde_json::from_slice(line).map_err(|error| lines::describe(&error))?;
        return Ok(BackupLine::Lease(Lease { id: lease.0, ttl_ms: ttl_ms.0, phase: LeasePhase::Fresh }));
    }
    let (record, version) = lines::parse_with::<VersionJson>(line)?;
    let lease = version.as_ref().and_then(|version| version.lease).map(|lease| lease.0);
    Ok(BackupLine::Key(Record { lease, ..record }, version))
}
