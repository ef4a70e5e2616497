//! Cluster membership: the in-sync set and broker removal. Also the administrative requests about replicas,
//! which are trivial because every broker stores all partitions.

use std::collections::BTreeSet;

use quorumkv_protocol::NodeId;
use quorumkv_replica::TargetMembers;
use serde::{Deserialize, Serialize};

use super::admin::refused;
use super::{Answer, ApiError, ClientRequest, Core, RequestId};
use crate::core::log::PartitionId;
use crate::core::state::{Group, LAGGING, REMOVED};
use crate::wire::admin::{
    ConfigResource, DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsTopic,
    DescribeQuorumRequest, DescribeQuorumResponse, ElectLeadersRequest, ElectLeadersResponse,
    ListConfigResourcesRequest, ListConfigResourcesResponse, PartitionResult, QuorumListener, QuorumNode,
    QuorumPartitionResult, QuorumReplica, QuorumTopicResult, ReplicaElectionResult, UnregisterBrokerResponse,
};
use crate::wire::{ErrorCode, Response};

/// Timeout of a broker removal, in milliseconds.
const REMOVAL_TIMEOUT_MS: u64 = 20_000;

/// How many removed members are remembered.
const MAX_REMOVED: usize = 1_000;

/// Kafka's name for its controller log. Here it denotes the replicated log.
pub(super) const METADATA_TOPIC: &str = "__cluster_metadata";

/// Kafka's config resource types: topics, brokers, and those that do not exist here (loggers, client metrics
/// and groups).
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const OTHER_RESOURCES: [i8; 3] = [8, 16, 32];

/// The lagging brokers, as the leader publishes them to its followers.
#[derive(Default, Serialize, Deserialize)]
struct LaggingNote {
    /// The leader's epoch counter. The note expires with the epoch, since a successor may not write one.
    epoch: u64,
    brokers: Vec<i32>,
}

/// A pending removal request. It completes when the membership change is committed.
#[derive(Debug)]
pub(super) struct Removal {
    request: RequestId,
    broker: i32,
    until: u64,
}

/// The broker id that a node id contains.
#[must_use]
pub fn broker_number(node: NodeId) -> i32 {
    TargetMembers::slot_in(node).into()
}

impl Core {
    /// The members with a pending removal. The server proposes the change until it is committed.
    pub fn removals(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.state.members.members().map(|member| member.node);
        nodes.filter(|node| self.removals.iter().any(|removal| removal.broker == broker_number(*node)))
    }

    /// Whether an operator has removed this member. It is not added again if it registers with its old data.
    #[must_use]
    pub fn was_removed(&self, node: NodeId) -> bool {
        self.state.members.member(node).is_none() && self.noted_removals().contains(&node.get())
    }

    fn noted_removals(&self) -> Vec<u64> {
        serde_json::from_str(self.state.groups.get(REMOVED).map_or("", Group::note)).unwrap_or_default()
    }

    /// Logs the pending removals ahead of the membership change.
    fn note_removals(&mut self) {
        let mut nodes = self.noted_removals();
        let new: Vec<u64> = self.removals().map(NodeId::get).filter(|node| !nodes.contains(node)).collect();
        if !new.is_empty() {
            nodes.extend(new);
            let note = serde_json::to_string(&nodes[nodes.len().saturating_sub(MAX_REMOVED)..]);
            self.propose(Group::noted(REMOVED, note.unwrap_or_default(), self.now.wall_ms));
        }
    }

    /// The lagging brokers, as last reported to the core.
    #[must_use]
    pub fn lagging(&self) -> &[i32] {
        &self.lagging
    }

    pub(super) fn is_member(&self, broker: i32) -> bool {
        self.state.members.members().any(|member| broker_number(member.node) == broker)
    }

    /// The reachable brokers that have caught up with the leader.
    #[must_use]
    pub fn in_sync(&self) -> Vec<i32> {
        let noted = if self.leads() { Vec::new() } else { self.noted_lagging() };
        let lags = |id: &i32| Some(*id) != self.leader && (noted.contains(id) || self.lagging.contains(id));
        self.reachable().map(|broker| broker.id).filter(|id| !lags(id)).collect()
    }

    fn lagging_note(&self) -> LaggingNote {
        serde_json::from_str(self.state.groups.get(LAGGING).map_or("", Group::note)).unwrap_or_default()
    }

    fn noted_lagging(&self) -> Vec<i32> {
        let note = self.lagging_note();
        if note.epoch == self.state.applied.epoch.counter() { note.brokers } else { Vec::new() }
    }

    /// The lagging brokers in the latest note, from any epoch.
    pub(super) fn last_noted_lagging(&self) -> Vec<i32> {
        self.lagging_note().brokers
    }

    pub(super) fn set_lagging(&mut self, brokers: Vec<i32>) {
        if let Some(epoch) = self.epoch.filter(|_| brokers != self.lagging) {
            let note = LaggingNote { epoch: epoch.counter(), brokers: brokers.clone() };
            let note = serde_json::to_string(&note).unwrap_or_default();
            self.propose(Group::noted(LAGGING, note, self.now.wall_ms));
        }
        self.lagging = brokers;
    }

    pub(super) fn unregister_broker(&mut self, incoming: &ClientRequest, broker: i32) {
        let request = incoming.id;
        let runs = self.brokers.iter().any(|known| known.id == broker && self.is_registered(known));
        let checked = if !self.leads() {
            refused(ErrorCode::NotController, "this broker is not the leader")
        } else if runs {
            let message =
                format!("broker {broker} is registered: stop it, and wait until it is listed as offline");
            refused(ErrorCode::InvalidRequest, message)
        } else if !self.is_member(broker) {
            refused(ErrorCode::BrokerIdNotRegistered, format!("the cluster has no broker {broker}"))
        } else {
            let until = self.now.monotonic_ms + REMOVAL_TIMEOUT_MS;
            self.removals.push(Removal { request, broker, until });
            self.audit_change(incoming, format!("remove broker {broker}"));
            return self.note_removals();
        };
        self.answer_removal(request, checked);
    }

    /// Completes the removals that are committed or have failed.
    pub(super) fn complete_removals(&mut self) {
        for removal in std::mem::take(&mut self.removals) {
            let outcome = if !self.is_member(removal.broker) {
                Ok(())
            } else if !self.leads() {
                refused(ErrorCode::NotController, "this broker is no longer the leader")
            } else if self.now.monotonic_ms >= removal.until {
                let message =
                    "the removal was not committed in time: a majority of the other brokers must be running";
                refused(ErrorCode::RequestTimedOut, message)
            } else {
                self.removals.push(removal);
                continue;
            };
            self.answer_removal(removal.request, outcome);
        }
    }

    fn answer_removal(&mut self, request: RequestId, outcome: Result<(), ApiError>) {
        let mut response = UnregisterBrokerResponse::default();
        if let Err((code, message)) = outcome {
            (response.error_code, response.error_message) = (code.number(), Some(message));
        }
        self.answer(request, Response::UnregisterBroker(response));
    }

    /// One broker leads all partitions, so no partition has a better leader.
    pub(super) fn elect_leaders(&self, request: &ElectLeadersRequest) -> ElectLeadersResponse {
        let results = request.topic_partitions.iter().flatten().map(|wanted| {
            let results = wanted.partitions.iter().map(|&partition_id| {
                let error = match self.partition_id(&wanted.topic, partition_id) {
                    Some(_) => ErrorCode::ElectionNotNeeded,
                    None => ErrorCode::UnknownTopicOrPartition,
                };
                PartitionResult { partition_id, error_code: error.number(), error_message: None }
            });
            ReplicaElectionResult { topic: wanted.topic.clone(), partition_result: results.collect() }
        });
        ElectLeadersResponse { replica_election_results: results.collect(), ..Default::default() }
    }

    /// The replicated log as far as this broker has applied it. The positions of others are reported as
    /// unknown.
    pub(super) fn describe_quorum(&self, request: &DescribeQuorumRequest) -> DescribeQuorumResponse {
        let is_log = matches!(request.topics.as_slice(), [topic] if topic.topic_name == METADATA_TOPIC
            && matches!(topic.partitions.as_slice(), [partition] if partition.partition_index == 0));
        if !is_log {
            let error_code = ErrorCode::UnknownTopicOrPartition.number();
            return DescribeQuorumResponse { error_code, ..Default::default() };
        }
        let applied = self.state.applied;
        let mut partition = QuorumPartitionResult {
            leader_id: self.leader.unwrap_or(-1),
            leader_epoch: i32::try_from(applied.epoch.counter()).unwrap_or(i32::MAX),
            high_watermark: i64::try_from(applied.index.get()).unwrap_or(i64::MAX),
            ..Default::default()
        };
        for member in self.state.members.members() {
            let mut replica = QuorumReplica { replica_id: broker_number(member.node), ..Default::default() };
            if replica.replica_id == self.me().id {
                replica.log_end_offset = partition.high_watermark;
            }
            let is_voter = self.state.members.is_voter(member.node);
            (if is_voter { &mut partition.current_voters } else { &mut partition.observers }).push(replica);
        }
        let nodes = self.brokers.iter().map(|broker| {
            let (name, host) = (self.settings.security.protocol.to_owned(), broker.host.clone());
            QuorumNode {
                node_id: broker.id,
                listeners: vec![QuorumListener { name, host, port: broker.port }],
            }
        });
        let topic = QuorumTopicResult { topic_name: METADATA_TOPIC.to_owned(), partitions: vec![partition] };
        DescribeQuorumResponse { topics: vec![topic], nodes: nodes.collect(), ..Default::default() }
    }

    pub(super) fn list_config_resources(
        &self,
        request: &ListConfigResourcesRequest,
        version: i16,
    ) -> ListConfigResourcesResponse {
        let types = &request.resource_types;
        let is_known =
            |kind: &i8| [TOPIC_RESOURCE, BROKER_RESOURCE].contains(kind) || OTHER_RESOURCES.contains(kind);
        if !types.iter().all(is_known) {
            let error_code = ErrorCode::UnsupportedVersion.number();
            return ListConfigResourcesResponse { error_code, ..Default::default() };
        }
        let topics = self.state.names.keys().map(|name| (TOPIC_RESOURCE, name.clone()));
        let brokers = self.brokers.iter().map(|broker| (BROKER_RESOURCE, broker.id.to_string()));
        // Version 0 asks only for client metrics.
        let is_wanted = |kind: i8| version > 0 && (types.is_empty() || types.contains(&kind));
        let (topics, brokers) =
            (is_wanted(TOPIC_RESOURCE).then_some(topics), is_wanted(BROKER_RESOURCE).then_some(brokers));
        let resources = topics.into_iter().flatten().chain(brokers.into_iter().flatten());
        let resources =
            resources.map(|(resource_type, resource_name)| ConfigResource { resource_name, resource_type });
        ListConfigResourcesResponse { config_resources: resources.collect(), ..Default::default() }
    }

    pub(super) fn describe_log_dirs(&mut self, id: RequestId, request: &DescribeLogDirsRequest) {
        let wanted: Option<BTreeSet<PartitionId>> = request.topics.as_ref().map(|topics| {
            let named = topics.iter().flat_map(|it| it.partitions.iter().map(|&index| (&it.topic, index)));
            named.filter_map(|(name, index)| self.partition_id(name, index)).collect()
        });
        let (mut topics, mut ids) = (Vec::new(), Vec::new());
        for (&topic, known) in &self.state.topics {
            let all = (0..).zip(&known.partitions).map(|(index, _)| PartitionId { topic, index });
            let first = ids.len();
            ids.extend(all.filter(|id| wanted.as_ref().is_none_or(|wanted| wanted.contains(id))));
            let partition = |id: &PartitionId| DescribeLogDirsPartition {
                partition_index: id.index,
                ..Default::default()
            };
            let partitions: Vec<_> = ids[first..].iter().map(partition).collect();
            if !partitions.is_empty() {
                topics.push(DescribeLogDirsTopic { name: known.name.clone(), partitions });
            }
        }
        self.answers.push((id, Answer::LogDirs(topics, ids)));
    }
}
