//! Older copies of data directories are put back, as from a backup. Later acknowledged writes are not
//! silently lost.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_client::Client;
use quorumkv_tests::cluster::compare_states::{check_serving, wait_identical};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_an_older_copy_does_not_vote_and_is_restored_once_others_lead() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let client = cluster.client();
    client.put("key", "old").await?;
    let leader = cluster.leader().await?;
    let (copied, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    let copy = Copies::take(&cluster, &[copied]).await?;
    cluster.restart(&[copied]).await?;

    // Only the leader and the copied node have the new value.
    cluster.kill(behind)?;
    client.put("key", "new").await?;
    cluster.kill(leader)?;
    cluster.kill(copied)?;
    copy.put_back(&cluster)?;
    cluster.start_node(copied)?;
    cluster.start_node(behind)?;
    wait_for_status(&cluster, copied, "it waits for a leader").await?;
    let got = cluster.client_of(&[copied, behind]).with_timeout(WAIT_TIMEOUT / 20).get("key").await;
    ensure!(got.is_err(), "two nodes that lack the value answer {got:?}");

    // Recovering from these two would lose the write, which the report says.
    cluster.stop(&[copied, behind]).await?;
    let left = [copied, behind].map(|i| cluster.data_dir(i).display().to_string());
    let nowhere = cluster.data_dir(copied).with_extension("new").display().to_string();
    let to = ["--to", &nowhere, "--address", cluster.endpoint(copied), "--dry-run"];
    let report = cluster.kvctl(&[&["recover", &left[0], &left[1]], &to[..]].concat()).await?;
    let text = String::from_utf8_lossy(&report.stdout).into_owned();
    ensure!(text.contains("older copy") && text.contains("may be lost: every version"), "{report:?}");
    for i in [copied, behind] {
        cluster.start_node(i)?;
    }

    cluster.restart(&[leader]).await?;
    ensure!(value(&client).await? == "new");
    wait_identical(&cluster).await?;
    check_serving(&cluster, &[0, 1, 2]).await?;

    // The copy's identity is no longer a member.
    cluster.terminate(copied).await?;
    copy.put_back(&cluster)?;
    cluster.restart(&[copied]).await?;
    wait_identical(&cluster).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_running_node_is_recognised_too() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let client = cluster.client();
    client.put("key", "old").await?;
    super::members::wait_membership_recorded(&cluster, 0).await?;
    let copy = Copies::of(&cluster, &[0])?;
    client.put("key", "new").await?;
    cluster.terminate(0).await?;
    copy.put_back(&cluster)?;
    cluster.restart(&[0]).await?;
    ensure!(cluster.log(0)?.contains("the data directory is an older copy"), "{}", cluster.log(0)?);
    ensure!(value(&client).await? == "new");
    wait_identical(&cluster).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_resumes_when_all_nodes_have_older_copies() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let client = cluster.client();
    client.put("key", "old").await?;
    let copies = Copies::take(&cluster, &[0, 1, 2]).await?;
    cluster.restart(&[0, 1, 2]).await?;
    client.put("key", "new").await?;
    cluster.stop(&[0, 1, 2]).await?;
    copies.put_back(&cluster)?;
    cluster.start_node(0)?;
    cluster.start_node(1)?;
    wait_for_status(&cluster, 0, "it waits for a leader").await?;
    cluster.restart(&[2]).await?;
    ensure!(value(&client).await? == "old");
    // From here on it is a cluster like any other.
    client.put("key", "newer").await?;
    cluster.terminate(0).await?;
    cluster.restart(&[0]).await?;
    ensure!(value(&client).await? == "newer");
    wait_identical(&cluster).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn losing_all_directories_reports_the_recovery_options() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().nodes(3).start(&zookeeper).await?;
    cluster.client().put("key", "value").await?;
    cluster.stop(&[0, 1, 2]).await?;
    for i in 0..2 {
        fs::remove_dir_all(cluster.data_dir(i))?;
    }
    (0..3).try_for_each(|i| cluster.start_node(i))?;
    for i in 0..2 {
        wait_for_status(&cluster, i, "2 of this cluster's 3 members have lost their data").await?;
    }
    cluster.terminate(2).await?;
    fs::remove_dir_all(cluster.data_dir(2))?;
    cluster.start_node(2)?;
    for i in 0..3 {
        wait_for_status(&cluster, i, "another root in --zookeeper").await?;
    }
    let refusal = cluster.client().with_timeout(WAIT_TIMEOUT / 20).put("key", "value").await;
    let refusal = refusal.err().context("a cluster of which nothing is left took a write")?.to_string();
    ensure!(refusal.contains("none of this cluster's members is left"), "{refusal}");

    // These directories cannot join under another root either, and leave no znodes there.
    cluster.stop(&[0, 1, 2]).await?;
    let elsewhere = Cluster::builder().nodes(3).root("/new").prepare(&zookeeper.connect_string()).await?;
    for i in 0..3 {
        copy(cluster.data_dir(i), elsewhere.data_dir(i))?;
        elsewhere.start_node(i)?;
        elsewhere.wait_ended(i).await?;
        ensure!(elsewhere.log(i)?.contains("with an empty --data-dir"), "{}", elsewhere.log(i)?);
        fs::remove_dir_all(elsewhere.data_dir(i))?;
    }
    elsewhere.restart(&[0, 1, 2]).await?;
    check_serving(&elsewhere, &[0, 1, 2]).await?;
    Ok(elsewhere.end().await?)
}

/// Copies of directories.
struct Copies {
    directory: tempfile::TempDir,
    nodes: Vec<usize>,
}

impl Copies {
    /// Stops these nodes and copies their directories.
    async fn take(cluster: &Cluster, nodes: &[usize]) -> Result<Self> {
        for &i in nodes {
            cluster.terminate(i).await?;
        }
        Self::of(cluster, nodes)
    }

    /// Copies the directories of these nodes, running or not.
    fn of(cluster: &Cluster, nodes: &[usize]) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        for &i in nodes {
            copy(cluster.data_dir(i), &directory.path().join(i.to_string()))?;
        }
        Ok(Self { directory, nodes: nodes.to_vec() })
    }

    /// Replaces the nodes' directories with the copies.
    fn put_back(&self, cluster: &Cluster) -> Result<()> {
        self.nodes.iter().try_for_each(|&i| {
            fs::remove_dir_all(cluster.data_dir(i))?;
            copy(&self.directory.path().join(i.to_string()), cluster.data_dir(i))
        })
    }
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = Command::new("cp").arg("-a").args([from, to]).status()?;
    ensure!(copied.success(), "cp: {copied}");
    Ok(())
}

/// Waits until a node's status contains this text.
async fn wait_for_status(cluster: &Cluster, node: usize, why: &str) -> Result<()> {
    let says = async || -> Result<()> {
        let remarks = cluster.status(node).await?.remarks;
        ensure!(remarks.contains(why), "{remarks}");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, &format!("node {node} reports {why:?}"), says).await?)
}

async fn value(client: &Client) -> Result<String> {
    let found = client.get("key").await?.value.context("the key is there")?;
    Ok(String::from_utf8(found.value.to_vec())?)
}
