//! Writes applied entries and restored rows to the database.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use fjall::{OwnedWriteBatch, PersistMode, Slice};
use quorumkv_protocol::EntryId;

use super::{REQUESTS_INTACT, Store};
use crate::state::error::RestoreError;
use crate::state::recent::{Batch, MoveFailed};
use crate::state::snapshot::{StoredRow, Table};
use crate::state::{Record, format};

impl Store {
    /// Moves all applied entries into the database.
    pub(in crate::state) fn move_to_database(&self) -> fjall::Result<()> {
        let _one_at_a_time = self.moving();
        let batch = {
            // Nothing is applied while this lock is held, so the table matches the end of the batch.
            let requests = self.requests.read().expect(REQUESTS_INTACT);
            let before = self.read_recent().before();
            let results = requests.rows_after(before).collect();
            self.write_recent().begin_move(results).map_err(|MoveFailed| fjall::Error::Poisoned)?
        };
        if let Some(batch) = batch {
            self.commit(&batch)?;
            self.write_recent().moved(&self.rows);
            self.values_changed();
            self.count_commit();
            if let Some(deletes) = batch.deletes() {
                self.has_deleted.store(deletes, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    fn commit(&self, batch: &Batch) -> fjall::Result<()> {
        let items = batch.data().len() + batch.results.len() + 3;
        // The batch goes to the page cache, not to the disk. It survives a crash of the process.
        let mut out = OwnedWriteBatch::with_capacity(self.database.clone(), items)
            .durability(Some(PersistMode::Buffer));
        for (key, record) in batch.data() {
            match record {
                Some(Record { id, value, .. }) => self.put(&mut out, key, *id, value)?,
                None => out.remove(&self.data, key.as_ref()),
            }
        }
        for row in &batch.results {
            out.insert(&self.meta, format::request_key(row.request), format::row_value(row));
        }
        for request in batch.forgotten() {
            out.remove(&self.meta, format::request_key(request));
        }
        if let Some(horizon) = batch.horizon {
            out.insert(&self.meta, format::HORIZON, format::horizon_value(horizon));
        }
        if let Some(configuration) = &batch.configuration {
            out.insert(&self.meta, format::CONFIGURATION, format::configuration_value(configuration));
        }
        out.insert(&self.meta, format::APPLIED, format::id_value(batch.applied));
        self.values.sync()?;
        self.write(out, || self.tombstone_ranges.committed(batch))
    }

    /// Adds a record to a batch. If its value is large, it goes to a file.
    fn put(&self, out: &mut OwnedWriteBatch, key: &[u8], id: EntryId, value: &[u8]) -> fjall::Result<()> {
        if value.len() < self.large_value_bytes {
            out.insert(&self.data, key, format::record_value(id, value));
            return Ok(());
        }
        let pointer = self.values.append(value)?;
        out.insert(&self.data, key, format::pointer_value(id, &pointer));
        out.insert(&self.places, format::place_key(pointer.file, pointer.offset), key);
        Ok(())
    }

    /// Commits a batch, and calls `committed` before anybody can see it.
    pub(in crate::state) fn write(
        &self,
        batch: OwnedWriteBatch,
        committed: impl FnOnce(),
    ) -> fjall::Result<()> {
        self.wait_for_flushes()?;
        let no_snapshot = self.commit.write().unwrap_or_else(PoisonError::into_inner);
        batch.commit()?;
        committed();
        drop(no_snapshot);
        self.seal_full_memtables()
    }

    /// Stores rows of another state. The database is not a valid state until it is sealed.
    pub(in crate::state) fn restore(&self, rows: Vec<StoredRow>) -> Result<(), RestoreError> {
        let mut batch = self.database.batch();
        for StoredRow { table, key, value } in rows {
            match table {
                Table::Data(Record { id, value, .. }) => self.put(&mut batch, &key, id, &value)?,
                Table::Meta(row) => {
                    self.restore_meta(row)?;
                    batch.insert(&self.meta, Slice::new(&key), Slice::new(&value));
                }
            }
        }
        Ok(self.write(batch, || ())?)
    }
}
