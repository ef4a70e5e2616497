//! Reads a backup, and verifies it.

use std::io::{self, Read};

use bytes::Bytes;
use quorumkv_protocol::access::Record as AccessRecord;
use quorumkv_protocol::command::Command;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::{LeaseId, Limit, Version};
use thiserror::Error;

use super::access::TableCheck;
use super::checksums::Checksums;
use super::header::{self, FORMAT_WITH_ACCESS, Header, Summary};
use super::line::{self, BackupLine, VersionJson};
use crate::error::Unsupported;
use crate::input;
use crate::lines::{self, Lines, Record};

/// Reads the items of a backup one by one. Each is one that a cluster can hold, but only [`Item::End`] proves that
/// they are the ones that were written.
pub struct Reader<'a> {
    lines: Lines<input::Reader<'a>>,
    header: Header,
    checksums: Checksums,
    access: TableCheck,
    /// The ids so far, in order: at most [`Limit::Leases`].
    leases: Vec<LeaseId>,
    last_key: Bytes,
}

/// A part of a backup, in the order of the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Item {
    /// A user, a role, or their settings.
    Access(AccessRecord),
    /// A lease, with its full TTL.
    Lease(Lease),
    /// A key. In a backup without [`settings`](Header::settings), it counts as created at the backup's version.
    Key(KeyValue),
    /// The backup is complete and intact.
    End(Summary),
}

/// Why a backup cannot be read. The text follows the name of the file.
#[derive(Debug, Error)]
pub enum BackupError {
    /// The file has no content.
    #[error("is empty")]
    Empty,
    /// The file is text of another kind, such as an export.
    #[error("is not a backup: its first line is not a backup header")]
    NotABackup,
    /// The header is damaged, or of a later format.
    #[error("cannot be used: {0}")]
    Header(String),
    /// The text ends before the trailer, after this many keys.
    #[error("is truncated: its end is missing after {0} records")]
    Truncated(u64),
    /// A line is invalid.
    #[error("is damaged in line {line}: {problem}")]
    Damaged {
        /// The line, counted from 1.
        line: u64,
        /// Its defect.
        problem: String,
    },
    /// The trailer does not match the header and this many keys.
    #[error("is damaged: its {0} records do not match the checksum in its last line")]
    Checksum(u64),
    /// This line follows the trailer.
    #[error("has trailing data after its end, in line {0}")]
    TrailingData(u64),
    /// The file may be intact, but has to be converted first.
    #[error("cannot be read as a backup: {0}")]
    Unsupported(String),
    /// The compressed or encoded data ends early.
    #[error("is truncated: its end is missing")]
    UnexpectedEnd,
    /// The compressed or encoded data is invalid.
    #[error("is damaged, or not a backup: {0}")]
    Undecodable(io::Error),
    /// Reading failed.
    #[error("cannot be read: {0}")]
    Io(io::Error),
}

impl BackupError {
    /// What the user can do, unless the text says so.
    #[must_use]
    pub const fn advice(&self) -> Option<&'static str> {
        match self {
            Self::Empty | Self::Unsupported(_) | Self::Io(_) => None,
            Self::NotABackup => Some("other files are read by `kvctl import`"),
            Self::Header(_)
            | Self::Truncated(_)
            | Self::Damaged { .. }
            | Self::Checksum(_)
            | Self::TrailingData(_)
            | Self::UnexpectedEnd
            | Self::Undecodable(_) => Some("take another backup"),
        }
    }
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        if let Some(hint) = Unsupported::within(&error) {
            return Self::Unsupported(hint.to_string());
        }
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::UnexpectedEnd,
            io::ErrorKind::InvalidData => Self::Undecodable(error),
            _ => Self::Io(error),
        }
    }
}

impl<'a> Reader<'a> {
    /// Reads the header of a backup in any form that [`input::open`] accepts.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub fn open(file: impl Read + Send + 'a) -> Result<Self, BackupError> {
        let mut lines = Lines::new(input::open(file)?.1);
        lines.advance()?.ok_or(BackupError::Empty)?;
        if !lines::is_backup_header(lines.text()) {
            return Err(BackupError::NotABackup);
        }
        let header = Header::parse(lines.text()).map_err(BackupError::Header)?;
        Ok(Self {
            lines,
            header,
            checksums: Checksums::default(),
            access: TableCheck::default(),
            leases: Vec::new(),
            last_key: Bytes::new(),
        })
    }

    /// The first line.
    #[must_use]
    pub const fn header(&self) -> &Header {
        &self.header
    }

    /// The next item. It must not be called again after [`Item::End`] or an error.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub fn next_item(&mut self) -> Result<Item, BackupError> {
        loop {
            let truncated = BackupError::Truncated(self.checksums.records);
            // Only the trailer may lack its newline.
            match self.lines.advance()? {
                Some(true) => {}
                Some(false) if self.lines.is_too_long() => {}
                Some(false) if header::parse::<Summary>(self.lines.text()).is_ok() => {}
                Some(false) | None => return Err(truncated),
            }
            let item = match self.lines.parse_with(line::parse) {
                Ok(BackupLine::Blank) => continue,
                Ok(BackupLine::HeaderOrTrailer) => return self.finish().map(Item::End),
                Ok(BackupLine::Access(record)) => self.add_access(record),
                Ok(BackupLine::Lease(lease)) => self.add_lease(lease),
                Ok(BackupLine::Key(record, version)) => self.add_key(record, version),
                Err(problem) => Err(problem),
            };
            return item.map_err(|problem| BackupError::Damaged { line: self.lines.number(), problem });
        }
    }

    fn add_access(&mut self, record: AccessRecord) -> Result<Item, String> {
        if self.checksums.records > 0 || !self.leases.is_empty() {
            return Err("the user or role is out of order".to_owned());
        }
        if self.header.format != FORMAT_WITH_ACCESS || self.header.version == Version::ZERO {
            return Err("it has a user or a role, but the header permits none".to_owned());
        }
        self.access.add(&record)?;
        self.checksums
            .add_access(&record, lines::content(self.lines.text()).unwrap_or_default().trim_ascii());
        Ok(Item::Access(record))
    }

    fn add_lease(&mut self, lease: Lease) -> Result<Item, String> {
        if self.header.settings.is_none() {
            return Err("it has a lease, but the header has no settings".to_owned());
        }
        if self.checksums.records > 0 || self.leases.last().is_some_and(|&last| last >= lease.id) {
            return Err("the lease is out of order".to_owned());
        }
        Command::Grant { lease: lease.id, ttl_ms: lease.ttl_ms }
            .validate()
            .and(Limit::Leases.check(self.leases.len() + 1))
            .map_err(|rejection| rejection.to_string())?;
        self.leases.push(lease.id);
        self.checksums.add_lease(&lease);
        Ok(Item::Lease(lease))
    }

    fn add_key(&mut self, record: Record, version: Option<VersionJson>) -> Result<Item, String> {
        let item = match (self.header.settings, version) {
            (Some(_), Some(version)) => version.item(record),
            (Some(_), None) => return Err("the key has no version".to_owned()),
            // No checksum covers the metadata of such a backup.
            (None, Some(_)) => return Err("it has a version, but the header has no settings".to_owned()),
            (None, None) => VersionJson::created_at(self.header.version).item(record),
        };
        self.check_key(&item)?;
        self.last_key = item.key.clone();
        self.checksums.add_key(&item);
        Ok(Item::Key(item))
    }

    fn check_key(&self, item: &KeyValue) -> Result<(), String> {
        if item.key <= self.last_key {
            return Err("the key is out of order".to_owned());
        }
        let versions = [Version::ZERO.next(), item.created, item.version, self.header.version];
        if !versions.is_sorted() || item.count == 0 {
            return Err(format!("the key's metadata is impossible at version {}", self.header.version));
        }
        if let Some(lease) = item.lease.filter(|lease| self.leases.binary_search(lease).is_err()) {
            return Err(format!("the key's lease {lease} is missing"));
        }
        let is_plain = KeyMeta::of(item) == KeyMeta::default();
        let key_limit = if is_plain { Limit::KeyBytes } else { Limit::TrackedKeyBytes };
        key_limit
            .check(item.key.len())
            .and(Limit::LargeValueBytes.check(item.value.len()))
            .map_err(|rejection| rejection.to_string())
    }

    fn finish(&mut self) -> Result<Summary, BackupError> {
        let summary = self.checksums.summary(self.header.clone());
        if header::parse(self.lines.text()).as_ref() != Ok(&summary) {
            return Err(BackupError::Checksum(summary.records));
        }
        while self.lines.advance()?.is_some() {
            if !self.lines.text().trim_ascii().is_empty() {
                return Err(BackupError::TrailingData(self.lines.number()));
            }
        }
        Ok(summary)
    }
}
