//! What the tests of the port share.

use anyhow::{Result, ensure};
use quorumkv_etcd::client::Client;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;

/// A cluster whose nodes all serve etcd's API. It needs the ZooKeeper as long as it runs.
pub(crate) async fn start(nodes: usize) -> (ZooKeeper, Cluster) {
    let zookeeper = ZooKeeper::start(1).expect("a ZooKeeper");
    let cluster = Cluster::builder().nodes(nodes).etcd().start(&zookeeper).await.expect("a cluster");
    (zookeeper, cluster)
}

/// A new connection to node `i`, which may still be starting.
pub(crate) async fn client(cluster: &Cluster, i: usize) -> Client {
    let (url, what) = (cluster.etcd_url(i), format!("node {i} accepts an etcd client"));
    wait_until(WAIT_TIMEOUT, &what, async || Client::connect(&url).await).await.expect("a connection")
}

/// Keeps history for a second, and waits until the automatic compaction stands at a revision.
pub(crate) async fn compact_by_age(cluster: &Cluster, revision: i64) -> Result<()> {
    ensure!(cluster.kvctl(&["history", "on", "--keep", "1s"]).await?.status.success());
    let native = cluster.client();
    let is_compacted = async || -> Result<()> {
        let mark = native.history_status().await?.settings.compacted;
        ensure!(mark.get().cast_signed() == revision, "the mark is {mark}");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, "the history is compacted", is_compacted).await?)
}
