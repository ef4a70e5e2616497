//! Removes the dead rows of the history (docs/design/history.md#compaction).
//!
//! A compaction only moves a mark. Each node removes the rows before it at its own pace, so snapshots and
//! digests skip them. Their space is then [reclaimed](super::reclaim) like that of deleted keys.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use fjall::Readable;
use quorumkv_protocol::Version;

use crate::compaction::MANIFEST_BYTES;
use crate::error::ReadError;
use crate::format::{self, ChangeId, ChangeRow};
use crate::store::Store;
use crate::{Shared, State};

/// How long dead rows stay, unless the disk is full. The gets of a transaction are replayed from them.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The size of one step, in bytes of tombstones. No entries are moved into the database meanwhile.
const STEP_BYTES: usize = 256 << 10;

/// The approximate bytes of the tombstones for one change, besides its key.
const TOMBSTONE_BYTES: usize = 64;

/// Removes dead rows. One thread calls [`run`](Self::run) repeatedly.
#[derive(Debug)]
pub struct Pruner {
    shared: Arc<Shared>,
    /// The database that the other fields describe.
    store: Weak<Store>,
    /// A compaction mark in its grace period, and when it was seen.
    waiting: Option<(Version, Instant)>,
    /// The changes before this version are to be removed.
    due: Version,
    /// The changes before this one are removed.
    cursor: ChangeId,
}

impl Pruner {
    /// Begins at the first version, because an earlier process may have left dead rows.
    #[must_use]
    pub fn new(state: &State) -> Self {
        let shared = Arc::clone(&state.shared);
        Self { shared, store: Weak::new(), waiting: None, due: Version::ZERO, cursor: ChangeId::default() }
    }

    /// Removes the rows that are due, unless the disk has no space for that or `stop` is set.
    ///
    /// # Errors
    /// See [`ReadError`]. After a failed write, the next move of entries fails too.
    pub fn run(&mut self, stop: &AtomicBool) -> Result<(), ReadError> {
        let grace_period = if self.shared.space.is_full() { Duration::ZERO } else { GRACE_PERIOD };
        self.run_after(grace_period, stop)
    }

    pub(crate) fn run_after(&mut self, grace_period: Duration, stop: &AtomicBool) -> Result<(), ReadError> {
        loop {
            // The database is released after each step, so that it can be reopened.
            let store = self.shared.store();
            self.follow(&store, grace_period);
            if self.cursor.version >= self.due || stop.load(Ordering::Relaxed) {
                return Ok(());
            }
            if !self.shared.space.permits_writes(2 * STEP_BYTES as u64 + MANIFEST_BYTES) {
                return Ok(());
            }
            match store.prune(self.cursor, self.due) {
                Ok(next) => self.cursor = next,
                Err(ReadError::Database(error)) if self.shared.space.explains(&error) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    /// Notes the compaction mark, and starts over if the database was reopened or replaced.
    fn follow(&mut self, store: &Arc<Store>, grace_period: Duration) {
        let store_now = Arc::downgrade(store);
        if !self.store.ptr_eq(&store_now) {
            (self.store, self.waiting) = (store_now, None);
            (self.due, self.cursor) = (Version::ZERO, ChangeId::default());
        }
        let mark = store.stored_mark();
        if mark > self.due && (self.waiting.is_none() || grace_period.is_zero()) {
            self.waiting = Some((mark, Instant::now()));
        }
        if let Some((mark, _)) = self.waiting.take_if(|(_, seen)| seen.elapsed() >= grace_period) {
            self.due = mark;
        }
    }
}

impl Store {
    /// The compaction mark in the database. A newer one in the write buffer does not count: snapshots are taken
    /// from the database, and must have all rows from its mark on.
    fn stored_mark(&self) -> Version {
        let recent = self.read_recent();
        let batch = recent.oldest();
        batch.settings_before.compacted.min(batch.before.version.next())
    }

    /// Removes some changes from `from` on and before a version, with the rows that they replaced. Returns where
    /// to continue.
    fn prune(&self, from: ChangeId, before: Version) -> Result<ChangeId, ReadError> {
        self.check()?;
        let (mut batch, mut bytes, mut next) = (self.new_batch(0), 0, ChangeId::first_of(before));
        for row in self.checkpoint().snapshot.range(self.changes(), from.encode()..next.encode()) {
            let (key, value) = row.into_inner()?;
            let (id, change) = (ChangeId::decode(&key)?, ChangeRow::decode(&value)?);
            if bytes > STEP_BYTES {
                next = id;
                break;
            }
            bytes += TOMBSTONE_BYTES + change.key.len();
            batch.remove(self.changes(), id.encode());
            if change.has_replaced() {
                batch.remove(self.past(), format::past_key(&change.key, id.version));
            }
        }
        if !batch.is_empty() {
            // Otherwise the collector of large values could write a removed row back.
            let _one_at_a_time = self.moving();
            self.write_recent().prune(before);
            self.write(batch, || ())?;
            self.left_garbage(Some(true));
        }
        Ok(next)
    }
}
