//! Writes applied entries and restored rows to the database.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use fjall::{OwnedWriteBatch, PersistMode, Slice};
use quorumkv_protocol::access::RowChange;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::{EntryId, Version};

use super::rows::Tracking;
use super::{REQUESTS_INTACT, Store, lock};
use crate::batch::Batch;
use crate::error::RestoreError;
use crate::format::{self, ChangeId, ChangeRow};
use crate::ledger::Ledger;
use crate::recent::{MoveFailed, Recent};
use crate::snapshot::{StoredRow, Table};

impl Store {
    /// Ends the open batch of the write buffer.
    pub(crate) fn seal_batch(&self) {
        // Nothing is applied while this lock is held, so the tables match the end of the batch.
        let requests = self.requests.read().expect(REQUESTS_INTACT);
        let before = self.read_recent().open().before.version;
        let results = requests.rows_after(before).collect();
        let has_leases = self.leases().count() > 0;
        self.write_recent().seal(results, has_leases, self.has_ranges());
    }

    /// Moves batches into the database until that has the entries up to a version, or all applied ones.
    pub(crate) fn move_upto(&self, upto: Version) -> fjall::Result<()> {
        let _one_at_a_time = self.moving();
        while self.stored().version < upto {
            if self.read_recent().sealed_count() == 0 {
                self.seal_batch();
            }
            let next = self.write_recent().begin_move();
            let Some((batch, tracking)) = next.map_err(|MoveFailed| fjall::Error::Poisoned)? else { break };
            self.commit(&batch, tracking)?;
            self.write_recent().moved();
            self.left_garbage(batch.deletes());
        }
        Ok(())
    }

    /// A commit may have replaced rows and values. `deletes` tells whether it removed rows, if it changed any.
    pub(crate) fn left_garbage(&self, deletes: Option<bool>) {
        self.values_changed();
        self.count_commit();
        if let Some(deletes) = deletes {
            self.has_deleted.store(deletes, Ordering::Relaxed);
        }
    }

    fn commit(&self, batch: &Batch, mut tracking: Tracking) -> fjall::Result<()> {
        let mut out =
            self.new_batch(batch.changes().len() + 2 * batch.history_len() + batch.results.len() + 3);
        for (id, lease) in batch.leases() {
            // The keys of a lease that has ended in this batch are still attached in the database.
            tracking.has_leases = true;
            match lease {
                Some(lease) => out.insert(&self.meta, format::lease_key(id), format::lease_value(lease)),
                None => out.remove(&self.meta, format::lease_key(id)),
            }
        }
        // In order, lookups share blocks, and insertions find their path through a memtable in the processor's cache.
        let mut keys = Vec::from_iter(batch.changes().map(|(key, changes)| (head(key), key, changes)));
        keys.sort_unstable_by_key(|&(head, key, _)| (head, key));
        let mut history = Vec::with_capacity(batch.history_len());
        let has_space = self.rows.has_space_for(batch.bytes);
        for (_, key, changes) in keys {
            self.change_key(&mut out, (key, changes), tracking, &mut history)?;
            // If the commit fails, the batch stays in the write buffer until the database has a new cache.
            self.rows.write_through(key, changes.latest.record.as_ref(), has_space, self.large_value_bytes);
        }
        history.sort_unstable_by_key(|(id, _)| *id);
        for (id, row) in &history {
            out.insert(&self.changes, id.encode(), row.encode());
        }
        let ledger = self.ledger_after(batch.settings, &history);
        if let Some(ledger) = &ledger {
            out.insert(&self.meta, format::LEDGER, ledger.encode());
        }
        self.change_meta(&mut out, batch);
        self.values.sync()?;
        self.write(out, || {
            *lock(&self.committed) = batch.applied;
            self.tombstone_ranges.committed(batch);
            if let Some(ledger) = ledger {
                *lock(&self.ledger) = ledger;
            }
        })
    }

    /// Adds the results of requests, users and roles, the settings, the configuration and the last entry to a batch.
    fn change_meta(&self, out: &mut OwnedWriteBatch, batch: &Batch) {
        for row in &batch.results {
            out.insert(&self.meta, format::request_key(row.request), format::row_value(row));
        }
        for request in batch.forgotten() {
            out.remove(&self.meta, format::request_key(request));
        }
        for (key, change) in batch.access() {
            match change {
                RowChange::Put(row) => {
                    out.insert(&self.meta, format::access_key(&key), format::access_value(row));
                }
                RowChange::Remove(_) => out.remove(&self.meta, format::access_key(&key)),
            }
        }
        if let Some(horizon) = batch.horizon {
            out.insert(&self.meta, format::HORIZON, format::horizon_value(horizon));
        }
        match batch.settings {
            settings if settings == batch.settings_before => {}
            settings if settings == ClusterSettings::default() => out.remove(&self.meta, format::SETTINGS),
            settings => out.insert(&self.meta, format::SETTINGS, format::settings_value(settings)),
        }
        if let Some(configuration) = &batch.configuration {
            out.insert(&self.meta, format::CONFIGURATION, format::configuration_value(configuration));
        }
        out.insert(&self.meta, format::APPLIED, format::id_value(batch.applied));
    }

    /// The ledger with further changes and without the compacted ones, if that is another one.
    fn ledger_after(
        &self,
        settings: ClusterSettings,
        history: &[(ChangeId, ChangeRow<&[u8]>)],
    ) -> Option<Ledger> {
        let before = lock(&self.ledger).clone();
        let mut ledger = Ledger::default();
        if settings.history.is_some() {
            ledger.clone_from(&before);
            history.iter().for_each(|(id, row)| ledger.add(id.version, row.size()));
            ledger.compact(settings.compacted);
        }
        (ledger != before).then_some(ledger)
    }

    /// An empty batch. It goes to the page cache, not to the disk, and so survives a crash of the process.
    pub(crate) fn new_batch(&self, items: usize) -> OwnedWriteBatch {
        OwnedWriteBatch::with_capacity(self.database.clone(), items).durability(Some(PersistMode::Buffer))
    }

    /// Commits a batch, and calls `committed` before anybody can see it.
    pub(crate) fn write(&self, batch: OwnedWriteBatch, committed: impl FnOnce()) -> fjall::Result<()> {
        self.wait_for_flushes()?;
        let no_snapshot = self.commit.write().unwrap_or_else(PoisonError::into_inner);
        *lock(&self.before_commit) = Some(self.new_checkpoint());
        let result = batch.commit().map(|()| committed());
        *lock(&self.before_commit) = None;
        drop(no_snapshot);
        self.measure();
        result.and_then(|()| self.seal_full_memtables())
    }

    /// Stores rows of another state. The database is not a valid state until it is sealed.
    pub(crate) fn restore(&self, rows: Vec<StoredRow>) -> Result<(), RestoreError> {
        let mut batch = self.database.batch();
        for StoredRow { table, key, value } in rows {
            match table {
                Table::Data(record) => self.put(&mut batch, &key, &record)?,
                Table::Meta(row) => {
                    self.restore_meta(row)?;
                    batch.insert(&self.meta, Slice::new(&key), Slice::new(&value));
                }
                Table::Past { key, replaced, row } => self.put_past(&mut batch, &key, replaced, row)?,
                Table::Change(id, row) => {
                    lock(&self.ledger).add(id.version, row.size());
                    batch.insert(&self.changes, id.encode(), row.encode());
                }
            }
        }
        Ok(self.write(batch, || ())?)
    }

    /// Makes the restored data the durable state after `applied`.
    pub(crate) fn seal(&self, applied: EntryId) -> fjall::Result<()> {
        self.values.sync()?;
        let mut batch = self.database.batch();
        let ledger = lock(&self.ledger).clone();
        if ledger != Ledger::default() {
            batch.insert(&self.meta, format::LEDGER, ledger.encode());
        }
        batch.insert(&self.meta, format::APPLIED, format::id_value(applied));
        batch.commit()?;
        self.database.persist(PersistMode::SyncAll)?;
        self.continue_after(applied);
        Ok(())
    }

    /// The database has the state after this entry, and nothing is buffered.
    pub(super) fn continue_after(&self, applied: EntryId) {
        // Damage is left to the reader that looks again.
        let changed = self.stored_change(self.settings().compacted, applied.version).ok();
        let mut recent = self.write_recent();
        *recent = Recent::after(applied, recent.settings()).with_last_change(changed);
        *lock(&self.committed) = applied;
    }
}

/// The first bytes of a key as a number, so that a sort rarely has to follow the pointers to keys.
fn head(key: &[u8]) -> u128 {
    let (mut head, length) = ([0; 16], key.len().min(16));
    head[..length].copy_from_slice(&key[..length]);
    u128::from_be_bytes(head)
}
