//! Writes a backup.

use quorumkv_protocol::access::Record;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::range::KeyValue;

use super::checksums::Checksums;
use super::header::{FORMAT_WITH_ACCESS, FORMAT_WITH_LEASES, Header, Summary};
use super::{access, line};
use crate::text::to_json;

/// Turns users, leases and keys into the text of a backup. It does no IO: the caller stores the text.
pub struct Encoder {
    header: Header,
    /// Whether the header was written. It waits for the first item, which decides the format.
    has_begun: bool,
    checksums: Checksums,
}

impl Encoder {
    /// Begins a backup.
    #[must_use]
    pub fn new(header: Header) -> Self {
        Self { header, has_begun: false, checksums: Checksums::default() }
    }

    /// The number of keys so far.
    #[must_use]
    pub const fn records(&self) -> u64 {
        self.checksums.records
    }

    /// Appends a user, a role or their settings to `text`. They must come first, in the order of their keys.
    pub fn access(&mut self, record: &Record, text: &mut String) {
        self.header.format = FORMAT_WITH_ACCESS;
        let line = access::format(record);
        self.checksums.add_access(record, line.as_bytes());
        self.append(&line, text);
    }

    /// Appends a lease to `text`. Leases must come in the order of their ids, and before all keys.
    pub fn lease(&mut self, lease: &Lease, text: &mut String) {
        self.header.format = self.header.format.max(FORMAT_WITH_LEASES);
        self.checksums.add_lease(lease);
        self.append(&line::format_lease(lease), text);
    }

    /// Appends a key to `text`. Keys must come in order.
    pub fn key(&mut self, item: &KeyValue, text: &mut String) {
        self.checksums.add_key(item);
        self.append(&line::format_key(item), text);
    }

    /// Appends the trailer to `text`, and returns it.
    pub fn finish(mut self, text: &mut String) -> Summary {
        let summary = self.checksums.summary(self.header.clone());
        self.append(&to_json(&summary), text);
        summary
    }

    fn append(&mut self, line: &str, text: &mut String) {
        if !std::mem::replace(&mut self.has_begun, true) {
            text.extend([&to_json(&self.header), "\n"]);
        }
        text.extend([line, "\n"]);
    }
}
