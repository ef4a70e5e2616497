//! Every procedure, with every right.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::alarm_request::AlarmAction;
use quorumkv_etcd::messages::permission::Type;
use quorumkv_etcd::messages::*;
use quorumkv_etcd::server::served_methods;
use quorumkv_etcd::status::{Code, Status};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT};
use tokio::time::timeout;

use super::{add_role, add_user, connect, log_in};

// Rights, as bits. Those on keys are on the prefix `app/`.
/// A proven name.
const NAME: u8 = 32;
/// A name that has a user.
const LOGIN: u8 = 1 | NAME;
const READ: u8 = 2;
const WRITE: u8 = 4;
const OPERATE: u8 = 8;
/// It also stands for the keys beyond `app/`.
const ADMIN: u8 = 16;
const ALL: u8 = LOGIN | READ | WRITE | OPERATE | ADMIN;

const PASSWORD: &str = "a password";

/// The users, their roles, and the rights that follow.
const USERS: &[(&str, &[&str], u8)] = &[
    ("nobody", &[], LOGIN),
    ("neighbour", &["next"], LOGIN),
    ("reader", &["read"], LOGIN | READ),
    ("writer", &["write"], LOGIN | WRITE),
    ("both", &["read", "write"], LOGIN | READ | WRITE),
    ("operator", &["operate"], LOGIN | OPERATE),
    ("chief", &["root"], ALL),
];

/// One caller, and the procedures that it has tried.
struct Trial<'a> {
    client: Client,
    name: &'a str,
    rights: u8,
    tried: BTreeSet<&'static str>,
}

impl Trial<'_> {
    async fn call<R: Rpc + std::fmt::Debug>(&mut self, needs: u8, request: R) -> Result<()> {
        self.call_at::<R, R::Response>(R::PATH, needs, request, |_| false).await
    }

    /// Judges the first answer. An error that is not about the caller shows that the call was permitted.
    async fn call_at<R: Message + std::fmt::Debug, T: Message>(
        &mut self,
        path: &'static str,
        needs: u8,
        request: R,
        is_refusal: fn(&T) -> bool,
    ) -> Result<()> {
        let what = format!("{} with {request:?} at {path}", self.name);
        let (mut sender, mut responses) = self.client.stream_at::<R, T>(path).await?;
        // A refusal may come before the request is sent.
        let _ = sender.send(request).await;
        drop(sender);
        let outcome = timeout(WAIT_TIMEOUT, responses.next()).await.with_context(|| what.clone())?;
        let outcome = outcome.map(|answer| answer.as_ref().is_some_and(is_refusal));
        let is_refused = match &outcome {
            Ok(is_refused) => *is_refused,
            Err(status) => {
                ensure!(status.code != Code::Unavailable && !status.is_transport(), "{what}: {status}");
                status.code == Code::PermissionDenied || *status == Status::USER_EMPTY
            }
        };
        ensure!(is_refused == (needs & !self.rights != 0), "{what}: {outcome:?}");
        self.tried.insert(path);
        Ok(())
    }
}

pub(super) async fn every_procedure_meets_every_right(cluster: &Cluster) -> Result<()> {
    // A follower has to forward the user with each write.
    let (node, certs) = ((cluster.leader().await? + 1) % 3, cluster.certs());
    let admin = connect(cluster, node, Some(&certs.admin())).await?;
    add_role(&admin, "read", Type::Read, "app/").await?;
    add_role(&admin, "write", Type::Write, "app/").await?;
    add_role(&admin, "next", Type::Readwrite, "app0").await?;
    let added = cluster.kvctl(&["role", "add", "operate", "--operate"]).await?;
    ensure!(added.status.success(), "{added:?}");
    let lease = admin.call(LeaseGrantRequest::new(3600)).await?.id;
    admin.call(CampaignRequest { name: "app/chosen".into(), lease, ..Default::default() }).await?;

    let mut callers = vec![
        ("a stranger", None, 0),
        ("a node", Some(certs.node()), 0),
        ("an unknown name", Some(certs.user("unknown")?), NAME),
        ("admin", Some(certs.admin()), ALL),
    ];
    for &(name, roles, rights) in USERS {
        add_user(&admin, name, "", roles).await?;
        callers.push((name, Some(certs.user(name)?), rights));
    }
    add_user(&admin, "visitor", PASSWORD, &["root"]).await?;
    let admin = &admin;
    let trials = callers.into_iter().map(|(name, folder, rights)| async move {
        let client = connect(cluster, node, folder.as_deref()).await?;
        if rights == 0 {
            // This keeps the connection open on a slow machine. Without the token, it must give no rights.
            log_in(&client, "visitor", PASSWORD).await?;
        }
        let mut trial = Trial { client, name, rights, tried: BTreeSet::new() };
        keys(&mut trial).await?;
        leases_and_locks(&mut trial, admin).await?;
        management(&mut trial).await?;
        ensure!(
            trial.tried == served_methods().map(|(path, _)| path).collect(),
            "a procedure has no case here"
        );
        Ok(())
    });
    try_join_all(trials).await.map(drop)
}

async fn keys(trial: &mut Trial<'_>) -> Result<()> {
    let (put, delete) = (PutRequest::new("app/k", "v"), DeleteRangeRequest::prefix("app/k"));
    let beyond = Bytes::from("app0\0");
    let ranges = [
        (READ, RangeRequest::key("app/k")),
        (READ, RangeRequest { serializable: true, count_only: true, ..RangeRequest::prefix("app/") }),
        (ADMIN, RangeRequest { range_end: beyond.clone(), ..RangeRequest::prefix("app/") }),
        (ADMIN, RangeRequest { range_end: "\0".into(), ..RangeRequest::key("app/") }),
        (ADMIN, RangeRequest::all()),
    ];
    let puts = [(WRITE, put.clone()), (READ | WRITE, PutRequest { prev_kv: true, ..put })];
    let deletes = [
        (WRITE, delete.clone()),
        (READ | WRITE, DeleteRangeRequest { prev_kv: true, ..delete.clone() }),
        (ADMIN, DeleteRangeRequest { range_end: beyond, ..delete }),
    ];
    let mut operations = Vec::<(u8, RequestOp)>::new();
    for (needs, range) in ranges {
        let (key, range_end) = (range.key.clone(), range.range_end.clone());
        let watch =
            WatchCreateRequest { key: key.clone(), range_end: range_end.clone(), ..Default::default() };
        let is_refusal = |answer: &WatchResponse| {
            let reasons = ["permission denied", "user name is empty", "invalid auth token"];
            answer.canceled && reasons.iter().any(|reason| answer.cancel_reason.contains(reason))
        };
        trial.call_at(WatchRequest::PATH, needs, WatchRequest::from(watch), is_refusal).await?;
        trial.call_at::<_, RangeStreamResponse>(RANGE_STREAM_PATH, needs, range.clone(), |_| false).await?;
        trial.call(needs, range.clone()).await?;
        let compare = vec![Compare { range_end, ..Compare::mod_revision(key, 0) }];
        operations
            .extend([(needs, range.into()), (needs, TxnRequest { compare, ..Default::default() }.into())]);
    }
    for (needs, put) in puts {
        trial.call(needs, put.clone()).await?;
        operations.push((needs, put.into()));
    }
    for (needs, delete) in deletes {
        trial.call(needs, delete.clone()).await?;
        operations.push((needs, delete.into()));
    }
    for (needs, operation) in operations {
        // Without comparisons, the failure is never taken.
        let untaken = TxnRequest { failure: vec![operation.clone()], ..Default::default() };
        let nested = TxnRequest { success: vec![untaken.clone().into()], ..Default::default() };
        for txn in [TxnRequest { success: vec![operation], ..Default::default() }, untaken, nested] {
            trial.call(needs, txn).await?;
        }
    }
    trial.call(OPERATE, CompactionRequest { revision: 1, ..Default::default() }).await?;
    trial.call(ADMIN, HashKvRequest::default()).await
}

async fn leases_and_locks(trial: &mut Trial<'_>, admin: &Client) -> Result<()> {
    trial.call(LOGIN, LeaseGrantRequest::new(60)).await?;
    // The callers run at once. Each has its own keys, which sort before those that any of them deletes.
    let caller = trial.name;
    let name = |key: &str| Bytes::from(format!("{key} of {caller}"));
    for (key, read, write) in [("app/bound", READ, WRITE), ("foreign", ADMIN, ADMIN)] {
        let id = admin.call(LeaseGrantRequest::new(600)).await?.id;
        admin.call(PutRequest { lease: id, ..PutRequest::new(name(key), "v") }).await?;
        if key == "foreign" {
            trial.call(ADMIN, LeaseLeasesRequest {}).await?;
        }
        trial.call(NAME, LeaseTimeToLiveRequest { id, keys: false }).await?;
        trial.call(read, LeaseTimeToLiveRequest { id, keys: true }).await?;
        trial.call(write, LeaseKeepAliveRequest { id }).await?;
        trial.call(write, PutRequest { lease: id, ..PutRequest::new(name("app/added"), "v") }).await?;
        trial.call(write, LeaseRevokeRequest { id }).await?;
    }

    let (lock, election) = (name("app/gate"), name("app/election"));
    trial.call(READ | WRITE, LockRequest { name: lock, lease: 0 }).await?;
    trial.call(READ | WRITE, CampaignRequest { name: election, ..Default::default() }).await?;
    trial.call(WRITE, UnlockRequest { key: "app/absent".into() }).await?;
    let leader = Some(LeaderKey { key: "app/absent".into(), rev: 1, ..Default::default() });
    trial.call(READ | WRITE, ProclaimRequest { leader: leader.clone(), value: "v".into() }).await?;
    trial.call(READ | WRITE, ResignRequest { leader }).await?;
    let chosen = LeaderRequest { name: "app/chosen".into() };
    trial.call(READ, chosen.clone()).await?;
    trial.call_at::<_, LeaderResponse>(OBSERVE_PATH, READ, chosen, |_| false).await
}

/// The changes have invalid names, so that those which are permitted fail too.
async fn management(trial: &mut Trial<'_>) -> Result<()> {
    macro_rules! try_defaults {
        ($needs:expr; $($request:ident),*) => {$(trial.call($needs, $request::default()).await?;)*};
    }
    try_defaults!(0; AuthStatusRequest, HealthCheckRequest);
    try_defaults!(NAME; MemberListRequest, StatusRequest, AlarmRequest);
    try_defaults!(OPERATE; DefragmentRequest, MemberAddRequest, MemberPromoteRequest, MemberUpdateRequest,
        MemberRemoveRequest, MoveLeaderRequest);
    try_defaults!(ADMIN; HashRequest, SnapshotRequest);
    try_defaults!(ADMIN; AuthEnableRequest, AuthDisableRequest, AuthUserGetRequest,
        AuthUserListRequest, AuthUserDeleteRequest, AuthUserChangePasswordRequest, AuthUserGrantRoleRequest,
        AuthUserRevokeRoleRequest, AuthRoleAddRequest, AuthRoleGetRequest, AuthRoleListRequest,
        AuthRoleDeleteRequest, AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest);
    trial.call(ADMIN, AuthUserAddRequest { name: "no name".into(), ..Default::default() }).await?;
    trial.call(0, AuthenticateRequest { name: trial.name.into(), password: String::new() }).await?;
    trial
        .call_at::<_, HealthCheckResponse>(HEALTH_WATCH_PATH, 0, HealthCheckRequest::default(), |_| false)
        .await?;
    trial
        .call(OPERATE, AlarmRequest { action: AlarmAction::Deactivate as i32, ..Default::default() })
        .await?;
    let own = |name: &str| if trial.name == name { NAME } else { ADMIN };
    let (user, role) = (own("reader"), own("operator"));
    trial.call(user, AuthUserGetRequest { name: "reader".into() }).await?;
    trial.call(role, AuthRoleGetRequest { role: "operate".into() }).await
}
