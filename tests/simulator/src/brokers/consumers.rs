//! Consumers: they fetch from any broker, commit their offsets, and resume from the committed offsets.

use quorumkv_broker::wire::batch::Batch;
use quorumkv_broker::wire::groups::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetFetchRequest,
    OffsetFetchRequestTopic,
};
use quorumkv_broker::wire::records::{
    FetchPartition, FetchRequest, FetchTopic, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use quorumkv_broker::wire::{ErrorCode, Request, Response};

use super::clients::{Role, Subject};
use super::history::TOPIC;
use super::world::World;
use crate::cluster::Cluster;

const FETCH: i16 = 11;
const COMMIT: i16 = 6;
const COMMITTED: i16 = 5;
const LIST_OFFSETS: i16 = 5;

/// The special timestamp for the end offset.
const END: i64 = -1;

/// A consumer's request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Query {
    /// A fetch from this offset.
    Records(i64),
    /// A commit of this offset.
    Commit(i64),
    /// A query of the committed offset.
    Committed,
    /// A query of the end offset, which must be at least this.
    End(i64),
}

pub(super) struct Consumer {
    partition: i32,
    offset: i64,
    /// The last acknowledged commit.
    committed: i64,
    /// Later commits with unknown outcomes.
    perhaps: Vec<i64>,
}

impl Consumer {
    pub(super) const fn new(partition: i32) -> Self {
        Self { partition, offset: 0, committed: -1, perhaps: Vec::new() }
    }
}

impl World {
    fn consumer(&mut self, name: usize) -> &mut Consumer {
        match &mut self.clients[name].role {
            Role::Consumer(consumer) => consumer,
            _ => unreachable!("only consumers are asked for"),
        }
    }

    pub(super) fn consume(&mut self, name: usize) {
        if self.clients_stopped || !self.clients[name].in_flight.is_empty() {
            return;
        }
        let choice = self.rng.u32(0..12);
        let broker = if choice < 8 { Some(self.any_server()) } else { self.known_leader() };
        if !broker.is_some_and(|broker| self.connect(name, broker)) {
            return;
        }
        let (min_bytes, max_wait_ms) = ([1, 1, 200][self.rng.usize(0..3)], self.rng.i32(0..600));
        let group_id = format!("g{name}");
        let (partition, topic) = (self.consumer(name).partition, TOPIC.to_owned());
        let offset = self.consumer(name).offset;
        let (query, version, request) = match choice {
            8 | 9 => {
                self.consumer(name).perhaps.push(offset);
                let partition = OffsetCommitRequestPartition {
                    partition_index: partition,
                    committed_offset: offset,
                    ..Default::default()
                };
                let partitions = vec![partition];
                let topics = vec![OffsetCommitRequestTopic { name: topic, partitions, ..Default::default() }];
                let request = OffsetCommitRequest { group_id, topics, ..Default::default() };
                (Query::Commit(offset), COMMIT, Request::OffsetCommit(request))
            }
            10 => {
                let topic = OffsetFetchRequestTopic { name: topic, partition_indexes: vec![partition] };
                let request =
                    OffsetFetchRequest { group_id, topics: Some(vec![topic]), ..Default::default() };
                (Query::Committed, COMMITTED, Request::OffsetFetch(request))
            }
            11 => {
                let least = self.history.acknowledged.get(&partition).copied().unwrap_or_default();
                let partition =
                    ListOffsetsPartition { partition_index: partition, timestamp: END, ..Default::default() };
                let topics = vec![ListOffsetsTopic { name: topic, partitions: vec![partition] }];
                let request = ListOffsetsRequest { topics, ..Default::default() };
                (Query::End(least), LIST_OFFSETS, Request::ListOffsets(request))
            }
            _ => {
                let partition = FetchPartition {
                    partition,
                    fetch_offset: offset,
                    partition_max_bytes: 1_000,
                    ..Default::default()
                };
                let topics = vec![FetchTopic { topic, partitions: vec![partition], ..Default::default() }];
                let request =
                    FetchRequest { max_wait_ms, min_bytes, max_bytes: 2_000, topics, ..Default::default() };
                (Query::Records(offset), FETCH, Request::Fetch(request))
            }
        };
        self.send_request(name, Subject::Query(query), version, request);
    }

    /// Returns whether the broker could answer.
    pub(super) fn on_query_response(&mut self, name: usize, query: Query, response: Response) -> bool {
        match (query, response) {
            (Query::Records(offset), Response::Fetch(response)) => {
                let found = &response.responses[0].partitions[0];
                let start = self.history.start(found.partition_index);
                if found.error_code == ErrorCode::OffsetOutOfRange.number() && offset < start {
                    self.consumer(name).offset = start;
                    return true;
                }
                // A broker that lags may lack the topic, or the offset.
                let is_retriable = [ErrorCode::UnknownTopicOrPartition, ErrorCode::OffsetNotAvailable];
                if found.error_code != 0 {
                    let is_retriable =
                        is_retriable.iter().any(|passing| passing.number() == found.error_code);
                    assert!(
                        is_retriable,
                        "client {name} cannot read at {offset}: error {}",
                        found.error_code
                    );
                    return false;
                }
                self.check_records(name, offset, found.records.as_deref().unwrap_or_default());
            }
            (Query::Commit(offset), Response::OffsetCommit(response)) => {
                let code = response.topics[0].partitions[0].error_code;
                if code != 0 {
                    let is_retriable = [ErrorCode::NotCoordinator, ErrorCode::UnknownTopicOrPartition];
                    let is_retriable = is_retriable.iter().any(|passing| passing.number() == code);
                    assert!(is_retriable, "client {name} cannot commit {offset}: error {code}");
                    return false;
                }
                let consumer = self.consumer(name);
                consumer.committed = offset;
                consumer.perhaps.clear();
                self.summary.commits += 1;
            }
            (Query::Committed, Response::OffsetFetch(response)) => {
                let code = response
                    .topics
                    .first()
                    .map_or(response.error_code, |topic| topic.partitions[0].error_code);
                if code != 0 || response.error_code != 0 {
                    return false;
                }
                let found = response.topics[0].partitions[0].committed_offset;
                let consumer = self.consumer(name);
                let Consumer { committed, perhaps, .. } = &*consumer;
                assert!(
                    found == *committed || perhaps.contains(&found),
                    "client {name} has committed {committed}, perhaps {perhaps:?}, and resumes at {found}"
                );
                // Earlier commits can no longer take effect.
                let known = consumer.perhaps.iter().position(|&offset| offset == found);
                consumer.perhaps.drain(..known.map_or(0, |at| at + 1));
                (consumer.committed, consumer.offset) = (found, found.max(0));
            }
            (Query::End(least), Response::ListOffsets(response)) => {
                let found = &response.topics[0].partitions[0];
                if found.error_code != 0 {
                    return false;
                }
                assert!(found.offset >= least, "the end is {}, and {least} was acknowledged", found.offset);
            }
            (query, response) => panic!("{query:?} is answered by {response:?}"),
        }
        true
    }

    fn check_records(&mut self, name: usize, mut offset: i64, mut records: &[u8]) {
        let partition = self.consumer(name).partition;
        while !records.is_empty() {
            let batch = Batch::read(records).expect("only whole batches come");
            let (record, rest) = records.split_at(batch.bytes);
            while offset < batch.base && self.history.compacted.contains(&(partition, offset)) {
                offset += 1;
            }
            let stored = self.history.record(partition, offset);
            assert!(
                stored.is_some_and(|stored| stored == record),
                "client {name} is shown another record at {offset}"
            );
            (records, offset) = (rest, offset + 1);
            self.summary.consumed += 1;
        }
        self.consumer(name).offset = offset;
    }
}
