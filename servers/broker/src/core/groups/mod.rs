//! The group coordinator: membership, rebalances and committed offsets of consumer groups.
//!
//! The leader coordinates all groups. Members and assignments are in the log, with the committed offsets, so
//! a new leader takes over without a rebalance.

mod describe;
mod expiry;
mod group;
mod membership;
mod rebalance;
mod saved;
mod subscriptions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_mutants::mutant;

use self::expiry::Expiry;
use self::group::{Group, JoinContext, Member, failed_sync};
pub use self::membership::{GroupMember, Membership};
use super::{Answer, ClientRequest, Core, RequestId};
use crate::core::authorizer::Resource;
use crate::core::log::{Change, CommittedOffset};
use crate::core::rights::Rights;
use crate::core::state::{self, is_reserved};
use crate::wire::admin::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use crate::wire::groups::{
    DeletableGroupResult, DeleteGroupsResponse, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, MemberIdentity, MemberResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic, SyncGroupRequest,
};
use crate::wire::{ErrorCode, Request, Response};

/// Maximum length of an offset's metadata, in UTF-16 code units as in Kafka.
const MAX_METADATA: usize = 4_096;

/// Memory limit for the members of all groups, including subscriptions and assignments.
const MAX_GROUP_BYTES: usize = 256 << 20;

/// Maximum number of offsets per log entry.
const MAX_COMMITTED: usize = 500;

/// The first version in which several members can leave at once.
const MANY_LEAVE: i16 = 3;

/// The first version of `OffsetCommit` that distinguishes an unknown group from a wrong generation.
const COMMIT_NAMES_UNKNOWN: i16 = 9;

/// The coordinator's state.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// The groups that have members, by name.
    active: BTreeMap<String, Group>,
    expiry: Expiry,
}

/// The error for a member of an empty or unknown group.
fn no_member(group: &str) -> ErrorCode {
    if group.is_empty() { ErrorCode::InvalidGroupId } else { ErrorCode::UnknownMemberId }
}

impl Core {
    /// Handles a request about the members of one group.
    pub(super) fn group(&mut self, incoming: ClientRequest, rights: &Rights) {
        let now = self.now.monotonic_ms;
        let ClientRequest { id, version, client, host, entropy, request, .. } = incoming;
        match request {
            Request::JoinGroup(request) => {
                if request.group_id.is_empty() || is_reserved(&request.group_id) {
                    let error_code = ErrorCode::InvalidGroupId.number();
                    let (member_id, protocol_name) = (request.member_id, Some(String::new()));
                    let response =
                        JoinGroupResponse { error_code, member_id, protocol_name, ..Default::default() };
                    return self.answer(id, Response::JoinGroup(response));
                }
                let fits = self.fits(&request);
                let note = self.state.groups.get(&request.group_id).map_or("", state::Group::note);
                // The note may have members whose departure is not applied yet.
                let new = || Group { generation: Group::restore(note, now).generation, ..Default::default() };
                let group = self.groups.active.entry(request.group_id.clone()).or_insert_with(new);
                let (client, host) = (client.to_string(), host.to_string());
                let min_session_ms = self.settings.min_session_ms;
                let member = JoinContext { id, version, client, host, entropy, fits, min_session_ms };
                group.join(now, self.settings.group_delay_ms, member, request);
                self.collect_answers(now);
            }
            Request::SyncGroup(request) => {
                let fits = self.assignment_fits(&request);
                match self.groups.active.get_mut(&request.group_id) {
                    Some(group) if fits => {
                        group.sync(now, id, request);
                        self.collect_answers(now);
                    }
                    Some(_) => self.answer(id, failed_sync(ErrorCode::UnknownServerError)),
                    None => self.answer(id, failed_sync(no_member(&request.group_id))),
                }
            }
            Request::Heartbeat(request) => {
                let group = self.groups.active.get_mut(&request.group_id);
                let error =
                    group.map_or(no_member(&request.group_id), |group| group.heartbeat(now, &request));
                let response = HeartbeatResponse { error_code: error.number(), ..Default::default() };
                self.answer(id, Response::Heartbeat(response));
            }
            Request::LeaveGroup(request) => self.leave(now, id, version, request),
            Request::OffsetCommit(request) => self.commit(id, version, request, rights),
            Request::DeleteGroups(request) => {
                let results = request.groups_names.into_iter().map(|group_id| {
                    let refusal = rights.refuses(Resource::Group(&group_id));
                    let error = refusal.unwrap_or_else(|| self.delete_group(&group_id));
                    DeletableGroupResult { group_id, error_code: error.number() }
                });
                let results = results.collect();
                let response = DeleteGroupsResponse { results, ..Default::default() };
                self.answer_after(id, Answer::Message(Response::DeleteGroups(response)));
            }
            _ => {}
        }
    }

    /// Whether the memory of all groups stays within its limit if this member joins.
    fn fits(&self, request: &JoinGroupRequest) -> bool {
        let known =
            self.groups.active.get(&request.group_id).and_then(|it| it.members.get(&request.member_id));
        let more: usize = request.protocols.iter().map(|it| it.name.len() + it.metadata.len()).sum();
        self.group_bytes() - known.map_or(0, Member::bytes) + more <= MAX_GROUP_BYTES
    }

    /// Whether the memory of all groups stays within its limit if this assignment replaces the current one.
    fn assignment_fits(&self, request: &SyncGroupRequest) -> bool {
        let members =
            self.groups.active.get(&request.group_id).into_iter().flat_map(|it| it.members.values());
        let old: usize = members.map(|member| member.assignment.len()).sum();
        let new: usize = request.assignments.iter().map(|part| part.assignment.len()).sum();
        new <= old || self.group_bytes() - old + new <= MAX_GROUP_BYTES
    }

    fn group_bytes(&self) -> usize {
        self.groups.active.iter().map(|(name, group)| name.len() + group.bytes()).sum()
    }

    /// Advances all groups, collects their responses, and drops the empty ones. An assignment is sent only
    /// once it is committed, so that the next coordinator knows it too.
    fn collect_answers(&mut self, now: u64) {
        let (mut notes, mut held) = (Vec::new(), Vec::new());
        for (name, group) in &mut self.groups.active {
            group.advance(now);
            let is_unsaved = std::mem::take(&mut group.is_unsaved);
            if is_unsaved {
                notes.push((name.clone(), group.save()));
            }
            for (id, response) in group.take_answers() {
                let is_assignment = matches!(&response, Response::SyncGroup(it) if it.error_code == 0);
                let waits = mutant!(AssignmentNotLogged => false, else is_unsaved || is_assignment);
                (if waits { &mut held } else { &mut self.answers }).push((id, Answer::Message(response)));
            }
        }
        self.groups.active.retain(|_, group| !group.is_unused());
        for (name, note) in notes {
            let at_ms = self.retention_start(&name, 0);
            self.propose(state::Group::noted(&name, note, at_ms));
        }
        held.into_iter().for_each(|(id, answer)| self.answer_after(id, answer));
    }

    /// Restores the groups from the applied state after an election.
    pub(super) fn restore_groups(&mut self) {
        let now = self.now.monotonic_ms;
        let groups =
            self.state.client_groups().map(|(name, it)| (name.clone(), Group::restore(it.note(), now)));
        self.groups.active = groups.filter(|(_, group)| group.has_members()).collect();
        self.begin_expiry();
    }

    /// Drops the groups after stepping down. Their members rediscover the coordinator.
    pub(super) fn unload_groups(&mut self) {
        for group in std::mem::take(&mut self.groups).active.into_values() {
            self.answers.extend(group.end().map(|(id, response)| (id, Answer::Message(response))));
        }
    }

    pub(super) fn tick_groups(&mut self) {
        let now = self.now.monotonic_ms;
        self.groups.active.values_mut().for_each(|group| group.tick(now));
        self.collect_answers(now);
        self.expire_groups();
    }

    fn leave(&mut self, now: u64, id: RequestId, version: i16, request: LeaveGroupRequest) {
        let LeaveGroupRequest { group_id, member_id, members } = request;
        if group_id.is_empty() {
            let error_code = ErrorCode::InvalidGroupId.number();
            return self
                .answer(id, Response::LeaveGroup(LeaveGroupResponse { error_code, ..Default::default() }));
        }
        let members = if version >= MANY_LEAVE {
            members
        } else {
            vec![MemberIdentity { member_id, ..Default::default() }]
        };
        let mut left = Vec::new();
        for MemberIdentity { member_id, group_instance_id, .. } in members {
            let group = self.groups.active.get_mut(&group_id);
            let error = group.map_or(ErrorCode::UnknownMemberId, |group| {
                group.leave(now, &member_id, group_instance_id.as_deref())
            });
            left.push(MemberResponse { member_id, group_instance_id, error_code: error.number() });
        }
        self.collect_answers(now);
        // Older clients see only the top-level error.
        let of_one = left.first().map_or(0, |member| member.error_code);
        let (error_code, members) = if version >= MANY_LEAVE { (0, left) } else { (of_one, Vec::new()) };
        let response = LeaveGroupResponse { error_code, members, ..Default::default() };
        // A group that has become empty is listed, and can be deleted, when its note is applied.
        self.answer_after(id, Answer::Message(Response::LeaveGroup(response)));
    }

    fn commit(&mut self, id: RequestId, version: i16, request: OffsetCommitRequest, rights: &Rights) {
        let now = self.now.monotonic_ms;
        let is_stored = self.stored_group(&request.group_id).is_some();
        let group = self.groups.active.get_mut(&request.group_id);
        let problem = match group {
            _ if is_reserved(&request.group_id) => ErrorCode::InvalidGroupId,
            Some(group) => group.may_commit(now, &request),
            // A consumer that assigns its own partitions can still commit offsets.
            None if request.generation_id_or_member_epoch < 0 => ErrorCode::None,
            None if is_stored => ErrorCode::UnknownMemberId,
            None if version >= COMMIT_NAMES_UNKNOWN => ErrorCode::GroupIdNotFound,
            None => ErrorCode::IllegalGeneration,
        };
        let mut offsets = Vec::new();
        let topics = request.topics.into_iter().map(|topic| {
            let refusal = rights.refuses(Resource::Topic(&topic.name));
            let partitions = topic.partitions.into_iter().map(|wanted| {
                let partition_index = wanted.partition_index;
                let known = self.partition_id(&topic.name, partition_index).filter(|_| refusal.is_none());
                let metadata = wanted.committed_metadata.unwrap_or_default();
                let error = match (problem, known) {
                    (_, None) => refusal.unwrap_or(ErrorCode::UnknownTopicOrPartition),
                    (ErrorCode::None, Some(_)) if metadata.encode_utf16().count() > MAX_METADATA => {
                        ErrorCode::OffsetMetadataTooLarge
                    }
                    (ErrorCode::None, Some(partition)) => {
                        let (offset, leader_epoch) = (wanted.committed_offset, wanted.committed_leader_epoch);
                        offsets.push(CommittedOffset { partition, offset, leader_epoch, metadata });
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
        self.propose_offsets(&request.group_id, &offsets, request.retention_time_ms);
        self.answer_after(id, Answer::Message(Response::OffsetCommit(response)));
    }

    fn propose_offsets(&mut self, group: &str, offsets: &[CommittedOffset], retention_ms: i64) {
        for offsets in offsets.chunks(MAX_COMMITTED) {
            let at_ms = self.retention_start(group, retention_ms);
            self.propose(Change::Commit { group: group.to_owned(), offsets: offsets.to_vec(), at_ms });
        }
    }

    /// Deletes offsets of topics that no member consumes.
    pub(super) fn delete_offsets(&mut self, id: RequestId, request: &OffsetDeleteRequest, rights: &Rights) {
        let consumed = match self.groups.active.get(&request.group_id) {
            _ if request.group_id.is_empty() => Err(ErrorCode::InvalidGroupId),
            Some(group) => group.topics(),
            None if self.stored_group(&request.group_id).is_some() => Ok(BTreeSet::new()),
            None => Err(ErrorCode::GroupIdNotFound),
        };
        let consumed = match consumed {
            Ok(consumed) => consumed,
            Err(error) => {
                let response = OffsetDeleteResponse { error_code: error.number(), ..Default::default() };
                return self.answer(id, Response::OffsetDelete(response));
            }
        };
        let mut deleted = BTreeSet::new();
        let topics = request.topics.iter().map(|topic| {
            let refusal = rights.refuses(Resource::Topic(&topic.name));
            let partitions = topic.partitions.iter().map(|&partition_index| {
                let error =
                    match self.partition_id(&topic.name, partition_index).filter(|_| refusal.is_none()) {
                        None => refusal.unwrap_or(ErrorCode::UnknownTopicOrPartition),
                        Some(_) if consumed.contains(&topic.name) => ErrorCode::GroupSubscribedToTopic,
                        Some(partition) => {
                            deleted.insert(partition);
                            ErrorCode::None
                        }
                    };
                OffsetDeleteResponsePartition { partition_index, error_code: error.number() }
            });
            OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: partitions.collect() }
        });
        let response = OffsetDeleteResponse { topics: topics.collect(), ..Default::default() };
        let none =
            |partition| CommittedOffset { partition, offset: -1, leader_epoch: -1, metadata: String::new() };
        self.propose_offsets(&request.group_id, &deleted.into_iter().map(none).collect::<Vec<_>>(), 0);
        self.answer_after(id, Answer::Message(Response::OffsetDelete(response)));
    }

    fn stored_group(&self, name: &str) -> Option<&state::Group> {
        self.state.groups.get(name).filter(|_| !is_reserved(name))
    }

    fn delete_group(&mut self, name: &str) -> ErrorCode {
        if self.groups.active.get(name).is_some_and(Group::has_members) {
            return ErrorCode::NonEmptyGroup;
        }
        if self.stored_group(name).is_none() {
            return ErrorCode::GroupIdNotFound;
        }
        self.propose(Change::DeleteGroup { group: name.to_owned() });
        ErrorCode::None
    }
}
