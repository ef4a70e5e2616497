//! The killed leader comes back after keys have changed. Its local reads may be old, and its quorum reads
//! never are.

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::compare_states::{LOCAL, check, wait_identical};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn a_former_leader_serves_stale_local_reads_but_no_stale_quorum_reads() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).proxied().start_with_zookeeper().await?;
    let client = cluster.client();
    let old = client.put("changed", "old").await?.version;
    client.put("deleted", "old").await?;
    wait_identical(&cluster).await?;

    let returned = cluster.leader().await?;
    // The restarted node gets no inbound messages, so it learns of new writes only by sampling.
    for i in (0..3).filter(|&i| i != returned) {
        cluster.cut(i, returned).await?;
    }
    cluster.kill(returned)?;
    cluster.leader().await?;
    let new = client.put("changed", "new").await?.version;
    client.delete("deleted").await?;
    let created = client.put("created", "new").await?.version;

    cluster.start_node(returned)?;
    let alone = cluster.client_of(&[returned]);
    for _ in 0..20 {
        let local = alone.get_with("changed", LOCAL).await?.value;
        ensure!(local.as_ref().is_none_or(|value| value.version <= old), "it cannot know this: {local:?}");
        check(&alone, "changed", "new", new).await?;
        ensure!(alone.get("deleted").await?.value.is_none(), "a deleted key came back");
        check(&alone, "created", "new", created).await?;
    }

    cluster.heal_all();
    let caught_up = async || -> Result<()> {
        let local = alone.get_with("changed", LOCAL).await?.value;
        ensure!(local.as_ref().is_some_and(|value| value.version == new), "its own value is {local:?}");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the returned node reads the new value alone", caught_up).await?;
    cluster.wait_ready().await?;
    wait_identical(&cluster).await?;
    cluster.end().await?;
    Ok(())
}
