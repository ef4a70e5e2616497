//! Producing and fetching, with a log that commits when the test says so.

mod admin;
mod arbitrary;
mod compatibility;
mod inspection;
mod quotas;
mod replication;
mod topics;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{EntryId, NodeId, Version};

use super::*;
use crate::wire::Request;
use crate::wire::batch::single;
use crate::wire::records::{
    FetchPartition, FetchRequest, FetchTopic, PartitionProduceData, ProduceRequest, TopicProduceData,
};

/// A leader whose changes are committed one by one.
pub(super) struct Bench {
    pub(super) core: Core,
    now: Now,
    asked: u64,
    committed: u64,
    log: VecDeque<Change>,
    answers: BTreeMap<RequestId, Answer>,
    /// The replica's answer when it is asked whether this broker has everything.
    is_certain: bool,
}

/// The versions in which requests are sent.
pub(super) const VERSION: i16 = 9;

/// How long groups without members are kept.
pub(super) const RETENTION_MS: u64 = 7 * 86_400_000;

impl Bench {
    pub(super) fn new() -> Self {
        let broker = |id| Broker { id, host: "h".to_owned(), port: 1, rack: Some(format!("rack {id}")) };
        let settings = Settings {
            me: broker(1),
            cluster: "c".to_owned(),
            auto_create: true,
            partitions: 1,
            group_delay_ms: 0,
            offsets_retention_ms: RETENTION_MS,
            min_session_ms: 6_000,
        };
        let now = Now { monotonic_ms: 1, wall_ms: 1 };
        let voters = vec![Member { node: NodeId::new(1), address: "a".to_owned() }];
        let mut core = Core::new(State::first(Configuration::first(voters)), settings, now);
        core.handle(now, Input::Brokers(vec![broker(1), broker(2)], None));
        core.handle(now, Input::Elected(Epoch::new(1, NodeId::new(1))));
        let (log, answers) = (VecDeque::new(), BTreeMap::new());
        let mut bench = Self { core, now, asked: 0, committed: 0, log, answers, is_certain: true };
        bench.flush();
        // Where the brokers are, and when the expiry of groups begins.
        bench.commit_all();
        let name = "t".to_owned();
        bench.change(Change::CreateTopic { name, id: TOPIC.topic, partitions: 2, settings: Vec::new() });
        bench
    }

    fn flush(&mut self) {
        let effects = self.core.flush();
        self.log.extend(effects.log);
        for (id, answer) in effects.answers {
            assert!(self.answers.insert(id, answer).is_none(), "a request is answered once");
        }
        if let Some(number) = effects.settle {
            self.core.handle(self.now, Input::Settled(number, self.is_certain));
            self.flush();
        }
    }

    /// A change of the log that nobody here has asked for.
    fn change(&mut self, change: Change) {
        self.log.push_front(change);
        self.core.proposed += 1;
        self.commit();
    }

    pub(super) fn ask(&mut self, request: Request) -> RequestId {
        self.ask_in(VERSION, request)
    }

    pub(super) fn ask_in(&mut self, version: i16, request: Request) -> RequestId {
        self.asked += 1;
        let id = RequestId(self.asked);
        let (client, host) = (Arc::from("client"), IpAddr::V4(Ipv4Addr::LOCALHOST));
        let asked = Asked { id, version, client, host, entropy: u128::from(self.asked), request };
        self.core.handle(self.now, Input::Asked(Box::new(asked)));
        self.flush();
        id
    }

    /// The next change is on disk at a majority.
    pub(super) fn commit(&mut self) {
        let change = self.log.pop_front().expect("something was proposed");
        self.committed += 1;
        let id = EntryId::new(Epoch::new(1, NodeId::new(1)), Version::new(self.committed));
        let entry = Arc::new(Entry { id, body: Body::Write(change).into() });
        self.core.handle(self.now, Input::Committed(vec![entry]));
        self.flush();
    }

    /// Everything that was proposed is on disk at a majority.
    pub(super) fn commit_all(&mut self) {
        while !self.log.is_empty() {
            self.commit();
        }
    }

    /// Asks, commits what that proposes, and returns the answer.
    pub(super) fn call(&mut self, version: i16, request: Request) -> Response {
        let id = self.ask_in(version, request);
        self.commit_all();
        self.response(id)
    }

    /// Another broker, which knows only what is committed, takes over.
    pub(super) fn fail_over(&mut self) {
        self.log.clear();
        self.core = Core::new(self.core.state.clone(), self.core.settings.clone(), self.now);
        self.core.handle(self.now, Input::Elected(Epoch::new(1, NodeId::new(1))));
    }

    pub(super) fn pass(&mut self, ms: u64) {
        self.now.monotonic_ms += ms;
        self.core.handle(self.now, Input::Tick);
        self.flush();
    }

    /// Both clocks advance.
    pub(super) fn age(&mut self, ms: u64) {
        self.now.wall_ms += i64::try_from(ms).expect("it is short");
        self.pass(ms);
    }

    pub(super) fn answer(&mut self, id: RequestId) -> Option<Answer> {
        self.answers.remove(&id)
    }

    pub(super) fn response(&mut self, id: RequestId) -> Response {
        match self.answer(id) {
            Some(Answer::Message(response)) => response,
            other => panic!("{id:?} got {other:?}"),
        }
    }

    fn produce(&mut self, index: i32, records: Bytes) -> RequestId {
        let partition_data = vec![PartitionProduceData { index, records: Some(records) }];
        let topic = TopicProduceData { name: "t".to_owned(), partition_data, ..Default::default() };
        self.ask(Request::Produce(ProduceRequest {
            acks: -1,
            timeout_ms: 5_000,
            topic_data: vec![topic],
            ..Default::default()
        }))
    }

    /// Error and offset of a batch.
    fn placed(&mut self, id: RequestId) -> (i16, i64) {
        let Response::Produce(response) = self.response(id) else { panic!("it was produced") };
        let partition = &response.responses[0].partition_responses[0];
        (partition.error_code, partition.base_offset)
    }

    fn fetch(&mut self, offset: i64, max_wait_ms: i32, rack: &str) -> RequestId {
        let partition =
            FetchPartition { fetch_offset: offset, partition_max_bytes: 1_000, ..Default::default() };
        let topic = FetchTopic { topic: "t".to_owned(), partitions: vec![partition], ..Default::default() };
        let (topics, rack_id) = (vec![topic], rack.to_owned());
        let request = FetchRequest {
            topics,
            max_wait_ms,
            min_bytes: 1,
            max_bytes: 9_000,
            rack_id,
            ..Default::default()
        };
        self.ask_in(11, Request::Fetch(request))
    }

    /// Error, where it reads from, and the broker where the client should read.
    fn found(&mut self, id: RequestId) -> (i16, Option<i64>, i32) {
        let Some(Answer::Fetch(fetching)) = self.answer(id) else { panic!("it has an answer") };
        let partition = &fetching.response.responses[0].partitions[0];
        let read = fetching.reads.first().map(|read| read.offset);
        (partition.error_code, read, partition.preferred_read_replica)
    }
}

const TOPIC: PartitionId = PartitionId { topic: Uuid(7), index: 0 };

fn record() -> Bytes {
    single(b"key", b"value", 5)
}

/// A record of a producer that numbers its batches.
fn numbered(producer: i64, epoch: i16, sequence: i32) -> Bytes {
    crate::wire::batch::numbered(&record(), producer, epoch, sequence)
}

#[test]
fn a_batch_is_acknowledged_when_it_is_committed_and_not_before() {
    let mut bench = Bench::new();
    let (first, second) = (bench.produce(0, record()), bench.produce(0, record()));
    assert_eq!((bench.answer(first), bench.answer(second)), (None, None));
    bench.commit();
    assert_eq!((bench.placed(first), bench.answer(second)), ((0, 0), None));
    bench.commit();
    assert_eq!(bench.placed(second), (0, 1));
}

#[test]
fn what_a_producer_repeats_stands_there_once() {
    let mut bench = Bench::new();
    let early = bench.produce(0, numbered(9, 0, 1));
    assert_eq!(bench.answer(early), None, "others may have what is missing, and another leader");
    bench.commit();
    assert_eq!(bench.placed(early).0, ErrorCode::OutOfOrderSequenceNumber.number());
    let first = bench.produce(0, numbered(9, 0, 0));
    // Before it is committed, and after.
    let again = bench.produce(0, numbered(9, 0, 0));
    bench.commit();
    let late = bench.produce(0, numbered(9, 0, 0));
    assert_eq!([first, again, late].map(|id| bench.placed(id)), [(0, 0); 3]);
    let gap = bench.produce(0, numbered(9, 0, 2));
    bench.commit();
    assert_eq!(bench.placed(gap).0, ErrorCode::OutOfOrderSequenceNumber.number());
    let next = bench.produce(0, numbered(9, 0, 1));
    let newer = bench.produce(0, numbered(9, 1, 0));
    let older = bench.produce(0, numbered(9, 0, 2));
    (0..3).for_each(|_| bench.commit());
    assert_eq!([next, newer].map(|id| bench.placed(id)), [(0, 1), (0, 2)]);
    assert_eq!(bench.placed(older).0, ErrorCode::InvalidProducerEpoch.number());
}

#[test]
fn a_batch_that_makes_no_sense_is_refused() {
    let mut bench = Bench::new();
    let mut damaged = record().to_vec();
    damaged[70] ^= 1;
    let two = [record(), record()].concat();
    let long = single(b"", &vec![0; 1_100_000], 0);
    for (batch, code) in [
        (damaged.into(), ErrorCode::CorruptMessage),
        (two.into(), ErrorCode::InvalidRecord),
        (Bytes::new(), ErrorCode::InvalidRecord),
        (long, ErrorCode::MessageTooLarge),
    ] {
        let id = bench.produce(0, batch);
        assert_eq!(bench.placed(id), (code.number(), -1));
    }
    let id = bench.produce(2, record());
    assert_eq!(bench.placed(id).0, ErrorCode::UnknownTopicOrPartition.number());
}

#[test]
fn a_fetch_waits_for_records_or_for_its_time() {
    let mut bench = Bench::new();
    let (patient, hasty) = (bench.fetch(0, 500, ""), bench.fetch(0, 100, ""));
    bench.pass(100);
    assert_eq!(bench.found(hasty), (0, None, -1));
    assert_eq!(bench.answer(patient), None);
    bench.produce(1, record());
    bench.commit();
    assert_eq!(bench.answer(patient), None, "that was another partition");
    bench.produce(0, record());
    assert_eq!(bench.answer(patient), None, "that may never be committed");
    bench.commit();
    assert_eq!(bench.found(patient), (0, Some(0), -1));
    let beyond = bench.fetch(2, 500, "");
    assert_eq!(bench.found(beyond).0, ErrorCode::OffsetOutOfRange.number());
    // Others may have another leader by now, who has more.
    bench.is_certain = false;
    let beyond = bench.fetch(2, 0, "");
    assert_eq!(bench.found(beyond).0, ErrorCode::OffsetNotAvailable.number());
}

#[test]
fn consumers_read_where_they_stand_and_are_never_sent_back_by_a_broker_that_lags() {
    let mut bench = Bench::new();
    bench.produce(0, record());
    bench.commit();
    let near = bench.fetch(0, 0, "rack 2");
    assert_eq!(bench.found(near), (0, None, 2));
    let here = bench.fetch(0, 0, "rack 1");
    assert_eq!(bench.found(here), (0, Some(0), -1));
    bench.core.handle(bench.now, Input::StoodDown);
    let (known, ahead) = (bench.fetch(0, 0, "rack 2"), bench.fetch(5, 0, ""));
    assert_eq!(bench.found(known), (0, Some(0), -1));
    assert_eq!(bench.found(ahead).0, ErrorCode::OffsetNotAvailable.number());
    let refused = bench.produce(0, record());
    assert_eq!(bench.placed(refused).0, ErrorCode::NotLeaderOrFollower.number());
}

#[test]
fn a_deposed_leader_acknowledges_nothing_uncommitted() {
    let mut bench = Bench::new();
    let id = bench.produce(0, record());
    bench.core.handle(bench.now, Input::StoodDown);
    bench.flush();
    assert!(matches!(bench.answer(id), Some(Answer::Close(_))));
    let refused = bench.produce(0, record());
    assert_eq!(bench.placed(refused).0, ErrorCode::NotLeaderOrFollower.number());
}

#[test]
fn producers_go_on_in_a_topic_that_has_replaced_theirs() {
    let mut bench = Bench::new();
    bench.change(Change::DeleteTopic { id: TOPIC.topic });
    let (name, id) = ("t".to_owned(), Uuid(8));
    bench.change(Change::CreateTopic { name, id, partitions: 1, settings: Vec::new() });
    let next = bench.produce(0, numbered(9, 0, 7));
    bench.commit();
    assert_eq!(bench.placed(next), (0, 0));
}

#[test]
fn what_was_deleted_is_not_appended_again() {
    let mut bench = Bench::new();
    bench.produce(0, numbered(9, 0, 0));
    bench.commit();
    bench.change(Change::Trim(vec![(TOPIC, 1)]));
    let again = bench.produce(0, numbered(9, 0, 0));
    assert_eq!(bench.placed(again), (0, 0));
}
