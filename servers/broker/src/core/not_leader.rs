//! A follower's error responses to leader-only requests, which make clients rediscover the leader. Changes of
//! topics, quotas, users and ACLs are forwarded instead, since clients send those to any broker.

use super::{Answer, ClientRequest, Core, ForwardedRequest, refusals};
use crate::wire::CLIENT_ID;
use crate::wire::codec::Uuid;
use crate::wire::records::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use crate::wire::topics::{
    AlterConfigsResourceResponse, AlterConfigsResponse, CreatableTopicResult, CreatePartitionsResponse,
    CreatePartitionsTopicResult, CreateTopicsResponse, DeletableTopicResult, DeleteTopicsResponse,
};
use crate::wire::{ErrorCode, Request, Response};

/// A follower's error codes for group, topic and partition requests.
const NOT_COORDINATOR: i16 = ErrorCode::NotCoordinator.number();
const NOT_CONTROLLER: i16 = ErrorCode::NotController.number();
const NOT_LEADER: i16 = ErrorCode::NotLeaderOrFollower.number();

impl Core {
    /// Forwards a request to the leader if possible, and otherwise responds with `refusal`.
    pub(super) fn redirect(&mut self, incoming: ClientRequest, mut refusal: Response) {
        // A request is forwarded only once, so it cannot loop between brokers that disagree about the leader.
        let is_forwarded = incoming.request.key().is_forwarded() && &*incoming.client != CLIENT_ID;
        let leader = self.leader().filter(|leader| leader.id != self.me().id).cloned();
        if let (Response::ListGroups(response), None) = (&mut refusal, &leader) {
            // The client would conclude that there are no groups.
            response.error_code = ErrorCode::CoordinatorNotAvailable.number();
        }
        let answer = match leader.filter(|_| is_forwarded) {
            Some(leader) => Answer::Forward(Box::new(ForwardedRequest {
                leader,
                request: incoming.request,
                principal: incoming.principal,
                host: incoming.host,
                fallback: refusal,
            })),
            None => Answer::Message(refusal),
        };
        self.answers.push((incoming.id, answer));
    }
}

/// `None` if any broker can serve the request, or if its handler checks leadership itself.
pub(super) fn answer(request: &Request) -> Option<Response> {
    refusals::group_error(request, NOT_COORDINATOR)
        .or_else(|| topic_error(request))
        .or_else(|| partition_error(request))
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
        Request::AlterClientQuotas(_)
        | Request::CreateAcls(_)
        | Request::DeleteAcls(_)
        | Request::AlterUserScramCredentials(_) => {
            let message = "this broker is not the leader, and cannot forward to it: retry, or ask the leader";
            refusals::whole(request, ErrorCode::NotController, message)?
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
