//! The requirements of each request. A procedure cannot be routed without an entry here.
//!
//! The leader checks writes again, and it alone knows which keys a lease has at that moment.

use quorumkv_mutants::mutant;
use quorumkv_protocol::access::{Denial, Require, Requirement, Requires, Right, RowKey};
use quorumkv_protocol::range::Span;

use crate::login::Audience;
use crate::messages::alarm_request::AlarmAction;
use crate::messages::request_op::Request;
use crate::messages::*;
use crate::service::kv::convert::span;
use crate::service::lock::prefix_of;

/// A request whose caller is checked.
pub(crate) trait Guarded: Requires + Clone + Send + Sync + 'static {
    const AUDIENCE: Audience;

    /// The user or role that the request only describes. That user, or one with that role, is exempt from the
    /// requirements.
    fn subject(&self) -> Option<RowKey> {
        None
    }
}

macro_rules! guarded {
    ($($audience:ident $($request:ident)|+: $requirements:expr;)*) => {$($(
        impl Guarded for $request {
            const AUDIENCE: Audience = Audience::$audience;
        }

        impl Requires for $request {
            fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
                let requirements: fn(&Self, &mut Require) -> Result<(), Denial> = $requirements;
                requirements(self, require)
            }
        }
    )+)*};
}

guarded! {
    Anyone AuthenticateRequest | AuthStatusRequest | HealthCheckRequest: |_, _| Ok(());

    Clients RangeRequest: |range, require| read(&span(&range.key, &range.range_end), require);
    Clients PutRequest: |put, require| write(&Span::Key(put.key.clone()), put.prev_kv, require);
    Clients DeleteRangeRequest:
        |delete, require| write(&span(&delete.key, &delete.range_end), delete.prev_kv, require);
    Clients TxnRequest: txn;
    // Each watch of a stream, and the keys of a lease, are checked when they are known.
    Watchers WatchRequest: |_, _| Ok(());
    Clients LeaseGrantRequest | LeaseRevokeRequest | LeaseKeepAliveRequest
        | LeaseTimeToLiveRequest | LeaseLeasesRequest: |_, _| Ok(());
    Clients LockRequest | CampaignRequest | LeaderRequest:
        |queue, require| require(Requirement::Prefix(Right::Read, &prefix_of(&queue.name)));
    Clients UnlockRequest: |unlock, require| require(Requirement::Key(Right::Write, &unlock.key));
    Clients ProclaimRequest | ResignRequest: |request, require| as_leader(request.leader.as_ref(), require);

    Clients MemberListRequest | StatusRequest: |_, _| Ok(());
    Clients MemberAddRequest | MemberPromoteRequest | MemberUpdateRequest | MemberRemoveRequest:
        |_, require| require(Requirement::Membership);
    Clients CompactionRequest | DefragmentRequest | MoveLeaderRequest: |_, require| require(Requirement::Operate);
    Clients AlarmRequest: alarm;
    Clients HashKvRequest | HashRequest: |_, require| read(&Span::ALL, require);

    // A snapshot has the hashes of all passwords.
    Managers SnapshotRequest: |_, require| require(Requirement::Admin);
    Managers AuthEnableRequest | AuthDisableRequest | AuthUserAddRequest | AuthUserListRequest
        | AuthUserDeleteRequest | AuthUserChangePasswordRequest | AuthUserGrantRoleRequest
        | AuthUserRevokeRoleRequest | AuthRoleAddRequest | AuthRoleListRequest | AuthRoleDeleteRequest
        | AuthRoleGrantPermissionRequest | AuthRoleRevokePermissionRequest:
        |_, require| require(Requirement::Admin);
}

impl Guarded for AuthUserGetRequest {
    const AUDIENCE: Audience = Audience::Managers;

    fn subject(&self) -> Option<RowKey> {
        Some(RowKey::User(self.name.clone()))
    }
}

impl Requires for AuthUserGetRequest {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        require(Requirement::Admin)
    }
}

impl Guarded for AuthRoleGetRequest {
    const AUDIENCE: Audience = Audience::Managers;

    fn subject(&self) -> Option<RowKey> {
        Some(RowKey::Role(self.role.clone()))
    }
}

impl Requires for AuthRoleGetRequest {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        require(Requirement::Admin)
    }
}

fn read(span: &Span, require: &mut Require) -> Result<(), Denial> {
    require(Requirement::Span(Right::Read, span))
}

fn write(span: &Span, also_reads: bool, require: &mut Require) -> Result<(), Denial> {
    if mutant!(EtcdPreviousValueUnchecked => false, else also_reads) {
        read(span, require)?;
    }
    require(Requirement::Span(Right::Write, span))
}

/// All branches count, whichever is taken. The decoder bounds the depth.
fn txn(txn: &TxnRequest, require: &mut Require) -> Result<(), Denial> {
    txn.compare.iter().try_for_each(|compare| read(&span(&compare.key, &compare.range_end), require))?;
    txn.success.iter().chain(&txn.failure).try_for_each(|operation| match &operation.request {
        Some(Request::RequestRange(range)) => range.requirements(require),
        Some(Request::RequestPut(put)) => put.requirements(require),
        Some(Request::RequestDeleteRange(delete)) => delete.requirements(require),
        Some(Request::RequestTxn(nested)) => {
            mutant!(EtcdNestedTxnUnchecked => Ok(()), else nested.requirements(require))
        }
        None => Ok(()),
    })
}

/// The leader's key is compared, and then written.
fn as_leader(leader: Option<&LeaderKey>, require: &mut Require) -> Result<(), Denial> {
    leader.map_or(Ok(()), |leader| write(&Span::Key(leader.key.clone()), true, require))
}

/// Any client may list the alarms, because `etcdctl endpoint health` does.
fn alarm(alarm: &AlarmRequest, require: &mut Require) -> Result<(), Denial> {
    if alarm.action == AlarmAction::Get as i32 { Ok(()) } else { require(Requirement::Operate) }
}
