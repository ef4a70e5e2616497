//! Equal ids mean equal entries after equal prefixes, on all nodes at all times, and no log drops what is
//! committed (docs/design/writes.md#replication; Raft's log matching).

use std::collections::BTreeMap;
use std::sync::Arc;

use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId, WriteId};
use quorumkv_replica::LogRecord;

use super::commits::Commits;
use crate::model::disk::Image;

/// Every entry ever logged, with its predecessor.
#[derive(Default)]
pub(crate) struct Entries(BTreeMap<EntryId, (Arc<Entry>, EntryId)>);

impl Entries {
    /// A node with the log `before` appends these records.
    pub(super) fn logged(&mut self, id: NodeId, before: &Image, records: &[LogRecord], commits: &Commits) {
        // Accepting an entry implies a promise of its epoch, even if the promise record was lost.
        let (mut last, mut promise) = (before.last(), before.promise.max(before.last().epoch));
        let check_dropped = |from: LogIndex, by: EntryId, promise: Epoch| {
            check_dropped(id, before, from, by, promise, commits);
        };
        for (place, record) in records.iter().enumerate() {
            match record {
                LogRecord::Promise(higher) => promise = promise.max(*higher),
                LogRecord::Base(base) => {
                    promise = promise.max(base.epoch);
                    check_dropped(base.index.next(), *base, promise);
                    last = *base;
                }
                LogRecord::Entry(entry) => {
                    promise = promise.max(entry.id.epoch);
                    if entry.id.index <= last.index {
                        check_dropped(entry.id.index, entry.id, promise);
                    }
                    let previous = if entry.id.index <= last.index {
                        id_at(entry.id.index.previous(), before, &records[..place])
                    } else {
                        last
                    };
                    self.check(id, entry, previous);
                    last = entry.id;
                }
            }
        }
    }

    /// The index of the logged entry that made this change.
    pub(super) fn index_of(&self, write: WriteId) -> LogIndex {
        let mut later = self.0.range(EntryId::new(write.epoch, write.version.lowest_index())..);
        let (id, _) = later.find(|(_, (entry, _))| entry.write_id() == write).expect("it was logged");
        id.index
    }

    fn check(&mut self, id: NodeId, entry: &Arc<Entry>, previous: EntryId) {
        let (known, after) = self.0.entry(entry.id).or_insert_with(|| (Arc::clone(entry), previous));
        let is_same = Arc::ptr_eq(known, entry) || known == entry;
        assert!(is_same, "{id} logs another entry as {} than was logged before", entry.id);
        // Entries covered by a snapshot are not known individually.
        let fits = *after == previous || *after == EntryId::ZERO || previous == EntryId::ZERO;
        assert!(fits, "{id} logs {} after {previous}, and another node after {after}", entry.id);
    }
}

/// The entry at an index of a log with these records appended. One batch may replace an index several times.
fn id_at(index: LogIndex, log: &Image, records: &[LogRecord]) -> EntryId {
    let mut ids = records.iter().filter_map(|record| match record {
        LogRecord::Entry(entry) => Some(entry.id),
        LogRecord::Base(base) => Some(*base),
        LogRecord::Promise(_) => None,
    });
    ids.rfind(|id| id.index == index).or_else(|| log.id_at(index)).unwrap_or(EntryId::ZERO)
}

/// The entries from this index on are replaced by another entry or a snapshot. None of them may have been
/// committed in an epoch at or below this node's promise. A later epoch may commit entries that an earlier
/// leader would replace: its voters reject that leader, and the copies on other nodes were not counted.
fn check_dropped(id: NodeId, before: &Image, from: LogIndex, by: EntryId, promise: Epoch, commits: &Commits) {
    let committed = commits.entries().len() as u64;
    let dropped = before.entries.iter().rev().take_while(|entry| entry.id.index >= from);
    for entry in dropped.filter(|entry| entry.id.index.get() <= committed && entry.id != by) {
        let known = commits.entry(entry.id.index).id;
        let counts = promise >= commits.epoch_of(entry.id.index);
        assert!(known != entry.id || !counts, "{id} drops {known}, which is committed, for {by}");
    }
}
