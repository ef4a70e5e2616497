//! Members of one group, some of them static: they join, get assignments, send heartbeats, commit and restart.
//!
//! Every assignment and acknowledged commit must be in the log, and a new leader must keep the logged
//! members.

use bytes::Bytes;
use quorumkv_broker::wire::groups::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, OffsetCommitRequest,
    OffsetCommitRequestPartition, OffsetCommitRequestTopic, SyncGroupRequest, SyncGroupRequestAssignment,
};
use quorumkv_broker::wire::{ErrorCode, Request, Response};

use super::clients::{Role, Subject};
use super::history::TOPIC;
use super::world::World;

/// The name of the group.
pub(super) const GROUP: &str = "members";

const JOIN: i16 = 5;
const SYNC: i16 = 3;
const HEARTBEAT: i16 = 3;
const COMMIT: i16 = 7;

const SESSION_MS: i32 = 6_000;

/// No coordinator removes a member sooner than this after its election.
const REBALANCE_MS: i32 = 1_000;

enum Phase {
    Joining,
    /// With the assignments of all, if it leads the group.
    Syncing(Vec<SyncGroupRequestAssignment>),
    Stable,
}

pub(super) struct Member {
    instance: Option<String>,
    id: String,
    generation: i32,
    phase: Phase,
    /// When its last request was sent, and the offset in it if that was a commit.
    sent_at: u64,
    offset: i64,
}

impl Member {
    pub(super) const fn new(instance: Option<String>) -> Self {
        Self { instance, id: String::new(), generation: -1, phase: Phase::Joining, sent_at: 0, offset: 0 }
    }

    /// Whether the note of the group has this member in its generation.
    fn is_in(&self, note: &str) -> bool {
        note.contains(&format!("\"generation\":{},", self.generation))
            && note.contains(&format!("\"id\":\"{}\"", self.id))
    }

    fn request(&self, commits: bool) -> (i16, Request) {
        let (group_id, member_id, group_instance_id) =
            (GROUP.to_owned(), self.id.clone(), self.instance.clone());
        let generation_id = self.generation;
        match &self.phase {
            Phase::Joining => {
                let request = JoinGroupRequest {
                    group_id,
                    member_id,
                    group_instance_id,
                    session_timeout_ms: SESSION_MS,
                    rebalance_timeout_ms: REBALANCE_MS,
                    protocol_type: "test".to_owned(),
                    protocols: vec![JoinGroupRequestProtocol {
                        name: "p".to_owned(),
                        metadata: Bytes::new(),
                    }],
                    ..Default::default()
                };
                (JOIN, Request::JoinGroup(request))
            }
            Phase::Syncing(assignments) => {
                let assignments = assignments.clone();
                let request = SyncGroupRequest {
                    group_id,
                    generation_id,
                    member_id,
                    group_instance_id,
                    assignments,
                    ..Default::default()
                };
                (SYNC, Request::SyncGroup(request))
            }
            Phase::Stable if commits => {
                let partitions = vec![OffsetCommitRequestPartition {
                    committed_offset: self.offset,
                    ..Default::default()
                }];
                let request = OffsetCommitRequest {
                    group_id,
                    member_id,
                    group_instance_id,
                    generation_id_or_member_epoch: generation_id,
                    topics: vec![OffsetCommitRequestTopic {
                        name: TOPIC.to_owned(),
                        partitions,
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                (COMMIT, Request::OffsetCommit(request))
            }
            Phase::Stable => (
                HEARTBEAT,
                Request::Heartbeat(HeartbeatRequest {
                    group_id,
                    generation_id,
                    member_id,
                    group_instance_id,
                }),
            ),
        }
    }

    /// The assignment of each member is its name, which a static member keeps over restarts.
    fn joined(&mut self, response: JoinGroupResponse) {
        let assignments = response.members.into_iter().map(|member| SyncGroupRequestAssignment {
            assignment: member.group_instance_id.unwrap_or_else(|| member.member_id.clone()).into(),
            member_id: member.member_id,
        });
        (self.id, self.generation) = (response.member_id, response.generation_id);
        self.phase = Phase::Syncing(assignments.collect());
    }
}

impl World {
    fn member(&mut self, name: usize) -> &mut Member {
        let Role::Member(member) = &mut self.clients[name].role else {
            unreachable!("only members are asked for")
        };
        member
    }

    pub(super) fn step_member(&mut self, name: usize) {
        if self.clients_stopped || !self.clients[name].in_flight.is_empty() || self.rng.u32(0..4) > 0 {
            return;
        }
        if !self.known_leader().is_some_and(|leader| self.connect(name, leader)) {
            return;
        }
        let (restarts, commits) = (!self.healed && self.rng.u32(0..40) == 0, self.rng.u32(0..4) == 0);
        let (now, offset) = (self.now, i64::try_from(self.names).expect("there are few"));
        let member = self.member(name);
        if restarts && member.instance.is_some() {
            *member = Member::new(member.instance.take());
        }
        (member.sent_at, member.offset) = (now, offset);
        let (version, request) = member.request(commits);
        self.send_request(name, Subject::Group, version, request);
    }

    /// Returns whether the member is in the group.
    pub(super) fn on_group_response(&mut self, name: usize, response: Response) -> bool {
        let (client, history) = (&mut self.clients[name], &self.history);
        let coordinator = client
            .connection
            .as_ref()
            .and_then(|connection| self.servers[&connection.broker].process.as_ref());
        let Role::Member(member) = &mut client.role else { unreachable!("only members are asked for") };
        let code = match response {
            Response::JoinGroup(response) if response.error_code == 0 => {
                member.joined(response);
                return false;
            }
            Response::JoinGroup(response) if response.error_code == ErrorCode::MemberIdRequired.number() => {
                member.id = response.member_id;
                return false;
            }
            Response::SyncGroup(response) if response.error_code == 0 => {
                let is_logged = history.notes.iter().rev().any(|note| member.is_in(note));
                assert!(is_logged, "{} has an assignment that the log does not have", member.id);
                let own = member.instance.as_ref().unwrap_or(&member.id);
                assert_eq!(response.assignment, own.as_bytes(), "a member gets its own assignment");
                member.phase = Phase::Stable;
                self.summary.assignments += 1;
                return true;
            }
            Response::OffsetCommit(response) => {
                let code = response.topics[0].partitions[0].error_code;
                let is_logged = history.member_offsets.contains(&member.offset);
                assert!(
                    code != 0 || is_logged,
                    "a commit of {} is acknowledged and not in the log",
                    member.id
                );
                code
            }
            Response::JoinGroup(response) => response.error_code,
            Response::SyncGroup(response) => response.error_code,
            Response::Heartbeat(response) => response.error_code,
            other => panic!("a member is answered by {other:?}"),
        };
        let is = |codes: &[ErrorCode]| codes.iter().any(|it| it.number() == code);
        let is_unknown = is(&[ErrorCode::UnknownMemberId, ErrorCode::FencedInstanceId]);
        let is_rejected = is_unknown || is(&[ErrorCode::IllegalGeneration]);
        let is_inherited =
            coordinator.and_then(|process| process.elected.as_ref()).is_some_and(|(at, note)| {
                let is_early =
                    *at <= member.sent_at && self.now < at + 900 * u64::from(REBALANCE_MS.unsigned_abs());
                is_early && matches!(member.phase, Phase::Stable) && member.is_in(note)
            });
        assert!(!(is_inherited && is_rejected), "a new leader rejects {} with error {code}", member.id);
        self.summary.inherited += u64::from(is_inherited && code == 0);
        if is_unknown {
            member.id.clear();
        }
        if is_rejected || is(&[ErrorCode::RebalanceInProgress]) {
            member.phase = Phase::Joining;
        }
        code == 0
    }
}
