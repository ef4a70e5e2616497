//! The history that the log of a cluster records, in its order.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_broker::log::{Change, Part, PartitionId};
use quorumkv_broker::wire::batch::Batch;
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{NodeId, Version};

/// The topic that everybody reads and writes.
pub(super) const TOPIC: &str = "t";

/// How many partitions it has.
pub(super) const PARTITIONS: i32 = 2;

/// The records of partitions. Each stands at the place that its offset says.
pub(super) type Records = BTreeMap<PartitionId, Vec<Bytes>>;

/// Appends records, as the files of a broker do.
pub(super) fn append(records: &mut Records, parts: &[Part]) {
    for part in parts {
        let batch = Batch::read(&part.batch).expect("only batches that were checked are logged");
        let partition = records.entry(part.partition).or_default();
        let end = i64::try_from(partition.len()).expect("there are few");
        assert_eq!(batch.base, end, "a record gets the next offset");
        partition.push(part.batch.clone());
    }
}

/// All that was committed.
pub(super) struct History {
    entries: BTreeMap<Version, Arc<Entry<Change>>>,
    records: Records,
    /// The last number of each producer that has an identity.
    numbers: BTreeMap<i64, i32>,
    pub(super) members: Configuration,
    /// Up to where producers know that records stand, by partitions.
    pub(super) acknowledged: BTreeMap<i32, i64>,
}

impl History {
    pub(super) fn new(members: Configuration) -> Self {
        Self {
            entries: BTreeMap::new(),
            records: Records::new(),
            numbers: BTreeMap::new(),
            members,
            acknowledged: BTreeMap::new(),
        }
    }

    pub(super) fn committed(&mut self, id: NodeId, entry: &Arc<Entry<Change>>) {
        let version = entry.id.version;
        if let Some(before) = self.entries.get(&version) {
            assert!(
                before.id == entry.id && before.body == entry.body,
                "{id} has committed another {version:?}"
            );
            return;
        }
        if let Some((last, _)) = self.entries.last_key_value() {
            assert!(version == last.next(), "{id} has committed {version:?} after {last:?}");
        }
        self.entries.insert(version, Arc::clone(entry));
        match &*entry.body {
            Body::Configure(change) => self.members = change.configuration.clone(),
            Body::Write(Change::Append(parts)) => {
                append(&mut self.records, parts);
                parts.iter().for_each(|part| self.numbered(&part.batch));
            }
            Body::Write(_) | Body::Open => {}
        }
    }

    /// Every numbered record stands there once, after those before it.
    fn numbered(&mut self, record: &[u8]) {
        let batch = Batch::read(record).expect("it was read before");
        if batch.producer >= 0 {
            let last = self.numbers.insert(batch.producer, batch.sequence);
            let next = last.map_or(0, |last| last + 1);
            assert_eq!(
                batch.sequence, next,
                "producer {} has its records in their order, once",
                batch.producer
            );
        }
    }

    /// The record at an offset.
    pub(super) fn record(&self, partition: i32, offset: i64) -> Option<&Bytes> {
        let (_, records) = self.records.iter().find(|(id, _)| id.index == partition)?;
        records.get(usize::try_from(offset).ok()?)
    }
}
