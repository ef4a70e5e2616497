//! The replica's view of its log: the id at each version, the durable prefix, and the entries still needed in
//! memory.

use std::collections::VecDeque;
use std::ops::RangeBounds;
use std::sync::Arc;

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::{Entry, Payload};
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::{EntryId, Epoch, Version};

use crate::effects::PersistId;
use crate::input::Recovered;

/// The bytes that an entry takes in memory beside its encoding, roughly.
const ENTRY_OVERHEAD: usize = 200;

/// The log, as a sequence of ids from `base` to `last`, with the newest entries themselves.
#[derive(Debug)]
pub struct Log<P = Mutation> {
    /// The entry before the first.
    base: EntryId,
    /// Each epoch after `base` with the first version that it wrote, in order.
    runs: VecDeque<(Epoch, Version)>,
    last: Version,
    /// Entries up to `last`: at least those that are not applied yet.
    tail: VecDeque<Arc<Entry<P>>>,
    tail_bytes: usize,
    /// Everything up to here is on disk.
    durable: Version,
    /// Batches being persisted, each with the version up to which it makes the log durable.
    persisting: VecDeque<(PersistId, Version)>,
}

impl<P: Payload> Log<P> {
    /// The log that a node has found on its disk.
    #[must_use]
    pub fn recover(recovered: &Recovered<P>) -> Self {
        let mut log = Self {
            base: recovered.base,
            runs: recovered.epochs.iter().copied().collect(),
            last: recovered.last.version,
            tail: VecDeque::new(),
            tail_bytes: 0,
            durable: recovered.last.version,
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

    /// The version of the last entry.
    #[must_use]
    pub const fn last(&self) -> Version {
        self.last
    }

    pub(crate) const fn durable(&self) -> Version {
        self.durable
    }

    pub(crate) fn last_id(&self) -> EntryId {
        self.id_at(self.last).expect("the last entry has an id")
    }

    /// The id of the entry at `version`; `None` before `base` and after `last`.
    pub(crate) fn id_at(&self, version: Version) -> Option<EntryId> {
        if version == self.base.version {
            return Some(self.base);
        }
        if version < self.base.version || version > self.last {
            return None;
        }
        let after = self.runs.partition_point(|&(_, first)| first <= version);
        let (epoch, _) = self.runs[after - 1];
        Some(EntryId::new(epoch, version))
    }

    /// Whether this log holds the entry.
    pub(crate) fn holds(&self, id: EntryId) -> bool {
        self.id_at(id.version) == Some(id)
    }

    /// The last entry of this log that may also be in a log containing `id`: at or before `id`'s version and
    /// in no later epoch, because epochs never decrease along a log. `None` if that would precede `base`.
    pub(crate) fn last_possible_match(&self, id: EntryId) -> Option<EntryId> {
        // The first run that is too new ends the part in which to look.
        let runs = self.runs.partition_point(|&(epoch, _)| epoch <= id.epoch);
        let end = self.runs.get(runs).map_or(self.last, |&(_, first)| first.previous());
        self.id_at(end.min(id.version)).filter(|here| here.epoch <= id.epoch)
    }

    /// The entry at `version`, if it is in memory.
    #[must_use]
    pub fn entry(&self, version: Version) -> Option<&Arc<Entry<P>>> {
        let start = self.last.get() - self.tail.len() as u64;
        let index = version.get().checked_sub(start + 1)?;
        self.tail.get(usize::try_from(index).ok()?)
    }

    /// The first version whose entry is in memory.
    pub(crate) fn first_in_memory(&self) -> Version {
        Version::new(self.last.get() - self.tail.len() as u64).next()
    }

    /// The bytes that the entries in memory take, roughly.
    pub(crate) const fn memory_bytes(&self) -> usize {
        self.tail_bytes
    }

    /// Appends the entry with the next version.
    pub fn append(&mut self, entry: Arc<Entry<P>>) {
        assert_eq!(entry.id.version, self.last.next(), "entries are appended without gaps");
        let epoch = entry.id.epoch;
        assert!(epoch >= self.last_id().epoch, "epochs never decrease along a log");
        if self.runs.back().is_none_or(|&(newest, _)| newest != epoch) {
            self.runs.push_back((epoch, entry.id.version));
        }
        self.last = entry.id.version;
        self.tail_bytes += footprint(&entry);
        self.tail.push_back(entry);
    }

    /// Drops every entry after `version`; returns them, newest first.
    pub fn truncate_after(&mut self, version: Version) -> Vec<Arc<Entry<P>>> {
        let mut dropped = Vec::new();
        while self.last > version {
            let entry =
                self.tail.pop_back().expect("entries that can be dropped are not applied, so in memory");
            self.tail_bytes -= footprint(&entry);
            self.last = self.last.previous();
            dropped.push(entry);
        }
        while self.runs.back().is_some_and(|&(_, first)| first > version) {
            self.runs.pop_back();
        }
        mutant!(TruncationKeepsDurable => return dropped);
        self.durable = self.durable.min(version);
        for (_, upto) in &mut self.persisting {
            *upto = (*upto).min(version);
        }
        dropped
    }

    /// Resets the log after a snapshot, which makes everything up to `base` durable in the state.
    pub(crate) fn reset(&mut self, base: EntryId) {
        self.base = base;
        self.last = base.version;
        self.durable = base.version;
        self.runs.clear();
        self.tail.clear();
        self.tail_bytes = 0;
        for (_, upto) in &mut self.persisting {
            *upto = base.version;
        }
    }

    /// Forgets ids up to `base`, which is no longer on disk.
    pub(crate) fn trim(&mut self, base: EntryId) {
        if base.version <= self.base.version || !self.holds(base) {
            return;
        }
        while self.runs.get(1).is_some_and(|&(_, first)| first <= base.version.next()) {
            self.runs.pop_front();
        }
        if base.version == self.last {
            self.runs.clear();
        } else if let Some(run) = self.runs.front_mut() {
            run.1 = run.1.max(base.version.next());
        }
        self.base = base;
        // Trimmed entries are in the durable state, whether or not the log has reported its sync yet.
        self.durable = self.durable.max(base.version);
    }

    /// Releases entries from memory, oldest first, until the cache fits; never one after `applied`.
    pub(crate) fn release(&mut self, applied: Version, cache_bytes: usize) {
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
        let follows = entry.id.version.get().checked_sub(1) == Some(last.version.get())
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
