//! A cluster's znodes belong to its secret.

use std::fs;

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::writers::Load;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;
use zookeeper_client::{Client, Error};

/// The paths of a znode and of all znodes below it.
async fn tree(client: &Client, root: &str) -> Result<Vec<String>> {
    let (mut paths, mut next) = (vec![root.to_owned()], 0);
    while let Some(parent) = paths.get(next).cloned() {
        next += 1;
        paths.extend(client.list_children(&parent).await?.iter().map(|name| format!("{parent}/{name}")));
    }
    Ok(paths)
}

#[tokio::test(flavor = "multi_thread")]
async fn old_znodes_become_private_and_a_node_with_a_wrong_secret_still_votes() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let builder = Cluster::builder().secure().etcd().arg("--log=debug");
    let cluster = builder.prepare(&zookeeper.connect_string()).await?;
    for i in 0..3 {
        cluster.start_node_with(i, |arguments| arguments.push("--zookeeper-acl=open".to_owned()))?;
    }
    cluster.wait_ready().await?;
    let stranger = Client::connect(&zookeeper.connect_string()).await?;
    let has_all_kinds = async || {
        ensure!(stranger.list_children("/cluster").await?.len() == 7);
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the open cluster has all kinds of znodes", has_all_kinds).await?;

    // One node with `ours` suffices for the znodes that exist.
    let leader = cluster.leader().await?;
    let (closed, mistaken) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.stop(&[closed]).await?;
    cluster.restart(&[closed]).await?;
    let wrong = cluster.certs().root().join("wrong.secret");
    fs::write(&wrong, "not-the-secret-of-this-cluster")?;
    cluster.stop(&[mistaken]).await?;
    let owner = Client::connect(&zookeeper.connect_string()).await?;
    owner.auth("digest", format!("quorumkv:{}", cluster.certs().secrets()?[0]).as_bytes()).await?;
    let are_private = async || {
        for path in tree(&owner, "/cluster").await? {
            // The leader still creates open znodes for the election.
            let is_refused = stranger.get_data(&path).await == Err(Error::NoAuth);
            ensure!(is_refused || path.starts_with("/cluster/election/"), "{path} can be read");
        }
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the znodes are private", are_private).await?;
    for path in &tree(&owner, "/cluster/members").await? {
        ensure!(stranger.delete(path, None).await == Err(Error::NoAuth), "{path}");
    }

    let flag = format!("--zookeeper-secret-file={}", wrong.display());
    cluster.start_node_with(mistaken, |arguments| arguments.push(flag))?;
    cluster.wait_ready().await?;
    let names_the_flag = async || {
        ensure!(cluster.log(mistaken)?.contains("the same --zookeeper-secret-file"));
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the node says what to do", names_the_flag).await?;
    // The next leader needs the vote of that node.
    cluster.stop(&[leader]).await?;
    let load = Load::start(&cluster, "key", 1, 10);
    load.progress(5).await?;
    load.stop().await?;
    ensure!(cluster.leader_among(&[closed, mistaken]).await? == closed);
    cluster.end_without(&["not-the-secret-of-this-cluster"]).await
}
