//! The replica's view of its log: the id at each index, the durable prefix, and the entries still needed in
//! memory.

use std::collections::VecDeque;
use std::ops::RangeBounds;
use std::sync::Arc;

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::{Entry, Payload};
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::{EntryId, Epoch, LogIndex};

use crate::effects::PersistId;
use crate::input::Recovered;

/// The bytes that an entry takes in memory beside its encoding, roughly.
const ENTRY_OVERHEAD: usize = 200;

/// The log, as a sequence of ids from `base` to `last`, with the newest entries themselves.
#[derive(Debug)]
pub struct Log<P = Mutation> {
    /// The entry before the first.
    base: EntryId,
    /// Each epoch after `base` with the first index that it wrote, in order.
    runs: VecDeque<(Epoch, LogIndex)>,
    last: LogIndex,
    /// Entries up to `last`: at least those that are not applied yet.
    tail: VecDeque<Arc<Entry<P>>>,
    tail_bytes: usize,
    /// Everything up to here is on disk.
    durable: LogIndex,
    /// Batches being persisted, each with the index up to which it makes the log durable.
    persisting: VecDeque<(PersistId, LogIndex)>,
}

impl<P: Payload> Log<P> {
    /// The log that a node has found on its disk.
    #[must_use]
    pub fn recover(recovered: &Recovered<P>) -> Self {
        let mut log = Self {
            base: recovered.base,
            runs: recovered.epochs.iter().copied().collect(),
            last: recovered.last.index,
            tail: VecDeque::new(),
            tail_bytes: 0,
            durable: recovered.last.index,
            persisting: VecDeque::new(),
        };
        for entry in &recovered.unapplied {
            log.tail_bytes += footprint(entry);
            log.tail.push_back(Arc::clone(entry));
        }
        assert_eq!(log.last_id(), recovered.last, "the epochs of a recovered log lead to its last entry");
        log
    }

    pub(crate) const fn base(&self) -> EntryId {
        self.base
    }

    /// The index of the last entry.
    #[must_use]
    pub const fn last(&self) -> LogIndex {
        self.last
    }

    pub(crate) const fn durable(&self) -> LogIndex {
        self.durable
    }

    pub(crate) fn last_id(&self) -> EntryId {
        self.id_at(self.last).expect("the last entry has an id")
    }

    /// The id of the entry at `index`; `None` before `base` and after `last`.
    pub(crate) fn id_at(&self, index: LogIndex) -> Option<EntryId> {
        if index == self.base.index {
            return Some(self.base);
        }
        if index < self.base.index || index > self.last {
            return None;
        }
        let after = self.runs.partition_point(|&(_, first)| first <= index);
        let (epoch, _) = self.runs[after - 1];
        Some(EntryId::new(epoch, index))
    }

    /// Whether this log holds the entry.
    pub(crate) fn holds(&self, id: EntryId) -> bool {
        self.id_at(id.index) == Some(id)
    }

    /// The last entry of this log that may also be in a log containing `id`: at or before `id`'s index and
    /// in no later epoch, because epochs never decrease along a log. `None` if that would precede `base`.
    pub(crate) fn last_possible_match(&self, id: EntryId) -> Option<EntryId> {
        // The first run that is too new ends the part in which to look.
        let runs = self.runs.partition_point(|&(epoch, _)| epoch <= id.epoch);
        let end = self.runs.get(runs).map_or(self.last, |&(_, first)| first.previous());
        self.id_at(end.min(id.index)).filter(|here| here.epoch <= id.epoch)
    }

    /// The entry at `index`, if it is in memory.
    #[must_use]
    pub fn entry(&self, index: LogIndex) -> Option<&Arc<Entry<P>>> {
        let start = self.last.get() - self.tail.len() as u64;
        let index = index.get().checked_sub(start + 1)?;
        self.tail.get(usize::try_from(index).ok()?)
    }

    /// The first index whose entry is in memory.
    pub(crate) fn first_in_memory(&self) -> LogIndex {
        LogIndex::new(self.last.get() - self.tail.len() as u64).next()
    }

    /// The bytes that the entries in memory take, roughly.
    pub(crate) const fn memory_bytes(&self) -> usize {
        self.tail_bytes
    }

    /// Appends the entry with the next index.
    pub fn append(&mut self, entry: Arc<Entry<P>>) {
        assert_eq!(entry.id.index, self.last.next(), "entries are appended without gaps");
        let epoch = entry.id.epoch;
        assert!(epoch >= self.last_id().epoch, "epochs never decrease along a log");
        if self.runs.back().is_none_or(|&(newest, _)| newest != epoch) {
            self.runs.push_back((epoch, entry.id.index));
        }
        self.last = entry.id.index;
        self.tail_bytes += footprint(&entry);
        self.tail.push_back(entry);
    }

    /// Drops every entry after `index`; returns them, newest first.
    pub fn truncate_after(&mut self, index: LogIndex) -> Vec<Arc<Entry<P>>> {
        let mut dropped = Vec::new();
        while self.last > index {
            let entry =
                self.tail.pop_back().expect("entries that can be dropped are not applied, so in memory");
            self.tail_bytes -= footprint(&entry);
            self.last = self.last.previous();
            dropped.push(entry);
        }
        while self.runs.back().is_some_and(|&(_, first)| first > index) {
            self.runs.pop_back();
        }
        mutant!(TruncationKeepsDurable => return dropped);
        self.durable = self.durable.min(index);
        for (_, upto) in &mut self.persisting {
            *upto = (*upto).min(index);
        }
        dropped
    }

    /// Resets the log after a snapshot, which makes everything up to `base` durable in the state.
    pub(crate) fn reset(&mut self, base: EntryId) {
        self.base = base;
        self.last = base.index;
        self.durable = base.index;
        self.runs.clear();
        self.tail.clear();
        self.tail_bytes = 0;
        for (_, upto) in &mut self.persisting {
            *upto = base.index;
        }
    }

    /// Forgets ids up to `base`, which is no longer on disk.
    pub(crate) fn trim(&mut self, base: EntryId) {
        if base.index <= self.base.index || !self.holds(base) {
            return;
        }
        while self.runs.get(1).is_some_and(|&(_, first)| first <= base.index.next()) {
            self.runs.pop_front();
        }
        if base.index == self.last {
            self.runs.clear();
        } else if let Some(run) = self.runs.front_mut() {
            run.1 = run.1.max(base.index.next());
        }
        self.base = base;
        // Trimmed entries are in the durable state, whether or not the log has reported its sync yet.
        self.durable = self.durable.max(base.index);
    }

    /// Releases entries from memory, oldest first, until the cache fits; never one after `applied`.
    pub(crate) fn release(&mut self, applied: LogIndex, cache_bytes: usize) {
        while self.tail_bytes > cache_bytes && self.first_in_memory() <= applied {
            let Some(entry) = self.tail.pop_front() else { return };
            self.tail_bytes -= footprint(&entry);
        }
    }

    /// Everything appended so far goes to the disk with this batch.
    pub(crate) fn persisting(&mut self, id: PersistId) {
        self.persisting.push_back((id, self.last));
    }

    /// The batch, and all before it, are on disk.
    pub(crate) fn persisted(&mut self, id: PersistId) {
        while let Some(&(batch, upto)) = self.persisting.front() {
            if batch > id {
                return;
            }
            self.durable = self.durable.max(upto);
            self.persisting.pop_front();
        }
    }
}

/// The bytes that an entry takes in memory, roughly.
#[must_use]
pub fn footprint<P>(entry: &Entry<P>) -> usize {
    ENTRY_OVERHEAD + entry.body.bytes().len()
}

/// Whether received entries follow `previous` consecutively, have non-decreasing epochs within `epochs`, and
/// can be applied.
pub(crate) fn is_valid_sequence<P: Payload>(
    previous: EntryId,
    entries: &[Arc<Entry<P>>],
    epochs: impl RangeBounds<Epoch>,
) -> bool {
    let mut last = previous;
    entries.iter().all(|entry| {
        let follows = entry.id.index.get().checked_sub(1) == Some(last.index.get())
            && entry.id.epoch >= last.epoch
            && epochs.contains(&entry.id.epoch)
            && entry.is_applicable();
        last = entry.id;
        follows
    })
}

#[cfg(test)]
#[path = "log_tests.rs"]
mod tests;
