//! Passwords and tokens on three nodes, and what a change of rights does to open streams.

use anyhow::{Context, Result, ensure};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::permission::Type;
use quorumkv_etcd::messages::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserRevokeRoleRequest, LeaseGrantRequest,
    LeaseKeepAliveRequest, MemberListRequest, RangeRequest, WatchCreateRequest, WatchRequest,
};
use quorumkv_etcd::status::Status;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use super::{add_role, add_user, connect, log_in};
use crate::etcd::requests::put;

const FIRST: &str = "the first password";
const SECOND: &str = "the second password";
const WRONG: &str = "a mistyped password";

/// Returns the secrets that the nodes have seen.
pub(super) async fn last_as_long_as_the_password(cluster: &Cluster) -> Result<Vec<String>> {
    let leader = cluster.leader().await?;
    let (follower, admin_folder) = ((leader + 1) % 3, cluster.certs().admin());
    let admin = connect(cluster, leader, Some(&admin_folder)).await?;
    add_role(&admin, "a", Type::Readwrite, "a/").await?;
    add_role(&admin, "b", Type::Read, "b/").await?;
    add_user(&admin, "web", FIRST, &["a", "b"]).await?;
    let stranger = connect(cluster, (leader + 2) % 3, None).await?;
    let blank = |name: &str| admin.call(AuthUserAddRequest { name: name.into(), ..Default::default() });
    blank("blank").await?;
    ensure!(blank("root").await.is_err_and(|status| status.message.contains("is empty")));
    for (name, password) in [("web", WRONG), ("absent", FIRST), ("blank", "")] {
        ensure!(log_in(&stranger, name, password).await == Err(Status::AUTH_FAILED));
    }
    let token = log_in(&stranger, "web", FIRST).await?;
    // A token wins over a certificate.
    let web = admin.with_metadata("authorization", &format!("Bearer {token}"))?;
    put(&web, "a/k", "v").await?;
    ensure!(web.call(RangeRequest::key("c")).await == Err(Status::PERMISSION_DENIED));

    cluster.stop(&[follower]).await?;
    cluster.restart(&[follower]).await?;
    let web = connect(cluster, follower, None).await?.with_metadata("token", &token)?;
    streams_follow_the_rights(&admin, &web).await?;
    ensure!(web.call(RangeRequest::key("a/k")).await == Err(Status::INVALID_AUTH_TOKEN));
    // Clients send the old token when they ask for a new one.
    let renewed = log_in(&web, "web", SECOND).await?;
    put(&web.with_metadata("token", &renewed)?, "a/k", "v").await?;

    for (node, parts) in [
        (leader, ["\"change\"", "\"admin\"", "add user web"]),
        (leader, ["\"refusal\"", "\"web\"", "KV/Range"]),
        (follower, ["\"login\"", "\"web\"", "\"etcd\""]),
    ] {
        wait_until(WAIT_TIMEOUT, &format!("{parts:?} is audited"), async || {
            ensure!(
                cluster.audit_log(node)?.lines().any(|line| parts.iter().all(|part| line.contains(part)))
            );
            Ok(())
        })
        .await?;
    }
    Ok([FIRST, SECOND, WRONG, &token, &renewed].map(str::to_owned).into())
}

async fn streams_follow_the_rights(admin: &Client, web: &Client) -> Result<()> {
    let (mut watches, mut events) = web.stream::<WatchRequest>().await?;
    for (watch_id, prefix) in [(1, "a/"), (2, "b/")] {
        watches.send(WatchCreateRequest { watch_id, ..WatchCreateRequest::prefix(prefix) }.into()).await?;
        ensure!(events.next().await?.is_some_and(|answer| answer.created && !answer.canceled));
    }
    let (mut renewals, mut renewed) = web.stream::<LeaseKeepAliveRequest>().await?;
    renewals.send(LeaseKeepAliveRequest { id: web.call(LeaseGrantRequest::new(60)).await?.id }).await?;
    ensure!(renewed.next().await?.is_some_and(|answer| answer.ttl == 60));

    admin.call(AuthUserRevokeRoleRequest { name: "web".into(), role: "b".into() }).await?;
    put(admin, "b/k", "hidden").await?;
    put(admin, "a/k", "shown").await?;
    let ended = events.next().await?.context("an answer")?;
    ensure!(
        ended.watch_id == 2 && ended.canceled && ended.cancel_reason.ends_with("permission denied"),
        "{ended:?}"
    );
    let next = events.next().await?.context("an answer")?;
    ensure!(next.watch_id == 1 && next.events.len() == 1, "{next:?}");

    admin
        .call(AuthUserChangePasswordRequest {
            name: "web".into(),
            password: SECOND.into(),
            ..Default::default()
        })
        .await?;
    ensure!(events.next().await == Err(Status::INVALID_AUTH_TOKEN));
    ensure!(renewed.next().await == Err(Status::INVALID_AUTH_TOKEN));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_does_not_return_with_its_line_of_the_file() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (file, without) = (folder.path().join("users"), "\"admin\" \"\"\r");
    let with = format!("{without}\"ann\" \"{FIRST}\"\r");
    std::fs::write(&file, &with)?;
    let builder = Cluster::builder().secure().etcd().nodes(1).arg(format!("--users={}", file.display()));
    let cluster = builder.start_with_zookeeper().await?;
    let client = connect(&cluster, 0, None).await?;
    ensure!(log_in(&client, "admin", "").await == Err(Status::AUTH_FAILED));
    let ann = async || {
        let token =
            wait_until(WAIT_TIMEOUT, "ann logs in", async || log_in(&client, "ann", FIRST).await).await?;
        let ann = client.with_metadata("token", &token)?;
        ann.call(MemberListRequest::default()).await?;
        anyhow::Ok(ann)
    };
    let earlier = ann().await?;
    let has_ended = async || -> Result<()> {
        ensure!(earlier.call(MemberListRequest::default()).await == Err(Status::INVALID_AUTH_TOKEN));
        Ok(())
    };
    std::fs::write(&file, without)?;
    cluster.reload(0)?;
    wait_until(WAIT_TIMEOUT, "the removal ends the token", async || has_ended().await).await?;
    std::fs::write(&file, &with)?;
    cluster.reload(0)?;
    ann().await?;
    has_ended().await?;
    cluster.end_without(&[FIRST]).await
}
