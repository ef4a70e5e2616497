//! What the tests of the port share.

use quorumkv_tests::cluster::Cluster;
use quorumkv_tests::zookeeper::ZooKeeper;

/// A cluster whose nodes all serve etcd's API. It needs the ZooKeeper as long as it runs.
pub(crate) async fn start(nodes: usize) -> (ZooKeeper, Cluster) {
    let zookeeper = ZooKeeper::start(1).expect("a ZooKeeper");
    let cluster = Cluster::builder().nodes(nodes).etcd().start(&zookeeper).await.expect("a cluster");
    (zookeeper, cluster)
}
