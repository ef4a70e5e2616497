//! Changes of members, lost disks and recovery, without a second list of members.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::compare_states::wait_identical;
use quorumkv_tests::cluster::writers::Load;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::command::run;

use super::wait_for_remark;
use crate::zookeeper::members::{id_at, member, wait_membership_recorded, wait_voters};
use crate::zookeeper::recover::{grow, recover};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_elects_leaders_at_every_size_from_one_to_three_and_back() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).spares(2).start_with_peers().await?;
    let load = Load::start(&cluster, "load", 4, 32);
    for new in [Some(1), Some(2), None, None] {
        if let Some(new) = new {
            cluster.start_spare(new).await?;
            member(&cluster, &["add", cluster.endpoint(new)]).await?;
        } else {
            let leader = cluster.leader().await?;
            member(&cluster, &["remove", cluster.endpoint(leader)]).await?;
            cluster.wait_ended(leader).await?;
        }
        let leader = cluster.leader().await?;
        cluster.kill(leader)?;
        cluster.restart(&[leader]).await?;
        load.progress(50).await?;
    }
    load.stop().await?.verify(&wait_identical(&cluster).await?)?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_that_could_not_record_its_removal_learns_of_it_again() -> Result<()> {
    let cluster = Cluster::builder().start_with_peers().await?;
    let removed = cluster.leader().await?;
    wait_membership_recorded(&cluster, removed).await?;
    member(&cluster, &["remove", cluster.endpoint(removed)]).await?;
    ensure!(cluster.wait_ended(removed).await?.code() == Some(3));

    let marker = cluster.data_dir(removed).join("removed");
    fs::remove_file(&marker)?;
    cluster.start_node(removed)?;
    ensure!(cluster.wait_ended(removed).await?.code() == Some(3) && marker.exists());
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_disk_is_replaced_and_a_lost_quorum_recovered() -> Result<()> {
    let cluster = Cluster::builder().start_with_peers().await?;
    cluster.client().put("key", "value").await?;
    let before = id_at(&wait_voters(&cluster, &[0, 1, 2]).await?, cluster.endpoint(0))?;
    let wipe = |i| cluster.kill(i).and_then(|()| Ok(fs::remove_dir_all(cluster.data_dir(i))?));
    wipe(0)?;
    cluster.restart(&[0]).await?;
    ensure!(id_at(&wait_voters(&cluster, &[0, 1, 2]).await?, cluster.endpoint(0))? != before);
    wait_identical(&cluster).await?;

    [1, 2].into_iter().try_for_each(wipe)?;
    [1, 2].into_iter().try_for_each(|i| cluster.start_node(i))?;
    wait_for_remark(&cluster, 1, "kvctl recover").await?;
    (0..3).try_for_each(|i| cluster.kill(i))?;
    let new = Cluster::builder().prepare_with_peers().await?;
    recover(&cluster, &[0], &new, &[]).await?;
    ensure!(grow(&new).await?.len() == 1);
    new.end().await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_does_not_vote_although_all_keepers_have_restarted() -> Result<()> {
    let cluster = Cluster::builder().start_with_peers().await?;
    let (copied, behind, other) = (0, 1, 2);
    let copy = cluster.data_dir(copied).with_extension("copy");
    cluster.terminate(copied).await?;
    run(Command::new("cp").arg("-a").arg(cluster.data_dir(copied)).arg(&copy))?;
    cluster.restart(&[copied]).await?;
    super::wait_electable(&cluster, &[0, 1, 2]).await?;
    cluster.terminate(behind).await?;
    cluster.client().put("key", "only two nodes have it").await?;
    [copied, other].into_iter().try_for_each(|i| cluster.kill(i))?;

    fs::remove_dir_all(cluster.data_dir(copied))?;
    fs::rename(copy, cluster.data_dir(copied))?;
    [copied, behind].into_iter().try_for_each(|i| cluster.start_node(i))?;
    wait_for_remark(&cluster, copied, "older copy").await?;
    cluster.restart(&[other]).await?;
    ensure!(wait_identical(&cluster).await?.len() == 1);
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_move_to_other_addresses_at_once() -> Result<()> {
    let (old, new) =
        (Cluster::builder().start_with_peers().await?, Cluster::builder().prepare_with_peers().await?);
    old.client().put("key", "value").await?;
    old.stop(&[0, 1, 2]).await?;
    (0..3).try_for_each(|i| fs::rename(old.data_dir(i), new.data_dir(i)))?;
    new.restart(&[0, 1, 2]).await?;
    wait_voters(&new, &[0, 1, 2]).await?;
    wait_until(WAIT_TIMEOUT, "it takes writes", async || new.client().put("other", "value").await).await?;
    ensure!(wait_identical(&new).await?.len() == 2);
    old.end().await?;
    Ok(new.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_node_that_lists_only_itself_waits_for_its_cluster() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).spares(2).start_with_peers().await?;
    cluster.client_of(&[0]).put("key", "value").await?;
    grow(&cluster).await?;
    cluster.stop(&[0, 1, 2]).await?;
    fs::remove_dir_all(cluster.data_dir(0).join("log"))?;
    cluster.start_node(0)?;
    wait_for_remark(&cluster, 0, "waiting for a cluster to join").await?;
    cluster.restart(&[1, 2]).await?;
    ensure!(wait_identical(&cluster).await?.len() == 1);
    Ok(cluster.end().await?)
}
