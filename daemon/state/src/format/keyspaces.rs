//! The keyspaces, and the note that describes their content.

use bytes::Bytes;
use kvd_storage_engine::{Expiry, Keyspace, Schema};
use quorumkv_protocol::EntryId;

use super::{DataRow, Malformed, id_bytes, split_id};
use crate::ledger::Ledger;

/// The keys of users.
pub const DATA: Keyspace = Keyspace(0);
/// The configuration, settings, leases, users, and results of requests.
pub const META: Keyspace = Keyspace(1);
/// Replaced and deleted rows.
pub const PAST: Keyspace = Keyspace(2);
/// The changes by their versions.
pub const CHANGES: Keyspace = Keyspace(3);
pub(crate) const ATTACHED: Keyspace = Keyspace(4);

/// Every write looks up `data`, so that has few runs. The history is mostly written, and a read of it skips the tables
/// from before its version.
pub(crate) const SCHEMAS: [Schema; 5] = [
    Schema { has_filter: true, fanout: 3, expiry: None },
    Schema { has_filter: false, fanout: 3, expiry: None },
    Schema { has_filter: false, fanout: 8, expiry: Some(PAST_EXPIRY) },
    Schema { has_filter: false, fanout: 8, expiry: Some(CHANGE_EXPIRY) },
    Schema { has_filter: false, fanout: 3, expiry: None },
];

/// A row of the history expires when the compaction mark passes the version in its key.
const PAST_EXPIRY: Expiry = Expiry {
    time: |key| key.last_chunk().copied().map_or(u64::MAX, u64::from_be_bytes),
    address: |row| DataRow::decode(row).ok()?.address(),
};
const CHANGE_EXPIRY: Expiry =
    Expiry { time: |key| key.first_chunk().copied().map_or(u64::MAX, u64::from_be_bytes), address: |_| None };

pub(crate) fn note(applied: EntryId, ledger: &Ledger) -> Bytes {
    [&id_bytes(applied.epoch, applied.index.get())[..], &ledger.encode()].concat().into()
}

/// The last applied entry, and the encoded ledger.
pub(crate) fn split_note(note: &[u8]) -> Result<(EntryId, &[u8]), Malformed> {
    split_id(note).ok_or(Malformed("the last applied entry"))
}
