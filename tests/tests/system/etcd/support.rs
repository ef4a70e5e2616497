//! What the tests of the port share.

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
