//! Fills a new database with the rows of a snapshot, a backup, or a state of an earlier format.

use kvd_storage_engine::Step;
use quorumkv_mutants::mutant;
use quorumkv_protocol::EntryId;

use crate::error::ApplyError;
use crate::format::META;
use crate::ledger::Ledger;
use crate::reclaim::Pace;
use crate::snapshot::{LostValue, StoredRow, Table};
use crate::store::{RowWriter, Store};

/// The number of files of values after which rows are committed, however few they are.
const FILES_PER_COMMIT: u64 = 16;

/// A database that is not a valid state until it is [sealed](Self::seal). After an error, it can only be dropped.
#[derive(Debug)]
pub(crate) struct Loader {
    /// Its files must be removed before the store's directory.
    out: RowWriter,
    value_bytes: u64,
    ledger: Ledger,
    identity: EntryId,
    store: Store,
}

impl Loader {
    /// Begins or continues to load the state after the entry `identity`.
    pub(crate) fn new(store: Store, identity: EntryId) -> Self {
        Self { out: store.row_writer(), value_bytes: 0, ledger: store.ledger(), identity, store }
    }

    pub(crate) const fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn into_store(self) -> Store {
        self.store
    }

    /// Adds a row. Each key must come once, and changes in their order. Returns whether all rows so far are committed.
    pub(crate) fn add(&mut self, StoredRow { table, key, value }: StoredRow) -> Result<bool, ApplyError> {
        match table {
            Table::Data(record) => {
                self.value_bytes += record.value.len() as u64;
                self.out.put(&key, &record)?;
            }
            Table::Meta(row) => {
                self.store.restore_meta(row)?;
                self.out.edit.put(META, &key, &value);
            }
            Table::Past { key, replaced, record } => {
                self.value_bytes += self.out.put_past(&key, replaced, &record)? as u64;
            }
            Table::Change(id, change) => {
                self.ledger.add(id.version, change.size());
                self.out.put_change(id, &change);
            }
        }
        let options = self.store.options();
        let is_due = self.out.edit.memory_bytes() > options.recent_bytes
            || self.value_bytes > FILES_PER_COMMIT * options.file_bytes;
        if is_due {
            self.commit()?;
        }
        Ok(is_due)
    }

    /// Adds the row of a lost value, in its turn.
    pub(crate) fn add_lost(&mut self, lost: &LostValue) {
        self.out.put_lost(lost);
    }

    /// Makes the rows the durable state after the identity.
    pub(crate) fn seal(&mut self) -> Result<(), ApplyError> {
        self.commit()?;
        if mutant!(SnapshotNotCheckpointed => self.identity == EntryId::ZERO, else true) {
            self.store.database().checkpoint()?;
        }
        self.store.continue_after(self.identity)
    }

    fn commit(&mut self) -> Result<(), ApplyError> {
        let out = std::mem::replace(&mut self.out, self.store.row_writer());
        self.store.write(out.edit, self.identity, self.ledger.clone())?;
        // An edit numbers its values from where the last commit has ended.
        (self.out, self.value_bytes) = (self.store.row_writer(), 0);
        let allowance = Pace::Busy.allowance(self.store.options());
        while self.store.database().maintain(allowance, &mut |_| true)? != Step::Done {}
        Ok(())
    }
}
