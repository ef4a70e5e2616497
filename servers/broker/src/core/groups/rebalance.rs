//! Rebalances: all members rejoin, and enter a new generation together.

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_mutants::mutant;

use super::group::{Group, State, failed_join, failed_sync};
use crate::wire::groups::{JoinGroupResponse, JoinGroupResponseMember};
use crate::wire::{ErrorCode, Response};

/// The first version in which the leader of a group can be told to keep the assignment.
const SKIP_ASSIGNMENT_SINCE: i16 = 9;

impl Group {
    /// Starts a rebalance. Members that wait for an assignment are notified at once, the others at their next
    /// heartbeat.
    pub(super) fn prepare_rebalance(&mut self, now: u64, delay_ms: u64) {
        let longest = self.members.values().map(|member| member.rebalance_ms).max().unwrap_or_default();
        let until = now + longest;
        self.state = State::PreparingRebalance { until, not_before: (now + delay_ms).min(until) };
        for member in self.members.values_mut() {
            let syncing = member.syncing.take();
            self.answers.extend(syncing.map(|id| (id, failed_sync(ErrorCode::RebalanceInProgress))));
        }
    }

    /// Completes the current phase if it is finished or has timed out.
    pub(super) fn advance(&mut self, now: u64) {
        match self.state {
            State::PreparingRebalance { until, not_before } => {
                let all = self.pending_members.is_empty()
                    && self.members.values().all(|member| member.joining.is_some());
                if now >= until || (all && now >= not_before) {
                    self.complete_join(now);
                }
            }
            State::CompletingRebalance { until } if now >= until => {
                // Members that joined but never sent `SyncGroup` are removed.
                self.members.retain(|_, member| member.syncing.is_some());
                self.on_member_removed(now);
            }
            State::CompletingRebalance { .. } | State::Empty | State::Stable => {}
        }
    }

    fn complete_join(&mut self, now: u64) {
        self.pending_members.clear();
        // Static members may return until their sessions expire.
        self.members.retain(|_, member| member.joining.is_some() || member.instance.is_some());
        let joined = self.members.iter().filter(|(_, member)| member.joining.is_some());
        let Some((first, _)) = joined.min_by_key(|(_, member)| member.order) else {
            // Static members that have not joined yet are awaited for another round.
            if self.members.is_empty() {
                self.on_member_removed(now);
            } else {
                self.prepare_rebalance(now, 0);
            }
            return;
        };
        let first = first.clone();
        self.generation += 1;
        let leader = self
            .leader
            .take()
            .filter(|leader| self.members.get(leader).is_some_and(|member| member.joining.is_some()));
        self.leader = Some(leader.unwrap_or(first));
        self.protocol = self.choose_protocol();
        let longest = self.members.values().map(|member| member.rebalance_ms).max().unwrap_or_default();
        self.state = State::CompletingRebalance { until: now + longest };
        let names: Vec<String> = self.members.keys().cloned().collect();
        for name in names {
            if let Some(member) = self.members.get_mut(&name) {
                member.seen = now;
            }
            self.answer_joined(&name);
        }
    }

    /// The protocol with the most votes among those that all members support.
    pub(super) fn choose_protocol(&self) -> Option<String> {
        let mut supporters: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let names: BTreeSet<&str> = member.protocols.iter().map(|(name, _)| name.as_str()).collect();
            names.into_iter().for_each(|name| *supporters.entry(name).or_default() += 1);
        }
        let by_all = |name: &str| supporters.get(name) == Some(&self.members.len());
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some((name, _)) = member.protocols.iter().find(|(name, _)| by_all(name)) {
                *votes.entry(name).or_default() += 1;
            }
        }
        votes.into_iter().max_by_key(|(_, votes)| *votes).map(|(name, _)| name.to_owned())
    }

    /// Completes a member's pending `JoinGroup` with the current generation.
    pub(super) fn answer_joined(&mut self, name: &str) {
        let Some(id) = self.members.get_mut(name).and_then(|member| member.joining.take()) else { return };
        let protocol = self.protocol.clone().unwrap_or_default();
        let leader = self.leader.clone().unwrap_or_default();
        let all = self.members.iter().filter(|_| leader == name).map(|(name, member)| {
            let metadata = member.protocols.iter().find(|(name, _)| *name == protocol);
            JoinGroupResponseMember {
                member_id: name.clone(),
                group_instance_id: member.instance.clone(),
                metadata: metadata.map(|(_, metadata)| metadata.clone()).unwrap_or_default(),
            }
        });
        let response = JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: Some(self.kind.clone()),
            members: all.collect(),
            protocol_name: Some(protocol),
            leader,
            member_id: name.to_owned(),
            ..Default::default()
        };
        self.answers.push((id, Response::JoinGroup(response)));
    }

    /// Lets a restarted static member keep its assignment, without a rebalance.
    pub(super) fn resume(&mut self, name: &str, replaced: String, version: i16) {
        self.is_unsaved |= mutant!(StaticMemberNotLogged => false, else true);
        self.answer_joined(name);
        if let Some((_, Response::JoinGroup(response))) = self.answers.last_mut()
            && response.leader == name
        {
            if version >= SKIP_ASSIGNMENT_SINCE {
                response.skip_assignment = true;
            } else {
                // An older client computes an assignment unless another member appears to be the leader.
                (response.leader, response.members) = (replaced, Vec::new());
            }
        }
    }

    /// Handles `LeaveGroup` for one member.
    pub(super) fn leave(&mut self, now: u64, name: &str, instance: Option<&str>) -> ErrorCode {
        let named = instance.and_then(|instance| self.instance(instance));
        let name = match (instance, named) {
            (Some(_), Some(known)) if name.is_empty() || known == name => known,
            (Some(_), Some(_)) => return ErrorCode::FencedInstanceId,
            (Some(_), None) => return ErrorCode::UnknownMemberId,
            (None, _) => name.to_owned(),
        };
        if self.pending_members.remove(&name).is_some() {
            return ErrorCode::None;
        }
        if !self.members.contains_key(&name) {
            return ErrorCode::UnknownMemberId;
        }
        self.remove(now, &name);
        ErrorCode::None
    }

    /// Removes a member, and fails its pending requests.
    pub(super) fn remove(&mut self, now: u64, name: &str) {
        let Some(member) = self.members.remove(name) else { return };
        self.answers.extend(member.joining.map(|id| (id, failed_join(ErrorCode::UnknownMemberId))));
        self.answers.extend(member.syncing.map(|id| (id, failed_sync(ErrorCode::UnknownMemberId))));
        self.on_member_removed(now);
    }

    /// Starts a rebalance, or marks the group as empty.
    fn on_member_removed(&mut self, now: u64) {
        if self.members.is_empty() {
            self.generation += 1;
            (self.state, self.protocol, self.leader) = (State::Empty, None, None);
            self.is_unsaved = true;
        } else if !matches!(self.state, State::PreparingRebalance { .. }) {
            self.prepare_rebalance(now, 0);
        }
    }
}
