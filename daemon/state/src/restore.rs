//! Restores the state from another node. The snapshot is stored beside the state, and then replaces it.

use std::borrow::Borrow;
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_protocol::EntryId;
use quorumkv_protocol::access::Row;
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::peer::{SnapshotChunk, SnapshotPosition};

use crate::error::{ApplyError, InstallError, RestoreError};
use crate::format::{self, Malformed, MetaRow};
use crate::load::Loader;
use crate::snapshot::{self, LostValue, StoredRow, Table};
use crate::store::Store;
use crate::{Fill, Record, Shared, State};

/// A snapshot that is being received. If this is dropped before it is installed, nothing remains.
#[derive(Debug)]
pub struct Staging {
    loader: Loader,
    shared: Arc<Shared>,
    identity: EntryId,
    /// The cursor of the next chunk; `None` after the last one.
    next: Option<Bytes>,
    /// Whether it is another copy of the state, whose users and roles stay as they are.
    is_copy: bool,
}

/// The result of writing a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// The chunk is a duplicate or out of order, and was ignored.
    Ignored,
    /// The chunk was stored, and others follow.
    Continues,
    /// The chunk was stored, and it was the last one.
    Complete,
}

/// A crash point in [`Staging::install`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Sealed,
    Prepared,
    Switched,
    Removed,
}

impl Staging {
    /// Prepares to receive a snapshot: the state of another node after the entry `identity`.
    ///
    /// # Errors
    /// [`RestoreError::Database`], [`RestoreError::NoSpace`]
    pub fn begin(state: &State, identity: EntryId) -> Result<Self, RestoreError> {
        let shared = state.shared.clone();
        if !shared.space.permits_restore() {
            return Err(RestoreError::NoSpace);
        }
        let directory = shared.state_dir.database(shared.next_database());
        directory.remove_on_drop(true);
        let store =
            Store::create(directory, shared.options).map_err(|error| shared.restore_error(error.into()))?;
        Ok(Self {
            loader: Loader::new(store, identity),
            shared,
            identity,
            next: Some(Bytes::new()),
            is_copy: false,
        })
    }

    /// Prepares a copy to which all entries are [applied](Self::apply), from the first one on.
    ///
    /// # Errors
    /// [`RestoreError::Database`], [`RestoreError::NoSpace`]
    pub fn before_first_entry(state: &State) -> Result<Self, RestoreError> {
        let mut staging = Self::begin(state, EntryId::ZERO)?;
        staging.next = None;
        staging.loader.seal().map_err(|error| staging.shared.restore_error(error))?;
        // The first configuration is in no entry. If this is a later one, the entries replace it.
        let begun = staging.loader.store().begin_with(&state.configuration());
        begun.map_err(|error| staging.shared.restore_error(error))?;
        Ok(staging)
    }

    /// The last entry that the snapshot covers.
    #[must_use]
    pub const fn identity(&self) -> EntryId {
        self.identity
    }

    /// The position of the next chunk; `None` if the snapshot is complete.
    #[must_use]
    pub fn position(&self) -> Option<SnapshotPosition> {
        self.next.clone().map(|cursor| SnapshotPosition { snapshot: self.identity, cursor })
    }

    /// Stores a chunk, if it is the next one. Chunks may arrive repeatedly and in any order.
    ///
    /// # Errors
    /// See [`RestoreError`]. After any of them, this snapshot can only be dropped.
    pub fn write(&mut self, chunk: &SnapshotChunk) -> Result<Progress, RestoreError> {
        let SnapshotChunk { position, next, data, checksum } = chunk;
        if position.snapshot != self.identity {
            return Err(RestoreError::OtherSnapshot { expected: self.identity, found: position.snapshot });
        }
        if self.next.as_ref() != Some(&position.cursor) {
            return Ok(Progress::Ignored);
        }
        let found = crc32c::crc32c(data);
        if found != *checksum {
            return Err(RestoreError::Checksum { expected: *checksum, found });
        }
        // Cursors must grow, so that no source can keep a restore going forever.
        if next.as_ref().is_some_and(|next| *next <= position.cursor) {
            return Err(Malformed("a cursor that does not advance").into());
        }
        self.store_rows(snapshot::decode(data.clone(), self.identity)?)?;
        if next.is_none() {
            // Here, a lack of space only restarts the transfer.
            self.loader.seal().map_err(|error| self.shared.restore_error(error))?;
        }
        self.next.clone_from(next);
        Ok(if next.is_some() { Progress::Continues } else { Progress::Complete })
    }

    /// Stores a row without its value, in place of a chunk, if it is the next one.
    #[must_use]
    pub fn write_lost(&mut self, lost: &LostValue) -> Progress {
        if lost.position.snapshot != self.identity || self.next.as_ref() != Some(&lost.position.cursor) {
            return Progress::Ignored;
        }
        self.loader.add_lost(lost);
        self.next = Some(lost.next_cursor());
        Progress::Continues
    }

    /// Stores keys from a source that has no chunks, such as a backup. Each key must be valid, occur once, and be
    /// no later than the [identity](Self::identity).
    ///
    /// # Errors
    /// [`RestoreError::Database`], [`RestoreError::NoSpace`]
    pub fn load(&mut self, records: Vec<(Bytes, Record)>) -> Result<(), RestoreError> {
        let row = |(key, record)| StoredRow { table: Table::Data(record), key, value: Bytes::new() };
        self.store_rows(records.into_iter().map(row).collect())
    }

    /// Stores users and roles from such a source, under the same conditions.
    ///
    /// # Errors
    /// [`RestoreError::Database`], [`RestoreError::NoSpace`]
    pub fn load_access(&mut self, rows: Vec<Row>) -> Result<(), RestoreError> {
        let stored = |row: Row| StoredRow {
            key: format::access_key(&row.record.key()),
            value: format::access_value(&row),
            table: Table::Meta(MetaRow::Access(Box::new(row))),
        };
        self.store_rows(rows.into_iter().map(stored).collect())
    }

    /// As [`install`](Self::install), after the last [`load`](Self::load).
    ///
    /// # Errors
    /// See [`InstallError`].
    pub fn install_loaded(mut self) -> Result<(), InstallError> {
        self.loader.seal()?;
        Self { next: None, ..self }.install()
    }

    /// Applies the entries that follow a complete snapshot, which then has the identity of the last one.
    ///
    /// # Errors
    /// [`RestoreError::Database`], [`RestoreError::NoSpace`]
    ///
    /// # Panics
    /// Chunks are missing, or as for [`State::apply`].
    pub fn apply<E: Borrow<Entry>>(&mut self, entries: &[E]) -> Result<(), RestoreError> {
        assert!(self.next.is_none(), "entries follow the last chunk");
        let store = self.loader.store();
        let fill = store.gather(entries);
        self.identity = store.applied();
        if fill >= Fill::High {
            store.move_upto(self.identity.index).map_err(|error| self.shared.restore_error(error))?;
        }
        Ok(())
    }

    /// Makes the [applied](Self::apply) entries durable. From now on, this may replace only a state that has applied
    /// exactly the same entries.
    ///
    /// # Errors
    /// [`RestoreError::Database`], [`RestoreError::NoSpace`]
    pub fn seal_as_copy(&mut self) -> Result<(), RestoreError> {
        self.is_copy = true;
        let store = self.loader.store();
        let sealed = store.move_upto(self.identity.index).and_then(|()| Ok(store.database().checkpoint()?));
        sealed.map_err(|error| self.shared.restore_error(error))
    }

    /// Makes the snapshot the state, durably. All handles to the state see it from then on. Open views
    /// continue with the old state, which is removed after the last of them.
    ///
    /// # Errors
    /// See [`InstallError`].
    pub fn install(self) -> Result<(), InstallError> {
        self.install_in_steps(|_| ())
    }

    pub(crate) fn store_rows(&mut self, rows: Vec<StoredRow>) -> Result<(), RestoreError> {
        if !self.shared.space.permits_restore() {
            return Err(RestoreError::NoSpace);
        }
        let added = rows.into_iter().try_for_each(|row| self.loader.add(row).map(drop));
        added.map_err(|error| self.shared.restore_error(error))
    }

    /// Calls `after` at each point where a crash would leave something different.
    pub(crate) fn install_in_steps(self, mut after: impl FnMut(Step)) -> Result<(), InstallError> {
        let Self { shared, loader, identity, next, is_copy } = self;
        let store = Arc::new(loader.into_store());
        if next.is_some() {
            return Err(InstallError::Incomplete);
        }
        let writer = shared.writer.lock();
        let applied = shared.store().applied();
        if identity.index < applied.index {
            return Err(InstallError::Behind { snapshot: identity.index, applied: applied.index });
        }
        // Only little is written here, so the reserve is enough.
        shared.space.suffices();
        after(Step::Sealed);
        shared.state_dir.prepare_current(store.directory().number()).map_err(InstallError::Switch)?;
        after(Step::Prepared);
        // From here on, the files may be the state after a restart, even if the switch reports an error.
        store.directory().remove_on_drop(false);
        shared.state_dir.switch_current().map_err(InstallError::Switch)?;
        after(Step::Switched);
        if !is_copy {
            shared.adopt_settings_and_users(&store);
        }
        let mut current = shared.store.write();
        let old = std::mem::replace(&mut *current, store);
        drop(current);
        old.directory().remove_on_drop(true);
        // The next start removes it otherwise.
        let _ = shared.state_dir.unmark(old.directory().number());
        drop(old);
        after(Step::Removed);
        drop(writer);
        Ok(())
    }
}

impl Shared {
    fn restore_error(&self, error: ApplyError) -> RestoreError {
        match error {
            ApplyError::Database(error) if self.space.explains(&error) => RestoreError::NoSpace,
            ApplyError::Database(error) => error.into(),
            ApplyError::Content(error) => error.into(),
        }
    }
}
