//! All nodes are killed at once, again and again. Everything acknowledged survives.

use anyhow::Result;
use quorumkv_tests::cluster::Cluster;
use quorumkv_tests::cluster::compare_states::wait_identical;
use quorumkv_tests::cluster::writers::{Load, Record};

const ROUNDS: usize = 4;

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_killing_every_node() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let mut record = Record::default();
    for round in 0..ROUNDS {
        let load = Load::start(&cluster, &format!("round-{round}"), 4, 100);
        load.progress(200).await?;
        // In the midst of writes, and not quite at the same moment.
        for i in 0..3 {
            cluster.kill((round + i) % 3)?;
        }
        cluster.restart(&[0, 1, 2]).await?;
        load.progress(50).await?;
        record.merge(load.stop().await?);
        record.verify(&wait_identical(&cluster).await?)?;
    }
    cluster.end().await?;
    Ok(())
}
