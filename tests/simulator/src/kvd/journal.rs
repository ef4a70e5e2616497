//! A node's real write-ahead log on a simulated disk, checked against the model log.
//!
//! The replica and the invariants use the model. The real log must match it: after a crash it recovers
//! everything synced, and possibly a prefix of the rest.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use fastrand::Rng;
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::{Encoded, EntryId, Epoch, LogIndex, NodeId};
use quorumkv_replica::LogRecord;
use quorumkv_wal as wal;

use crate::disk::SimDisk;
use crate::model::disk::Image;

/// Segment size: small, for frequent rollover, but two blocks of records, because within one block the next
/// write erases the remains of a torn write.
const SEGMENT: u64 = 12 << 10;

/// The log of one node.
#[derive(Debug)]
pub(crate) struct Journal {
    disk: SimDisk,
    log: Option<wal::SteppedLog>,
    /// The offset in the last segment up to which a later record proves durability.
    witnessed: u64,
    /// The value of `witnessed` after the next sync.
    proven: u64,
}

impl Journal {
    /// An empty disk.
    pub(crate) fn new() -> Self {
        Self { disk: SimDisk::default(), log: None, witnessed: 0, proven: 0 }
    }

    /// Opens the log and reads all of it.
    pub(crate) fn open(&mut self) -> Result<Image, wal::OpenError> {
        let files: Arc<dyn wal::Files> = Arc::new(self.disk.clone());
        let options = wal::Options { segment_bytes: SEGMENT, files: Some(files), ..wal::Options::default() };
        let (log, found) = wal::Log::open(Path::new("log"), options, 0)?;
        let log = self.log.insert(log.in_steps());
        let reader = log.reader();
        let mut entries: VecDeque<Arc<Entry>> = VecDeque::new();
        let mut next = found.base.index + 1;
        while next <= found.last.index {
            for entry in reader.read(next, u64::MAX).expect("what was recovered can be read") {
                let body = Encoded::decode(entry.payload).expect("an intact record holds an entry");
                entries.push_back(Arc::new(Entry { id: id(entry.mark), body }));
                next += 1;
            }
        }
        assert_eq!(entries.back().map_or(id(found.base), |last| last.id), id(found.last));
        let promise = found.promise.map_or(Epoch::ZERO, epoch);
        Ok(Image { promise, base: id(found.base), entries })
    }

    fn log(&mut self) -> &mut wal::SteppedLog {
        self.log.as_mut().expect("a node that runs has its log open")
    }

    /// Writes records. Returns false on a disk failure, which is fatal to the process.
    pub(crate) fn write(&mut self, records: &[LogRecord]) -> bool {
        if records.is_empty() {
            return true;
        }
        let before = self.log().synced_offset();
        let written = self.log().write(records.iter().map(record).collect());
        self.proven = self.log().synced_offset();
        if self.proven < before {
            // The log rolled over, and the new segment proves nothing yet.
            self.witnessed = 0;
        }
        match written {
            Ok(()) => true,
            Err(wal::StepError::Io(_)) => false,
            Err(wal::StepError::Invalid(reason)) => panic!("the log refuses what the replica logs: {reason}"),
        }
    }

    /// Syncs the log. Returns false on a disk failure, which is fatal to the process.
    pub(crate) fn sync(&mut self) -> bool {
        let is_synced = self.log().sync().is_ok();
        if is_synced {
            self.witnessed = self.proven;
        }
        is_synced
    }

    /// Deletes whole segments up to `base`.
    pub(crate) fn trim(&mut self, base: EntryId) {
        self.log().trim(base.index.get() + 1);
    }

    /// Whether reading the log returns these entries.
    pub(crate) fn reads_as(&self, entries: &[Arc<Entry>]) -> bool {
        let (Some(first), Some(log)) = (entries.first(), &self.log) else { return true };
        let Ok(found) = log.reader().read(first.id.index.get(), u64::MAX) else { return false };
        let is_same = |(entry, found): (&Arc<Entry>, &wal::Entry)| {
            mark(entry.id) == found.mark && *entry.body.bytes() == found.payload
        };
        found.len() >= entries.len() && entries.iter().zip(&found).all(is_same)
    }

    pub(crate) fn fail_syncs_after(&self, more: u32) {
        self.disk.fail_syncs_after(more);
    }

    pub(crate) fn heal_syncs(&self) {
        self.disk.heal_syncs();
    }

    pub(crate) fn crash(&mut self, rng: &mut Rng) {
        self.log = None;
        self.disk.crash(rng);
    }

    /// Corrupts the log of a stopped node. Returns whether the corruption must be detected.
    pub(crate) fn damage(&mut self, rng: &mut Rng) -> bool {
        let end = self.witnessed;
        self.disk.damage(rng, end)
    }

    /// Deletes a file of the log of a stopped node. Returns whether there was one to delete.
    pub(crate) fn lose_newest_segment(&self) -> bool {
        self.disk.lose_newest_segment()
    }
}

fn record(record: &LogRecord) -> wal::Record {
    match record {
        LogRecord::Promise(epoch) => wal::Record::Promise { epoch: wal_epoch(*epoch) },
        LogRecord::Entry(entry) => {
            wal::Record::Entry { mark: mark(entry.id), payload: entry.body.bytes().clone() }
        }
        LogRecord::Base(id) => wal::Record::Base { mark: mark(*id) },
    }
}

fn wal_epoch(epoch: Epoch) -> wal::Epoch {
    wal::Epoch { counter: epoch.counter(), node: epoch.node().get() }
}

fn mark(id: EntryId) -> wal::Mark {
    wal::Mark { epoch: wal_epoch(id.epoch), index: id.index.get() }
}

fn epoch(epoch: wal::Epoch) -> Epoch {
    Epoch::new(epoch.counter, NodeId::new(epoch.node))
}

fn id(mark: wal::Mark) -> EntryId {
    EntryId::new(epoch(mark.epoch), LogIndex::new(mark.index))
}
