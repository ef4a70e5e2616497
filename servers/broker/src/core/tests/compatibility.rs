//! Requests as unusual clients send them.

use super::*;
use crate::wire::batch::Batch;
use crate::wire::codec::Uuid;
use crate::wire::groups::{OffsetFetchRequest, OffsetFetchRequestTopic};
use crate::wire::meta::{MetadataRequest, MetadataRequestTopic};

impl Fixture {
    fn configured(name: &str, value: &str) -> Self {
        let mut fixture = Self::new();
        fixture.change(Change::Configure {
            id: TOPIC.topic,
            settings: vec![(name.to_owned(), value.to_owned())],
        });
        fixture.now.wall_ms = 10_000;
        fixture
    }
}

#[test]
fn a_full_fetch_is_answered_whatever_its_session_id_is() {
    let mut fixture = Fixture::new();
    for (session_id, session_epoch, is_full) in [(-1, -1, true), (5, 0, true), (5, -1, true), (5, 1, false)] {
        let id =
            fixture.send(Request::Fetch(FetchRequest { session_id, session_epoch, ..Default::default() }));
        assert_eq!(
            matches!(fixture.answer(id), Some(Answer::Fetch(_))),
            is_full,
            "{session_id} {session_epoch}"
        );
    }
}

#[test]
fn a_topic_with_log_append_time_gets_the_time_of_the_leader() {
    let mut fixture = Fixture::configured("message.timestamp.type", "LogAppendTime");
    let id = fixture.produce(0, record());
    let Some(Change::Append(parts)) = fixture.log.front() else { panic!("it is proposed") };
    let stored = Batch::check(&parts[0].batch).expect("its checksum is right");
    assert_eq!((stored.has_append_time(), stored.newest_ms), (true, 10_000));
    fixture.commit();
    let Response::Produce(response) = fixture.response(id) else { panic!("it was produced") };
    assert_eq!(response.responses[0].partition_responses[0].log_append_time_ms, 10_000);
}

#[test]
fn limits_on_timestamps_are_honoured() {
    for (limit, expected) in
        [("before", [32, 0, 0, 0]), ("after", [0, 0, 32, 0]), ("difference", [32, 0, 32, 0])]
    {
        let mut fixture = Fixture::configured(&format!("message.timestamp.{limit}.max.ms"), "1000");
        let ids = [i64::MIN, 9_000, 11_001, -1].map(|time_ms| fixture.produce(0, single(b"", b"", time_ms)));
        fixture.commit_all();
        assert_eq!(ids.map(|id| fixture.produced(id).0), expected, "{limit}");
    }
}

#[test]
fn a_long_batch_is_one_entry_up_to_the_limit_of_the_broker() {
    let mut fixture = Fixture::configured("max.message.bytes", "2147483647");
    let ids = [10 << 20, 15 << 20].map(|bytes| fixture.produce(0, single(b"", &vec![0; bytes], 0)));
    assert_eq!(fixture.log.len(), 1);
    fixture.commit();
    assert_eq!(ids.map(|id| fixture.produced(id).0), [0, ErrorCode::MessageTooLarge.number()]);
}

#[test]
fn a_topic_is_found_by_id_despite_an_empty_name() {
    let topic =
        |name: Option<&str>| MetadataRequestTopic { topic_id: Uuid(7), name: name.map(str::to_owned) };
    let request = MetadataRequest { topics: Some(vec![topic(Some("")), topic(None)]), ..Default::default() };
    let Response::Metadata(response) = Fixture::new().call(12, Request::Metadata(request)) else { panic!() };
    let found: Vec<_> =
        response.topics.iter().map(|topic| (topic.error_code, topic.name.as_deref())).collect();
    assert_eq!(found, [(0, Some("t"))]);
}

#[test]
fn a_repeated_partition_does_not_amplify_the_response() {
    let topic = OffsetFetchRequestTopic { name: "t".to_owned(), partition_indexes: vec![0; 1_000] };
    let request = OffsetFetchRequest { topics: Some(vec![topic; 2]), ..Default::default() };
    let Response::OffsetFetch(response) = Fixture::new().call(5, Request::OffsetFetch(request)) else {
        panic!()
    };
    assert_eq!(response.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>(), 1);
}

fn fetch_of(partitions: &[i32], min_bytes: i32) -> Request {
    let partitions = partitions.iter().map(|&partition| FetchPartition { partition, ..Default::default() });
    let topic = FetchTopic { topic: "t".to_owned(), partitions: partitions.collect(), ..Default::default() };
    Request::Fetch(FetchRequest {
        topics: vec![topic],
        min_bytes,
        max_wait_ms: i32::MAX,
        ..Default::default()
    })
}

#[test]
fn a_fetch_waits_only_if_it_wants_bytes_and_for_a_bounded_time() {
    let mut fixture = Fixture::new();
    let ids = [fetch_of(&[0], 0), fetch_of(&[], 1), fetch_of(&[0], 1)].map(|request| fixture.send(request));
    assert_eq!(ids.map(|id| fixture.answer(id).is_some()), [true, true, false]);
    fixture.pass(300_000);
    assert!(fixture.answer(ids[2]).is_some());
}

#[test]
fn completed_fetches_are_purged_from_idle_partitions() {
    let mut fixture = Fixture::new();
    fixture.send(fetch_of(&[0, 1], 1));
    fixture.produce(0, record());
    fixture.commit();
    fixture.pass(1_000);
    assert_eq!(fixture.core.fetches.watched(), 0);
}
