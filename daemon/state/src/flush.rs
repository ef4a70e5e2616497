//! Moves entries into the database and makes them durable, as far as the disk has space.
//!
//! A write that fails for lack of space changes nothing: memory and the log have what the database lacks.

use std::sync::atomic::Ordering;

use quorumkv_protocol::{EntryId, LogIndex};

use crate::error::ApplyError;
use crate::store::Store;
use crate::{Shared, State};

/// The space for partly filled blocks of files, and for lists of garbage.
const SLACK_BYTES: u64 = 512 << 10;

impl State {
    /// Like [`move_upto`](Self::move_upto), without any maintenance.
    ///
    /// # Errors
    /// The entries stay in memory. See [`ApplyError::cause`].
    pub fn flush_upto(&self, upto: LogIndex) -> Result<(), ApplyError> {
        self.shared.move_upto(upto).map(drop)
    }
}

impl Shared {
    /// Moves the entries up to an index into the database. Returns `false` if there is no space for them.
    pub(crate) fn move_upto(&self, upto: LogIndex) -> Result<bool, ApplyError> {
        let store = self.store();
        let Some(bytes) = store.buffered_bytes().filter(|_| store.stored().index < upto) else {
            return Ok(true);
        };
        let is_moved = self.space.permits_writes(bytes as u64 + store.checkpoint_space())
            && self.unless_full(store.move_upto(upto))?.is_some();
        self.is_move_blocked.store(!is_moved, Ordering::Relaxed);
        Ok(is_moved)
    }

    /// Makes durable what a database has, and returns its last entry; `None` if there is no space for that.
    pub(crate) fn checkpoint(&self, store: &Store) -> Result<Option<EntryId>, ApplyError> {
        let stored = store.stored();
        // It is tried even without the space, because it frees some.
        let _claim = store.database().backlog().is_dirty.then(|| self.space.claim(store.checkpoint_space()));
        self.unless_full(store.database().checkpoint().map(|()| stored))
    }

    /// Turns a failure for lack of space into `None`.
    pub(crate) fn unless_full<T>(
        &self,
        result: Result<T, impl Into<ApplyError>>,
    ) -> Result<Option<T>, ApplyError> {
        match result.map_err(Into::into) {
            Err(ApplyError::Database(error)) if self.space.explains(&error) => Ok(None),
            result => result.map(Some),
        }
    }
}

impl Store {
    /// The space that every write leaves, so that a checkpoint can follow.
    pub(crate) fn checkpoint_space(&self) -> u64 {
        self.database().backlog().manifest_bytes + SLACK_BYTES
    }
}
