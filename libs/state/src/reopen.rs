//! Reopens the database after it has failed for lack of space, or to empty its journals.
//!
//! After a failed write, fjall accepts no more writes, even if the disk was only full. Nothing is lost by
//! that, because memory and the log have everything that the database lacks. So the database is closed and
//! reopened when there is space, as after a process crash.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use quorumkv_protocol::{EntryId, Version};

use crate::Shared;
use crate::compaction::MANIFEST_BYTES;
use crate::error::{ApplyError, OpenStateError, PersistError};
use crate::store::Store;
use crate::worker::Mode;

/// How long readers of the old database have to finish. New readers wait meanwhile.
const READER_TIMEOUT: Duration = Duration::from_millis(50);

/// The minimum time between two reopenings. If the database fails again at once, there is too little space
/// for its work, and readers would wait for nothing.
const MIN_REOPEN_INTERVAL: Duration = Duration::from_secs(5);

impl Shared {
    /// Moves the entries up to a version from memory into the database. Returns `false` if there is no space
    /// for them. They then stay in memory, and nothing is lost.
    pub(crate) fn move_upto(&self, upto: Version) -> Result<bool, ApplyError> {
        if self.store().stored().version >= upto {
            return Ok(true);
        }
        let Some(bytes) = self.store().buffered_bytes() else { return Ok(true) };
        // The rows go to the journal, and then to a table.
        let has_room = || self.space.permits_writes(2 * bytes as u64 + MANIFEST_BYTES);
        let is_blocked = !has_room();
        self.is_move_blocked.store(is_blocked, Ordering::Relaxed);
        if is_blocked {
            // The leftovers of a failed compaction may be what fills the disk.
            let has_failed = self.store().check().is_err_and(|error| self.space.explains(&error));
            if !(has_failed && self.reopen()? && has_room()) {
                return Ok(false);
            }
        }
        match self.store().move_upto(upto) {
            Err(error) if self.space.explains(&error) => {}
            settled => return Ok(settled.map(|()| true)?),
        }
        if !self.reopen()? {
            return Ok(false);
        }
        match self.store().move_upto(upto) {
            Err(error) if self.space.explains(&error) => Ok(false),
            settled => Ok(settled.map(|()| true)?),
        }
    }

    /// Reopens the database if it has failed in the background for lack of space. Returns whether it can be
    /// written.
    pub(crate) fn recover(&self) -> Result<bool, ApplyError> {
        let checked = self.store().check();
        match checked {
            Err(error) if self.space.explains(&error) => self.reopen(),
            checked => Ok(checked.map(|()| true)?),
        }
    }

    /// Frees space of replaced values, and returns whether there is more to do. If that fails for lack of
    /// space, the next move reports it.
    pub(crate) fn clean(&self) -> Result<bool, ApplyError> {
        match self.store().collect_values(&self.space) {
            Err(error) if self.space.explains(&error) => Ok(false),
            cleaned => Ok(cleaned?),
        }
    }

    /// Makes the entries up to a version durable. Returns `false` if there is no space for them.
    pub(crate) fn persist(&self, upto: Version) -> Result<bool, PersistError> {
        if !self.move_upto(upto)? {
            return Ok(false);
        }
        // The database may have failed in the background with nothing left to move. Only the sync shows that.
        match self.store().sync() {
            Err(error) if self.space.explains(&error) => {}
            synced => return Ok(synced.map(|()| true)?),
        }
        if !self.reopen()? || !self.move_upto(upto)? {
            return Ok(false);
        }
        match self.store().sync() {
            Err(error) if self.space.explains(&error) => Ok(false),
            synced => Ok(synced.map(|()| true)?),
        }
    }

    /// Makes durable what the database has, without the entries that are only in memory. Returns the last
    /// durable entry, or `None` if the database has failed for lack of space.
    pub(crate) fn persist_stored(&self) -> Result<Option<EntryId>, PersistError> {
        let store = self.store();
        let stored = store.stored();
        match store.sync() {
            Err(error) if self.space.explains(&error) => Ok(None),
            synced => Ok(synced.map(|()| Some(stored))?),
        }
    }

    /// Closes and reopens a database that has failed. Returns `false` if that is not possible now.
    fn reopen(&self) -> Result<bool, ApplyError> {
        if !self.store().has_leftover_tables() && !self.space.permits_writes(MANIFEST_BYTES) {
            // Do not block readers for a reopen that cannot succeed now.
            self.is_reopen_pending.store(false, Ordering::Relaxed);
            return Ok(false);
        }
        self.replace(|store| {
            tracing::warn!(target: crate::LOG_TARGET, "cannot write the state for lack of space; reopening it");
            // Opening writes a little.
            self.space.suffices();
            self.space.forget();
            store.reopen(self.options, Mode::for_opening(&self.space), false)
        })
    }

    /// Flushes the database, and reopens it with empty journals. Returns `false` if that is not possible now.
    pub(crate) fn reopen_flushed(&self) -> Result<bool, ApplyError> {
        self.replace(|store| {
            let is_flushed = match store.check().and_then(|()| store.flush_all(&self.space)) {
                Ok(is_flushed) => is_flushed,
                // The next move finds out why it has failed.
                Err(error) => {
                    self.space.explains(&error);
                    store.worker().fail();
                    return Ok(store);
                }
            };
            let mode = if store.can_run_worker(&self.space) { Mode::Background } else { Mode::Manual };
            if !is_flushed && mode == store.worker().mode() {
                return Ok(store);
            }
            tracing::debug!(target: crate::LOG_TARGET, is_flushed, ?mode, "reopening the state");
            store.reopen(self.options, mode, is_flushed)
        })
    }

    /// Passes the database through `reopen` when nobody reads it. Returns `false` if that is not possible now.
    fn replace(
        &self,
        reopen: impl FnOnce(Store) -> Result<Store, OpenStateError>,
    ) -> Result<bool, ApplyError> {
        let mut reopened = self.reopened.lock().unwrap_or_else(PoisonError::into_inner);
        if reopened.is_some_and(|reopened| reopened.elapsed() < MIN_REOPEN_INTERVAL) {
            self.is_reopen_pending.store(false, Ordering::Relaxed);
            return Ok(false);
        }
        let mut current = self.store.write().unwrap_or_else(PoisonError::into_inner);
        let started = Instant::now();
        let store = loop {
            match current.take().map(Arc::try_unwrap) {
                Some(Ok(store)) => break store,
                Some(Err(read)) => *current = Some(read),
                None => return Ok(false),
            }
            if started.elapsed() > READER_TIMEOUT {
                self.is_reopen_pending.store(true, Ordering::Relaxed);
                return Ok(false);
            }
            std::thread::sleep(Duration::from_millis(1));
        };
        self.is_reopen_pending.store(false, Ordering::Relaxed);
        *current = Some(Arc::new(reopen(store)?));
        *reopened = Some(Instant::now());
        Ok(true)
    }
}
