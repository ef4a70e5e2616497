//! The write buffer: applied entries that are not in the database yet.
//!
//! Entries are applied here, and go into the database together. Most values are soon replaced, above all
//! results of requests, so they never reach the database. Nothing is lost by that: the log has all entries
//! that the database lacks when the process exits.
//!
//! A reader copies nothing of the buffer. It keeps a [handle](BatchHandle) to each batch, and ignores the changes
//! after its version. While there are readers, a batch keeps the replaced values that they can see.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::{EntryId, LogIndex, Version};
use quorumkv_replica::requests::{Requests, Row};

use crate::batch::{Batch, Change};
use crate::position::Position;

/// The entries since the last move into the database, and those that are being moved.
#[derive(Debug)]
pub(crate) struct Recent {
    open: Batch,
    /// The handle to the open batch, which its readers share.
    handle: BatchHandle,
    /// The version of the newest reader.
    read_at: AtomicU64,
    /// The batches that take no more entries, oldest first. They stay visible here until the database has them.
    sealed: VecDeque<Sealed>,
    /// How many times the database has changed.
    moves: u64,
    /// While history is on, this node has all changes from this version on. Some may be compacted.
    complete_from: Version,
}

/// A batch that takes no more entries, and the first version whose changes are kept if history is on.
pub(crate) type Sealed = (Arc<Batch>, Option<Version>);

/// How much the write buffer holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fill {
    /// Nothing has to be done.
    Low,
    /// It should be moved to the database.
    High,
    /// No more entries should be applied before a move has ended.
    Full,
}

/// Refers to a batch. It is empty while that is the open one, and keeps it alive afterwards.
#[derive(Clone, Default, Debug)]
pub(crate) struct BatchHandle(Arc<OnceLock<Arc<Batch>>>);

impl BatchHandle {
    /// The batch, if it no longer changes.
    pub(crate) fn closed(&self) -> Option<&Batch> {
        self.0.get().map(Arc::as_ref)
    }
}

impl Recent {
    /// An empty buffer that follows this position.
    pub(crate) fn after(position: Position, settings: ClusterSettings) -> Self {
        Self {
            open: Batch::after(position, settings),
            handle: BatchHandle::default(),
            read_at: AtomicU64::new(0),
            sealed: VecDeque::new(),
            moves: 0,
            complete_from: settings.compacted,
        }
    }

    /// The position after the last applied entry.
    pub(crate) const fn position(&self) -> Position {
        self.open.end
    }

    /// The version after the entry `stored`, which ends a batch.
    pub(crate) fn version_at(&self, stored: EntryId) -> Version {
        let next = self.batches().find(|batch| batch.end.applied.index > stored.index);
        next.map_or(self.open.end, |batch| batch.before).version
    }

    /// The settings after the last applied entry.
    pub(crate) const fn settings(&self) -> ClusterSettings {
        self.open.settings
    }

    /// The batch that entries are applied to.
    pub(crate) const fn open(&self) -> &Batch {
        &self.open
    }

    /// The batches, oldest first.
    pub(crate) fn batches(&self) -> impl DoubleEndedIterator<Item = &Batch> {
        self.sealed.iter().map(|(batch, _)| &**batch).chain([&self.open])
    }

    /// The batch that follows what the database certainly has.
    pub(crate) fn oldest(&self) -> &Batch {
        self.sealed.front().map_or(&self.open, |(batch, _)| batch)
    }

    /// The number of batches that take no more entries.
    pub(crate) fn sealed_count(&self) -> usize {
        self.sealed.len()
    }

    /// Applies an entry, and updates the table of requests.
    ///
    /// # Panics
    /// The entry does not follow the last applied one.
    pub(crate) fn add(&mut self, entry: &Entry, requests: &mut Requests) {
        let has_readers = Arc::strong_count(&self.handle.0) > 1;
        let pinned = if has_readers { Version::new(*self.read_at.get_mut()) } else { Version::ZERO };
        let had_history = self.settings().history.is_some();
        self.open.add(entry, requests, pinned);
        if !had_history && self.settings().history.is_some() {
            self.complete_from = self.settings().compacted;
        }
    }

    /// Continues as if entries without effects had led to this index.
    pub(crate) fn skip_to(&mut self, index: LogIndex) {
        let applied = &mut self.open.end.applied;
        assert!(index >= applied.index, "index {index} is before {applied}");
        applied.index = index;
    }

    /// The last change of the key, if the database does not have it.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Change> {
        self.batches().rev().find_map(|batch| batch.change_at(key, batch.end.version))
    }

    /// The batches after the entry `stored`, oldest first, for a reader at the applied version.
    pub(crate) fn share(&self, stored: EntryId) -> Vec<BatchHandle> {
        self.read_at.store(self.position().version.get(), Ordering::Relaxed);
        let sealed = self.sealed.iter().filter(|(batch, _)| batch.end.applied.index > stored.index);
        let open = (!self.open.is_empty()).then(|| self.handle.clone());
        sealed.map(|(batch, _)| BatchHandle(Arc::new(Arc::clone(batch).into()))).chain(open).collect()
    }

    /// The first version from which on this node has all changes, if history is on.
    pub(crate) fn complete_from(&self) -> Option<Version> {
        self.settings().history.map(|_| self.complete_from)
    }

    /// The changes before this version are about to be removed.
    pub(crate) fn prune(&mut self, before: Version) {
        self.complete_from = self.complete_from.max(before);
    }

    /// The approximate bytes that the database lacks; `None` if it has all entries.
    pub(crate) fn buffered_bytes(&self) -> Option<usize> {
        (!self.oldest().is_empty()).then(|| self.batches().map(|batch| batch.bytes).sum())
    }

    /// Ends the open batch, unless it is empty. `results` are those of its entries, and `deletions` the row after
    /// them. The next one keeps its keys sorted if it `is_ordered`.
    pub(crate) fn seal(&mut self, results: Vec<Row>, deletions: Option<Bytes>, is_ordered: bool) {
        if !self.open.is_empty() {
            let next = self.open.successor(is_ordered);
            self.open.results = results;
            self.open.deletions = deletions;
            let batch = self.replace_open(next);
            self.sealed.push_back((batch, self.complete_from()));
        }
    }

    /// Leaves the open batch to its readers.
    fn replace_open(&mut self, next: Batch) -> Arc<Batch> {
        let batch = Arc::new(std::mem::replace(&mut self.open, next));
        std::mem::take(&mut self.handle).0.get_or_init(|| Arc::clone(&batch));
        batch
    }

    /// The oldest sealed batch.
    pub(crate) fn next_to_move(&self) -> Option<Sealed> {
        self.sealed.front().cloned()
    }

    /// The database and the row cache have that batch.
    pub(crate) fn moved(&mut self) {
        self.sealed.pop_front();
        self.moves += 1;
    }

    /// Joins all batches after a failed move, so that deletes can cancel the puts for which there is no space.
    pub(crate) fn unseal(&mut self) {
        while let Some((batch, _)) = self.sealed.pop_back() {
            self.replace_open(Arc::unwrap_or_clone(batch).followed_by(&self.open));
        }
    }

    /// How many times the database has changed. A row that was read from it is up to date as long as this
    /// number stays the same, unless the key is in memory.
    pub(crate) const fn moves(&self) -> u64 {
        self.moves
    }
}
