//! Committed prefixes are equal on all nodes at all times, and hold every request at most once
//! (docs/design/writes.md#replication).

use std::collections::BTreeMap;
use std::sync::Arc;

use quorumkv_protocol::membership::{Configuration, Replacement};
use quorumkv_protocol::mutation::{Completion, Entry};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId, RequestId};

use super::versions::Versions;
use crate::model::store::Store;

/// The longest log prefix that any node has committed.
pub(crate) struct Commits {
    entries: Vec<Arc<Entry>>,
    /// The epoch in which each entry was first committed.
    epochs: Vec<Epoch>,
    requests: BTreeMap<RequestId, LogIndex>,
    /// The latest committed configuration, or the initial one.
    configuration: Configuration,
    /// The state after every `CHECKPOINT` entries, starting with the empty state.
    checkpoints: Vec<Store>,
    newest: Store,
    /// The state checksum at each index, starting with zero.
    sums: Vec<u64>,
    pub(super) versions: Versions,
}

/// Entries between two checkpoints.
const CHECKPOINT: usize = 64;

impl Commits {
    pub(super) fn new(first: Configuration, results: usize) -> Self {
        let empty = Store::new(first.clone(), results);
        let sums = vec![empty.sum()];
        let checkpoints = vec![empty.clone()];
        let (entries, epochs, requests) = (Vec::new(), Vec::new(), BTreeMap::new());
        Self {
            entries,
            epochs,
            requests,
            configuration: first,
            checkpoints,
            newest: empty,
            sums,
            versions: Versions::new(),
        }
    }

    pub(super) fn entries(&self) -> &[Arc<Entry>] {
        &self.entries
    }

    pub(super) fn entry(&self, index: LogIndex) -> &Entry {
        &self.entries[usize::try_from(index.get() - 1).expect("runs are short")]
    }

    /// The entry of an acknowledged request.
    pub(super) fn entry_of(&self, request: RequestId) -> &Entry {
        self.entry(*self.requests.get(&request).unwrap_or_else(|| panic!("{request} is not committed")))
    }

    pub(super) const fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// The configuration in this entry, which must be committed.
    pub(super) fn configuration_of(&self, id: EntryId) -> &Configuration {
        let entry = self.entry(id.index);
        assert_eq!(entry.id, id, "it is not committed");
        entry.configuration().expect("it has brought a configuration")
    }

    /// The epoch in which this index was first committed. Its voters have promised that epoch.
    pub(super) fn epoch_of(&self, index: LogIndex) -> Epoch {
        self.epochs[usize::try_from(index.get() - 1).expect("runs are short")]
    }

    /// Records that a node with this promise committed the entry. Returns whether it is the first to do so.
    pub(super) fn commit(&mut self, id: NodeId, promise: Epoch, entry: &Arc<Entry>) -> bool {
        let place = usize::try_from(entry.id.index.get() - 1).expect("runs are short");
        if let Some(known) = self.entries.get(place) {
            assert_eq!(known, entry, "{id} commits something else than another node has");
            return false;
        }
        assert_eq!(place, self.entries.len(), "{id} commits {} and leaves a gap", entry.id);
        let last = self.entries.last().map_or(EntryId::ZERO, |last| last.id);
        assert!(entry.id.epoch >= last.epoch, "{id} commits {} after {last}", entry.id);
        if let Some(Completion { request, .. }) = entry.completion() {
            let before = self.requests.insert(request, entry.id.index);
            assert_eq!(before, None, "request {request} is committed again as {}", entry.id);
        }
        if let Some(configuration) = entry.configuration() {
            self.configuration = configuration.clone();
        }
        self.entries.push(Arc::clone(entry));
        self.epochs.push(promise);
        self.versions.commit(entry, &self.newest);
        self.newest.apply(entry);
        self.sums.push(self.newest.sum());
        if self.entries.len().is_multiple_of(CHECKPOINT) {
            self.checkpoints.push(self.newest.clone());
        }
        true
    }

    /// Number of completed voter replacements.
    pub(super) fn replacements(&self) -> u64 {
        let configurations: Vec<&Configuration> =
            self.entries.iter().filter_map(|entry| entry.configuration()).collect();
        let finished = |before: &Configuration, after: &Configuration| {
            let is_done = |one: &&Replacement| after.is_voter(one.new) && !after.is_voter(one.old);
            before.replacements.iter().filter(is_done).count() as u64
        };
        configurations.windows(2).map(|pair| finished(pair[0], pair[1])).sum()
    }

    /// Asserts that the state equals the result of applying the committed entries up to its index.
    pub(super) fn check_state(&self, id: NodeId, store: &Store) {
        assert_eq!(*store, self.state_at(store), "the state of {id} is not what was committed");
    }

    /// Whether the state matches the committed log.
    pub(super) fn is_intact(&self, store: &Store) -> bool {
        *store == self.state_at(store)
    }

    /// The expected state at the index of `store`.
    pub(super) fn state_at(&self, store: &Store) -> Store {
        let applied = usize::try_from(store.applied.index.get()).expect("runs are short");
        let from = applied / CHECKPOINT;
        let mut expected = self.checkpoints[from].clone();
        for entry in &self.entries[from * CHECKPOINT..applied] {
            expected.apply(entry);
        }
        expected
    }

    /// The state checksum at this index.
    pub(super) fn sum_at(&self, index: LogIndex) -> u64 {
        self.sums[usize::try_from(index.get()).expect("runs are short")]
    }
}
