//! One group under Kafka's classic protocol: members join, the group leader assigns the partitions, and each
//! member receives its assignment.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::core::RequestId;
use crate::wire::groups::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, OffsetCommitRequest,
    SyncGroupRequest, SyncGroupResponse,
};
use crate::wire::{ErrorCode, Response};

/// Maximum session timeout, in milliseconds.
const MAX_SESSION_MS: u64 = 1_800_000;

/// Maximum number of members.
const MAX_MEMBERS: usize = 1_000;

/// Maximum number of protocols per member. Selecting one takes quadratic time.
const MAX_PROTOCOLS: usize = 100;

/// The first version whose clients join twice, first to obtain a member id.
const MEMBER_ID_REQUIRED_SINCE: i16 = 4;

/// The phase of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum State {
    /// It has no members.
    #[default]
    Empty,
    /// Members must rejoin by `until`. A new group waits for more members at least until `not_before`.
    PreparingRebalance { until: u64, not_before: u64 },
    /// All members have joined, and wait for the group leader's assignment.
    CompletingRebalance { until: u64 },
    /// Every member has its assignment.
    Stable,
}

/// A group that has members or pending members.
#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) state: State,
    /// The protocol type of the members, usually `consumer`.
    pub(super) kind: String,
    pub(super) generation: i32,
    /// The selected assignment protocol.
    pub(super) protocol: Option<String>,
    /// The group leader, which computes the assignment.
    pub(super) leader: Option<String>,
    pub(super) members: BTreeMap<String, Member>,
    /// Member ids that were issued but not yet used, with their deadlines.
    pub(super) pending_members: BTreeMap<String, u64>,
    pub(super) joined: u64,
    pub(super) answers: Vec<(RequestId, Response)>,
    /// Whether the membership must be logged before the responses are sent.
    pub(super) is_unsaved: bool,
}

/// A member.
#[derive(Debug, Default)]
pub(super) struct Member {
    /// Its position in the join order.
    pub(super) order: u64,
    /// The `group.instance.id` of a static member.
    pub(super) instance: Option<String>,
    pub(super) client: String,
    pub(super) host: String,
    pub(super) session_ms: u64,
    pub(super) rebalance_ms: u64,
    /// Its assignment protocols with their metadata, in order of preference.
    pub(super) protocols: Vec<(String, Bytes)>,
    pub(super) assignment: Bytes,
    pub(super) seen: u64,
    /// Its pending `JoinGroup` and `SyncGroup` requests.
    pub(super) joining: Option<RequestId>,
    pub(super) syncing: Option<RequestId>,
}

/// The context of a `JoinGroup` request.
pub(super) struct JoinContext {
    pub(super) id: RequestId,
    pub(super) version: i16,
    pub(super) client: String,
    pub(super) host: String,
    pub(super) entropy: u128,
    /// Whether the subscription fits within the memory limit of all groups.
    pub(super) fits: bool,
    /// Minimum session timeout, in milliseconds.
    pub(super) min_session_ms: u64,
}

impl JoinContext {
    /// Generates a member id.
    fn name(&self, instance: Option<&str>) -> String {
        let begin: String = instance.unwrap_or(&self.client).chars().take(200).collect();
        format!("{begin}-{:032x}", self.entropy)
    }
}

impl Group {
    /// Gives a member a new id, and fences the requests pending under the old one.
    fn rename(&mut self, old: &str, new: String) -> String {
        if let Some(mut member) = self.members.remove(old) {
            let fenced = ErrorCode::FencedInstanceId;
            self.answers.extend(member.joining.take().map(|id| (id, failed_join(fenced))));
            self.answers.extend(member.syncing.take().map(|id| (id, failed_sync(fenced))));
            self.members.insert(new.clone(), member);
        }
        if self.leader.as_deref() == Some(old) {
            self.leader = Some(new.clone());
        }
        new
    }

    /// The error for an unknown or fenced member id.
    fn validate_member(&self, member: &str, instance: Option<&str>) -> Option<ErrorCode> {
        let named = instance.and_then(|instance| self.instance(instance));
        match named {
            Some(known) if known != member => Some(ErrorCode::FencedInstanceId),
            None if instance.is_some() => Some(ErrorCode::UnknownMemberId),
            _ => (!self.members.contains_key(member)).then_some(ErrorCode::UnknownMemberId),
        }
    }

    /// Fails all pending requests with `NOT_COORDINATOR`.
    pub(super) fn end(mut self) -> impl Iterator<Item = (RequestId, Response)> {
        for member in self.members.values_mut() {
            let error = ErrorCode::NotCoordinator;
            self.answers.extend(member.joining.take().map(|id| (id, failed_join(error))));
            self.answers.extend(member.syncing.take().map(|id| (id, failed_sync(error))));
        }
        self.answers.into_iter()
    }

    pub(super) fn take_answers(&mut self) -> impl Iterator<Item = (RequestId, Response)> {
        std::mem::take(&mut self.answers).into_iter()
    }

    pub(super) fn is_unused(&self) -> bool {
        self.members.is_empty() && self.pending_members.is_empty()
    }

    pub(super) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Kafka's name for the state.
    pub(super) const fn state_name(&self) -> &'static str {
        match self.state {
            State::Empty => "Empty",
            State::PreparingRebalance { .. } => "PreparingRebalance",
            State::CompletingRebalance { .. } => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }

    /// Handles `JoinGroup` from a new or an existing member.
    pub(super) fn join(&mut self, now: u64, delay_ms: u64, context: JoinContext, request: JoinGroupRequest) {
        let (id, given) = (context.id, request.member_id.clone());
        // A static member that was restarted comes without a member id.
        let instance = request.group_instance_id.as_deref().filter(|_| given.is_empty());
        let replaced = instance.and_then(|instance| self.instance(instance));
        match self.admit(now, &context, &request) {
            Ok(name) => self.rejoin(now, delay_ms, context, &name, replaced, request),
            Err((code, member_id)) => {
                let response = JoinGroupResponse {
                    error_code: code.number(),
                    protocol_name: Some(String::new()),
                    member_id: member_id.unwrap_or(given),
                    ..Default::default()
                };
                self.answers.push((id, Response::JoinGroup(response)));
            }
        }
    }

    /// Validates a join, and returns the member id. An error may carry the id with which the client must
    /// retry.
    fn admit(
        &mut self,
        now: u64,
        context: &JoinContext,
        request: &JoinGroupRequest,
    ) -> Result<String, (ErrorCode, Option<String>)> {
        let JoinGroupRequest {
            session_timeout_ms,
            member_id,
            group_instance_id,
            protocol_type,
            protocols,
            ..
        } = request;
        let permitted = context.min_session_ms..=MAX_SESSION_MS;
        if !u64::try_from(*session_timeout_ms).is_ok_and(|session_ms| permitted.contains(&session_ms)) {
            return Err((ErrorCode::InvalidSessionTimeout, None));
        }
        if protocols.len() > MAX_PROTOCOLS {
            return Err((ErrorCode::InconsistentGroupProtocol, None));
        }
        if !context.fits {
            return Err((ErrorCode::GroupMaxSizeReached, None));
        }
        let known = group_instance_id.as_ref().and_then(|instance| self.instance(instance));
        let is_alone = self.members.keys().all(|name| name == member_id || Some(name) == known.as_ref());
        let has_common = |protocol: &JoinGroupRequestProtocol| {
            self.members
                .iter()
                .filter(|(name, _)| *name != member_id && Some(*name) != known.as_ref())
                .all(|(_, member)| member.protocols.iter().any(|(name, _)| *name == protocol.name))
        };
        let fits = !protocol_type.is_empty() && (is_alone || *protocol_type == self.kind);
        if !fits || !protocols.iter().any(has_common) {
            return Err((ErrorCode::InconsistentGroupProtocol, None));
        }
        if let Some(known) = known {
            // Two processes share an instance id: the later one wins, under a new member id.
            return match member_id.is_empty() {
                true => Ok(self.rename(&known, context.name(group_instance_id.as_deref()))),
                false if *member_id == known => Ok(known),
                false => Err((ErrorCode::FencedInstanceId, None)),
            };
        }
        let is_dynamic = group_instance_id.is_none();
        if is_dynamic
            && (self.members.contains_key(member_id) || self.pending_members.remove(member_id).is_some())
        {
            return Ok(member_id.clone());
        }
        if !member_id.is_empty() {
            return Err((ErrorCode::UnknownMemberId, None));
        }
        if self.members.len() + self.pending_members.len() >= MAX_MEMBERS {
            return Err((ErrorCode::GroupMaxSizeReached, None));
        }
        let name = context.name(group_instance_id.as_deref());
        if context.version >= MEMBER_ID_REQUIRED_SINCE && is_dynamic {
            // If this response is lost, no member is left behind.
            self.pending_members.insert(name.clone(), now + u64::from(session_timeout_ms.unsigned_abs()));
            return Err((ErrorCode::MemberIdRequired, Some(name)));
        }
        Ok(name)
    }

    /// The member id of the static member with this instance id.
    pub(super) fn instance(&self, instance: &str) -> Option<String> {
        let has_it = |(_, member): &(&String, &Member)| member.instance.as_deref() == Some(instance);
        self.members.iter().find(has_it).map(|(name, _)| name.clone())
    }

    fn rejoin(
        &mut self,
        now: u64,
        delay_ms: u64,
        context: JoinContext,
        name: &str,
        replaced: Option<String>,
        request: JoinGroupRequest,
    ) {
        // A slice would keep the whole request in memory.
        let copied = |it: JoinGroupRequestProtocol| (it.name, Bytes::copy_from_slice(&it.metadata));
        let protocols: Vec<(String, Bytes)> = request.protocols.into_iter().map(copied).collect();
        let topics_before = self.members.get(name).and_then(|member| self.topics_of(member));
        let is_new = !self.members.contains_key(name);
        self.joined += 1;
        let order = self.joined;
        let member =
            self.members.entry(name.to_owned()).or_insert_with(|| Member { order, ..Default::default() });
        let has_changed = is_new || member.protocols != protocols;
        let session_ms = u64::from(request.session_timeout_ms.unsigned_abs());
        let rebalance_ms = u64::try_from(request.rebalance_timeout_ms).unwrap_or(session_ms);
        if let Some(replaced) = member.joining.replace(context.id) {
            // The client has abandoned its earlier request.
            self.answers.push((replaced, failed_join(ErrorCode::UnknownMemberId)));
        }
        let member = self.members.get_mut(name).expect("it was just there");
        (member.client, member.host) = (context.client, context.host);
        member.instance = request.group_instance_id.or(member.instance.take());
        (member.session_ms, member.rebalance_ms, member.seen) = (session_ms, rebalance_ms, now);
        member.protocols = protocols;
        self.kind = request.protocol_type;
        let leads = self.leader.as_deref() == Some(name);
        if let Some(replaced) =
            replaced.filter(|_| matches!(self.state, State::Stable | State::CompletingRebalance { .. }))
        {
            // An assignment in progress refers to the replaced member id.
            let is_same = self.state == State::Stable
                && self.choose_protocol() == self.protocol
                && self.members.get(name).and_then(|member| self.topics_of(member)) == topics_before;
            if is_same {
                self.resume(name, replaced, context.version);
            } else {
                self.prepare_rebalance(now, 0);
            }
            return;
        }
        match self.state {
            State::Empty => self.prepare_rebalance(now, delay_ms),
            State::PreparingRebalance { until, not_before } => {
                // Each new member extends the initial rebalance delay.
                if is_new && not_before > now {
                    self.state = State::PreparingRebalance { until, not_before: (now + delay_ms).min(until) };
                }
            }
            State::Stable if has_changed || leads => self.prepare_rebalance(now, 0),
            State::CompletingRebalance { .. } if has_changed => self.prepare_rebalance(now, 0),
            // The member missed the response, and nothing has changed.
            State::Stable | State::CompletingRebalance { .. } => self.answer_joined(name),
        }
    }

    /// Handles `SyncGroup`: a member requests its assignment, and the group leader supplies all of them.
    pub(super) fn sync(&mut self, now: u64, id: RequestId, request: SyncGroupRequest) {
        let validate_member = self.validate_member(&request.member_id, request.group_instance_id.as_deref());
        let other = |sent: &Option<String>, known: Option<&str>| {
            sent.as_deref().is_some_and(|sent| known.is_some_and(|known| known != sent))
        };
        let problem = if let Some(problem) = validate_member {
            problem
        } else if request.generation_id != self.generation {
            ErrorCode::IllegalGeneration
        } else if other(&request.protocol_type, Some(&self.kind))
            || other(&request.protocol_name, self.protocol.as_deref())
        {
            ErrorCode::InconsistentGroupProtocol
        } else if matches!(self.state, State::PreparingRebalance { .. } | State::Empty) {
            ErrorCode::RebalanceInProgress
        } else {
            ErrorCode::None
        };
        if problem != ErrorCode::None {
            return self.answers.push((id, failed_sync(problem)));
        }
        if let Some(member) = self.members.get_mut(&request.member_id) {
            member.seen = now;
            if let Some(replaced) = member.syncing.replace(id) {
                self.answers.push((replaced, failed_sync(ErrorCode::UnknownMemberId)));
            }
        }
        if matches!(self.state, State::CompletingRebalance { .. })
            && self.leader.as_ref() == Some(&request.member_id)
        {
            let mut parts: BTreeMap<String, Bytes> =
                request.assignments.into_iter().map(|part| (part.member_id, part.assignment)).collect();
            for (name, member) in &mut self.members {
                member.assignment = Bytes::copy_from_slice(&parts.remove(name).unwrap_or_default());
            }
            (self.state, self.is_unsaved) = (State::Stable, true);
        }
        if self.state == State::Stable {
            self.answer_synced(now);
        }
    }

    fn answer_synced(&mut self, now: u64) {
        for member in self.members.values_mut() {
            let Some(id) = member.syncing.take() else { continue };
            member.seen = now;
            let response = SyncGroupResponse {
                protocol_type: Some(self.kind.clone()),
                protocol_name: self.protocol.clone(),
                assignment: member.assignment.clone(),
                ..Default::default()
            };
            self.answers.push((id, Response::SyncGroup(response)));
        }
    }

    /// Handles `Heartbeat`. The result may tell the member to rejoin.
    pub(super) fn heartbeat(&mut self, now: u64, request: &HeartbeatRequest) -> ErrorCode {
        if let Some(problem) = self.validate_member(&request.member_id, request.group_instance_id.as_deref())
        {
            return problem;
        }
        let (generation, state) = (self.generation, self.state);
        let Some(member) = self.members.get_mut(&request.member_id) else {
            return ErrorCode::UnknownMemberId;
        };
        if request.generation_id != generation {
            return ErrorCode::IllegalGeneration;
        }
        member.seen = now;
        match state {
            State::PreparingRebalance { .. } => ErrorCode::RebalanceInProgress,
            State::Empty | State::CompletingRebalance { .. } | State::Stable => ErrorCode::None,
        }
    }

    /// Validates the member and the generation of an offset commit.
    pub(super) fn may_commit(&mut self, now: u64, request: &OffsetCommitRequest) -> ErrorCode {
        let generation = request.generation_id_or_member_epoch;
        if generation < 0 && self.members.is_empty() {
            return ErrorCode::None;
        }
        if let Some(problem) = self.validate_member(&request.member_id, request.group_instance_id.as_deref())
        {
            return problem;
        }
        let (current, state) = (self.generation, self.state);
        let Some(member) = self.members.get_mut(&request.member_id) else {
            return ErrorCode::UnknownMemberId;
        };
        if generation != current {
            return ErrorCode::IllegalGeneration;
        }
        member.seen = now;
        match state {
            State::CompletingRebalance { .. } => ErrorCode::RebalanceInProgress,
            State::Empty | State::PreparingRebalance { .. } | State::Stable => ErrorCode::None,
        }
    }

    /// Removes the members whose sessions have expired.
    pub(super) fn tick(&mut self, now: u64) {
        self.pending_members.retain(|_, until| *until > now);
        let is_lost = |member: &Member| {
            let waits = member.joining.is_some() || member.syncing.is_some();
            !waits && now > member.seen + member.session_ms
        };
        let lost: Vec<String> =
            self.members.iter().filter(|(_, member)| is_lost(member)).map(|(name, _)| name.clone()).collect();
        for name in lost {
            self.remove(now, &name);
        }
    }
}

pub(super) fn failed_join(problem: ErrorCode) -> Response {
    Response::JoinGroup(JoinGroupResponse {
        error_code: problem.number(),
        protocol_name: Some(String::new()),
        ..Default::default()
    })
}

pub(super) fn failed_sync(problem: ErrorCode) -> Response {
    Response::SyncGroup(SyncGroupResponse { error_code: problem.number(), ..Default::default() })
}
