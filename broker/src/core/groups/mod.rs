//! Consumer groups: their members divide the partitions of topics among themselves, and the group notes up to
//! where it has read.
//!
//! Only the leader knows the members of a group, and which partitions each reads. When the leader changes,
//! members join again. The offsets that a group has committed are in the log.

mod group;
mod rebalance;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use self::group::{Group, Joining};
use super::{Answer, Asked, Core, RequestId};
use crate::log::{Change, Committed, PartitionId};
use crate::wire::groups::{
    DeletableGroupResult, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    DescribedGroup, HeartbeatResponse, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    ListGroupsRequest, ListGroupsResponse, ListedGroup, MemberIdentity, MemberResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic, SyncGroupResponse,
};
use crate::wire::{ErrorCode, Request, Response};

/// The longest text beside a committed offset.
const MAX_METADATA: usize = 4_096;

/// Offsets in one entry of the log.
const MAX_COMMITTED: usize = 1_000;

/// The first version in which several members can leave at once.
const MANY_LEAVE: i16 = 3;

/// The first version in which an unknown group is an error.
const UNKNOWN_IS_ERROR: i16 = 6;

/// The groups that have members, by their names.
#[derive(Debug, Default)]
pub(super) struct Groups(BTreeMap<String, Group>);

impl Core {
    /// Handles a request about the members of one group.
    pub(super) fn group(&mut self, asked: Asked) {
        let now = self.now.monotonic_ms;
        let Asked { id, version, client, host, entropy, request } = asked;
        match request {
            Request::JoinGroup(request) => {
                if request.group_id.is_empty() {
                    let error_code = ErrorCode::InvalidGroupId.number();
                    let (member_id, protocol_name) = (request.member_id, Some(String::new()));
                    let response =
                        JoinGroupResponse { error_code, member_id, protocol_name, ..Default::default() };
                    return self.answer(id, Response::JoinGroup(response));
                }
                let group = self.groups.0.entry(request.group_id.clone()).or_default();
                let member =
                    Joining { id, version, client: client.to_string(), host: host.to_string(), entropy };
                group.join(now, self.settings.group_delay_ms, member, request);
                self.collect_answers(now);
            }
            Request::SyncGroup(request) => match self.groups.0.get_mut(&request.group_id) {
                Some(group) => {
                    group.sync(now, id, request);
                    self.collect_answers(now);
                }
                None => {
                    let error_code = ErrorCode::UnknownMemberId.number();
                    self.answer(
                        id,
                        Response::SyncGroup(SyncGroupResponse { error_code, ..Default::default() }),
                    );
                }
            },
            Request::Heartbeat(request) => {
                let group = self.groups.0.get_mut(&request.group_id);
                let error = group.map_or(ErrorCode::UnknownMemberId, |group| group.heartbeat(now, &request));
                let response = HeartbeatResponse { error_code: error.number(), ..Default::default() };
                self.answer(id, Response::Heartbeat(response));
            }
            Request::LeaveGroup(request) => self.leave(now, (id, version), request),
            Request::OffsetCommit(request) => self.commit(id, request),
            Request::DeleteGroups(request) => {
                let results = request.groups_names.into_iter().map(|group_id| {
                    let error = self.delete_group(&group_id);
                    DeletableGroupResult { group_id, error_code: error.number() }
                });
                let results = results.collect();
                let response = DeleteGroupsResponse { results, ..Default::default() };
                self.answer_after(id, Answer::Message(Response::DeleteGroups(response)));
            }
            _ => {}
        }
    }

    /// Gives out what groups have answered, and forgets those that are empty.
    fn collect_answers(&mut self, now: u64) {
        for group in self.groups.0.values_mut() {
            group.go_on(now);
            self.answers.extend(group.take_answers().map(|(id, response)| (id, Answer::Message(response))));
        }
        self.groups.0.retain(|_, group| !group.is_forgettable());
    }

    /// This broker leads no more: members look for the one that does.
    pub(super) fn leave_groups(&mut self) {
        for group in std::mem::take(&mut self.groups).0.into_values() {
            self.answers.extend(group.end().map(|(id, response)| (id, Answer::Message(response))));
        }
    }

    pub(super) fn tick_groups(&mut self) {
        let now = self.now.monotonic_ms;
        self.groups.0.values_mut().for_each(|group| group.tick(now));
        self.collect_answers(now);
    }

    fn leave(&mut self, now: u64, (id, version): (RequestId, i16), request: LeaveGroupRequest) {
        let LeaveGroupRequest { group_id, member_id, members } = request;
        let members = if version >= MANY_LEAVE {
            members
        } else {
            vec![MemberIdentity { member_id, ..Default::default() }]
        };
        let mut left = Vec::new();
        for MemberIdentity { member_id, group_instance_id, .. } in members {
            let group = self.groups.0.get_mut(&group_id);
            let error = group.map_or(ErrorCode::UnknownMemberId, |group| {
                group.leave(now, &member_id, group_instance_id.as_deref())
            });
            left.push(MemberResponse { member_id, group_instance_id, error_code: error.number() });
        }
        self.collect_answers(now);
        // Older clients know only an error for the whole request.
        let of_one = left.first().map_or(0, |member| member.error_code);
        let (error_code, members) = if version >= MANY_LEAVE { (0, left) } else { (of_one, Vec::new()) };
        let response = LeaveGroupResponse { error_code, members, ..Default::default() };
        self.answer(id, Response::LeaveGroup(response));
    }

    fn commit(&mut self, id: RequestId, request: OffsetCommitRequest) {
        let now = self.now.monotonic_ms;
        let group = self.groups.0.get_mut(&request.group_id);
        let problem = match group {
            Some(group) => group.may_commit(now, &request),
            // A consumer that assigns its own partitions can still commit offsets.
            None if request.generation_id_or_member_epoch < 0 => ErrorCode::None,
            None => ErrorCode::IllegalGeneration,
        };
        let mut offsets = Vec::new();
        let topics = request.topics.into_iter().map(|topic| {
            let named = self.state.names.get(&topic.name).copied();
            let partitions = topic.partitions.into_iter().map(|wanted| {
                let partition_index = wanted.partition_index;
                let known = named.map(|topic| PartitionId { topic, index: partition_index });
                let known = known.filter(|id| self.state.partition(*id).is_some());
                let metadata = wanted.committed_metadata.unwrap_or_default();
                let error = match (problem, known) {
                    (ErrorCode::None, None) => ErrorCode::UnknownTopicOrPartition,
                    (ErrorCode::None, Some(_)) if metadata.len() > MAX_METADATA => {
                        ErrorCode::OffsetMetadataTooLarge
                    }
                    (ErrorCode::None, Some(partition)) => {
                        let (offset, leader_epoch) = (wanted.committed_offset, wanted.committed_leader_epoch);
                        offsets.push(Committed { partition, offset, leader_epoch, metadata });
                        ErrorCode::None
                    }
                    (problem, _) => problem,
                };
                OffsetCommitResponsePartition { partition_index, error_code: error.number() }
            });
            let partitions = partitions.collect();
            OffsetCommitResponseTopic { name: topic.name, partitions, ..Default::default() }
        });
        let response = OffsetCommitResponse { topics: topics.collect(), ..Default::default() };
        let at_ms = self.now.wall_ms;
        for offsets in offsets.chunks(MAX_COMMITTED) {
            let (group, offsets) = (request.group_id.clone(), offsets.to_vec());
            self.propose(Change::Commit { group, offsets, at_ms });
        }
        self.answer_after(id, Answer::Message(Response::OffsetCommit(response)));
    }

    fn delete_group(&mut self, name: &str) -> ErrorCode {
        if self.groups.0.get(name).is_some_and(Group::has_members) {
            return ErrorCode::NonEmptyGroup;
        }
        if !self.state.groups.contains_key(name) {
            return ErrorCode::GroupIdNotFound;
        }
        self.propose(Change::DeleteGroup { group: name.to_owned() });
        ErrorCode::None
    }

    pub(super) fn describe_groups(
        &self,
        request: &DescribeGroupsRequest,
        version: i16,
    ) -> DescribeGroupsResponse {
        let groups = request.groups.iter().map(|name| match self.groups.0.get(name) {
            Some(group) => group.describe(name),
            None if self.state.groups.contains_key(name) => {
                let (group_id, group_state) = (name.clone(), "Empty".to_owned());
                DescribedGroup { group_id, group_state, ..Default::default() }
            }
            None => {
                let is_error = version >= UNKNOWN_IS_ERROR;
                let error = if is_error { ErrorCode::GroupIdNotFound } else { ErrorCode::None };
                DescribedGroup {
                    error_code: error.number(),
                    error_message: is_error.then(|| format!("there is no group {name}")),
                    group_id: name.clone(),
                    group_state: "Dead".to_owned(),
                    ..Default::default()
                }
            }
        });
        DescribeGroupsResponse { groups: groups.collect(), ..Default::default() }
    }

    pub(super) fn list_groups(&self, request: &ListGroupsRequest) -> ListGroupsResponse {
        let with_members = self.groups.0.iter().map(|(name, group)| (name, group.state_name(), group.kind()));
        let without = self.state.groups.keys().filter(|name| !self.groups.0.contains_key(*name));
        let all = with_members.chain(without.map(|name| (name, "Empty", "")));
        let wanted = |state: &str| {
            request.states_filter.is_empty()
                || request.states_filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(state))
        };
        let is_classic = |kind: &String| kind.eq_ignore_ascii_case("classic");
        let no_classic = !request.types_filter.is_empty() && !request.types_filter.iter().any(is_classic);
        let groups =
            all.filter(|(_, state, _)| wanted(state) && !no_classic).map(|(name, state, kind)| ListedGroup {
                group_id: name.clone(),
                protocol_type: kind.to_owned(),
                group_state: state.to_owned(),
                group_type: "classic".to_owned(),
            });
        ListGroupsResponse { groups: groups.collect(), ..Default::default() }
    }
}
