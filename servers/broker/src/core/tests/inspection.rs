//! Requests that inspect partitions and the cluster.

use super::*;
use crate::wire::access::{AclCreation, CreateAclsRequest};
use crate::wire::admin::{DescribeQuorumRequest, ListConfigResourcesRequest, QuorumPartition, QuorumTopic};
use crate::wire::meta::{DescribeClusterRequest, FindCoordinatorRequest};
use crate::wire::partitions::{
    AlterPartitionReassignmentsRequest, Cursor, DescribeProducersRequest, DescribeProducersTopic,
    DescribeTopicPartitionsRequest, OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
    OffsetForLeaderTopic, ReassignablePartition, ReassignableTopic, TopicName,
};
use crate::wire::topics::{DescribeConfigsRequest, DescribeConfigsResource};

#[test]
fn an_epoch_is_valid_up_to_the_end_that_a_confirmed_leader_knows() {
    let mut fixture = Fixture::new();
    fixture.produce(0, record());
    fixture.commit();
    let send = |fixture: &mut Fixture, partition, leader_epoch| {
        let partitions = vec![OffsetForLeaderPartition { partition, leader_epoch, ..Default::default() }];
        let topics = vec![OffsetForLeaderTopic { topic: "t".to_owned(), partitions }];
        let request = OffsetForLeaderEpochRequest { topics, ..Default::default() };
        let response = fixture.call(4, Request::OffsetForLeaderEpoch(request));
        let Response::OffsetForLeaderEpoch(response) = response else { panic!() };
        let found = &response.topics[0].partitions[0];
        (found.error_code, found.leader_epoch, found.end_offset)
    };
    let found =
        [(0, 0), (0, 1), (0, 2), (0, -1), (9, 1)].map(|(index, epoch)| send(&mut fixture, index, epoch));
    assert_eq!(found, [(0, 0, 1), (0, 1, 1), (0, -1, -1), (0, -1, -1), (3, -1, -1)]);
    // A deposed leader would make the consumer rewind to an end that is out of date.
    fixture.is_confirmed = false;
    assert_eq!(send(&mut fixture, 0, 1), (ErrorCode::NotLeaderOrFollower.number(), -1, -1));
}

#[test]
fn producers_are_described_once() {
    let mut fixture = Fixture::new();
    fixture.produce(0, numbered(9, 2, 0));
    fixture.produce(0, numbered(9, 2, 1));
    fixture.commit_all();
    let topics = vec![DescribeProducersTopic { name: "t".to_owned(), partition_indexes: vec![0, 0, -1] }];
    let response = fixture.call(0, Request::DescribeProducers(DescribeProducersRequest { topics }));
    let Response::DescribeProducers(response) = response else { panic!() };
    let [known, unknown] = response.topics[0].partitions.as_slice() else { panic!("{response:?}") };
    let [producer] = known.active_producers.as_slice() else { panic!("{known:?}") };
    assert_eq!((producer.producer_id, producer.producer_epoch, producer.last_sequence), (9, 2, 1));
    assert_eq!(unknown.error_code, ErrorCode::UnknownTopicOrPartition.number());
}

#[test]
fn pages_of_any_size_have_each_partition_once() {
    let mut fixture = Fixture::new();
    fixture.change(Change::CreateTopic {
        name: "a".to_owned(),
        id: Uuid(8),
        partitions: 3,
        settings: vec![],
    });
    for (limit, named) in [-1, 1, 2, 3, 4, i32::MAX].into_iter().flat_map(|it| [(it, 0), (it, 3)]) {
        let topics: Vec<_> = ["t", "a", "t"].map(|name| TopicName { name: name.to_owned() })[..named].into();
        let (mut seen, mut cursor) = (Vec::new(), None::<Cursor>);
        loop {
            let (topics, response_partition_limit) = (topics.clone(), limit);
            let request = DescribeTopicPartitionsRequest { topics, response_partition_limit, cursor };
            let response = fixture.call(0, Request::DescribeTopicPartitions(request));
            let Response::DescribeTopicPartitions(page) = response else { panic!() };
            let before = seen.len();
            for topic in page.topics {
                let name = topic.name.unwrap_or_default();
                seen.extend(topic.partitions.iter().map(|it| format!("{name}{}", it.partition_index)));
            }
            assert!((1..=usize::try_from(limit).unwrap_or(1)).contains(&(seen.len() - before)));
            cursor = page.next_cursor;
            if cursor.is_none() {
                break;
            }
        }
        assert_eq!(seen, ["a0", "a1", "a2", "t0", "t1"], "{limit}");
    }
}

#[test]
fn only_the_present_assignment_is_accepted() {
    let partitions = [Some(vec![2, 1]), Some(vec![1]), Some(vec![1, 1]), None]
        .map(|replicas| ReassignablePartition { partition_index: 0, replicas });
    let topics = vec![ReassignableTopic { name: "t".to_owned(), partitions: partitions.into() }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    let response = Fixture::new().call(0, Request::AlterPartitionReassignments(request));
    let Response::AlterPartitionReassignments(response) = response else { panic!() };
    let errors: Vec<i16> = response.responses[0].partitions.iter().map(|it| it.error_code).collect();
    assert_eq!(errors, [0, 39, 39, 85]);
}

#[test]
fn the_quorum_and_the_resources_are_listed() {
    let mut fixture = Fixture::new();
    let partitions = vec![QuorumPartition::default()];
    let topics = vec![QuorumTopic { topic_name: "__cluster_metadata".to_owned(), partitions }];
    let response = fixture.call(2, Request::DescribeQuorum(DescribeQuorumRequest { topics }));
    let Response::DescribeQuorum(response) = response else { panic!() };
    let log = &response.topics[0].partitions[0];
    assert_eq!((log.leader_id, log.leader_epoch, log.high_watermark, log.current_voters.len()), (1, 1, 3, 1));
    for (version, resource_types, names) in [(1, vec![], "t12"), (1, vec![4], "12"), (0, vec![], "")] {
        let request = Request::ListConfigResources(ListConfigResourcesRequest { resource_types });
        let Response::ListConfigResources(response) = fixture.call(version, request) else { panic!() };
        assert_eq!(
            response.config_resources.into_iter().map(|it| it.resource_name).collect::<String>(),
            names
        );
    }
}

#[test]
fn absent_features_are_refused_with_the_codes_of_kafka() {
    let mut fixture = Fixture::new();
    let acls = Request::CreateAcls(CreateAclsRequest { creations: vec![AclCreation::default()] });
    assert!(matches!(fixture.call(3, acls), Response::CreateAcls(it) if it.results[0].error_code == 54));
    for (endpoint_type, error) in [(1, 0), (2, 114), (3, 115)] {
        let request =
            Request::DescribeCluster(DescribeClusterRequest { endpoint_type, ..Default::default() });
        assert!(matches!(fixture.call(1, request), Response::DescribeCluster(it) if it.error_code == error));
    }
    for (key_type, error) in [(0, 0), (1, 53), (2, 42), (-1, 42)] {
        let request = Request::FindCoordinator(FindCoordinatorRequest { key_type, ..Default::default() });
        assert!(matches!(fixture.call(3, request), Response::FindCoordinator(it) if it.error_code == error));
    }
}

#[test]
fn settings_are_described_with_their_types() {
    let mut fixture = Fixture::new();
    for (resource_type, resource, key, value, kind) in [
        (2, "t", "retention.bytes", "-1", 5),
        (2, "t", "cleanup.policy", "delete", 7),
        (4, "2", "broker.id", "2", 3),
        (4, "1", "advertised.listeners", "PLAINTEXT://h:1", 2),
        (4, "1", "log.retention.ms", "604800000", 5),
        (4, "1", "offsets.retention.minutes", "10080", 3),
    ] {
        let (resource_name, configuration_keys) = (resource.to_owned(), Some(vec![key.to_owned()]));
        let resources = vec![DescribeConfigsResource { resource_type, resource_name, configuration_keys }];
        let request = DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() };
        let Response::DescribeConfigs(response) = fixture.call(4, Request::DescribeConfigs(request)) else {
            panic!()
        };
        let [config] = response.results[0].configs.as_slice() else { panic!("{response:?}") };
        assert_eq!((config.value.as_deref(), config.config_type), (Some(value), kind), "{key}");
        assert_eq!(config.synonyms[0].value, config.value);
    }
}
