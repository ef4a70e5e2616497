//! A follower's error responses to leader-only requests, which make clients rediscover the leader. Topic and
//! quota changes are forwarded instead, since clients send those to any broker.

use super::{Answer, ClientRequest, Core, ForwardedRequest};
use crate::wire::CLIENT_ID;
use crate::wire::access::{AlterClientQuotasResponse, QuotaAlterationResult};
use crate::wire::admin::OffsetDeleteResponse;
use crate::wire::codec::Uuid;
use crate::wire::groups::{
    DeletableGroupResult, DeleteGroupsResponse, DescribeGroupsResponse, DescribedGroup, HeartbeatResponse,
    JoinGroupResponse, LeaveGroupResponse, ListGroupsResponse, OffsetCommitResponse,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic, OffsetFetchResponse, OffsetFetchResponseGroup,
    OffsetFetchResponsePartition, OffsetFetchResponseTopic, SyncGroupResponse,
};
use crate::wire::records::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use crate::wire::topics::{
    AlterConfigsResourceResponse, AlterConfigsResponse, CreatableTopicResult, CreatePartitionsResponse,
    CreatePartitionsTopicResult, CreateTopicsResponse, DeletableTopicResult, DeleteTopicsResponse,
};
use crate::wire::{ErrorCode, Key, Request, Response};

/// A follower's error codes for group, topic and partition requests.
const NOT_COORDINATOR: i16 = ErrorCode::NotCoordinator.number();
const NOT_CONTROLLER: i16 = ErrorCode::NotController.number();
const NOT_LEADER: i16 = ErrorCode::NotLeaderOrFollower.number();

/// The requests that Kafka's brokers forward to their controller.
const FORWARDED: &[Key] = &[
    Key::CreateTopics,
    Key::DeleteTopics,
    Key::CreatePartitions,
    Key::AlterConfigs,
    Key::IncrementalAlterConfigs,
    Key::AlterClientQuotas,
];

impl Core {
    /// Forwards a request to the leader if possible, and otherwise responds with `refusal`.
    pub(super) fn redirect(&mut self, incoming: ClientRequest, mut refusal: Response) {
        // A request is forwarded only once, so it cannot loop between brokers that disagree about the leader.
        let is_forwarded = FORWARDED.contains(&incoming.request.key()) && &*incoming.client != CLIENT_ID;
        let leader = self.leader().filter(|leader| leader.id != self.me().id).cloned();
        if let (Response::ListGroups(response), None) = (&mut refusal, &leader) {
            // The client would conclude that there are no groups.
            response.error_code = ErrorCode::CoordinatorNotAvailable.number();
        }
        let answer = match leader.filter(|_| is_forwarded) {
            Some(leader) => Answer::Forward(Box::new(ForwardedRequest {
                leader,
                request: incoming.request,
                fallback: refusal,
            })),
            None => Answer::Message(refusal),
        };
        self.answers.push((incoming.id, answer));
    }
}

/// `None` if any broker can serve the request, or if its handler checks leadership itself.
pub(super) fn answer(request: &Request) -> Option<Response> {
    group_error(request).or_else(|| topic_error(request)).or_else(|| partition_error(request))
}

fn group_error(request: &Request) -> Option<Response> {
    let error_code = NOT_COORDINATOR;
    Some(match request {
        Request::JoinGroup(request) => {
            let (member_id, protocol_name) = (request.member_id.clone(), Some(String::new()));
            Response::JoinGroup(JoinGroupResponse {
                error_code,
                member_id,
                protocol_name,
                ..Default::default()
            })
        }
        Request::SyncGroup(_) => Response::SyncGroup(SyncGroupResponse { error_code, ..Default::default() }),
        Request::Heartbeat(_) => Response::Heartbeat(HeartbeatResponse { error_code, ..Default::default() }),
        Request::LeaveGroup(_) => {
            Response::LeaveGroup(LeaveGroupResponse { error_code, ..Default::default() })
        }
        Request::OffsetDelete(_) => {
            Response::OffsetDelete(OffsetDeleteResponse { error_code, ..Default::default() })
        }
        // Clients query all brokers and merge the results.
        Request::ListGroups(_) => Response::ListGroups(ListGroupsResponse::default()),
        Request::OffsetCommit(request) => {
            let topics = request.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code,
                });
                let partitions = partitions.collect();
                OffsetCommitResponseTopic { name: topic.name.clone(), partitions, ..Default::default() }
            });
            Response::OffsetCommit(OffsetCommitResponse { topics: topics.collect(), ..Default::default() })
        }
        Request::OffsetFetch(request) => {
            let groups = request.groups.iter().map(|group| OffsetFetchResponseGroup {
                group_id: group.group_id.clone(),
                error_code,
                ..Default::default()
            });
            let groups = groups.collect();
            // The oldest clients see only partition errors, and would mistake an empty response for a new
            // group.
            let topics = request.topics.iter().flatten().map(|topic| OffsetFetchResponseTopic {
                name: topic.name.clone(),
                partitions: topic
                    .partition_indexes
                    .iter()
                    .map(|&partition_index| OffsetFetchResponsePartition {
                        partition_index,
                        committed_offset: -1,
                        metadata: Some(String::new()),
                        error_code,
                        ..Default::default()
                    })
                    .collect(),
            });
            let topics = topics.collect();
            Response::OffsetFetch(OffsetFetchResponse { topics, groups, error_code, ..Default::default() })
        }
        Request::DescribeGroups(request) => {
            let groups = request.groups.iter().map(|group| DescribedGroup {
                group_id: group.clone(),
                error_code,
                ..Default::default()
            });
            let groups = groups.collect();
            Response::DescribeGroups(DescribeGroupsResponse { groups, ..Default::default() })
        }
        Request::DeleteGroups(request) => {
            let result = |group: &String| DeletableGroupResult { group_id: group.clone(), error_code };
            let results = request.groups_names.iter().map(result).collect();
            Response::DeleteGroups(DeleteGroupsResponse { results, ..Default::default() })
        }
        _ => return None,
    })
}

fn topic_error(request: &Request) -> Option<Response> {
    let error_code = NOT_CONTROLLER;
    Some(match request {
        Request::CreateTopics(request) => {
            let topics = request.topics.iter().map(|topic| CreatableTopicResult {
                name: topic.name.clone(),
                error_code,
                ..Default::default()
            });
            Response::CreateTopics(CreateTopicsResponse { topics: topics.collect(), ..Default::default() })
        }
        Request::DeleteTopics(request) => {
            let named = request.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id));
            let older = request.topic_names.iter().map(|name| (Some(name.clone()), Uuid::default()));
            let responses = named.chain(older).map(|(name, topic_id)| DeletableTopicResult {
                name,
                topic_id,
                error_code,
                ..Default::default()
            });
            let responses = responses.collect();
            Response::DeleteTopics(DeleteTopicsResponse { responses, ..Default::default() })
        }
        Request::CreatePartitions(request) => {
            let results = request.topics.iter().map(|topic| CreatePartitionsTopicResult {
                name: topic.name.clone(),
                error_code,
                ..Default::default()
            });
            let results = results.collect();
            Response::CreatePartitions(CreatePartitionsResponse { results, ..Default::default() })
        }
        Request::AlterClientQuotas(request) => {
            let entries = request.entries.iter().map(|entry| QuotaAlterationResult {
                error_code,
                error_message: None,
                entity: entry.entity.clone(),
            });
            Response::AlterClientQuotas(AlterClientQuotasResponse {
                entries: entries.collect(),
                ..Default::default()
            })
        }
        Request::IncrementalAlterConfigs(request) => Response::IncrementalAlterConfigs(config_error(
            request.resources.iter().map(|resource| (resource.resource_type, &resource.resource_name)),
        )),
        Request::AlterConfigs(request) => Response::AlterConfigs(config_error(
            request.resources.iter().map(|resource| (resource.resource_type, &resource.resource_name)),
        )),
        _ => return None,
    })
}

fn config_error<'a>(resources: impl Iterator<Item = (i8, &'a String)>) -> AlterConfigsResponse {
    let responses = resources.map(|(resource_type, name)| AlterConfigsResourceResponse {
        error_code: NOT_CONTROLLER,
        resource_type,
        resource_name: name.clone(),
        ..Default::default()
    });
    AlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}

fn partition_error(request: &Request) -> Option<Response> {
    let error_code = NOT_LEADER;
    Some(match request {
        Request::ListOffsets(request) => {
            let topics = request.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| ListOffsetsPartitionResponse {
                    partition_index: partition.partition_index,
                    error_code,
                    ..Default::default()
                });
                ListOffsetsTopicResponse { name: topic.name.clone(), partitions: partitions.collect() }
            });
            Response::ListOffsets(ListOffsetsResponse { topics: topics.collect(), ..Default::default() })
        }
        Request::DeleteRecords(request) => {
            let topics = request.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| DeleteRecordsPartitionResult {
                    partition_index: partition.partition_index,
                    low_watermark: -1,
                    error_code,
                });
                DeleteRecordsTopicResult { name: topic.name.clone(), partitions: partitions.collect() }
            });
            Response::DeleteRecords(DeleteRecordsResponse { topics: topics.collect(), ..Default::default() })
        }
        _ => return None,
    })
}
