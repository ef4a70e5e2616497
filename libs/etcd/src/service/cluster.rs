//! The members of the cluster, and the answers about authentication.

use super::Service;
use crate::call::Call;
use crate::messages::{
    AuthStatusRequest, AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, Member,
    MemberListRequest, MemberListResponse,
};
use crate::status::Status;
use crate::store::ClusterMember;

impl Service {
    pub(crate) async fn member_list(
        &self,
        call: &Call,
        request: MemberListRequest,
    ) -> Result<MemberListResponse, Status> {
        if request.linearizable {
            self.store.barrier(call.deadline).await?;
        }
        let mut members: Vec<Member> = self.cluster.members().await.into_iter().map(member).collect();
        members.sort_by_key(|member| member.id);
        Ok(MemberListResponse { header: Some(self.present_header()), members })
    }

    pub(crate) async fn auth_status(
        &self,
        _: &Call,
        _: AuthStatusRequest,
    ) -> Result<AuthStatusResponse, Status> {
        // An etcd that never had a user is at revision 1 of its users.
        Ok(AuthStatusResponse { header: Some(self.present_header()), enabled: false, auth_revision: 1 })
    }

    /// Clients that were given a password continue without one after this error.
    pub(crate) async fn authenticate(
        &self,
        _: &Call,
        _: AuthenticateRequest,
    ) -> Result<AuthenticateResponse, Status> {
        Err(Status::AUTH_NOT_ENABLED)
    }
}

fn member(member: ClusterMember) -> Member {
    Member {
        id: member.id,
        // Peers do not speak HTTP, but etcd's tools parse no other scheme.
        peer_urls: vec![format!("http://{}", member.address)],
        // Clients take a member without a name for one that was never started.
        name: member.address,
        client_urls: member.client_url.into_iter().collect(),
        is_learner: member.is_learner,
    }
}
