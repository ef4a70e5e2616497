//! Users through logins, restarts, lost disks and a lost quorum, and what the audit log says about them.

use std::fs;

use anyhow::{Result, ensure};
use quorumkv_protocol::access::{Edit, Record, Role};
use quorumkv_protocol::client::Consistency;
use quorumkv_protocol::{Request, Version};
use quorumkv_secure::Secret;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;

use super::cases;
use super::connection::{Connection, client, get, put};
use super::users::{grant, remove_user, role, set, user, wait_enforced, with_password};

#[tokio::test(flavor = "multi_thread")]
async fn users_survive_restarts_and_a_lost_quorum() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().secure().start(&zookeeper).await?;
    let secret = Secret::generate();
    set(&cluster, [Record::Role(role("app", &["app/"], &["app/"]))]).await?;
    grant(&cluster, Role { operate: true, ..Role::new("operator") }).await?;
    for (i, name) in ["web0", "web1", "web2"].into_iter().enumerate() {
        // The node is paused, so it has to catch up for the login.
        let lags = cluster.leader().await? != i;
        if lags {
            cluster.pause(i)?;
        }
        let (admin, record) = (cluster.client_of(&[next_node(i)]), user(name, &["app"], Some(&secret)));
        admin.change_access(vec![Edit::put(Version::ZERO, record)]).await?;
        if lags {
            cluster.resume(i)?;
        }
        with_password(&cluster, i, name, &secret)?.put("app/a", "v").await?;
    }
    remove_user(&cluster, "web2").await?;

    // One node replays its log, and the others open what they have stored.
    cluster.kill(0)?;
    cluster.stop(&[1, 2]).await?;
    (0..3).try_for_each(|i| cluster.start_node(i))?;
    cluster.wait_ready().await?;
    for i in 0..3 {
        ensure!(with_password(&cluster, i, "web0", &secret)?.whoami().await?.roles == ["app"]);
        ensure!(
            with_password(&cluster, i, "web2", &secret)?.whoami().await.is_err(),
            "a removed user is back"
        );
        ensure!(
            !cluster.log(i)?.contains("SCRAM-SHA-256$") && !cluster.audit_log(i)?.contains("SCRAM-SHA-256$")
        );
    }

    let mut open = Connection::of(&cluster, 0, "web0").await?;
    ensure!(open.may(get("app/a", Consistency::Quorum)).await?);
    for i in [1, 2] {
        ensure!(Connection::of(&cluster, i, "operator").await?.may(Request::Stop { at_once: false }).await?);
        cluster.wait_ended(i).await?;
    }
    ensure!(
        open.may(get("app/a", Consistency::Local)).await?,
        "a node that is cut off has forgotten the rights"
    );
    let refuses = async || -> Result<()> {
        ensure!(!Connection::of(&cluster, 0, "web0").await?.may(get("other", Consistency::Local)).await?);
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the node decides by its last known rights", refuses).await?;
    ensure!(with_password(&cluster, 0, "web0", &secret)?.whoami().await?.roles == ["app"]);
    cluster.end_without(&[secret.expose()]).await
}

const fn next_node(i: usize) -> usize {
    (i + 1) % 3
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_disk_gets_the_users_back() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().secure().memory().start(&zookeeper).await?;
    let secret = Secret::generate();
    set(&cluster, [Record::Role(role("app", &["app/"], &["app/"])), user("web", &["app"], Some(&secret))])
        .await?;
    let follower = next_node(cluster.leader().await?);
    cluster.kill(follower)?;
    cluster.start_node(follower)?;
    // The client retries `not_ready`, and would give up on a refused login.
    with_password(&cluster, follower, "web", &secret)?.put("app/a", "v").await?;
    cluster.end_without(&[secret.expose()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn with_optional_logins_refusals_and_changes_are_audited() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let (folder, secret) = (tempfile::tempdir()?, Secret::generate());
    let file = folder.path().join("users");
    fs::write(&file, format!("\"filed\" \"{}\"\n", secret.expose()))?;
    let builder = Cluster::builder().secure().nodes(1).arg("--tls=allow").arg("--login=allow");
    let cluster = builder.arg(format!("--users={}", file.display())).start(&zookeeper).await?;
    cases::strangers_keep_their_rights_but_change_no_users(&cluster, 0).await?;

    wait_enforced(&cluster, 0, grant(&cluster, role("filed", &["filed/"], &["filed/"])).await?).await?;
    let filed = with_password(&cluster, 0, "filed", &secret)?;
    filed.put("filed/a", "v").await?;
    let mut connection = Connection::of(&cluster, 0, "filed").await?;
    ensure!(
        !connection.may(put("private-key")).await?
            && !connection.may(Request::Stop { at_once: true }).await?
    );
    ensure!(!connection.may(get("private-key", Consistency::Quorum)).await?);
    for (event, user, action) in [
        (
            "change",
            "admin",
            "add role filed with read on prefix 'filed/', write on prefix 'filed/'; add user filed with role filed",
        ),
        ("refusal", "filed", "write"),
        ("refusal", "filed", "stop"),
        ("refusal", "filed", "get"),
    ] {
        let is_audited = async || -> Result<()> {
            let log = cluster.audit_log(0)?;
            let mut lines =
                log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
            ensure!(
                lines.any(|line| line["event"] == event && line["user"] == user && line["action"] == action),
                "{log}"
            );
            Ok(())
        };
        wait_until(WAIT_TIMEOUT, &format!("the {event} of {action} is audited"), is_audited).await?;
    }
    ensure!(!cluster.audit_log(0)?.contains("private-key"), "the audit log names a key");

    fs::write(&file, format!("\"another\" \"{}\"\n", secret.expose()))?;
    cluster.reload(0)?;
    let is_out = async || -> Result<()> {
        ensure!(filed.whoami().await.is_err(), "it is still logged in");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "a name that has left the file is refused", is_out).await?;
    cluster.end_without(&[secret.expose()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_not_caught_up_forwards_nothing_for_strangers() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster =
        Cluster::builder().secure().arg("--tls=allow").arg("--login=allow").start(&zookeeper).await?;
    a_stale_node_refuses_strangers(&cluster).await?;
    Ok(cluster.end().await?)
}

pub(super) async fn a_stale_node_refuses_strangers(cluster: &Cluster) -> Result<()> {
    (0..3).try_for_each(|i| cluster.kill(i))?;
    cluster.start_node(0)?;
    let connect = async || Connection::open(cluster.endpoint(0), None, client()).await;
    let mut stranger = wait_until(WAIT_TIMEOUT, "the node listens", connect).await?;
    let response = format!("{:?}", stranger.ask(put("a")).await?);
    ensure!(response.contains("does not know the current users"), "a node trusts a stale state: {response}");
    ensure!(stranger.may(Request::Status).await?);
    cluster.start_node(1)?;
    wait_until(WAIT_TIMEOUT, "the node serves strangers again", async || stranger.may(put("a")).await)
        .await?;
    Ok(())
}
