//! The leader is killed. Another node takes over, all remaining nodes follow it, and nothing acknowledged is
//! lost.

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::Cluster;
use quorumkv_tests::cluster::compare_states::{check_serving, wait_identical};
use quorumkv_tests::cluster::writers::{Counter, Load};
use quorumkv_tests::zookeeper::ZooKeeper;

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_is_succeeded_and_nothing_acknowledged_is_lost_or_applied_twice() -> Result<()> {
    let zookeeper = ZooKeeper::start(3)?;
    let cluster = Cluster::builder().nodes(3).start(&zookeeper).await?;
    let load = Load::start(&cluster, "load", 3, 20);
    let counter = Counter::start(&cluster, 3);
    load.progress(100).await?;

    for method in [KillMethod::Sigkill, KillMethod::Kvctl] {
        let leader = cluster.leader().await?;
        let epoch = cluster.status(leader).await?.epoch;
        method.kill(&cluster, leader).await?;
        let next = cluster.leader().await?;
        ensure!(next != leader && cluster.status(next).await?.epoch > epoch);
        load.progress(100).await?;
        check_serving(&cluster, &cluster.running()).await?;
        cluster.restart(&[leader]).await?;
    }

    load.progress(100).await?;
    let record = load.stop().await?;
    counter.stop_and_check(&cluster.client()).await?;
    record.verify(&wait_identical(&cluster).await?)?;
    cluster.end().await?;
    Ok(())
}

#[derive(Clone, Copy)]
enum KillMethod {
    Sigkill,
    Kvctl,
}

impl KillMethod {
    async fn kill(self, cluster: &Cluster, leader: usize) -> Result<()> {
        match self {
            Self::Sigkill => cluster.kill(leader)?,
            Self::Kvctl => {
                let output = cluster.kvctl(&["kill-leader"]).await?;
                let text = String::from_utf8_lossy(&output.stderr);
                ensure!(output.status.success(), "kvctl kill-leader exited with {}: {text}", output.status);
                let status = cluster.wait_ended(leader).await?;
                ensure!(status.success(), "the leader exited with {status}");
            }
        }
        Ok(())
    }
}
