//! Changes of the members and of the leader through etcd's API.

use anyhow::{Context, Result, ensure};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::*;
use quorumkv_etcd::status::{Code, Status};
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Change;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use serde_json::{Value, json};

use crate::etcd::cluster::members;
use crate::etcd::support::{client, start};

fn peer_urls(cluster: &Cluster, i: usize) -> Vec<String> {
    vec![format!("http://{}", cluster.endpoint(i))]
}

async fn add(client: &Client, peer_urls: Vec<String>, is_learner: bool) -> Result<u64, Status> {
    let added = client.call(MemberAddRequest { peer_urls: peer_urls.clone(), is_learner }).await?;
    let id = added.member.expect("the new member").id;
    let listed = added.members.iter().find(|member| member.id == id).expect("it is listed");
    assert_eq!((&listed.peer_urls, listed.is_learner), (&peer_urls, is_learner));
    Ok(id)
}

async fn listed(client: &Client, id: u64) -> Result<Member> {
    members(client).await?.into_iter().find(|member| member.id == id).context("it is not listed")
}

async fn id_of(cluster: &Cluster, i: usize) -> Result<u64> {
    Ok(cluster.status(i).await?.node.get())
}

/// Waits until these nodes are the only members, and all vote and have caught up.
async fn wait_voters(cluster: &Cluster, nodes: &[usize]) -> Result<()> {
    let native = cluster.client_of(nodes);
    let vote = async || -> Result<()> {
        let account = native.members().await?;
        ensure!(account.committed && account.members.len() == nodes.len(), "{account:?}");
        for &i in nodes {
            let id = cluster.status(i).await?.node;
            let known = account.members.iter().find(|known| known.member.node == id);
            ensure!(known.is_some_and(|known| known.votes && known.caught_up), "{account:?}");
        }
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, "the nodes vote", vote).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_gets_the_printed_id_and_serves_fully_once_it_is_promoted() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).spares(2).etcd().start_with_zookeeper().await?;
    let (first, own) = (client(&cluster, 0).await, id_of(&cluster, 0).await?);
    first.call(PutRequest::new("key", "value")).await?;
    let id = add(&first, peer_urls(&cluster, 2), true).await?;
    first.call(MemberUpdateRequest { id, peer_urls: peer_urls(&cluster, 1) }).await?;
    let unstarted = Member { id, peer_urls: peer_urls(&cluster, 1), is_learner: true, ..Member::default() };
    assert_eq!(listed(&first, id).await?, unstarted);
    for command in [&["member", "list"][..], &["status"]] {
        let shown = cluster.kvctl(command).await?;
        ensure!(String::from_utf8_lossy(&shown.stdout).contains("not started"), "{shown:?}");
    }
    for (i, status) in
        [Status::PEER_URLS_EXIST, Status::PEER_URLS_EXIST, Status::TOO_MANY_LEARNERS].into_iter().enumerate()
    {
        assert_eq!(add(&first, peer_urls(&cluster, i), true).await, Err(status));
    }
    for url in ["", "127.0.0.1:1", "http://127.0.0.1", "http://127.0.0.1:1/path", "claim://127.0.0.1:1"] {
        assert_eq!(add(&first, vec![url.to_owned()], false).await, Err(Status::INVALID_PEER_URLS));
    }
    for (id, status) in
        [(id, Status::LEARNER_NOT_READY), (own, Status::NOT_A_LEARNER), (7, Status::MEMBER_NOT_FOUND)]
    {
        assert_eq!(first.call(MemberPromoteRequest { id }).await, Err(status));
    }
    assert_eq!(first.call(MemberRemoveRequest { id: own }).await, Err(Status::NOT_ENOUGH_STARTED));
    assert_eq!(first.call(MoveLeaderRequest { target_id: id }).await, Err(Status::BAD_TRANSFEREE));

    cluster.start_node(1)?;
    assert_eq!(cluster.wait_node_ready(1).await?.node.get(), id);
    assert_eq!(listed(&first, id).await?.name, cluster.endpoint(1));
    let learner = client(&cluster, 1).await;
    ensure!(learner.call(StatusRequest {}).await?.is_learner);
    assert_eq!(learner.call(RangeRequest { serializable: true, ..RangeRequest::key("key") }).await?.count, 1);
    assert_eq!(learner.call(RangeRequest::key("key")).await, Err(Status::NOT_FOR_LEARNER));
    assert_eq!(learner.call(PutRequest::new("key", "new")).await, Err(Status::NOT_FOR_LEARNER));
    for (version, code) in [("3.5", Code::Unavailable), ("3.7", Code::FailedPrecondition)] {
        let refused =
            learner.with_metadata("client-api-version", version)?.call(RangeRequest::key("key")).await;
        assert_eq!(refused, Err(Status { code, ..Status::NOT_FOR_LEARNER }));
    }
    assert_eq!(learner.stream::<WatchRequest>().await?.1.next().await, Err(Status::NOT_FOR_LEARNER));
    wait_until(WAIT_TIMEOUT, "it is promoted", async || first.call(MemberPromoteRequest { id }).await)
        .await?;
    wait_until(WAIT_TIMEOUT, "it writes", async || learner.call(PutRequest::new("key", "new")).await).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_join_before_or_after_their_addition_and_a_wiped_one_never_gets_its_id_again() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).spares(2).etcd().start_with_zookeeper().await?;
    cluster.start_spare(1).await?;
    let early = add(&client(&cluster, 0).await, peer_urls(&cluster, 1), false).await?;
    wait_voters(&cluster, &[0, 1]).await?;
    let late = add(&client(&cluster, 1).await, peer_urls(&cluster, 2), false).await?;
    let errors = client(&cluster, 1).await.call(StatusRequest {}).await?.errors;
    ensure!(errors.concat().contains("2 of 3 voters"), "{errors:?}");
    // Only the log knows that it is to vote.
    cluster.kill(0)?;
    cluster.kill(1)?;
    cluster.restart(&[0, 1, 2]).await?;
    wait_voters(&cluster, &[0, 1, 2]).await?;
    assert_eq!([id_of(&cluster, 1).await?, id_of(&cluster, 2).await?], [early, late]);

    cluster.kill(2)?;
    std::fs::remove_dir_all(cluster.data_dir(2))?;
    // An update must not make the member unstarted again.
    let first = client(&cluster, 0).await;
    first.call(MemberUpdateRequest { id: late, peer_urls: peer_urls(&cluster, 2) }).await?;
    cluster.start_node(2)?;
    wait_voters(&cluster, &[0, 1, 2]).await?;
    assert_ne!(id_of(&cluster, 2).await?, late);
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_moves_to_each_voter_and_members_remove_themselves() -> Result<()> {
    let (_zookeeper, cluster) = start(3).await;
    let mut leader = cluster.leader().await?;
    // One of the two directions skips the next in line.
    for step in [0, 1, 2, 2, 1] {
        let target = (leader + step) % 3;
        let request = MoveLeaderRequest { target_id: id_of(&cluster, target).await? };
        let follower = client(&cluster, (leader + 1) % 3).await;
        assert_eq!(follower.call(request.clone()).await, Err(Status::NOT_LEADER));
        client(&cluster, leader).await.call(request).await?;
        leader = cluster.leader().await?;
        assert_eq!(leader, target);
    }
    wait_voters(&cluster, &[0, 1, 2]).await?;
    for (i, left) in [((leader + 1) % 3, 2), (leader, 1)] {
        let request = MemberRemoveRequest { id: id_of(&cluster, i).await? };
        assert_eq!(client(&cluster, i).await.call(request).await?.members.len(), left);
        assert_eq!(cluster.wait_ended(i).await?.code(), Some(3));
    }
    client(&cluster, (leader + 2) % 3).await.call(PutRequest::new("key", "value")).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_updated_member_keeps_voting_until_it_is_restarted_at_its_new_address() -> Result<()> {
    let cluster = Cluster::builder().nodes(2).spares(1).etcd().start_with_zookeeper().await?;
    let moving = 1 - cluster.leader().await?;
    let (staying, id) = (client(&cluster, 1 - moving).await, id_of(&cluster, moving).await?);
    let taken = MemberUpdateRequest { id, peer_urls: peer_urls(&cluster, 1 - moving) };
    assert_eq!(staying.call(taken).await, Err(Status::PEER_URLS_EXIST));
    staying.call(MemberUpdateRequest { id, peer_urls: peer_urls(&cluster, 2) }).await?;
    // The node checks its address twice a second.
    let since = cluster.status(moving).await?.uptime_s;
    while cluster.status(moving).await?.uptime_s < since + 2 {
        staying.call(PutRequest::new("key", "value")).await?;
        assert_eq!(listed(&staying, id).await?.peer_urls, peer_urls(&cluster, 2));
    }
    cluster.stop(&[moving]).await?;
    std::fs::rename(cluster.data_dir(moving), cluster.data_dir(2))?;
    cluster.restart(&[2]).await?;
    wait_voters(&cluster, &[1 - moving, 2]).await?;
    assert_eq!(id_of(&cluster, 2).await?, id);
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_adds_and_removes_a_member_that_blocks_no_large_request() -> Result<()> {
    let cluster =
        Cluster::builder().nodes(1).spares(1).etcd().arg("--max-txn-ops=2000").start_with_zookeeper().await?;
    let post = async |path: &str, body: Value| -> Result<Value> {
        let path = format!("/v3/cluster/member/{path}");
        Ok(serde_json::from_str(&cluster.etcd_http(0, "POST", &path, &body.to_string()).await?.body)?)
    };
    let added = post("add", json!({"peerURLs": peer_urls(&cluster, 1), "isLearner": true})).await?;
    ensure!(added["member"]["isLearner"] == true && added["members"][1].is_object(), "{added}");
    let success = (0..1100).map(|key| PutRequest::new(format!("{key}"), "").into()).collect();
    client(&cluster, 0).await.call(TxnRequest { success, ..Default::default() }).await?;
    let member = json!({"ID": added["member"]["ID"]});
    assert_eq!(post("remove", member.clone()).await?["members"].as_array().map(Vec::len), Some(1));
    assert_eq!(post("remove", member).await?["message"], "etcdserver: member not found");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_is_lost_right_after_its_claim_is_replaced_by_a_voter() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).spares(1).etcd().start_with_zookeeper().await?;
    let id = add(&client(&cluster, 0).await, peer_urls(&cluster, 1), false).await?;
    let claim = Change::relocate(NodeId::new(id), format!("claim://{}", cluster.endpoint(1)));
    let native = cluster.client_of(&[0]);
    native.change(claim.clone(), false).await?;
    ensure!(native.change(claim, false).await.is_err(), "an id was claimed twice");
    cluster.start_node(1)?;
    wait_voters(&cluster, &[0, 1]).await?;
    assert_ne!(id_of(&cluster, 1).await?, id);
    Ok(cluster.end().await?)
}
