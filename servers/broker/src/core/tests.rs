//! Producing and fetching, with a log whose commits the test controls.

mod admin;
mod arbitrary;
mod compatibility;
mod inspection;
mod quotas;
mod replication;
mod rights;
mod topics;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{EntryId, LogIndex, NodeId};

use super::*;
use crate::wire::Request;
use crate::wire::batch::single;
use crate::wire::records::{
    FetchPartition, FetchRequest, FetchTopic, PartitionProduceData, ProduceRequest, TopicProduceData,
};

/// A leader whose changes are committed one by one.
pub(super) struct Fixture {
    pub(super) core: Core,
    now: Now,
    last_request_id: u64,
    committed: u64,
    log: VecDeque<Change>,
    answers: BTreeMap<RequestId, Answer>,
    /// The result of ReadIndex rounds.
    is_confirmed: bool,
    /// The number of ReadIndex rounds.
    rounds: u64,
    /// The sender of requests.
    principal: Principal,
    audit: Vec<AuditRecord>,
}

/// The default API version of requests.
pub(super) const VERSION: i16 = 9;

/// How long groups without members are kept.
pub(super) const RETENTION_MS: u64 = 7 * 86_400_000;

impl Fixture {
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
            security: SecuritySettings { admins: vec!["admin".to_owned()], ..Default::default() },
        };
        let now = Now { monotonic_ms: 1, wall_ms: 1 };
        let voters = vec![Member { node: NodeId::new(1), address: "a".to_owned() }];
        let mut core = Core::new(State::new(Configuration::first(voters)), settings, now);
        core.handle(now, Input::Brokers(vec![broker(1), broker(2)], None));
        core.handle(now, Input::Elected(Epoch::new(1, NodeId::new(1))));
        let (log, answers) = (VecDeque::new(), BTreeMap::new());
        let mut fixture = Self {
            core,
            now,
            last_request_id: 0,
            committed: 0,
            log,
            answers,
            is_confirmed: true,
            rounds: 0,
            principal: Principal::Unchecked,
            audit: Vec::new(),
        };
        fixture.flush();
        // The brokers' addresses, and the start of group expiry.
        fixture.commit_all();
        let name = "t".to_owned();
        fixture.change(Change::CreateTopic { name, id: TOPIC.topic, partitions: 2, settings: Vec::new() });
        fixture
    }

    fn flush(&mut self) {
        let effects = self.core.flush();
        self.log.extend(effects.log);
        self.audit.extend(effects.audit);
        for (id, answer) in effects.answers {
            assert!(self.answers.insert(id, answer).is_none(), "a request is answered once");
        }
        if let Some(number) = effects.read_index {
            self.rounds += 1;
            self.core.handle(self.now, Input::ReadIndexResult(number, self.is_confirmed));
            self.flush();
        }
    }

    /// Commits a change that no request proposed.
    fn change(&mut self, change: Change) {
        self.log.push_front(change);
        self.core.proposed += 1;
        self.commit();
    }

    pub(super) fn send(&mut self, request: Request) -> RequestId {
        self.send_version(VERSION, request)
    }

    pub(super) fn send_version(&mut self, version: i16, request: Request) -> RequestId {
        self.last_request_id += 1;
        let id = RequestId(self.last_request_id);
        let (client, host) = (Arc::from("client"), IpAddr::V4(Ipv4Addr::LOCALHOST));
        let incoming = ClientRequest {
            id,
            version,
            client,
            host,
            principal: self.principal.clone(),
            entropy: u128::from(self.last_request_id),
            request,
        };
        self.core.handle(self.now, Input::Request(Box::new(incoming)));
        self.flush();
        id
    }

    /// Commits the next proposal.
    pub(super) fn commit(&mut self) {
        let change = self.log.pop_front().expect("something was proposed");
        self.committed += 1;
        let id = EntryId::new(Epoch::new(1, NodeId::new(1)), LogIndex::new(self.committed));
        let entry = Arc::new(Entry { id, body: Body::Write(change).into() });
        self.core.handle(self.now, Input::Committed(vec![entry]));
        self.flush();
    }

    /// Commits all proposals.
    pub(super) fn commit_all(&mut self) {
        while !self.log.is_empty() {
            self.commit();
        }
    }

    /// Sends a request, commits its proposals, and returns the response.
    pub(super) fn call(&mut self, version: i16, request: Request) -> Response {
        let id = self.send_version(version, request);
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

    pub(super) fn pass_under_backpressure(&mut self, ms: u64) {
        self.now.monotonic_ms += ms;
        self.core.handle(self.now, Input::TickUnderBackpressure);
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
        self.send(Request::Produce(ProduceRequest {
            acks: -1,
            timeout_ms: 5_000,
            topic_data: vec![topic],
            ..Default::default()
        }))
    }

    /// The error code and base offset of a produced batch.
    fn produced(&mut self, id: RequestId) -> (i16, i64) {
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
        self.send_version(11, Request::Fetch(request))
    }

    /// The error code, read offset and preferred read replica of a fetch.
    fn found(&mut self, id: RequestId) -> (i16, Option<i64>, i32) {
        let Some(Answer::Fetch(plan)) = self.answer(id) else { panic!("it has an answer") };
        let partition = &plan.response.responses[0].partitions[0];
        let read = plan.reads.first().map(|read| read.offset);
        (partition.error_code, read, partition.preferred_read_replica)
    }
}

const TOPIC: PartitionId = PartitionId { topic: Uuid(7), index: 0 };

fn record() -> Bytes {
    single(b"key", b"value", 5)
}

/// A batch of an idempotent producer.
fn numbered(producer: i64, epoch: i16, sequence: i32) -> Bytes {
    crate::wire::batch::with_producer(&record(), producer, epoch, sequence)
}

#[test]
fn a_batch_is_acknowledged_when_it_is_committed_and_not_before() {
    let mut fixture = Fixture::new();
    let (first, second) = (fixture.produce(0, record()), fixture.produce(0, record()));
    assert_eq!((fixture.answer(first), fixture.answer(second)), (None, None));
    fixture.commit();
    assert_eq!((fixture.produced(first), fixture.answer(second)), ((0, 0), None));
    fixture.commit();
    assert_eq!(fixture.produced(second), (0, 1));
}

#[test]
fn a_retried_batch_is_appended_once() {
    let mut fixture = Fixture::new();
    let early = fixture.produce(0, numbered(9, 0, 1));
    assert_eq!(fixture.answer(early), None, "others may have what is missing, and another leader");
    fixture.commit();
    assert_eq!(fixture.produced(early).0, ErrorCode::OutOfOrderSequenceNumber.number());
    let first = fixture.produce(0, numbered(9, 0, 0));
    // Before it is committed, and after.
    let again = fixture.produce(0, numbered(9, 0, 0));
    fixture.commit();
    let late = fixture.produce(0, numbered(9, 0, 0));
    assert_eq!([first, again, late].map(|id| fixture.produced(id)), [(0, 0); 3]);
    let gap = fixture.produce(0, numbered(9, 0, 2));
    fixture.commit();
    assert_eq!(fixture.produced(gap).0, ErrorCode::OutOfOrderSequenceNumber.number());
    let next = fixture.produce(0, numbered(9, 0, 1));
    let newer = fixture.produce(0, numbered(9, 1, 0));
    let older = fixture.produce(0, numbered(9, 0, 2));
    (0..3).for_each(|_| fixture.commit());
    assert_eq!([next, newer].map(|id| fixture.produced(id)), [(0, 1), (0, 2)]);
    assert_eq!(fixture.produced(older).0, ErrorCode::InvalidProducerEpoch.number());
}

#[test]
fn an_invalid_batch_is_refused() {
    let mut fixture = Fixture::new();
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
        let id = fixture.produce(0, batch);
        assert_eq!(fixture.produced(id), (code.number(), -1));
    }
    let id = fixture.produce(2, record());
    assert_eq!(fixture.produced(id).0, ErrorCode::UnknownTopicOrPartition.number());
}

#[test]
fn a_fetch_waits_for_records_or_its_timeout() {
    let mut fixture = Fixture::new();
    let (patient, hasty) = (fixture.fetch(0, 500, ""), fixture.fetch(0, 100, ""));
    fixture.pass(100);
    assert_eq!(fixture.found(hasty), (0, None, -1));
    assert_eq!(fixture.answer(patient), None);
    fixture.produce(1, record());
    fixture.commit();
    assert_eq!(fixture.answer(patient), None, "that was another partition");
    fixture.produce(0, record());
    assert_eq!(fixture.answer(patient), None, "that may never be committed");
    fixture.commit();
    assert_eq!(fixture.found(patient), (0, Some(0), -1));
    let beyond = fixture.fetch(2, 500, "");
    assert_eq!(fixture.found(beyond).0, ErrorCode::OffsetOutOfRange.number());
    // A newer leader may have more records.
    fixture.is_confirmed = false;
    let beyond = fixture.fetch(2, 0, "");
    assert_eq!(fixture.found(beyond).0, ErrorCode::OffsetNotAvailable.number());
}

#[test]
fn consumers_fetch_from_their_rack_and_a_lagging_broker_never_resets_them() {
    let mut fixture = Fixture::new();
    fixture.produce(0, record());
    fixture.commit();
    let near = fixture.fetch(0, 0, "rack 2");
    assert_eq!(fixture.found(near), (0, None, 2));
    let here = fixture.fetch(0, 0, "rack 1");
    assert_eq!(fixture.found(here), (0, Some(0), -1));
    fixture.core.handle(fixture.now, Input::SteppedDown);
    let (known, ahead) = (fixture.fetch(0, 0, "rack 2"), fixture.fetch(5, 0, ""));
    assert_eq!(fixture.found(known), (0, Some(0), -1));
    assert_eq!(fixture.found(ahead).0, ErrorCode::OffsetNotAvailable.number());
    let refused = fixture.produce(0, record());
    assert_eq!(fixture.produced(refused).0, ErrorCode::NotLeaderOrFollower.number());
}

#[test]
fn a_deposed_leader_acknowledges_nothing_uncommitted() {
    let mut fixture = Fixture::new();
    let id = fixture.produce(0, record());
    fixture.core.handle(fixture.now, Input::SteppedDown);
    fixture.flush();
    assert!(matches!(fixture.answer(id), Some(Answer::Close(_))));
    let refused = fixture.produce(0, record());
    assert_eq!(fixture.produced(refused).0, ErrorCode::NotLeaderOrFollower.number());
}

#[test]
fn producers_continue_their_sequences_in_a_recreated_topic() {
    let mut fixture = Fixture::new();
    fixture.change(Change::DeleteTopic { id: TOPIC.topic });
    let (name, id) = ("t".to_owned(), Uuid(8));
    fixture.change(Change::CreateTopic { name, id, partitions: 1, settings: Vec::new() });
    let next = fixture.produce(0, numbered(9, 0, 7));
    fixture.commit();
    assert_eq!(fixture.produced(next), (0, 0));
}

#[test]
fn a_retry_of_a_deleted_batch_is_a_duplicate() {
    let mut fixture = Fixture::new();
    fixture.produce(0, numbered(9, 0, 0));
    fixture.commit();
    fixture.change(Change::Trim(vec![(TOPIC, 1)]));
    let again = fixture.produce(0, numbered(9, 0, 0));
    assert_eq!(fixture.produced(again), (0, 0));
}
