//! A node reaches no other node, while clients reach all. Its clients are soon served by other nodes.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_client::Client;
use quorumkv_tests::cluster::Cluster;

/// Far below the client's own timeout for a silent node, and far above the time of a redirect.
const REDIRECT_WITHIN: Duration = Duration::from_secs(8);

/// Independent clients, some of which start at the partitioned node.
const CLIENTS: usize = 12;

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_a_node_that_is_cut_off_are_served_by_others() -> Result<()> {
    let cluster = Cluster::builder().proxied().start_with_zookeeper().await?;
    let leader = cluster.leader().await?;
    let (cut_off, other) = ((leader + 1) % 3, (leader + 2) % 3);

    partition(&cluster, cut_off, leader).await?;
    // A client that knows only this node is told where the leader is.
    let alone = cluster.client_of(&[cut_off]).with_timeout(REDIRECT_WITHIN);
    for number in 0..3 {
        alone.put(format!("alone {number}"), "value").await.context("a client of that node alone")?;
    }
    each_is_served(&cluster, "without the leader").await?;

    partition(&cluster, cut_off, other).await?;
    each_is_served(&cluster, "without anybody").await?;
    cluster.heal_all();
    cluster.wait_ready().await?;
    Ok(cluster.end().await?)
}

/// Cuts all links between two nodes.
async fn partition(cluster: &Cluster, one: usize, other: usize) -> Result<()> {
    cluster.cut(one, other).await?;
    cluster.cut(other, one).await
}

/// Writes and reads with new clients of all nodes.
async fn each_is_served(cluster: &Cluster, key: &'static str) -> Result<()> {
    let clients: Vec<_> = (0..CLIENTS)
        .map(|number| {
            let client = Client::builder(cluster.endpoints()).timeout(REDIRECT_WITHIN).connect()?;
            let key = format!("{key} {number}");
            Ok(tokio::spawn(async move {
                client.put(key.clone(), "value").await.context("a write")?;
                let got = Client::builder(client.endpoints().iter().map(quorumkv_client::Endpoint::as_str))
                    .timeout(REDIRECT_WITHIN)
                    .connect()?;
                let value = got.get(key).await.context("a read")?.value;
                ensure!(value.is_some_and(|value| value.value == "value"));
                anyhow::Ok(())
            }))
        })
        .collect::<Result<_>>()?;
    for client in clients {
        client.await??;
    }
    Ok(())
}
