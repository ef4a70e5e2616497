//! A log on disk that survives a crash only as far as it was synced.

use std::collections::VecDeque;
use std::sync::Arc;

use quorumkv_protocol::entry::{Entry, Payload};
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::{EntryId, Epoch, LogIndex};
use quorumkv_replica::{LogRecord, Outgoing, PersistId, Recovered};

/// The result of reading a log's records from the beginning.
#[derive(Clone, Debug)]
pub(crate) struct Image<P = Mutation> {
    pub(crate) promise: Epoch,
    /// The entry before the first.
    pub(crate) base: EntryId,
    pub(crate) entries: VecDeque<Arc<Entry<P>>>,
}

/// A batch that was written and is not synced yet.
#[derive(Debug)]
struct Batch<P> {
    id: PersistId,
    records: VecDeque<LogRecord<P>>,
    when_durable: Vec<Outgoing<P>>,
}

/// The log of one node.
#[derive(Debug)]
pub(crate) struct Disk<P = Mutation> {
    /// The log that survives a crash.
    pub(crate) synced: Image<P>,
    /// The log that a reader sees.
    pub(crate) written: Image<P>,
    pending: VecDeque<Batch<P>>,
}

impl<P: Payload> Image<P> {
    const fn fresh() -> Self {
        Self { promise: Epoch::ZERO, base: EntryId::ZERO, entries: VecDeque::new() }
    }

    pub(crate) fn last(&self) -> EntryId {
        self.entries.back().map_or(self.base, |entry| entry.id)
    }

    /// The id of the entry at `index`; `None` before the base and after the last.
    pub(crate) fn id_at(&self, index: LogIndex) -> Option<EntryId> {
        if index == self.base.index {
            return Some(self.base);
        }
        let index = index.get().checked_sub(self.base.index.get() + 1)?;
        self.entries.get(usize::try_from(index).ok()?).map(|entry| entry.id)
    }

    pub(crate) fn holds(&self, id: EntryId) -> bool {
        self.id_at(id.index) == Some(id)
    }

    fn take(&mut self, record: &LogRecord<P>) {
        match record {
            LogRecord::Promise(epoch) => {
                assert!(*epoch > self.promise, "the log is told of promises that grow");
                self.promise = *epoch;
            }
            LogRecord::Entry(entry) => {
                let index = entry.id.index;
                assert!(index > self.base.index, "entry {} lies before the log's base", entry.id);
                while self.last().index >= index {
                    self.entries.pop_back();
                }
                assert_eq!(self.last().index.next(), index, "the log has no gaps");
                self.entries.push_back(Arc::clone(entry));
            }
            LogRecord::Base(base) => {
                self.base = *base;
                self.entries.clear();
            }
        }
    }

    fn truncate_after(&mut self, index: LogIndex) {
        while self.last().index > index && self.entries.pop_back().is_some() {}
    }

    /// Whether `found` is a valid recovery of this log. It may start earlier, since trimming deletes whole
    /// segments.
    fn is_read_as(&self, found: &Self) -> bool {
        let same = self.promise == found.promise && self.last() == found.last();
        let first = self.base.index.max(found.base.index).next();
        let tail = |image: &Self| {
            let skip = usize::try_from(first.since(image.base.index) - 1).expect("logs are short");
            image.entries.iter().skip(skip).cloned().collect::<Vec<_>>()
        };
        same && found.base.index <= self.base.index && tail(self) == tail(found)
    }

    fn trim(&mut self, base: EntryId) {
        if self.holds(base) {
            self.entries.retain(|entry| entry.id.index > base.index);
            self.base = base;
        }
    }

    /// Entries from `from` on, up to `max_bytes` of them but at least one; none if the log no longer has
    /// them.
    pub(crate) fn read(&self, from: LogIndex, max_bytes: usize) -> Vec<Arc<Entry<P>>> {
        if from <= self.base.index {
            return Vec::new();
        }
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for entry in self.entries.iter().filter(|entry| entry.id.index >= from) {
            bytes += 200;
            if !entries.is_empty() && bytes > max_bytes {
                break;
            }
            entries.push(Arc::clone(entry));
        }
        entries
    }
}

impl<P: Payload> Disk<P> {
    pub(crate) fn new() -> Self {
        Self { synced: Image::fresh(), written: Image::fresh(), pending: VecDeque::new() }
    }

    /// Appends a batch. It and its messages wait to be synced.
    pub(crate) fn write(
        &mut self,
        id: PersistId,
        records: Vec<LogRecord<P>>,
        when_durable: Vec<Outgoing<P>>,
    ) {
        for record in &records {
            self.written.take(record);
        }
        self.pending.push_back(Batch { id, records: records.into(), when_durable });
    }

    /// Syncs the oldest batch; returns it, and the messages that waited for it.
    pub(crate) fn sync(&mut self) -> Option<(PersistId, Vec<Outgoing<P>>)> {
        let batch = self.pending.pop_front()?;
        for record in &batch.records {
            self.synced.take(record);
        }
        Some((batch.id, batch.when_durable))
    }

    /// How many records are not synced.
    pub(crate) fn unsynced(&self) -> usize {
        self.pending.iter().map(|batch| batch.records.len()).sum()
    }

    /// After a crash, a log holds the synced records and possibly a prefix of the others. Adopts `found` if
    /// it is such a log, and returns whether it is.
    pub(crate) fn crash_to(&mut self, found: &Image<P>) -> bool {
        let pending: Vec<LogRecord<P>> = self.pending.drain(..).flat_map(|batch| batch.records).collect();
        let mut image = self.synced.clone();
        let mut next = pending.iter();
        loop {
            if image.is_read_as(found) {
                break;
            }
            match next.next() {
                Some(LogRecord::Entry(entry)) if entry.id.index <= image.last().index => {
                    // A node truncates entries before it overwrites them.
                    image.truncate_after(entry.id.index.previous());
                    if image.is_read_as(found) {
                        break;
                    }
                    image.take(&LogRecord::Entry(Arc::clone(entry)));
                }
                Some(record) => image.take(record),
                None => return false,
            }
        }
        (self.written, self.synced) = (image.clone(), image);
        true
    }

    /// Loses the unsynced records, except the first `survivors`.
    pub(crate) fn crash(&mut self, survivors: usize) {
        let records = self.pending.drain(..).flat_map(|batch| batch.records);
        for record in records.take(survivors) {
            self.synced.take(&record);
        }
        self.written = self.synced.clone();
    }

    /// Trims entries up to `base`. Returns false if they are not all synced.
    pub(crate) fn trim(&mut self, base: EntryId) -> bool {
        let holds = self.synced.holds(base) && self.written.holds(base);
        if holds {
            self.synced.trim(base);
            self.written.trim(base);
        }
        holds
    }

    /// The recovered log of a node whose state has applied everything up to `applied`.
    ///
    /// The state may be ahead of the log: a snapshot was installed, or others committed an entry before this
    /// log synced it. The log then restarts from the state's index.
    pub(crate) fn recover(&mut self, applied: EntryId) -> Recovered<P> {
        assert!(self.pending.is_empty(), "a node that starts has written nothing yet");
        assert!(
            applied.index >= self.synced.base.index,
            "the log is trimmed only below what the state has saved"
        );
        if !self.synced.holds(applied) {
            self.synced.take(&LogRecord::Base(applied));
            self.written = self.synced.clone();
        }
        let log = &self.synced;
        let mut epochs: Vec<(Epoch, LogIndex)> = Vec::new();
        for entry in &log.entries {
            if epochs.last().is_none_or(|(epoch, _)| *epoch != entry.id.epoch) {
                epochs.push((entry.id.epoch, entry.id.index));
            }
        }
        let is_unapplied = |entry: &&Arc<Entry<P>>| entry.id.index > applied.index;
        Recovered {
            promise: log.promise,
            base: log.base,
            epochs,
            last: log.last(),
            applied,
            unapplied: log.entries.iter().filter(is_unapplied).cloned().collect(),
            damaged: false,
        }
    }
}
