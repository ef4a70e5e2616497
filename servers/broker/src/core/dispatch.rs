//! Routes each request to its handler.

use super::{ClientRequest, Core, acls, meta};
use crate::wire::admin::ListPartitionReassignmentsResponse;
use crate::wire::{ErrorCode, Request, Response};

impl Core {
    pub(super) fn on_request(&mut self, incoming: ClientRequest) {
        let Some(incoming) = self.await_read_index(incoming) else { return };
        if let Some(answer) = self.not_leader_response(&incoming) {
            return self.redirect(incoming, answer);
        }
        let answer = match &incoming.request {
            Request::Produce(_) => return self.produce_within_quota(incoming),
            Request::Fetch(_) => return self.fetch(incoming),
            Request::Metadata(_) => return self.metadata(incoming),
            Request::InitProducerId(_) => return self.init_producer(&incoming),
            Request::JoinGroup(_)
            | Request::SyncGroup(_)
            | Request::Heartbeat(_)
            | Request::LeaveGroup(_)
            | Request::OffsetCommit(_)
            | Request::DeleteGroups(_) => return self.group(incoming),
            Request::CreateTopics(request) => return self.create_topics(incoming.id, request),
            Request::DeleteTopics(request) => return self.delete_topics(&incoming, request.clone()),
            Request::CreatePartitions(request) => return self.create_partitions(incoming.id, request),
            Request::DeleteRecords(request) => return self.delete_records(incoming.id, request),
            Request::IncrementalAlterConfigs(request) => return self.alter_configs(incoming.id, request),
            Request::AlterConfigs(request) => return self.replace_configs(incoming.id, request),
            Request::OffsetDelete(request) => return self.delete_offsets(incoming.id, request),
            Request::DescribeLogDirs(request) => return self.describe_log_dirs(incoming.id, request),
            Request::UnregisterBroker(request) => {
                return self.unregister_broker(incoming.id, request.broker_id);
            }
            Request::ElectLeaders(request) => Response::ElectLeaders(self.elect_leaders(request)),
            // Every broker stores all partitions, so no reassignment is ever in progress.
            Request::ListPartitionReassignments(_) => {
                Response::ListPartitionReassignments(ListPartitionReassignmentsResponse::default())
            }
            Request::AlterPartitionReassignments(request) => {
                Response::AlterPartitionReassignments(self.reassign_partitions(request))
            }
            Request::OffsetForLeaderEpoch(request) => {
                Response::OffsetForLeaderEpoch(self.offsets_for_epochs(request))
            }
            Request::DescribeProducers(request) => {
                Response::DescribeProducers(self.describe_producers(request))
            }
            Request::DescribeTopicPartitions(request) => {
                Response::DescribeTopicPartitions(self.describe_topic_partitions(request))
            }
            Request::DescribeQuorum(request) => Response::DescribeQuorum(self.describe_quorum(request)),
            Request::ListConfigResources(request) => {
                Response::ListConfigResources(self.list_config_resources(request, incoming.version))
            }
            Request::DescribeAcls(_) => Response::DescribeAcls(acls::describe()),
            Request::CreateAcls(request) => Response::CreateAcls(acls::create(request)),
            Request::DeleteAcls(request) => Response::DeleteAcls(acls::delete(request)),
            Request::DescribeClientQuotas(request) => {
                Response::DescribeClientQuotas(self.describe_quotas(request))
            }
            Request::AlterClientQuotas(request) => return self.alter_quotas(incoming.id, request),
            Request::ListOffsets(request) => return self.list_offsets(incoming.id, request),
            Request::ApiVersions(_) => Response::ApiVersions(meta::api_versions(ErrorCode::None)),
            Request::DescribeCluster(request) => Response::DescribeCluster(self.describe_cluster(request)),
            Request::FindCoordinator(request) => Response::FindCoordinator(self.find_coordinator(request)),
            Request::OffsetFetch(request) => {
                Response::OffsetFetch(self.committed_offsets(request, incoming.version))
            }
            Request::DescribeGroups(request) => {
                Response::DescribeGroups(self.describe_groups(request, incoming.version))
            }
            Request::ListGroups(request) => Response::ListGroups(self.list_groups(request)),
            Request::DescribeConfigs(request) => Response::DescribeConfigs(self.describe_configs(request)),
        };
        self.answer(incoming.id, answer);
    }
}
