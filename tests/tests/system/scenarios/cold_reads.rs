//! Keys that are only on disk are read ahead by other threads, never by the task that votes and sends heartbeats.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_client::{Compare, Op, Outcome, Span, Txn};
use quorumkv_tests::cluster::compare_states::{LOCAL, check, wait_identical};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

const NODES: [usize; 3] = [0, 1, 2];

async fn total(cluster: &Cluster, name: &str) -> Result<f64> {
    let mut sum = 0.0;
    for node in NODES {
        sum += cluster.metric(node, name).await?;
    }
    Ok(sum)
}

/// With small files, the row of such a key has a block of its own, and is not embedded in the manifest.
fn long(key: &str) -> String {
    format!("{key:-<1024}")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_task_reads_the_disk_for_a_single_key() -> Result<()> {
    // The scrubber brings evicted files back into the page cache. But tmpfs refuses `RWF_NOWAIT`, so its files stay cold.
    let tmpfs = tempfile::tempdir_in("/dev/shm")?;
    let mut builder = Cluster::builder().nodes(3).arg("--state-file-kib=16").arg("--log-segment-kib=16384");
    for node in NODES {
        builder = builder.arg_of(node, format!("--data-dir={}/{node}", tmpfs.path().display()));
    }
    // A comparison of the states would fill the cache.
    let cluster = builder.arg("--cache-mib=0").start_with_zookeeper().await?;
    let (client, large) = (cluster.client(), "v".repeat(20_000));
    let mut versions = Vec::new();
    for key in ["quorum", "large", "local", "set", "deleted"] {
        let value = if key == "large" { large.clone() } else { key.to_owned() };
        versions.push(client.put(long(key), value).await?.version);
    }
    // A key outside the range of every table is known to be absent without a read.
    client.txn(Txn::new().then(["a", "b"].map(|key| Op::put(long(key), "")))).await?;
    wait_identical(&cluster).await?;
    cluster.stop(&NODES).await?;
    cluster.restart(&NODES).await?;

    ensure!(client.get("absent").await?.value.is_none());
    check(&client, &long("quorum"), "quorum", versions[0]).await?;
    check(&client, &long("large"), &large, versions[1]).await?;
    ensure!(client.get_with(long("local"), LOCAL).await?.value.context("it was written")?.value == "local");
    ensure!(client.compare_and_set(long("set"), versions[3], "new").await?.outcome == Outcome::Applied);
    ensure!(client.delete(long("deleted")).await?.outcome == Outcome::Applied);
    // Each quorum read waits at two nodes.
    let prefetches = total(&cluster, "kvd_prefetches_total").await?;
    ensure!(prefetches >= 9.0, "only {prefetches} requests and samples waited for the disk");

    // A node publishes its blocking reads just after the number of leases, so two changes of that enclose a report.
    for leases in [3.0, 6.0] {
        client.grant(Duration::from_secs(600)).await?;
        let is_reported = async || -> Result<()> {
            ensure!(total(&cluster, "kvd_leases").await? >= leases, "a node has not counted the lease");
            Ok(())
        };
        wait_until(WAIT_TIMEOUT, "the nodes report again", is_reported).await?;
    }
    ensure!(total(&cluster, "kvd_blocking_reads_total").await? < 1.0, "a task has read the disk");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_metric_shows_the_values_that_a_list_has_cached() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).arg("--cache-mib=64").start_with_zookeeper().await?;
    let client = cluster.client();
    for key in 0..20 {
        client.put(format!("a/{key}"), "v".repeat(50_000)).await?;
    }
    cluster.stop(&[0]).await?;
    cluster.restart(&[0]).await?;
    cluster.leader().await?;
    let cached = async || cluster.metric(0, "kvd_block_cache_bytes").await;
    ensure!(cached().await? < 1e5, "the cache is warm after a restart");

    client.txn(Txn::new().then([Op::get(Span::prefix("a/"))])).await?;
    let has_values = async || -> Result<()> {
        let bytes = cached().await?;
        ensure!((1e6..1.5e6).contains(&bytes), "the cache has {bytes} bytes");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the node reports the listed values", has_values).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_and_leases_of_a_state_beyond_its_cache_are_read_ahead() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).arg("--cache-mib=0").start_with_zookeeper().await?;
    let client = cluster.client();
    let lease = client.grant(Duration::from_secs(600)).await?;
    for key in ["a/1", "a/2", "a/3"] {
        client.put(key, "v".repeat(20_000)).await?;
    }
    client.put_with_lease("leased", "", lease).await?;
    cluster.stop(&[0]).await?;
    cluster.restart(&[0]).await?;
    cluster.leader().await?;

    let mut before = cluster.metric(0, "kvd_prefetches_total").await?;
    let mut ensure_prefetch = async |what: &str| -> Result<()> {
        let after = cluster.metric(0, "kvd_prefetches_total").await?;
        ensure!(after > std::mem::replace(&mut before, after), "{what} has not waited for the disk");
        Ok(())
    };
    // Without history, a put reads nothing. Without the put, this would be a query.
    let guarded = Txn::new().when([Compare::exists(Span::prefix("a/"))]).then([Op::put("b", "")]);
    ensure!(client.txn(guarded).await?.succeeded);
    ensure_prefetch("the test of a range").await?;
    ensure!(client.txn(Txn::new().then([Op::delete(Span::prefix("a/"))])).await?.deleted == 3);
    ensure_prefetch("the delete of a range").await?;
    ensure!(client.revoke(lease).await?.deleted == 1);
    ensure_prefetch("the revocation").await?;

    // Nothing else is read until the lease has expired.
    let lease = client.grant(Duration::from_secs(5)).await?;
    client.put_with_lease("expiring", "", lease).await?;
    let before = cluster.metric(0, "kvd_prefetches_total").await?;
    let is_read_ahead = async || -> Result<()> {
        ensure!(cluster.metric(0, "kvd_prefetches_total").await? > before, "nothing has been read ahead");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the expiry waits for the disk", is_read_ahead).await?;
    let is_deleted = async || -> Result<()> {
        ensure!(client.get("expiring").await?.value.is_none(), "the key is still there");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the lease expires", is_deleted).await?;
    Ok(cluster.end().await?)
}
