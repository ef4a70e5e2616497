//! The client that writes throughout a disaster, and the invariants of that time.
//!
//! - A record is acknowledged only when a majority of the brokers has it on disk. Of four or five brokers,
//!   two may suffice while a rescued cluster promotes its voters.
//! - Every leader has all acknowledged records, except those whose every disk the disaster has destroyed.
//! - An older copy promises nothing while the brokers that know better are down.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorumkv_broker::core::log::Change;
use quorumkv_broker::wire::batch::single;
use quorumkv_broker::wire::records::{PartitionProduceData, ProduceRequest, TopicProduceData};
use quorumkv_broker::wire::topics::{CreatableTopic, CreateTopicsRequest};
use quorumkv_broker::wire::{Request, Response};
use quorumkv_protocol::entry::Body;
use quorumkv_protocol::{Epoch, NodeId};

use super::clients::Call;
use super::history::Records;
use super::producers::{BROKER_FIELD_BYTES, CREATE_TOPICS, PRODUCE};
use super::retention::milliseconds;
use super::servers::Server;
use super::world::{Event, World};
use crate::cluster::Cluster;

const TOPIC: &str = "ledger";

#[derive(Default)]
pub(super) struct Ledger {
    /// The records without an answer, by the number of their request.
    sent: BTreeMap<u64, Bytes>,
    /// The acknowledged records that must survive.
    acknowledged: Vec<Record>,
    /// The time of the last acknowledgement.
    pub(super) served: u64,
    /// An older copy that must not vote, and the promise with which it has returned.
    pub(super) older_copy: Option<(NodeId, Epoch)>,
    /// The number of disks that must have a record when it is acknowledged.
    pub(super) min_disks: usize,
    pub(super) is_stopped: bool,
}

struct Record {
    offset: i64,
    batch: Bytes,
}

impl Record {
    fn is(&self, batch: &Bytes) -> bool {
        batch[BROKER_FIELD_BYTES..] == self.batch[BROKER_FIELD_BYTES..]
    }

    fn is_in(&self, records: &Records) -> bool {
        records.values().any(|log| log.batches.get(&self.offset).is_some_and(|batch| self.is(batch)))
    }

    fn is_on_disk_of(&self, server: &Server) -> bool {
        let is_logged = server.storage.disk.synced.entries.iter().any(|entry| {
            matches!(&*entry.body, Body::Write(Change::Append(parts)) if parts.iter().any(|it| self.is(&it.batch)))
        });
        is_logged || self.is_in(&server.storage.saved[1].records)
    }
}

impl World {
    /// Sends a record to every broker that accepts clients and takes itself for the leader.
    pub(super) fn write(&mut self) {
        if self.ledger.is_stopped {
            return;
        }
        for id in self.ids() {
            let leader =
                self.servers[&id].process.as_ref().filter(|it| it.core.leads() && self.site.is_ready(id));
            let Some(process) = leader else { continue };
            self.names += 1;
            let (name, call) = (TOPIC.to_owned(), Call::of_ledger(self.names));
            if process.core.state().names.contains_key(TOPIC) {
                let record = single(b"", &call.number.to_be_bytes(), milliseconds(self.now));
                self.ledger.sent.insert(call.number, record.clone());
                let partition_data = vec![PartitionProduceData { index: 0, records: Some(record) }];
                let topic_data = vec![TopicProduceData { name, partition_data, ..Default::default() }];
                let request =
                    ProduceRequest { acks: -1, timeout_ms: 1_000, topic_data, ..Default::default() };
                self.on_request(id, call, PRODUCE, Request::Produce(request));
            } else {
                let topic =
                    CreatableTopic { name, num_partitions: 1, replication_factor: -1, ..Default::default() };
                let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
                self.on_request(id, call, CREATE_TOPICS, Request::CreateTopics(request));
            }
        }
        let next = self.rng.u64(1_000..200_000);
        self.schedule(next, Event::Write);
    }

    pub(super) fn on_written(&mut self, number: u64, response: Option<Response>) {
        let (Some(batch), Some(Response::Produce(response))) = (self.ledger.sent.remove(&number), response)
        else {
            return;
        };
        let answer = &response.responses[0].partition_responses[0];
        if answer.error_code != 0 {
            return;
        }
        let record = Record { offset: answer.base_offset, batch };
        let (disks, brokers) = (self.disks_with(&record), self.machines.len());
        self.note(|| format!("record {} is acknowledged on {disks} disks", record.offset));
        assert!(disks >= self.ledger.min_disks, "a record is acknowledged on {disks} of {brokers} disks");
        self.ledger.acknowledged.push(record);
        self.ledger.served = self.now;
    }

    /// Gives up the records that none of the present disks has.
    pub(super) fn write_off_destroyed_records(&mut self) {
        let mut acknowledged = std::mem::take(&mut self.ledger.acknowledged);
        acknowledged.retain(|record| self.disks_with(record) > 0);
        self.ledger.acknowledged = acknowledged;
    }

    /// This broker serves every acknowledged record at its offset.
    pub(super) fn expect_acknowledged(&self, id: NodeId) {
        let records = &self.servers[&id].process.as_ref().expect("the broker runs").records;
        for record in &self.ledger.acknowledged {
            assert!(record.is_in(records), "{id} lacks the acknowledged record {}", record.offset);
        }
    }

    pub(super) fn expect_no_vote(&self, id: NodeId) {
        if let Some((_, promise)) = self.ledger.older_copy.filter(|(copy, _)| *copy == id) {
            assert!(
                self.servers[&id].storage.disk.written.promise == promise,
                "the older copy {id} has voted"
            );
        }
    }

    fn disks_with(&self, record: &Record) -> usize {
        self.machines.values().filter(|id| record.is_on_disk_of(&self.servers[id])).count()
    }
}
