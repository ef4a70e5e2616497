//! Turns the changes of keys into values and the rows of all keyspaces.
//!
//! Each value in the value log is owned by one row: first in `data`, and then in `past` if the history keeps it. It is
//! released by the commit that replaces it without history, or by the merge that drops its expired row.

use bytes::Bytes;
use kvd_storage_engine::{self as tables, Address, Direction, Edit, Snapshot};
use quorumkv_mutants::mutant;
use quorumkv_protocol::Version;

use crate::batch::{Change, KeyChanges};
use crate::format::{self, ATTACHED, CHANGES, ChangeId, ChangeRow, DATA, DataRow, LOST, PAST, StoredValue};
use crate::{LostValue, Record};

/// Changes for the keyspace `changes`.
pub(super) type History<'a> = Vec<(ChangeId, ChangeRow<&'a [u8]>)>;

/// Encodes rows into an edit, without an allocation for each.
#[derive(Debug)]
pub(crate) struct RowWriter {
    pub(crate) edit: Edit,
    large_value_bytes: usize,
    key: Vec<u8>,
    row: Vec<u8>,
}

impl RowWriter {
    pub(super) const fn new(edit: Edit, large_value_bytes: usize) -> Self {
        Self { edit, large_value_bytes, key: Vec::new(), row: Vec::new() }
    }

    /// Adds the changes of a key that has this stored row, and returns the address of its last value. The changes from
    /// `history_from` on keep the rows that they replace, and are added to `history`.
    pub(super) fn change_key<'a>(
        &mut self,
        mut stored: Option<DataRow>,
        key: &'a [u8],
        changes: KeyChanges,
        history_from: Option<Version>,
        history: &mut History<'a>,
    ) -> tables::Result<Option<Address>> {
        let latest = changes.latest().record.as_ref();
        if let Some(stored) = &stored {
            self.replace_stored(key, stored, latest);
        }
        let mut previous: Option<&Change> = None;
        for change in changes.iter() {
            let (stored, buffered) =
                (stored.take(), previous.replace(change).and_then(|one| one.record.as_ref()));
            let address = stored.as_ref().and_then(DataRow::address);
            let Some(id) = change.id().filter(|id| history_from.is_some_and(|from| id.version >= from))
            else {
                mutant!(ReplacedValueKept => (), else address.into_iter().for_each(|address| self.edit.release(address)));
                continue;
            };
            mutant!(HistoryValueReleased => address.into_iter().for_each(|address| self.edit.release(address)));
            let replaced_length = match (stored, buffered) {
                (Some(row), _) => self.put_past_row(key, id.version, &row),
                (None, Some(record)) => self.put_past(key, id.version, record)?,
                (None, None) => 0,
            };
            history.push((id, ChangeRow::new(key, replaced_length)));
        }
        latest.map_or(Ok(None), |record| self.put(key, record))
    }

    /// Corrects the rows of keys that were [changed](Self::change_key) as if they were new, because their stored rows
    /// are damaged. The keys are in order. The values of those rows stay in the value log.
    pub(super) fn replace_lost(
        &mut self,
        before: &Snapshot,
        lost: &[(&[u8], KeyChanges)],
        history_from: Option<Version>,
    ) -> tables::Result<()> {
        for &(key, changes) in lost {
            if changes.latest().record.is_none() {
                self.edit.delete(DATA, key);
            }
            let first = changes.iter().next().and_then(Change::id);
            if let Some(id) = first.filter(|id| history_from.is_some_and(|from| id.version >= from)) {
                self.edit.put(PAST, &format::past_key(key, id.version), LOST);
                self.edit.put(CHANGES, &id.to_bytes(), LOST);
            }
        }
        // Any lease may have had such a key, and must not take it along when it ends.
        let mut attached = before.scan(ATTACHED, (Bytes::new(), None), Direction::Ascending);
        while let Some((row, _)) = attached.next_row()? {
            let Ok(key) = format::decode_attached_key(row) else { continue };
            let Ok(at) = lost.binary_search_by(|(lost, _)| (*lost).cmp(&key[..])) else { continue };
            let lease = lost[at].1.latest().record.as_ref().and_then(|record| record.meta.lease);
            if lease.is_none_or(|lease| format::attached_key(lease, &key)[..] != *row) {
                self.edit.delete(ATTACHED, row);
            }
        }
        Ok(())
    }

    /// Counts the rows that `latest` replaces, and deletes those that it does not overwrite.
    fn replace_stored(&mut self, key: &[u8], stored: &DataRow, latest: Option<&Record>) {
        stored.encode(&mut self.row);
        self.edit.count_replaced(DATA, key, self.row.len());
        if latest.is_none() {
            self.edit.delete(DATA, key);
        }
        if let Some(lease) = stored.meta.lease {
            let attached = format::attached_key(lease, key);
            self.edit.count_replaced(ATTACHED, &attached, 0);
            if latest.is_none_or(|record| record.meta.lease != Some(lease)) {
                self.edit.delete(ATTACHED, &attached);
            }
        }
    }

    /// Adds the current record of a key, and returns the address of its value.
    pub(crate) fn put(&mut self, key: &[u8], record: &Record) -> tables::Result<Option<Address>> {
        if let Some(lease) = record.meta.lease {
            self.edit.put(ATTACHED, &format::attached_key(lease, key), &[]);
        }
        let row = self.store_value(record)?;
        row.encode(&mut self.row);
        self.edit.put(DATA, key, &self.row);
        Ok(row.address())
    }

    /// Adds the row of a lost value.
    pub(crate) fn put_lost(&mut self, LostValue { keyspace, key, row, .. }: &LostValue) {
        if let Some(lease) = row.meta.lease.filter(|_| *keyspace == DATA) {
            self.edit.put(ATTACHED, &format::attached_key(lease, key), &[]);
        }
        row.encode(&mut self.row);
        self.edit.put(*keyspace, key, &self.row);
    }

    /// Adds a record that was replaced at a version, and returns its [length](DataRow::record_length).
    pub(crate) fn put_past(
        &mut self,
        key: &[u8],
        replaced: Version,
        record: &Record,
    ) -> tables::Result<usize> {
        let row = self.store_value(record)?;
        Ok(self.put_past_row(key, replaced, &row))
    }

    fn put_past_row(&mut self, key: &[u8], replaced: Version, row: &DataRow<impl AsRef<[u8]>>) -> usize {
        format::encode_past_key(key, replaced, &mut self.key);
        row.encode(&mut self.row);
        self.edit.put(PAST, &self.key, &self.row);
        row.record_length()
    }

    pub(crate) fn put_change(&mut self, id: ChangeId, change: &ChangeRow<impl AsRef<[u8]>>) {
        change.encode(&mut self.row);
        self.edit.put(CHANGES, &id.to_bytes(), &self.row);
    }

    /// The row of a record. A large value goes to the value log.
    fn store_value<'a>(&mut self, record: &'a Record) -> tables::Result<DataRow<&'a [u8]>> {
        let value = match record.value.len() < self.large_value_bytes {
            true => StoredValue::Inline(&*record.value),
            false => {
                StoredValue::Logged { address: self.edit.append(&record.value)?, checksum: record.checksum() }
            }
        };
        Ok(DataRow { id: record.id, meta: record.meta, value })
    }
}
