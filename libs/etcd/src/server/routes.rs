//! The methods that are served, with their paths in gRPC and in the gateway.

use futures::future::BoxFuture;

use super::connection::Pool;
use super::exchange::{Exchange, Reply};
use crate::login::Audience;
use crate::messages::*;
use crate::service::Guarded;

/// The form of a method's calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallKind {
    /// One request and one response.
    Unary,
    /// The same, but the call may wait without end.
    Blocking,
    /// One request, and a stream of responses.
    ServerStream,
    /// Streams in both directions.
    Stream,
}

pub(super) struct Route {
    /// The gRPC path.
    pub(super) path: &'static str,
    /// The paths below `/v3/`.
    gateway: &'static [&'static str],
    pub(super) kind: CallKind,
    pub(super) audience: Audience,
    pub(super) start: fn(Exchange) -> BoxFuture<'static, Reply>,
}

impl Route {
    /// Whether a call may wait without end.
    pub(super) fn blocks(&self) -> bool {
        self.kind != CallKind::Unary
    }

    /// Whether it has several responses.
    pub(super) const fn is_stream(&self) -> bool {
        matches!(self.kind, CallKind::ServerStream | CallKind::Stream)
    }

    pub(super) fn pool(&self) -> Pool {
        match self.kind {
            CallKind::Unary => Pool::Calls,
            _ if self.path == LeaseKeepAliveRequest::PATH => Pool::Renewals,
            _ => Pool::Streams,
        }
    }
}

/// Makes routes of lines `kind method(Request) [at GRPC_PATH] [gateway paths];`.
macro_rules! routes {
    ($($kind:ident $method:ident($request:ty) $(at $path:ident)? [$($gateway:literal),*];)*) => {
        &[$(Route {
            path: [$($path,)? <$request>::PATH][0],
            gateway: &[$($gateway),*],
            kind: routes!(@kind $kind),
            audience: <$request>::AUDIENCE,
            #[allow(unused_mut, reason = "a stream consumes its exchange")]
            start: |mut exchange| Box::pin(routes!(@$kind exchange $method $request)),
        }),*]
    };
    (@kind unary) => { CallKind::Unary };
    (@kind blocking) => { CallKind::Blocking };
    (@kind server_stream) => { CallKind::ServerStream };
    (@kind stream) => { CallKind::Stream };
    (@unary $exchange:ident $method:ident $request:ty) => {
        routes!(@single $exchange $request, request => {
            $exchange.context.service().$method(&$exchange.context.call, request)
        })
    };
    (@blocking $exchange:ident $method:ident $request:ty) => {
        routes!(@single $exchange $request, request => {
            let (service, call) = ($exchange.context.service(), &$exchange.context.call);
            $exchange.context.guard(service.supervise(call, service.$method(call, request)))
        })
    };
    // The future is allocated and copied for each call, so it holds the exchange once, and one stage at a time.
    (@single $exchange:ident $type:ty, $request:ident => $handler:expr) => {
        async move {
            let encoded = async {
                let $request = $exchange.request::<$type>().await?;
                let response = $handler.await?;
                $exchange.encode(response).await
            }
            .await;
            $exchange.reply(encoded)
        }
    };
    (@server_stream $exchange:ident $method:ident $request:ty) => {
        $exchange.stream(|mut context, mut inbox, mut responses| async move {
            let handler = async {
                let request = context.request::<$request>(&mut inbox).await?;
                let (service, call) = (context.service(), &context.call);
                service.supervise(call, service.$method(call, request, &mut responses)).await
            };
            let outcome = context.guard(handler).await;
            context.conclude(outcome)
        })
    };
    (@stream $exchange:ident $method:ident $request:ty) => {
        $exchange.stream(|mut context, mut inbox, mut responses| async move {
            let handler = async {
                let (service, call) = (context.service(), &context.call);
                service.admit(call).await?;
                context.check_learner(&())?;
                if call.origin.as_ref().is_some_and(|origin| origin.refusal.get().is_some()) {
                    inbox.limit_to_login();
                }
                let (mut requests, feeder) = inbox.requests::<$request>();
                tokio::select! {
                    biased;
                    failure = feeder => failure,
                    outcome = service.supervise(call, service.$method(call, &mut requests, &mut responses)) => outcome,
                }
            };
            let outcome = context.guard(handler).await;
            context.conclude(outcome)
        })
    };
}

/// The most frequent come first.
static ROUTES: &[Route] = routes! {
    unary range(RangeRequest) ["kv/range"];
    unary put(PutRequest) ["kv/put"];
    unary txn(TxnRequest) ["kv/txn"];
    unary delete_range(DeleteRangeRequest) ["kv/deleterange"];
    unary compact(CompactionRequest) ["kv/compaction"];
    server_stream range_stream(RangeRequest) at RANGE_STREAM_PATH [];
    stream watch(WatchRequest) ["watch"];
    unary lease_grant(LeaseGrantRequest) ["lease/grant"];
    unary lease_revoke(LeaseRevokeRequest) ["lease/revoke", "kv/lease/revoke"];
    stream lease_keep_alive(LeaseKeepAliveRequest) ["lease/keepalive"];
    unary lease_time_to_live(LeaseTimeToLiveRequest) ["lease/timetolive", "kv/lease/timetolive"];
    unary lease_leases(LeaseLeasesRequest) ["lease/leases", "kv/lease/leases"];
    blocking lock(LockRequest) ["lock/lock"];
    unary unlock(UnlockRequest) ["lock/unlock"];
    blocking campaign(CampaignRequest) ["election/campaign"];
    unary proclaim(ProclaimRequest) ["election/proclaim"];
    unary leader(LeaderRequest) ["election/leader"];
    server_stream observe(LeaderRequest) at OBSERVE_PATH ["election/observe"];
    unary resign(ResignRequest) ["election/resign"];
    unary member_list(MemberListRequest) ["cluster/member/list"];
    unary member_add(MemberAddRequest) ["cluster/member/add"];
    unary member_promote(MemberPromoteRequest) ["cluster/member/promote"];
    unary member_update(MemberUpdateRequest) ["cluster/member/update"];
    unary member_remove(MemberRemoveRequest) ["cluster/member/remove"];
    unary status(StatusRequest) ["maintenance/status"];
    unary alarm(AlarmRequest) ["maintenance/alarm"];
    unary defragment(DefragmentRequest) ["maintenance/defragment"];
    unary hash_kv(HashKvRequest) ["maintenance/hashkv"];
    unary hash(HashRequest) ["maintenance/hash"];
    server_stream snapshot(SnapshotRequest) ["maintenance/snapshot"];
    unary move_leader(MoveLeaderRequest) ["maintenance/transfer-leadership"];
    unary auth_status(AuthStatusRequest) ["auth/status"];
    unary authenticate(AuthenticateRequest) ["auth/authenticate"];
    unary auth_enable(AuthEnableRequest) ["auth/enable"];
    unary auth_disable(AuthDisableRequest) ["auth/disable"];
    unary user_add(AuthUserAddRequest) ["auth/user/add"];
    unary user_get(AuthUserGetRequest) ["auth/user/get"];
    unary user_list(AuthUserListRequest) ["auth/user/list"];
    unary user_delete(AuthUserDeleteRequest) ["auth/user/delete"];
    unary user_change_password(AuthUserChangePasswordRequest) ["auth/user/changepw"];
    unary user_grant_role(AuthUserGrantRoleRequest) ["auth/user/grant"];
    unary user_revoke_role(AuthUserRevokeRoleRequest) ["auth/user/revoke"];
    unary role_add(AuthRoleAddRequest) ["auth/role/add"];
    unary role_get(AuthRoleGetRequest) ["auth/role/get"];
    unary role_list(AuthRoleListRequest) ["auth/role/list"];
    unary role_delete(AuthRoleDeleteRequest) ["auth/role/delete"];
    unary role_grant_permission(AuthRoleGrantPermissionRequest) ["auth/role/grant"];
    unary role_revoke_permission(AuthRoleRevokePermissionRequest) ["auth/role/revoke"];
    unary health_check(HealthCheckRequest) [];
    server_stream health_watch(HealthCheckRequest) at HEALTH_WATCH_PATH [];
};

/// The gRPC paths and the kinds of all methods that are served.
pub fn served_methods() -> impl Iterator<Item = (&'static str, CallKind)> {
    ROUTES.iter().map(|route| (route.path, route.kind))
}

pub(super) fn of_grpc(path: &str) -> Option<&'static Route> {
    ROUTES.iter().find(|route| route.path == path)
}

pub(super) fn of_gateway(path: &str) -> Option<&'static Route> {
    ROUTES.iter().find(|route| route.gateway.contains(&path))
}

/// Whether any method of a gRPC service is served.
pub(super) fn has_service(name: &str) -> bool {
    ROUTES.iter().any(|route| route.path.split('/').nth(1) == Some(name))
}
