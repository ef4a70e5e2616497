//! Writes sent to any node reach the leader; every key is readable at every node, with its version.

use anyhow::{Context, Result, ensure};
use quorumkv_client::{Outcome, Version};
use quorumkv_tests::cluster::compare_states::{LOCAL, check, wait_identical};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;

#[tokio::test(flavor = "multi_thread")]
async fn a_write_at_any_node_is_readable_at_every_node() -> Result<()> {
    let zookeeper = ZooKeeper::start(3)?;
    let cluster = Cluster::builder().nodes(3).start(&zookeeper).await?;
    let leader = cluster.leader().await?;

    // A fresh client for each write: it knows no leader yet, so the node that it was given has to forward.
    let mut versions = Vec::new();
    for i in 0..cluster.size() {
        let written = cluster.client_of(&[i]).put(format!("key-{i}"), format!("value {i}")).await?;
        ensure!(written.outcome == Outcome::Applied, "node {i} answered {:?}", written.outcome);
        // `None` says that the node which was asked leads itself.
        let ended_at = written.leader.as_deref().unwrap_or(cluster.endpoint(i));
        ensure!(ended_at == cluster.endpoint(leader), "a write sent to node {i} ended at {ended_at}");
        ensure!(versions.last() < Some(&written.version), "versions rise: {versions:?}, {}", written.version);
        versions.push(written.version);
    }

    for i in 0..cluster.size() {
        let client = cluster.client_of(&[i]);
        for (j, &version) in versions.iter().enumerate() {
            check(&client, &format!("key-{j}"), &format!("value {j}"), version).await?;
        }
        ensure!(client.get("no such key").await?.value.is_none());
    }

    let all = wait_identical(&cluster).await?;
    ensure!(all.values().map(|value| value.version).collect::<Vec<_>>() == versions);
    local_reads_report_their_staleness(&cluster, versions[0]).await?;
    metrics_cover_the_main_indicators(&cluster, leader).await?;
    cluster.end().await?;
    Ok(())
}

async fn metrics_cover_the_main_indicators(cluster: &Cluster, leader: usize) -> Result<()> {
    let refused = cluster.client_of(&[leader]).put("", "value").await;
    ensure!(refused.is_err(), "an empty key was written");
    let told = async || -> Result<()> {
        for (name, least, most) in [
            ("kvd_request_seconds_count", 4.0, f64::MAX),
            ("kvd_request_seconds_sum", f64::MIN_POSITIVE, 3600.0),
            ("kvd_failures_total", 1.0, f64::MAX),
            ("kvd_connections", 1.0, 1000.0),
            ("kvd_members", 3.0, 3.0),
            ("kvd_disk_free_bytes", 1.0, f64::MAX),
            ("kvd_data_bytes", 1.0, f64::MAX),
            ("kvd_build_info", 1.0, 1.0),
            ("process_resident_memory_bytes", 1.0, f64::MAX),
        ] {
            let value = cluster.metric(leader, name).await?;
            ensure!((least..=most).contains(&value), "{name} is {value}");
        }
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "all metrics are there", told).await?;
    Ok(())
}

async fn local_reads_report_their_staleness(cluster: &Cluster, version: Version) -> Result<()> {
    for i in 0..cluster.size() {
        let client = cluster.client_of(&[i]);
        let aged = async || -> Result<()> {
            let got = client.get_with("key-0", LOCAL).await?;
            ensure!(got.value.map(|value| value.version) == Some(version));
            got.age_ms.context("no age")?;
            Ok(())
        };
        wait_until(WAIT_TIMEOUT, &format!("node {i} knows how old its state is"), aged).await?;
    }
    Ok(())
}
