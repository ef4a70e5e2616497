//! Counts and checksums the content of a backup.

use quorumkv_protocol::LeaseId;
use quorumkv_protocol::access::Record;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::range::KeyValue;
use xxhash_rust::xxh3::Xxh3;

use super::header::{AccessTotals, Header, MetadataTotals, Summary};

/// The totals so far. The bytes that are hashed are part of the file format.
#[derive(Default)]
pub(super) struct Checksums {
    pub(super) records: u64,
    leases: u64,
    content: Xxh3,
    metadata: Xxh3,
    users: u64,
    roles: u64,
    /// `None` before the first user, role or settings.
    access: Option<Box<Xxh3>>,
}

impl Checksums {
    /// Adds a record by its line, without surrounding whitespace.
    pub(super) fn add_access(&mut self, record: &Record, line: &[u8]) {
        self.users += u64::from(matches!(record, Record::User(_)));
        self.roles += u64::from(matches!(record, Record::Role(_)));
        self.access.get_or_insert_default().update(line);
    }

    pub(super) fn add_lease(&mut self, lease: &Lease) {
        self.leases += 1;
        self.add_metadata([lease.id.get(), lease.ttl_ms]);
    }

    pub(super) fn add_key(&mut self, item: &KeyValue) {
        self.records += 1;
        for part in [&item.key, &item.value] {
            self.content.update(&(part.len() as u64).to_le_bytes());
            self.content.update(part);
        }
        let (has_lease, lease) = (item.lease.is_some().into(), item.lease.map_or(0, LeaseId::get));
        self.add_metadata([item.version.get(), item.created.get(), item.count, has_lease, lease]);
    }

    /// The trailer of the backup with this header.
    pub(super) fn summary(&self, header: Header) -> Summary {
        let hex = |hash: &Xxh3| format!("{:032x}", hash.digest128());
        let metadata =
            header.settings.map(|_| MetadataTotals { leases: self.leases, checksum: hex(&self.metadata) });
        let totals = |hash| AccessTotals { users: self.users, roles: self.roles, checksum: hex(hash) };
        let access = self.access.as_deref().map(totals);
        Summary { header, records: self.records, checksum: hex(&self.content), metadata, access }
    }

    fn add_metadata<const N: usize>(&mut self, numbers: [u64; N]) {
        self.metadata.update(numbers.map(u64::to_le_bytes).as_flattened());
    }
}
