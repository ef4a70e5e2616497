//! Settings, partitions and brokers, as administrators change them.

use super::*;
use crate::wire::admin::UnregisterBrokerRequest;
use crate::wire::groups::ListGroupsRequest;
use crate::wire::topics::{
    AlterConfigsRequest, AlterConfigsResource, AlterableConfig, CreatableTopicConfig,
    CreatePartitionsRequest, CreatePartitionsTopic, IncrementalAlterConfigsRequest, ReplacedConfigsResource,
};

impl Fixture {
    fn alter(&mut self, name: &str, config_operation: i8, value: &str) -> RequestId {
        let configs =
            vec![AlterableConfig { name: name.to_owned(), config_operation, value: Some(value.to_owned()) }];
        let resources =
            vec![AlterConfigsResource { resource_type: 2, resource_name: "t".to_owned(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        self.send_version(1, Request::IncrementalAlterConfigs(request))
    }

    fn error(&mut self, id: RequestId) -> i16 {
        self.commit_all();
        match self.response(id) {
            Response::IncrementalAlterConfigs(response) | Response::AlterConfigs(response) => {
                response.responses[0].error_code
            }
            Response::CreatePartitions(response) => response.results[0].error_code,
            Response::UnregisterBroker(response) => response.error_code,
            other => panic!("{other:?}"),
        }
    }

    fn settings(&self) -> Vec<String> {
        self.core.state.topics[&TOPIC.topic]
            .settings
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect()
    }
}

#[test]
fn concurrent_changes_of_settings_all_take_effect() {
    let mut fixture = Fixture::new();
    let ids = [
        fixture.alter("retention.ms", 0, "-1"),
        fixture.alter("cleanup.policy", 2, "compact"),
        fixture.alter("segment.ms", 0, "5"),
        fixture.alter("cleanup.policy", 3, "delete"),
        fixture.alter("segment.ms", 1, ""),
    ];
    assert_eq!(ids.map(|id| fixture.error(id)), [0; 5]);
    assert_eq!(fixture.settings(), ["cleanup.policy=compact", "retention.ms=-1"]);
}

#[test]
fn the_older_request_replaces_all_settings() {
    let mut fixture = Fixture::new();
    fixture.alter("retention.ms", 0, "-1");
    let configs = vec![CreatableTopicConfig { name: "segment.ms".to_owned(), value: Some("5".to_owned()) }];
    let resources =
        vec![ReplacedConfigsResource { resource_type: 2, resource_name: "t".to_owned(), configs }];
    let id = fixture
        .send_version(2, Request::AlterConfigs(AlterConfigsRequest { resources, validate_only: false }));
    assert_eq!((fixture.error(id), fixture.settings()), (0, vec!["segment.ms=5".to_owned()]));
}

#[test]
fn settings_are_accepted_and_refused_as_by_kafka() {
    let mut fixture = Fixture::new();
    for (name, value, error) in [
        ("compression.type", "zstd", 0),
        ("compression.gzip.level", "6", 0),
        ("message.timestamp.type", "LogAppendTime", 0),
        ("max.message.bytes", "10485760", 0),
        ("segment.bytes", "2147483647", 0),
        ("cleanup.policy", "compact, delete", 0),
        ("cleanup.policy", "compact,never", 40),
        ("compression.type", "rar", 40),
        ("segment.ms", "0", 40),
        ("retention", "1", 40),
    ] {
        let id = fixture.alter(name, 0, value);
        assert_eq!(fixture.error(id), error, "{name}={value}");
    }
}

#[test]
fn a_pending_expansion_cannot_be_reduced() {
    let mut fixture = Fixture::new();
    let ids = [5, 3].map(|count| {
        let topics = vec![CreatePartitionsTopic { name: "t".to_owned(), count, assignments: None }];
        fixture.send_version(
            3,
            Request::CreatePartitions(CreatePartitionsRequest { topics, ..Default::default() }),
        )
    });
    assert_eq!(ids.map(|id| fixture.error(id)), [0, ErrorCode::InvalidPartitions.number()]);
}

#[test]
fn followers_learn_from_the_log_which_brokers_lag() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.core.in_sync(), [1, 2]);
    fixture.core.handle(fixture.now, Input::Lagging(vec![2]));
    let Response::ListGroups(listed) = fixture.call(4, Request::ListGroups(ListGroupsRequest::default()))
    else {
        panic!("groups were asked for")
    };
    assert_eq!((fixture.core.in_sync(), listed.groups), (vec![1], Vec::new()));
    fixture.core.handle(fixture.now, Input::SteppedDown);
    assert_eq!(fixture.core.in_sync(), [1]);
    fixture.core.state.applied.epoch = Epoch::new(2, NodeId::new(1));
    assert_eq!(fixture.core.in_sync(), [1, 2], "the note of an earlier leader is void");
}

#[test]
fn only_a_member_that_is_offline_is_removed() {
    let mut fixture = Fixture::new();
    let third = Member { node: NodeId::new(3 << 56), address: "c".to_owned() };
    fixture.core.state.members.voters.push(third.clone());
    let [running, unknown, offline] = [2, 4, 3].map(|broker_id| {
        fixture.send_version(0, Request::UnregisterBroker(UnregisterBrokerRequest { broker_id }))
    });
    assert_eq!([running, unknown].map(|id| fixture.error(id)), [42, 102]);
    fixture.pass(10);
    assert_eq!((fixture.answer(offline), fixture.core.removals().collect()), (None, vec![third.node]));
    fixture.commit_all();
    assert!(!fixture.core.was_removed(third.node), "the removal may still fail");
    fixture.core.state.members.voters.pop();
    fixture.pass(10);
    assert_eq!(fixture.error(offline), 0);
    fixture.fail_over();
    let with_new_disk = NodeId::new((3 << 56) + 1);
    assert_eq!([third.node, with_new_disk].map(|node| fixture.core.was_removed(node)), [true, false]);
}
