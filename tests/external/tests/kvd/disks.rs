//! Nodes on small file systems that run out of bytes, inodes or quota. The tests need root and btrfs-progs.

use std::convert::Infallible;
use std::fs::{self, File};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use quorumkv_client::Client;
use quorumkv_disks::volume::Volume;
use quorumkv_protocol::ErrorCode;
use quorumkv_tests::cluster::{Cluster, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;
use tokio::task::JoinSet;

/// Deleting must free space within this time.
const DEADLINE: Duration = Duration::from_secs(60);

/// The number of clients that write at once.
const WRITERS: usize = 32;

/// Starts a cluster whose last node has its data on the volume.
async fn start(volume: &Volume, zookeeper: &ZooKeeper, nodes: usize, min_free_mib: u64) -> Result<Cluster> {
    let builder =
        Cluster::builder().nodes(nodes).arg("--log-segment-kib=16384").arg("--log-retain-kib=16384");
    let builder = builder.arg(format!("--min-free-mib={min_free_mib}"));
    let data_dir = format!("--data-dir={}", volume.path().join("data").display());
    builder.arg_of(nodes - 1, data_dir).start(zookeeper).await
}

fn key(number: usize) -> String {
    format!("key-{number:07}")
}

/// Puts `count` values of so many bytes, or deletes every second one of them.
async fn write(client: &Client, count: usize, value_bytes: Option<usize>) -> Result<()> {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = client.clone();
        writers.spawn(async move {
            let Some(bytes) = value_bytes else {
                for number in (2 * writer..count).step_by(2 * WRITERS) {
                    client.delete(key(number)).await?;
                }
                return anyhow::Ok(());
            };
            let mut value = vec![0; bytes];
            fastrand::fill(&mut value);
            let value = Bytes::from(value);
            for number in (writer..count).step_by(WRITERS) {
                client.put(key(number), value.clone()).await?;
            }
            Ok(())
        });
    }
    writers.join_all().await.into_iter().collect()
}

/// Waits until the node reports the reason on every interface. Puts are refused only if it is the only node.
async fn is_full(cluster: &Cluster, node: usize, reason: &str) -> Result<()> {
    let client = cluster.client();
    wait_until(DEADLINE, "the full disk is reported", async || {
        let (ready, remarks) =
            (cluster.http(node, "/health/ready").await?, cluster.status(node).await?.remarks);
        ensure!(ready.status == 200 && ready.body.contains(reason), "{ready:?}");
        ensure!(remarks.contains(reason), "{remarks}");
        ensure!(cluster.metric(node, "kvd_disk_full").await? > 0.0, "the metric is 0");
        ensure!(cluster.log(node)?.contains("writes are refused"), "the log does not tell");
        match client.put("probe", "value").await {
            Ok(_) if cluster.size() > 1 => Ok(()),
            Err(error) if cluster.size() == 1 && error.code() == Some(ErrorCode::DiskFull) => Ok(()),
            other => bail!("a put is answered with {other:?}"),
        }
    })
    .await?;
    Ok(())
}

/// Waits until puts are accepted, and checks that every second one of `count` keys is left.
async fn has_recovered(cluster: &Cluster, node: usize, count: usize) -> Result<()> {
    let client = cluster.client_of(&[node]);
    wait_until(DEADLINE, "puts are accepted", async || {
        let ready = cluster.http(node, "/health/ready").await?;
        ensure!(ready.body == "ready\n", "{ready:?}");
        Ok(client.put("probe", "value").await?)
    })
    .await?;
    for number in (0..count).step_by(37) {
        ensure!(client.get(key(number)).await?.value.is_some() == (number % 2 == 1), "key {number}");
    }
    Ok(())
}

async fn restart(cluster: &Cluster, node: usize) -> Result<()> {
    cluster.kill(node)?;
    cluster.start_node(node)?;
    cluster.wait_node_ready(node).await?;
    ensure!(cluster.client_of(&[node]).get(key(1)).await?.value.is_some(), "a key is lost");
    Ok(())
}

/// Takes the space that a node frees when it catches up with its flushes, and deletes tables and log segments.
/// The pause is long enough for a node whose disk has stayed full to report that, so its reserve is not taken.
async fn keep_full(volume: &Volume) -> Result<Infallible> {
    loop {
        tokio::time::sleep(DEADLINE / 4).await;
        volume.take_all_bytes()?;
    }
}

/// Only the reserve is left to clean in, which is less than the values that stay.
async fn deleting_every_second_key_frees_a_disk_without_a_free_byte(value_bytes: usize) -> Result<()> {
    let (zookeeper, volume) = (ZooKeeper::start(1)?, Volume::tmpfs("size=500m")?);
    let (cluster, count) = (start(&volume, &zookeeper, 1, 100).await?, (140 << 20) / value_bytes);
    write(&cluster.client(), count, Some(value_bytes)).await?;
    volume.take_all_bytes()?;
    tokio::select! {
        reported = is_full(&cluster, 0, "disk") => reported.with_context(|| volume.usage())?,
        Err(error) = keep_full(&volume) => return Err(error),
    }
    let before = volume.usage();
    write(&cluster.client(), count, None).await?;
    let usage = || format!("before the deletes:\n{before}now:\n{}", volume.usage());
    has_recovered(&cluster, 0, count).await.with_context(usage)?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_small_values_frees_a_full_disk() -> Result<()> {
    deleting_every_second_key_frees_a_disk_without_a_free_byte(7000).await
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_large_values_frees_a_full_disk() -> Result<()> {
    deleting_every_second_key_frees_a_disk_without_a_free_byte(1 << 20).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_without_inodes_serves_restarts_and_recovers() -> Result<()> {
    let (zookeeper, volume) = (ZooKeeper::start(1)?, Volume::tmpfs("size=400m,nr_inodes=200")?);
    let cluster = start(&volume, &zookeeper, 3, 64).await?;
    write(&cluster.client(), 1000, Some(7000)).await?;
    let others = volume.path().join("others");
    fs::create_dir(&others)?;
    ensure!((0..200).any(|number| File::create(others.join(number.to_string())).is_err()), "no limit");
    is_full(&cluster, 2, "inodes").await?;
    wait_until(DEADLINE, "another node leads and is healthy", async || {
        let leader = cluster.leader().await?;
        ensure!(cluster.status(leader).await?.remarks.is_empty(), "node {leader}");
        Ok(())
    })
    .await?;
    restart(&cluster, 2).await?;
    write(&cluster.client(), 1000, None).await?;
    is_full(&cluster, 2, "inodes").await?;
    fs::remove_dir_all(others)?;
    has_recovered(&cluster, 2, 1000).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_over_its_quota_serves_restarts_and_recovers() -> Result<()> {
    let (zookeeper, volume) = (ZooKeeper::start(1)?, Volume::with_quota("250M")?);
    let cluster = start(&volume, &zookeeper, 1, 256).await?;
    write(&cluster.client(), 1000, Some(7000)).await?;
    volume.take_all_bytes()?;
    is_full(&cluster, 0, "quota").await?;
    restart(&cluster, 0).await?;
    write(&cluster.client(), 1000, None).await?;
    fs::remove_file(volume.path().join("other"))?;
    has_recovered(&cluster, 0, 1000).await?;
    Ok(cluster.end().await?)
}
