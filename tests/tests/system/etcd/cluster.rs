//! Status, members, alarms, health checks, and the procedures that are refused.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::alarm_request::AlarmAction;
use quorumkv_etcd::messages::health_check_response::ServingStatus;
use quorumkv_etcd::messages::{
    AlarmMember, AlarmRequest, AlarmType, AuthStatusRequest, AuthenticateRequest, CompactionRequest,
    DefragmentRequest, HEALTH_WATCH_PATH, HashKvRequest, HashRequest, HealthCheckRequest,
    HealthCheckResponse, Member, MemberListRequest, PutRequest, StatusRequest,
};
use quorumkv_etcd::status::{Code, Status};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;
use serde_json::Value;

use crate::etcd::support::{client, start};

/// The status code and the body of a page.
async fn get(cluster: &Cluster, i: usize, path: &str) -> Result<(u16, String)> {
    let answer = cluster.etcd_http(i, "GET", path, "").await?;
    Ok((answer.status, answer.body))
}

async fn expect_page(cluster: &Cluster, i: usize, path: &str, status: u16, body: &str) -> Result<()> {
    let found = get(cluster, i, path).await?;
    ensure!(found == (status, body.to_owned()), "{path}: {found:?}");
    Ok(())
}

pub(super) async fn members(client: &Client) -> Result<Vec<Member>> {
    Ok(client.call(MemberListRequest::default()).await?.members)
}

/// Waits until a node lists exactly these client URLs, by the names of the members.
async fn wait_urls(client: &Client, expected: &BTreeMap<String, Vec<String>>) -> Result<()> {
    let agrees = async || -> Result<()> {
        let found = members(client).await?.into_iter().map(|member| (member.name, member.client_urls));
        let found: BTreeMap<_, _> = found.collect();
        ensure!(found == *expected, "{found:?}");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, &format!("the members are {expected:?}"), agrees).await?)
}

fn urls_of(cluster: &Cluster, nodes: &[usize]) -> BTreeMap<String, Vec<String>> {
    nodes.iter().map(|&i| (cluster.endpoint(i).to_owned(), vec![cluster.etcd_url(i)])).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_status_and_members_agree_on_the_ids_of_kvctl() -> Result<()> {
    let (_zookeeper, cluster) = start(3).await;
    let written = client(&cluster, 0).await.call(PutRequest::new("key", "value")).await?;
    let written = written.header.context("a header")?;
    for i in 0..3 {
        let client = client(&cluster, i).await;
        wait_urls(&client, &urls_of(&cluster, &[0, 1, 2])).await?;
        // On a busy machine, the leader may change between two of these calls.
        let agree = async || -> Result<()> {
            let listed = client.call(MemberListRequest { linearizable: true }).await?.members;
            let (status, native) = (client.call(StatusRequest {}).await?, cluster.status(i).await?);
            let header = status.header.clone().context("a header")?;
            ensure!(
                header.member_id == native.node.get() && header.cluster_id == written.cluster_id,
                "{status:?}"
            );
            ensure!(Some(status.leader) == native.leader.map(|leader| leader.get()), "{status:?}");
            let own = listed.iter().find(|member| member.id == header.member_id).context("this member")?;
            ensure!(
                own.peer_urls == [format!("http://{}", cluster.endpoint(i))] && !own.is_learner,
                "{own:?}"
            );
            ensure!(listed.iter().any(|member| member.id == status.leader), "{listed:?}");
            ensure!(
                status.version == "3.7.0" && status.errors.is_empty() && !status.is_learner,
                "{status:?}"
            );
            ensure!(status.db_size > 0 && status.db_size_in_use == status.db_size, "{status:?}");
            ensure!(
                status.raft_term == native.epoch.counter() && status.raft_term == header.raft_term,
                "{status:?}"
            );
            ensure!(status.raft_applied_index >= written.revision.cast_unsigned(), "{status:?}");
            ensure!(status.raft_index >= status.raft_applied_index, "{status:?}");
            Ok(())
        };
        wait_until(WAIT_TIMEOUT, "the ids agree", agree).await?;
    }
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_url_of_a_member_outlives_its_process_and_zookeeper() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let builder = Cluster::builder().etcd().arg_of(2, "--etcd-advertise=https://proxy.invalid:443");
    let cluster = builder.start(&zookeeper).await?;
    let mut expected = urls_of(&cluster, &[0, 1]);
    expected.insert(cluster.endpoint(2).to_owned(), vec!["https://proxy.invalid:443".to_owned()]);
    wait_urls(&client(&cluster, 0).await, &expected).await?;

    // Node 0 forgets what it has learned, and cannot ask node 2.
    cluster.kill(2)?;
    cluster.kill(0)?;
    cluster.start_node(0)?;
    let restarted = client(&cluster, 0).await;
    wait_urls(&restarted, &expected).await?;

    zookeeper.kill_all()?;
    let is_disconnected = async || -> Result<()> {
        ensure!(cluster.status(0).await?.zookeeper != "connected", "it is connected");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "ZooKeeper is missed", is_disconnected).await?;
    wait_urls(&restarted, &expected).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_has_the_url_of_its_last_start() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().nodes(2).etcd().start(&zookeeper).await?;
    let (client, mut expected) = (client(&cluster, 0).await, urls_of(&cluster, &[0, 1]));
    wait_urls(&client, &expected).await?;
    let listen = format!("--etcd-listen={}", cluster.etcd_url(1));
    let moved = "http://moved.invalid:2379";
    for (arguments, urls) in
        [(vec![listen, format!("--etcd-advertise={moved}")], vec![moved.to_owned()]), (vec![], vec![])]
    {
        cluster.kill(1)?;
        cluster.start_node_with(1, |own| {
            own.retain(|argument| !argument.starts_with("--etcd-"));
            own.extend(arguments);
        })?;
        expected.insert(cluster.endpoint(1).to_owned(), urls);
        wait_urls(&client, &expected).await?;
    }
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_says_so_and_is_not_ready() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().nodes(1).spares(1).etcd().start(&zookeeper).await?;
    let first = client(&cluster, 0).await;
    cluster.start_node(1)?;
    let add = async || -> Result<()> {
        let added = cluster.kvctl(&["member", "add", cluster.endpoint(1), "--learner"]).await?;
        ensure!(added.status.success(), "{added:?}");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the learner is added", add).await?;
    wait_urls(&first, &urls_of(&cluster, &[0, 1])).await?;
    let learners: Vec<_> = members(&first).await?.into_iter().filter(|member| member.is_learner).collect();
    ensure!(learners.len() == 1 && learners[0].name == cluster.endpoint(1), "{learners:?}");
    ensure!(client(&cluster, 1).await.call(StatusRequest {}).await?.is_learner);
    expect_page(
        &cluster,
        1,
        "/readyz/non_learner",
        503,
        "[-]non_learner failed: not supported for learner\n",
    )
    .await?;
    expect_page(&cluster, 1, "/readyz?exclude=non_learner", 200, "ok\n").await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn health_checks_pass_through_a_takeover_and_fail_without_a_majority() -> Result<()> {
    const HEALTHY: &str = r#"{"health":"true","reason":""}"#;
    let (_zookeeper, cluster) = start(3).await;
    let leader = cluster.leader().await?;
    let (node, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let client = client(&cluster, node).await;
    let (mut sender, mut changes) = client.stream_at::<_, HealthCheckResponse>(HEALTH_WATCH_PATH).await?;
    sender.send(HealthCheckRequest::default()).await?;
    drop(sender);
    let serving = HealthCheckResponse { status: ServingStatus::Serving as i32 };
    ensure!(changes.next().await? == Some(serving.clone()));
    let unknown = client.call(HealthCheckRequest { service: "etcdserverpb.KV".to_owned() }).await;
    ensure!(unknown == Err(Status::new(Code::NotFound, "unknown service")), "{unknown:?}");
    let checks =
        "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n";
    expect_page(&cluster, node, "/readyz?verbose", 200, checks).await?;
    ensure!(get(&cluster, node, "/livez/linearizable_read").await?.0 == 404);

    cluster.kill(leader)?;
    ensure!(client.call(HealthCheckRequest::default()).await? == serving);
    expect_page(&cluster, node, "/health", 200, HEALTHY).await?;
    expect_page(&cluster, node, "/readyz", 200, "ok\n").await?;

    cluster.kill(other)?;
    ensure!(changes.next().await? == Some(HealthCheckResponse { status: ServingStatus::NotServing as i32 }));
    expect_page(&cluster, node, "/health", 503, r#"{"health":"false","reason":"RAFT NO LEADER"}"#).await?;
    expect_page(&cluster, node, "/health?serializable=true", 200, HEALTHY).await?;
    expect_page(&cluster, node, "/livez", 200, "ok\n").await?;
    let (status, body) = get(&cluster, node, "/readyz").await?;
    ensure!(status == 503 && body.contains("[-]linearizable_read failed: etcdserver: "), "{body}");
    let has_no_leader = async || -> Result<()> {
        let status = client.call(StatusRequest {}).await?;
        ensure!(status.leader == 0 && status.errors[0] == "etcdserver: no leader", "{status:?}");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the status has no leader", has_no_leader).await?;
    ensure!(members(&client).await?.len() == 3, "the members are listed without a majority");
    ensure!(client.call(MemberListRequest { linearizable: true }).await == Err(Status::NO_LEADER));
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_an_alarm_that_cannot_be_disarmed() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster =
        Cluster::builder().nodes(1).etcd().arg("--min-free-mib=1000000000").start(&zookeeper).await?;
    let (client, member_id) = (client(&cluster, 0).await, cluster.status(0).await?.node.get());
    let alarms = async |action: AlarmAction, alarm: AlarmType| {
        let request = AlarmRequest { action: action as i32, member_id, alarm: alarm as i32 };
        client.call(request).await.map(|response| response.alarms)
    };
    let full = [AlarmMember { member_id, alarm: AlarmType::Nospace as i32 }];
    let is_raised = async || -> Result<()> {
        ensure!(alarms(AlarmAction::Get, AlarmType::None).await? == full, "no alarm");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the alarm is raised", is_raised).await?;
    ensure!(alarms(AlarmAction::Deactivate, AlarmType::Nospace).await?.is_empty());
    ensure!(alarms(AlarmAction::Get, AlarmType::Nospace).await? == full);
    ensure!(alarms(AlarmAction::Get, AlarmType::Corrupt).await?.is_empty());
    let raised = alarms(AlarmAction::Activate, AlarmType::Corrupt).await;
    ensure!(raised.as_ref().is_err_and(|status| status.code == Code::Unimplemented), "{raised:?}");
    let errors = client.call(StatusRequest {}).await?.errors;
    ensure!(
        errors[0] == format!("memberID:{member_id} alarm:NOSPACE ") && errors[1].contains("disk"),
        "{errors:?}"
    );
    expect_page(&cluster, 0, "/health", 503, r#"{"health":"false","reason":"ALARM NOSPACE"}"#).await?;
    ensure!(get(&cluster, 0, "/health?exclude=NOSPACE").await?.0 == 200);
    expect_page(&cluster, 0, "/readyz", 200, "ok\n").await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn members_have_equal_hashes_at_one_revision() -> Result<()> {
    let (_zookeeper, cluster) = start(3).await;
    let writer = client(&cluster, 0).await;
    let (mut revisions, mut hashes) = (Vec::new(), Vec::new());
    // The last put changes only the key's metadata.
    for value in ["one", "two", "two"] {
        let revision = writer.call(PutRequest::new("key", value)).await?.header.context("a header")?.revision;
        let present = writer.call(HashKvRequest::default()).await?;
        ensure!(present.hash_revision >= revision && !hashes.contains(&present.hash), "{present:?}");
        revisions.push(revision);
        hashes.push(present.hash);
    }
    writer.call(CompactionRequest { revision: revisions[1], physical: true }).await?;
    for i in 0..3 {
        let client = client(&cluster, i).await;
        // This waits until the node has applied all that is committed.
        ensure!(client.call(HashKvRequest { revision: i64::MAX }).await == Err(Status::FUTURE_REVISION));
        ensure!(client.call(HashKvRequest { revision: revisions[0] }).await == Err(Status::COMPACTED));
        for (&revision, &hash) in revisions.iter().zip(&hashes).skip(1) {
            let found = client.call(HashKvRequest { revision }).await?;
            ensure!(
                (found.hash, found.hash_revision, found.compact_revision) == (hash, revision, revisions[1])
            );
        }
    }
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn what_kvd_lacks_is_refused_with_advice_or_has_no_effect() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().nodes(1).etcd().arg("--etcd-version=3.5.21").start(&zookeeper).await?;
    let client = client(&cluster, 0).await;
    ensure!(client.call(StatusRequest {}).await?.version == "3.5.21");
    let versions = r#"{"etcdserver":"3.5.21","etcdcluster":"3.5.0","storage":"3.5.0"}"#;
    expect_page(&cluster, 0, "/version", 200, versions).await?;
    ensure!(client.call(DefragmentRequest {}).await?.header.is_none());
    let empty = client.call(HashKvRequest::default()).await?;
    ensure!(empty.hash != 0 && empty.compact_revision == -1, "{empty:?}");
    ensure!(client.call(AlarmRequest::default()).await?.alarms.is_empty());
    ensure!(!client.call(AuthStatusRequest {}).await?.enabled);
    ensure!(client.call(AuthenticateRequest::default()).await == Err(Status::AUTH_NOT_ENABLED));
    ensure!(client.call(HashRequest {}).await?.hash == empty.hash);
    let (_, mut responses) =
        client.stream_at::<StatusRequest, StatusRequest>("/etcdserverpb.Maintenance/Downgrade").await?;
    let status = responses.next().await.err().context("Downgrade is served")?;
    ensure!(status.code == Code::Unimplemented && status.message.contains("--etcd-version"), "{status}");
    let answer = cluster.etcd_http(0, "POST", "/v3beta/maintenance/downgrade", "{}").await?;
    let error: Value = serde_json::from_str(&answer.body)?;
    ensure!(answer.status == 501 && error["code"] == 12 && error["message"] == *status.message, "{answer:?}");
    ensure!(get(&cluster, 0, "/v2/keys/greeting").await?.0 == 404);
    Ok(cluster.end().await?)
}
