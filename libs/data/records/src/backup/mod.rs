//! Backup files: all keys, leases and users of a cluster at one version (docs/operate/backups.md).
//!
//! ```text
//! {"quorumkv_backup":2,"cluster":"…","version":"42","taken":"2026-12-21T14:00:00Z","settings":{"history":null}}
//! {"lease":"00000000000000a7","ttl_ms":"10000"}
//! {"key":"greeting","value":"hello","version":{"modified":"41","created":"7","count":"3"}}
//! {"key":"lock","value":"","version":{"modified":"42","lease":"00000000000000a7"}}
//! {"quorumkv_backup":2,…,"records":"2","checksum":"…","leases":"1","metadata_checksum":"…"}
//! ```
//!
//! Leases come first, in the order of their ids; keys follow in order. The trailer repeats the header, and shows
//! that nothing is missing. `checksum` covers keys and values only, so that clusters with the same content have
//! the same one. `metadata_checksum` covers the leases and the `version` members.
//!
//! An administrator's backup has roles and users before the leases, in lines that begin with `{"access":`. They
//! have their own `access_checksum`.
//!
//! # Compatibility
//!
//! Earlier releases write format 1 without `settings`, `version` members, leases and the second checksum. When
//! they read, they ignore unknown members of the header and the trailer, and whatever `version` holds. So a backup
//! without leases still has format 1. One with leases has format 2, which they refuse: they would restore keys
//! that never expire. One with users or roles has format 3, for a similar reason.

mod access;
#[cfg(test)]
mod access_tests;
mod checksums;
mod encoder;
#[cfg(test)]
mod fuzz;
mod header;
mod line;
mod reader;
#[cfg(test)]
mod tests;

pub use encoder::Encoder;
pub use header::{AccessTotals, Header, MetadataTotals, Settings, Summary};
pub use line::records;
pub use reader::{BackupError, Item, Reader};
