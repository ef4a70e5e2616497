//! Producers: they pipeline records, and retry those whose outcome is unknown.

use std::collections::VecDeque;

use bytes::Bytes;
use quorumkv_broker::wire::batch;
use quorumkv_broker::wire::batch::single;
use quorumkv_broker::wire::records::{PartitionProduceData, ProduceRequest, TopicProduceData};
use quorumkv_broker::wire::topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use quorumkv_broker::wire::{ErrorCode, Request, Response};

use super::clients::{Role, Subject};
use super::compaction;
use super::history::{PARTITIONS, TOPIC};
use super::retention::timestamp;
use super::world::World;
use crate::cluster::Cluster;

/// Maximum number of records from the oldest unacknowledged one on, as in Kafka's clients. Responses may overtake
/// each other here, unlike on a connection, so counting only the unacknowledged ones would exceed what a broker remembers.
const MAX_IN_FLIGHT: i32 = 5;

/// The header prefix in which the broker sets the offset and the leader epoch.
pub(super) const BROKER_FIELD_BYTES: usize = 16;

pub(super) const PRODUCE: i16 = 9;
pub(super) const CREATE_TOPICS: i16 = 5;

/// A record that is not acknowledged.
struct Pending {
    number: i32,
    record: Bytes,
    is_sent: bool,
    was_sent_before: bool,
}

pub(super) struct Producer {
    /// −1 unless the producer is idempotent.
    id: i64,
    partition: i32,
    next: i32,
    pending: VecDeque<Pending>,
    lacks_topic: bool,
}

impl Producer {
    pub(super) const fn new(id: i64, partition: i32) -> Self {
        Self { id, partition, next: 0, pending: VecDeque::new(), lacks_topic: true }
    }

    pub(super) fn retry_pending(&mut self) {
        for pending in &mut self.pending {
            pending.was_sent_before |= pending.is_sent;
            pending.is_sent = false;
        }
    }

    fn record(&self, client: usize, now: u64, is_compacted: bool) -> Bytes {
        let text = format!("{client}-{}", self.next);
        let (value, time_ms) = (text.as_bytes(), timestamp(self.next, now));
        let record = if is_compacted {
            compaction::record(self.next, value, time_ms)
        } else {
            single(b"", value, time_ms)
        };
        if self.id < 0 { record } else { batch::with_producer(&record, self.id, 0, self.next) }
    }
}

impl World {
    fn producer(&mut self, name: usize) -> &mut Producer {
        match &mut self.clients[name].role {
            Role::Producer(producer) => producer,
            _ => unreachable!("only producers are asked for"),
        }
    }

    pub(super) fn produce(&mut self, name: usize) {
        if self.clients[name].connection.is_none() {
            let Some(leader) = self.known_leader() else { return };
            if !self.connect(name, leader) {
                return;
            }
        }
        if self.producer(name).lacks_topic {
            self.producer(name).lacks_topic = false;
            let mut settings = vec![("min.insync.replicas", self.min_in_sync.to_string())];
            if self.is_compacted {
                settings.extend(compaction::settings());
            }
            let config = |(name, value): (&str, String)| CreatableTopicConfig {
                name: name.to_owned(),
                value: Some(value),
            };
            let topic = CreatableTopic {
                name: TOPIC.to_owned(),
                num_partitions: PARTITIONS,
                replication_factor: -1,
                configs: settings.into_iter().map(config).collect(),
                ..Default::default()
            };
            let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
            self.send_request(name, Subject::Topic, CREATE_TOPICS, Request::CreateTopics(request));
        }
        let more = if self.clients_stopped { 0 } else { self.rng.usize(0..3) };
        let (now, is_compacted) = (self.now, self.is_compacted);
        let producer = self.producer(name);
        for _ in 0..more {
            if producer.pending.front().is_none_or(|oldest| producer.next - oldest.number < MAX_IN_FLIGHT) {
                let (number, record) = (producer.next, producer.record(name, now, is_compacted));
                let pending = Pending { number, record, is_sent: false, was_sent_before: false };
                producer.pending.push_back(pending);
                producer.next += 1;
            }
        }
        let index = producer.partition;
        let mut unsent = Vec::new();
        for pending in producer.pending.iter_mut().filter(|pending| !pending.is_sent) {
            pending.is_sent = true;
            unsent.push((pending.number, pending.record.clone()));
        }
        for (number, record) in unsent {
            let partition_data = vec![PartitionProduceData { index, records: Some(record) }];
            let topic = TopicProduceData { name: TOPIC.to_owned(), partition_data, ..Default::default() };
            let request =
                ProduceRequest { acks: -1, timeout_ms: 1_000, topic_data: vec![topic], ..Default::default() };
            self.send_request(name, Subject::Record(number), PRODUCE, Request::Produce(request));
        }
    }

    /// Returns whether the record was acknowledged.
    pub(super) fn on_produce_response(&mut self, name: usize, number: i32, response: Response) -> bool {
        let Response::Produce(response) = response else { panic!("a record was answered by {response:?}") };
        let answer = &response.responses[0].partition_responses[0];
        let (offset, code) = (answer.base_offset, answer.error_code);
        self.note(|| format!("client {name}: record {number} is answered: {code}, {offset}"));
        let producer = self.producer(name);
        let place = producer.pending.iter().position(|pending| pending.number == number);
        let place = place.expect("a record is pending until it is acknowledged");
        if code != 0 {
            let is_retriable = [
                ErrorCode::NotLeaderOrFollower,
                ErrorCode::UnknownTopicOrPartition,
                ErrorCode::OutOfOrderSequenceNumber,
                ErrorCode::NotEnoughReplicas,
                ErrorCode::NotEnoughReplicasAfterAppend,
                ErrorCode::RequestTimedOut,
            ];
            let is_lost = code == ErrorCode::OutOfOrderSequenceNumber.number() && place == 0;
            let is_retriable = is_retriable.iter().any(|passing| passing.number() == code) && !is_lost;
            assert!(is_retriable, "record {number} of client {name} fails permanently: {code}");
            producer.lacks_topic = code == ErrorCode::UnknownTopicOrPartition.number();
            self.clients[name].disconnect();
            return false;
        }
        let sent = producer.pending.remove(place).expect("it was found");
        let partition = producer.partition;
        let stored = self.history.record(partition, offset);
        assert!(
            stored.is_some_and(|stored| stored[BROKER_FIELD_BYTES..] == sent.record[BROKER_FIELD_BYTES..]),
            "record {number} of client {name} is acknowledged and is not at offset {offset}"
        );
        let end = self.history.acknowledged.entry(partition).or_default();
        *end = (*end).max(offset + 1);
        self.summary.produced += 1;
        self.summary.repeated += u64::from(sent.was_sent_before);
        true
    }
}
