//! Writes applied entries to the database, and lets compacted history expire.

use std::sync::atomic::Ordering;

use kvd_storage_engine::{self as tables, Access, Edit, Snapshot};
use quorumkv_mutants::mutant;
use quorumkv_protocol::access::RowChange;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::{EntryId, LogIndex, Version};

use super::{REQUESTS_INTACT, RowWriter, Store};
use crate::batch::Batch;
use crate::deletions::Deletions;
use crate::error::{ApplyError, Cause};
use crate::format::{self, DATA, DataRow, META, PAST};
use crate::ledger::Ledger;
use crate::position::Position;
use crate::recent::Recent;

impl Store {
    /// Ends the open batch of the write buffer.
    pub(crate) fn seal_batch(&self) {
        // Nothing is applied while this lock is held, so the tables match the end of the batch.
        let requests = self.requests.read().expect(REQUESTS_INTACT);
        let before = self.read_recent().open().before.applied.index;
        let results = requests.rows_after(before).collect();
        let deletions = self.deletions().as_ref().map(Deletions::encode);
        self.write_recent().seal(results, deletions, self.has_ranges());
    }

    /// Moves batches into the database until that has the entries up to an index, or all applied ones. After an error,
    /// the remaining entries are still in the write buffer.
    pub(crate) fn move_upto(&self, upto: LogIndex) -> Result<(), ApplyError> {
        let _one_at_a_time = self.moving();
        while self.stored().index < upto {
            if self.read_recent().sealed_count() == 0 {
                self.seal_batch();
            }
            let Some((batch, history_from)) = self.read_recent().next_to_move() else { break };
            if let Err(error) = self.commit(&batch, history_from) {
                // The next attempt must not take its own rows for those that it replaces.
                batch.changes().for_each(|(key, _)| self.rows.remove(key));
                drop(batch);
                // No batch is sealed meanwhile, whose results would begin after those that return to it.
                let _requests = self.write_requests();
                mutant!(FailedFlushDropsBatch => self.write_recent().moved(), else self.write_recent().unseal());
                return Err(error);
            }
            self.write_recent().moved();
            self.moved_bytes.fetch_add(batch.bytes as u64, Ordering::Relaxed);
            if let Some(deletes) = batch.deletes() {
                self.has_deleted.store(deletes, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    fn commit(&self, batch: &Batch, history_from: Option<Version>) -> Result<(), ApplyError> {
        let (before, mut out) = (self.database.snapshot(), self.row_writer());
        // In order, lookups share blocks, and so do the values that a list reads.
        let mut keys = Vec::from_iter(batch.changes().map(|(key, changes)| (head(key), key, changes)));
        keys.sort_unstable_by_key(|&(head, key, _)| (head, key));
        let mut history = Vec::with_capacity(batch.history_len());
        let has_space = self.rows.has_space_for(batch.bytes);
        let mut lost = Vec::new();
        for (_, key, changes) in keys {
            let stored = match self.rows.peek(key).map_or_else(|| stored_row(&before, key), Ok) {
                Err(error)
                    if error.cause() == Cause::Damage && self.tolerates_damage.load(Ordering::Relaxed) =>
                {
                    mutant!(LostRowTakenForAbsent => (), else lost.push((key, changes)));
                    None
                }
                stored => stored?,
            };
            let address = out.change_key(stored, key, changes, history_from, &mut history)?;
            // Until the batch leaves the write buffer, readers find its keys there.
            match &changes.latest().record {
                Some(record) => self.rows.write_through(key, record, address, has_space),
                None => self.rows.remove(key),
            }
        }
        let is_stored = |row: &[u8]| batch.deletions.as_deref() == Some(row);
        // If the row cannot be read, it is replaced.
        let is_stored = before.get(META, format::DELETIONS, Access::CACHED, is_stored).unwrap_or(Some(false));
        match (is_stored, &batch.deletions) {
            (Some(true), _) | (None, None) => {}
            (_, Some(row)) => out.edit.put(META, format::DELETIONS, row),
            (Some(false), None) => out.edit.delete(META, format::DELETIONS),
        }
        history.sort_unstable_by_key(|(id, _)| *id);
        let mut ledger = self.ledger();
        for (id, change) in &history {
            out.put_change(*id, change);
            ledger.add(id.version, change.size());
        }
        if !lost.is_empty() {
            out.replace_lost(&before, &lost, history_from)?;
        }
        drop(before);
        change_meta(&mut out.edit, batch);
        Ok(self.write(out.edit, batch.end.applied, ledger)?)
    }

    /// The compaction mark in the database. A newer one in the write buffer does not count: snapshots are taken from the
    /// database, and must have all rows from its mark on.
    pub(crate) fn stored_mark(&self) -> Version {
        let recent = self.read_recent();
        let batch = recent.oldest();
        let settings = mutant!(BufferedMarkExpiresRows => recent.settings(), else batch.settings_before);
        settings.compacted.min(batch.before.version.next())
    }

    /// Lets merges drop the history before a [stored mark](Self::stored_mark). This writes no file.
    pub(crate) fn expire_before(&self, mark: Version) -> tables::Result<()> {
        let _one_at_a_time = self.moving();
        let (mut edit, mut ledger) = (self.database.edit(), self.ledger());
        let expired_bytes = ledger.compact(mark);
        edit.expire_before(mark.get());
        edit.count_obsolete(PAST, expired_bytes);
        self.has_deleted.fetch_or(expired_bytes > 0, Ordering::Relaxed);
        self.write_recent().prune(mark);
        self.write(edit, self.stored(), ledger)
    }

    /// Begins an edit.
    pub(crate) fn row_writer(&self) -> RowWriter {
        RowWriter::new(self.database.edit(), self.options.large_value_bytes)
    }

    /// Commits an edit, after which the database has the state after an entry.
    pub(crate) fn write(&self, mut edit: Edit, applied: EntryId, ledger: Ledger) -> tables::Result<()> {
        edit.set_note(format::note(applied, &ledger));
        self.database.commit(edit)?;
        *self.ledger.lock() = ledger;
        self.measure();
        Ok(())
    }

    /// The database has the state after this entry, and nothing is buffered.
    pub(crate) fn continue_after(&self, applied: EntryId) -> Result<(), ApplyError> {
        let settings = self.settings();
        let position = Position::stored::<ApplyError>(&self.database.snapshot(), applied, &settings)?;
        *self.write_recent() = Recent::after(position, settings);
        Ok(())
    }
}

fn stored_row(snapshot: &Snapshot, key: &[u8]) -> Result<Option<DataRow>, ApplyError> {
    Ok(snapshot.get(DATA, key, Access::CACHED, DataRow::decode)?.transpose()?)
}

/// Adds leases, the results of requests, users and roles, the settings, the version and the configuration to an
/// edit.
fn change_meta(edit: &mut Edit, batch: &Batch) {
    for (id, lease) in batch.leases() {
        match lease {
            Some(lease) => edit.put(META, &format::lease_key(id), &format::lease_value(lease)),
            None => edit.delete(META, &format::lease_key(id)),
        }
    }
    // A forgotten request may have come again, so its result follows.
    for &request in &batch.forgotten {
        edit.delete(META, &format::request_key(request));
    }
    for row in &batch.results {
        edit.put(META, &format::request_key(row.request), &format::row_value(row));
    }
    for (key, change) in batch.access() {
        match change {
            RowChange::Put(row) => edit.put(META, &format::access_key(&key), &format::access_value(row)),
            RowChange::Remove(_) => edit.delete(META, &format::access_key(&key)),
        }
    }
    if let Some(horizon) = batch.horizon {
        edit.put(META, format::HORIZON, &horizon.get().to_be_bytes());
    }
    match batch.settings {
        settings if settings == batch.settings_before => {}
        settings if settings == ClusterSettings::default() => edit.delete(META, format::SETTINGS),
        settings => edit.put(META, format::SETTINGS, &format::settings_value(settings)),
    }
    // Until then, members of the earlier release must be able to read a snapshot.
    if batch.settings.counts_versions() {
        edit.put(META, format::COUNTER, &batch.end.version.get().to_be_bytes());
    }
    if let Some(configuration) = &batch.configuration {
        edit.put(META, format::CONFIGURATION, &format::configuration_value(configuration));
    }
}

/// The first bytes of a key as a number, so that a sort rarely has to follow the pointers to keys.
fn head(key: &[u8]) -> u128 {
    let (mut head, length) = ([0; 16], key.len().min(16));
    head[..length].copy_from_slice(&key[..length]);
    u128::from_be_bytes(head)
}
