//! A leader with a problem gives up its place to a better node, and reports the reason.

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_nearly_full_disk_resigns() -> Result<()> {
    let full = 0;
    let cluster = Cluster::builder().arg_of(full, "--min-free-mib=1000000000").start_with_zookeeper().await?;
    let client = cluster.client();
    // The other nodes resign until the one with the full disk is elected.
    let gave_up =
        wait_until(WAIT_TIMEOUT, "the node with the full disk is elected and resigns", async || {
            if let Some(gave_up) = cluster.status(full).await?.gave_up {
                return Ok(gave_up);
            }
            let leader = cluster.leader().await?;
            if leader != full {
                let endpoint = cluster.endpoint(leader);
                for arguments in [&["drain", endpoint][..], &["drain", endpoint, "--undo"]] {
                    let output = cluster.kvctl(arguments).await?;
                    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
                }
            }
            anyhow::bail!("node {leader} led")
        })
        .await?;
    ensure!(gave_up.why.contains("disk"), "it says {:?}", gave_up.why);
    let leader = wait_until(WAIT_TIMEOUT, "a node with free space leads", async || {
        let leader = cluster.leader().await?;
        ensure!(leader != full, "the full one leads");
        Ok(leader)
    })
    .await?;
    ensure!(cluster.status(leader).await?.gave_up.is_none(), "node {leader} resigned despite free space");
    client.delete("whatever").await?;
    Ok(cluster.end().await?)
}
