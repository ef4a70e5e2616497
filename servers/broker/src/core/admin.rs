//! Topics are made, enlarged and removed.

use std::collections::{BTreeMap, BTreeSet};

use super::configs::{described, initial};
use super::meta::{is_internal, is_name};
use super::{Answer, Asked, Core, Refused, RequestId};
use crate::core::log::{Change, PartitionId};
use crate::core::settings;
use crate::wire::codec::Uuid;
use crate::wire::records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use crate::wire::topics::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreatePartitionsRequest,
    CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult, CreateTopicsRequest,
    CreateTopicsResponse, DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use crate::wire::{ErrorCode, Response};

/// The most partitions of a topic, and of all together.
const MAX_PARTITIONS: i32 = 1_000;
const MAX_ALL_PARTITIONS: usize = 10_000;

/// The first version that removes topics by their identities too.
const BY_ID: i16 = 6;

/// How many names of deleted topics are remembered.
const MAX_DELETED: usize = 1_000;

pub(super) fn refused<T>(code: ErrorCode, why: impl Into<String>) -> Result<T, Refused> {
    Err((code, why.into()))
}

impl Core {
    pub(super) fn create_topics(&mut self, id: RequestId, request: &CreateTopicsRequest) {
        let twice = duplicates(request.topics.iter().map(|topic| &topic.name));
        let (mut topics, mut room) = (Vec::new(), self.partitions_left());
        // Even a request that only validates gets all settings of each topic in its answer.
        let is_too_long = request.topics.len() > MAX_ALL_PARTITIONS;
        for topic in &request.topics {
            let checked = if is_too_long {
                refused(ErrorCode::InvalidPartitions, "the request names too many topics")
            } else if twice.contains(&topic.name) {
                refused(ErrorCode::InvalidRequest, "the topic is named twice")
            } else {
                self.check_topic(topic, &mut room)
            };
            let mut result = CreatableTopicResult { name: topic.name.clone(), ..Default::default() };
            match checked {
                Ok((partitions, settings)) => {
                    let topic_id = self.new_topic_id(&topic.name);
                    (result.topic_id, result.num_partitions) = (topic_id, partitions);
                    result.replication_factor = self.copies();
                    let shown =
                        described(&settings).map(|(name, value, config_source)| CreatableTopicConfigs {
                            name: name.to_owned(),
                            value: Some(value.to_owned()),
                            config_source,
                            ..Default::default()
                        });
                    result.configs = Some(shown.collect());
                    if !request.validate_only {
                        self.names_ahead.insert(topic.name.clone(), partitions);
                        self.propose(Change::CreateTopic {
                            name: topic.name.clone(),
                            id: topic_id,
                            partitions,
                            settings: settings.into_iter().collect(),
                        });
                    }
                }
                Err((code, why)) => (result.error_code, result.error_message) = (code.number(), Some(why)),
            }
            topics.push(result);
        }
        let response = CreateTopicsResponse { topics, ..Default::default() };
        self.answer_after(id, Answer::Message(Response::CreateTopics(response)));
    }

    /// An identity that no other topic of this cluster has had: its place in the log is in it.
    fn new_topic_id(&self, name: &str) -> Uuid {
        let place =
            (u128::from(self.epoch.map_or(0, |epoch| epoch.counter())) << 32) + u128::from(self.proposed);
        Uuid((u128::from(crc32c::crc32c(name.as_bytes())) << 96) | (place + 1))
    }

    pub(super) fn copies(&self) -> i16 {
        i16::try_from(self.state.members.voters.len()).unwrap_or(i16::MAX)
    }

    /// How many partitions a new topic has, and its settings.
    fn check_topic(
        &self,
        topic: &CreatableTopic,
        room: &mut usize,
    ) -> Result<(i32, BTreeMap<String, String>), Refused> {
        let CreatableTopic { name, num_partitions, replication_factor, assignments, configs } = topic;
        if self.state.names.contains_key(name) || self.names_ahead.contains_key(name) {
            return refused(ErrorCode::TopicAlreadyExists, format!("there is a topic {name} already"));
        }
        if !is_name(name) {
            let why = "a name has 1 to 249 letters, digits, dots, underscores and hyphens";
            return refused(ErrorCode::InvalidTopic, why);
        }
        if is_internal(name) {
            return refused(
                ErrorCode::InvalidRequest,
                format!("the name {name} is reserved for Kafka's internals"),
            );
        }
        if self.collides(name) {
            let why = "another topic has the same name but for dots and underscores";
            return refused(ErrorCode::InvalidTopic, why);
        }
        let partitions = if assignments.is_empty() {
            if *num_partitions == -1 { self.settings.partitions } else { *num_partitions }
        } else if (*num_partitions, *replication_factor) == (-1, -1) {
            let indexes: BTreeSet<i32> = assignments.iter().map(|it| it.partition_index).collect();
            let count = i32::try_from(assignments.len()).unwrap_or(i32::MAX);
            if !indexes.into_iter().eq(0..count) {
                let why = "the assigned partitions are not numbered consecutively from 0";
                return refused(ErrorCode::InvalidReplicaAssignment, why);
            }
            check_replicas(assignments.iter().map(|it| it.broker_ids.as_slice()))?;
            count
        } else {
            let why = "with an assignment, the number of partitions and the replication factor must be -1";
            return refused(ErrorCode::InvalidRequest, why);
        };
        // Every broker has everything.
        let most = self.copies();
        if *replication_factor != -1 && !(1..=most).contains(replication_factor) {
            let why =
                format!("the cluster has {most} brokers, so it cannot keep {replication_factor} copies");
            return refused(ErrorCode::InvalidReplicationFactor, why);
        }
        let settings = initial(configs)?;
        reserve(partitions, 0, room)?;
        Ok((partitions, settings))
    }

    /// How many more partitions the cluster can have after everything that was proposed.
    pub(super) fn partitions_left(&self) -> usize {
        let made: usize = self.state.topics.keys().map(|id| self.partitions_ahead(*id)).sum();
        let being_made = self.names_ahead.values().map(|count| usize::try_from(*count).unwrap_or_default());
        MAX_ALL_PARTITIONS.saturating_sub(made + being_made.sum::<usize>())
    }

    /// How many partitions a topic has after everything that was proposed.
    fn partitions_ahead(&self, id: Uuid) -> usize {
        let applied = || self.state.topics.get(&id).map_or(0, |topic| topic.partitions.len());
        self.counts_ahead.get(&id).copied().unwrap_or_else(applied)
    }

    pub(super) fn delete_topics(&mut self, asked: &Asked, request: DeleteTopicsRequest) {
        let wanted = if asked.version >= BY_ID {
            request.topics
        } else {
            let named = |name| DeleteTopicState { name: Some(name), ..Default::default() };
            request.topic_names.into_iter().map(named).collect()
        };
        let found: Vec<_> = wanted.iter().map(|topic| self.topic_to_delete(topic)).collect();
        let twice = duplicates(found.iter().flatten().map(|(id, _)| *id));
        let mut responses = Vec::new();
        for (DeleteTopicState { name, topic_id }, found) in wanted.into_iter().zip(found) {
            let found = found.and_then(|(id, name)| {
                if twice.contains(&id) {
                    refused(ErrorCode::InvalidRequest, "the topic is named twice")
                } else {
                    Ok((id, name))
                }
            });
            responses.push(match found {
                Ok((id, name)) => {
                    self.propose(Change::DeleteTopic { id });
                    self.deleted.truncate(MAX_DELETED - 1);
                    self.deleted.push_front(name.clone());
                    DeletableTopicResult { name: Some(name), topic_id: id, ..Default::default() }
                }
                Err((code, why)) => DeletableTopicResult {
                    name,
                    topic_id,
                    error_code: code.number(),
                    error_message: Some(why),
                },
            });
        }
        let response = DeleteTopicsResponse { responses, ..Default::default() };
        self.answer_after(asked.id, Answer::Message(Response::DeleteTopics(response)));
    }

    fn topic_to_delete(&self, wanted: &DeleteTopicState) -> Result<(Uuid, String), Refused> {
        let (id, unknown) = match (&wanted.name, wanted.topic_id != Uuid::default()) {
            (Some(name), false) => (self.state.names.get(name).copied(), ErrorCode::UnknownTopicOrPartition),
            (None, true) => (Some(wanted.topic_id), ErrorCode::UnknownTopicId),
            _ => return refused(ErrorCode::InvalidRequest, "give either the name or the id of the topic"),
        };
        let found = id.and_then(|id| Some((id, self.state.topics.get(&id)?.name.clone())));
        found.map_or_else(|| refused(unknown, "there is no such topic"), Ok)
    }

    /// The id of a topic that can be enlarged like this.
    fn check_partitions(&self, topic: &CreatePartitionsTopic, room: &mut usize) -> Result<Uuid, Refused> {
        let Some((id, _)) = self.state.named(&topic.name) else {
            return refused(ErrorCode::UnknownTopicOrPartition, "there is no such topic");
        };
        let present = self.partitions_ahead(id);
        let more = usize::try_from(topic.count).unwrap_or_default().saturating_sub(present);
        if more == 0 {
            let why = format!("the topic has {present} partitions, and can only get more");
            return refused(ErrorCode::InvalidPartitions, why);
        }
        if let Some(assignments) = topic.assignments.as_ref().filter(|it| !it.is_empty()) {
            if assignments.len() != more {
                let why = format!("{more} partitions are added, and {} are assigned", assignments.len());
                return refused(ErrorCode::InvalidReplicaAssignment, why);
            }
            check_replicas(assignments.iter().map(|it| it.broker_ids.as_slice()))?;
        }
        reserve(topic.count, present, room).map(|()| id)
    }

    pub(super) fn create_partitions(&mut self, id: RequestId, request: &CreatePartitionsRequest) {
        let twice = duplicates(request.topics.iter().map(|topic| &topic.name));
        let (mut results, mut room) = (Vec::new(), self.partitions_left());
        for topic in &request.topics {
            let checked = if twice.contains(&topic.name) {
                refused(ErrorCode::InvalidRequest, "the topic is named twice")
            } else {
                self.check_partitions(topic, &mut room)
            };
            let mut result = CreatePartitionsTopicResult { name: topic.name.clone(), ..Default::default() };
            match checked {
                Ok(id) if !request.validate_only => {
                    self.counts_ahead.insert(id, usize::try_from(topic.count).unwrap_or_default());
                    self.propose(Change::AddPartitions { id, partitions: topic.count });
                }
                Ok(_) => {}
                Err((code, why)) => (result.error_code, result.error_message) = (code.number(), Some(why)),
            }
            results.push(result);
        }
        let response = CreatePartitionsResponse { results, ..Default::default() };
        self.answer_after(id, Answer::Message(Response::CreatePartitions(response)));
    }

    pub(super) fn delete_records(&mut self, id: RequestId, request: &DeleteRecordsRequest) {
        let mut trims = Vec::new();
        let topics = request.topics.iter().map(|topic| {
            let named = self.state.names.get(&topic.name).copied();
            let may_delete =
                self.state.named(&topic.name).is_some_and(|(_, it)| settings::removes_old(&it.settings));
            let partitions = topic.partitions.iter().map(|wanted| {
                let partition_index = wanted.partition_index;
                let id = named.map(|topic| PartitionId { topic, index: partition_index });
                let mut result =
                    DeleteRecordsPartitionResult { partition_index, low_watermark: -1, error_code: 0 };
                let Some((id, partition)) = id.and_then(|id| Some((id, self.state.partition(id)?))) else {
                    result.error_code = ErrorCode::UnknownTopicOrPartition.number();
                    return result;
                };
                let offset = if wanted.offset == -1 { partition.end } else { wanted.offset };
                if !may_delete {
                    result.error_code = ErrorCode::PolicyViolation.number();
                } else if (0..=partition.end).contains(&offset) {
                    trims.push((id, offset));
                    result.low_watermark = offset.max(partition.start);
                } else {
                    result.error_code = ErrorCode::OffsetOutOfRange.number();
                }
                result
            });
            DeleteRecordsTopicResult { name: topic.name.clone(), partitions: partitions.collect() }
        });
        let response = DeleteRecordsResponse { topics: topics.collect(), ..Default::default() };
        if !trims.is_empty() {
            self.propose(Change::Trim(trims));
        }
        self.answer_after(id, Answer::Message(Response::DeleteRecords(response)));
    }
}

/// The items that occur more than once.
fn duplicates<T: Ord + Copy>(items: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| !seen.insert(*item)).collect()
}

/// Takes from `room` what a topic with `present` partitions needs to have so many.
fn reserve(partitions: i32, present: usize, room: &mut usize) -> Result<(), Refused> {
    let more = usize::try_from(partitions).unwrap_or_default().saturating_sub(present);
    if !(1..=MAX_PARTITIONS).contains(&partitions) || more > *room {
        let why = format!(
            "a topic has 1 to {MAX_PARTITIONS} partitions, and all have {MAX_ALL_PARTITIONS} at most"
        );
        return refused(ErrorCode::InvalidPartitions, why);
    }
    *room -= more;
    Ok(())
}

/// Checks the form of a manual assignment. The brokers in it do not matter: every partition is on all of them.
fn check_replicas<'a>(mut assignments: impl Iterator<Item = &'a [i32]>) -> Result<(), Refused> {
    let mut factor = None;
    let is_valid = |replicas: &[i32]| {
        !replicas.is_empty()
            && *factor.get_or_insert(replicas.len()) == replicas.len()
            && duplicates(replicas.iter()).is_empty()
    };
    if assignments.all(is_valid) {
        return Ok(());
    }
    refused(
        ErrorCode::InvalidReplicaAssignment,
        "each partition needs the same positive number of distinct replicas",
    )
}
