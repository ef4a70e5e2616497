//! Large values take long, which must not look like a failure: no outcome is unknown, and the leader stays.
//!
//! This is a target of its own, so that even `cargo test` runs no other beside it. A leader that other clusters starve
//! of processor time is really silent, and is rightly deposed.

use anyhow::{Context, Result, ensure};
use quorumkv_client::Client;
use quorumkv_tests::cluster::Cluster;
use tokio::task::JoinSet;

/// Clients that write at the same time, how many values each of them writes at once, and how many bytes a
/// value has.
const MANY: (usize, usize, usize) = (16, 8, 1_000_000);

/// The longest value that is promised, by one client.
const LONGEST: (usize, usize, usize) = (1, 3, 8 << 20);

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_node_busy_with_large_values_is_not_silent() -> Result<()> {
        let cluster = Cluster::builder().fast_failover().start_with_zookeeper().await?;
        cluster.client().put("the first", "is there").await?;
        let epoch = cluster.status(cluster.leader().await?).await?.epoch;
        for (clients, values, bytes) in [MANY, LONGEST] {
            let clients: Vec<Client> = (0..clients).map(|_| cluster.client()).collect();
            let mut writes = JoinSet::new();
            for (client, connection) in clients.iter().enumerate() {
                for value in 0..values {
                    let (connection, key) = (connection.clone(), format!("{bytes}/{client}/{value}"));
                    writes.spawn(async move { connection.put(key, vec![b'v'; bytes]).await });
                }
            }
            while let Some(written) = writes.join_next().await {
                written?.with_context(|| format!("a value of {bytes} bytes"))?;
            }
            for (client, connection) in clients.iter().enumerate() {
                let read =
                    connection.get(format!("{bytes}/{client}/0")).await?.value.context("it was written")?;
                ensure!(read.value.len() == bytes, "{} bytes of {bytes} are there", read.value.len());
            }
        }
        let after = cluster.status(cluster.leader().await?).await?.epoch;
        ensure!(after == epoch, "{after} has taken the place of {epoch}");
        Ok(cluster.end().await?)
    }
}
