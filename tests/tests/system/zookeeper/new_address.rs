//! Nodes come back with their data at other addresses: in a new network, or on a new machine with the old
//! disk.

use std::fs;

use anyhow::{Context, Result, ensure};
use quorumkv_client::NodeId;
use quorumkv_tests::cluster::compare_states::wait_identical;
use quorumkv_tests::cluster::writers::Load;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use crate::zookeeper::members::{id_at, member, wait_voters};

/// Moves the data of node `from` to node `to`, and starts that.
fn move_data(cluster: &Cluster, from: usize, to: usize) -> Result<()> {
    fs::rename(cluster.data_dir(from), cluster.data_dir(to)).context("the directory cannot be moved")?;
    cluster.start_node(to)
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_change_their_addresses_in_turn_under_load() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).spares(3).start_with_zookeeper().await?;
    let load = Load::start(&cluster, "load", 8, 32);
    load.progress(200).await?;
    let before = wait_voters(&cluster, &[0, 1, 2]).await?;
    let mut at = [0, 1, 2];
    // A follower goes first, and then whoever leads.
    let follower = (cluster.leader().await? + 1) % 3;
    for turn in 0..3 {
        let node = if turn == 0 { follower } else { cluster.leader().await? };
        if node > 2 {
            continue;
        }
        cluster.terminate(node).await?;
        move_data(&cluster, node, node + 3)?;
        at[node] += 3;
        let members = wait_voters(&cluster, &at).await?;
        let stayed = id_at(&members, cluster.endpoint(at[node]))? == id_at(&before, cluster.endpoint(node))?;
        ensure!(stayed, "its identity has changed");
        cluster.wait_ready().await?;
        load.progress(100).await?;
    }
    let record = load.stop().await?;
    record.verify_without_failures(&wait_identical(&cluster).await?)?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_move_at_once_and_two_swap_addresses() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).spares(3).start_with_zookeeper().await?;
    cluster.client().put("key", "value").await?;
    let ids = async |nodes: [usize; 3]| -> Result<[NodeId; 3]> {
        let members = wait_voters(&cluster, &nodes).await?;
        let id = |node| id_at(&members, cluster.endpoint(node));
        Ok([id(nodes[0])?, id(nodes[1])?, id(nodes[2])?])
    };
    let before = ids([0, 1, 2]).await?;
    cluster.stop(&[0, 1, 2]).await?;
    (0..3).try_for_each(|node| move_data(&cluster, node, node + 3))?;
    ensure!(ids([3, 4, 5]).await? == before, "they are others now");
    let value = cluster.client_of(&[3, 4, 5]).get("key").await?.value.context("the data is gone")?;
    ensure!(value.value == "value");

    cluster.terminate(3).await?;
    cluster.terminate(4).await?;
    fs::rename(cluster.data_dir(3), cluster.data_dir(0))?;
    move_data(&cluster, 4, 3)?;
    move_data(&cluster, 0, 4)?;
    wait_until(WAIT_TIMEOUT, "they have exchanged their addresses", async || {
        let now = ids([4, 3, 5]).await?;
        ensure!(now == before, "they are {now:?}, and were {before:?}");
        Ok::<_, anyhow::Error>(())
    })
    .await?;
    cluster.wait_ready().await?;
    wait_identical(&cluster).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_node_moves_and_a_learner_is_moved_by_hand() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).spares(3).start_with_zookeeper().await?;
    cluster.client().put("key", "value").await?;
    cluster.terminate(0).await?;
    move_data(&cluster, 0, 1)?;
    wait_voters(&cluster, &[1]).await?;

    cluster.start_node(2)?;
    let (old, new) = (cluster.endpoint(2).to_owned(), cluster.endpoint(3).to_owned());
    member(&cluster, &["add", "--learner", &old]).await?;
    let refused = cluster.kvctl(&["member", "move", &old, &new]).await?;
    ensure!(refused.status.code() == Some(4), "a live node was moved to an unused address");
    cluster.terminate(2).await?;
    wait_until(WAIT_TIMEOUT, "it is missed", async || {
        let members = cluster.client().members().await?;
        ensure!(members.members.iter().any(|known| !known.live), "it is still there");
        Ok::<_, anyhow::Error>(())
    })
    .await?;
    let address = async || -> Result<bool> { Ok(id_at(&cluster.client().members().await?, &new).is_ok()) };
    member(&cluster, &["move", "--dry-run", &old, &new]).await?;
    ensure!(!address().await?, "it was moved although it was only asked whether");
    member(&cluster, &["move", &old, &new]).await?;
    ensure!(address().await?, "it was not moved");
    move_data(&cluster, 2, 3)?;
    cluster.wait_ready().await?;
    wait_identical(&cluster).await?;
    Ok(cluster.end().await?)
}
