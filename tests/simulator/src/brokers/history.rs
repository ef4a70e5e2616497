//! The committed history of the cluster, in log order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_broker::core::compaction::Progress;
use quorumkv_broker::core::log::{Change, PartitionBatch, PartitionId};
use quorumkv_broker::wire::batch::Batch;
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{EntryId, LogIndex, NodeId};

use super::admins::SETTINGS;
use super::compaction::{Key, keyed_record};
use super::members::GROUP;
use crate::cluster::record_committed;

/// The topic of all clients.
pub(super) const TOPIC: &str = "t";

/// Its partition count.
pub(super) const PARTITIONS: i32 = 2;

/// The records of each partition.
pub(super) type Records = BTreeMap<PartitionId, PartitionLog>;

/// The files of a partition.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct PartitionLog {
    /// Batches of one record each, by offset.
    pub(super) batches: BTreeMap<i64, Bytes>,
    pub(super) end: i64,
    pub(super) progress: Progress,
}

/// Appends records, as the files of a broker do.
pub(super) fn append(records: &mut Records, parts: &[PartitionBatch]) {
    for part in parts {
        let batch = Batch::read(&part.batch).expect("only batches that were checked are logged");
        let partition = records.entry(part.partition).or_default();
        assert_eq!(batch.base, partition.end, "a record gets the next offset");
        partition.batches.insert(batch.base, part.batch.clone());
        partition.end = batch.end();
    }
}

/// The entry and the times of a record.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) entry: EntryId,
    /// The time that its producer has given it.
    pub(super) timestamp_ms: i64,
    pub(super) committed_ms: i64,
}

/// Everything committed so far.
pub(super) struct History {
    entries: BTreeMap<LogIndex, Arc<Entry<Change>>>,
    records: Records,
    /// The last sequence number of each idempotent producer.
    numbers: BTreeMap<i64, i32>,
    pub(super) members: Configuration,
    /// The members of all committed configurations.
    pub(super) admitted: BTreeSet<NodeId>,
    /// The end offset of the acknowledged records, by partition.
    pub(super) acknowledged: BTreeMap<i32, i64>,
    /// For each record, by partition.
    origins: BTreeMap<i32, Vec<Origin>>,
    /// The offsets of the records with each key, by partition.
    pub(super) offsets_by_key: BTreeMap<(i32, Key), Vec<i64>>,
    /// The first offsets of the partitions.
    pub(super) starts: BTreeMap<i32, i64>,
    /// The partitions and offsets of the records that some broker has rightly compacted.
    pub(super) compacted: BTreeSet<(i32, i64)>,
    /// The notes of the group that has members, and the offsets that those have committed.
    pub(super) notes: Vec<String>,
    pub(super) member_offsets: BTreeSet<i64>,
    /// The settings of the administrators.
    pub(super) settings: BTreeMap<&'static str, u64>,
    /// The fewest voters that the cluster has had.
    pub(super) fewest_voters: usize,
}

impl History {
    pub(super) fn new(members: Configuration) -> Self {
        Self {
            entries: BTreeMap::new(),
            records: Records::new(),
            numbers: BTreeMap::new(),
            origins: BTreeMap::new(),
            offsets_by_key: BTreeMap::new(),
            starts: BTreeMap::new(),
            compacted: BTreeSet::new(),
            notes: Vec::new(),
            member_offsets: BTreeSet::new(),
            settings: BTreeMap::new(),
            fewest_voters: members.voters.len(),
            admitted: members.members().map(|member| member.node).collect(),
            members,
            acknowledged: BTreeMap::new(),
        }
    }

    pub(super) fn committed(&mut self, id: NodeId, entry: &Arc<Entry<Change>>, now_ms: i64) {
        if !record_committed(&mut self.entries, id, entry) {
            return;
        }
        match &*entry.body {
            Body::Configure(change) => {
                self.members = change.configuration.clone();
                self.admitted.extend(self.members.members().map(|member| member.node));
                self.fewest_voters = self.fewest_voters.min(self.members.voters.len());
            }
            Body::Write(Change::Append(parts)) => {
                append(&mut self.records, parts);
                for part in parts {
                    let batch = Batch::read(&part.batch).expect("it was read before");
                    let partition = part.partition.index;
                    self.numbered(&batch);
                    let origin =
                        Origin { entry: entry.id, timestamp_ms: batch.newest_ms, committed_ms: now_ms };
                    self.origins.entry(partition).or_default().push(origin);
                    if let Some((key, _)) = keyed_record(&part.batch) {
                        self.offsets_by_key.entry((partition, key)).or_default().push(batch.base);
                    }
                }
            }
            Body::Write(Change::Trim(trims)) => {
                trims.iter().for_each(|(partition, start)| self.trimmed(partition.index, *start, now_ms));
            }
            Body::Write(Change::Configure { settings, .. }) => self.configured(settings),
            Body::Write(Change::Commit { group, offsets, .. }) if group == GROUP => {
                self.member_offsets.extend(offsets.iter().map(|it| it.offset));
                self.notes.extend(offsets.iter().filter(|it| it.offset < 0).map(|it| it.metadata.clone()));
            }
            Body::Write(_) | Body::Open => {}
        }
    }

    /// Administrators only raise their settings.
    fn configured(&mut self, settings: &[(String, String)]) {
        for setting in SETTINGS {
            let value =
                settings.iter().find(|(name, _)| name == setting).and_then(|(_, value)| value.parse().ok());
            let (value, before) = (value.unwrap_or(0), self.settings.entry(setting).or_default());
            assert!(
                value >= *before,
                "a change of another setting takes {setting} back from {before} to {value}"
            );
            *before = value;
        }
    }

    /// The first offset of a partition.
    pub(super) fn start(&self, partition: i32) -> i64 {
        self.starts.get(&partition).copied().unwrap_or_default()
    }

    /// The origin of the record at an offset.
    pub(super) fn origin(&self, partition: i32, offset: i64) -> Option<Origin> {
        self.origins.get(&partition)?.get(usize::try_from(offset).ok()?).copied()
    }

    /// The records of an idempotent producer are stored exactly once, in order.
    fn numbered(&mut self, batch: &Batch) {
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
        records.batches.get(&offset)
    }
}
