//! The members of the cluster, their changes, and what a learner serves.

use std::any::Any;

use quorumkv_secure::Event;

use super::Service;
use crate::call::Call;
use crate::messages::*;
use crate::status::Status;
use crate::store::{ClusterMember, MemberChange};

/// The procedures that a learner serves, besides serializable reads.
const SERVED_BY_LEARNERS: [&str; 6] = [
    StatusRequest::PATH,
    SnapshotRequest::PATH,
    MemberListRequest::PATH,
    AuthenticateRequest::PATH,
    HealthCheckRequest::PATH,
    HEALTH_WATCH_PATH,
];

/// How much of a client's URLs the audit log repeats.
const AUDITED_CHARS: usize = 300;

impl Service {
    pub(crate) async fn member_list(
        &self,
        call: &Call,
        request: MemberListRequest,
    ) -> Result<MemberListResponse, Status> {
        if request.linearizable {
            self.store.barrier(call.deadline).await?;
        }
        Ok(MemberListResponse { header: Some(self.present_header()), members: self.members().await })
    }

    pub(crate) async fn member_add(
        &self,
        call: &Call,
        request: MemberAddRequest,
    ) -> Result<MemberAddResponse, Status> {
        let MemberAddRequest { mut peer_urls, is_learner } = request;
        peer_urls.sort();
        let add = if is_learner { MemberChange::AddLearner } else { MemberChange::AddVoter };
        let id = self.change_members(call, add(peer_urls.clone())).await?;
        Ok(MemberAddResponse {
            header: Some(self.present_header()),
            member: Some(Member { id, peer_urls, is_learner, ..Member::default() }),
            members: self.members().await,
        })
    }

    pub(crate) async fn member_promote(
        &self,
        call: &Call,
        request: MemberPromoteRequest,
    ) -> Result<MemberPromoteResponse, Status> {
        self.change_members(call, MemberChange::Promote(request.id)).await?;
        Ok(MemberPromoteResponse { header: Some(self.present_header()), members: self.members().await })
    }

    pub(crate) async fn member_update(
        &self,
        call: &Call,
        request: MemberUpdateRequest,
    ) -> Result<MemberUpdateResponse, Status> {
        self.change_members(call, MemberChange::Update(request.id, request.peer_urls)).await?;
        Ok(MemberUpdateResponse { header: Some(self.present_header()), members: self.members().await })
    }

    pub(crate) async fn member_remove(
        &self,
        call: &Call,
        request: MemberRemoveRequest,
    ) -> Result<MemberRemoveResponse, Status> {
        self.change_members(call, MemberChange::Remove(request.id)).await?;
        let mut members = self.members().await;
        // A node need not receive the entry that removes it.
        members.retain(|member| member.id != request.id);
        Ok(MemberRemoveResponse { header: Some(self.present_header()), members })
    }

    /// etcd's response has no header.
    pub(crate) async fn move_leader(
        &self,
        call: &Call,
        request: MoveLeaderRequest,
    ) -> Result<MoveLeaderResponse, Status> {
        let moved = self.cluster.move_leader(request.target_id, call.deadline).await;
        self.audit_change(call, &format!("move the leader to {:016x}", request.target_id), moved.is_ok());
        moved.map(|()| MoveLeaderResponse { header: None })
    }

    /// Refuses a call at this gRPC path if the node awaits its promotion, as etcd does.
    pub(crate) fn check_learner(&self, path: &str, request: &dyn Any) -> Result<(), Status> {
        let is_served = !self.cluster.awaits_promotion()
            || SERVED_BY_LEARNERS.contains(&path)
            || request.downcast_ref::<RangeRequest>().is_some_and(|range| range.serializable);
        if is_served { Ok(()) } else { Err(Status::NOT_FOR_LEARNER) }
    }

    async fn members(&self) -> Vec<Member> {
        let member = |ClusterMember { id, name, peer_urls, client_urls, is_learner }| Member {
            id,
            name,
            peer_urls,
            client_urls,
            is_learner,
        };
        let mut members: Vec<Member> = self.cluster.members().await.into_iter().map(member).collect();
        members.sort_by_key(|member| member.id);
        members
    }

    async fn change_members(&self, call: &Call, change: MemberChange) -> Result<u64, Status> {
        let action = match &change {
            MemberChange::AddVoter(urls) => format!("add a member at {:.AUDITED_CHARS$}", urls.join(",")),
            MemberChange::AddLearner(urls) => format!("add a learner at {:.AUDITED_CHARS$}", urls.join(",")),
            MemberChange::Promote(id) => format!("promote member {id:016x}"),
            MemberChange::Update(id, urls) => {
                format!("move member {id:016x} to {:.AUDITED_CHARS$}", urls.join(","))
            }
            MemberChange::Remove(id) => format!("remove member {id:016x}"),
        };
        let actor = self.audited(call, self.actor(call).await)?;
        let changed = self.cluster.change(change, actor, call.deadline).await;
        self.audit_change(call, &action, changed.is_ok());
        changed
    }

    fn audit_change(&self, call: &Call, action: &str, succeeded: bool) {
        if let Some(origin) = &call.origin {
            self.audit(origin, Event::Change, action, succeeded);
        }
    }
}
