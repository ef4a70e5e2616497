//! Logs that the disk or a crash has damaged.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::Cluster;
use quorumkv_tests::zookeeper::ZooKeeper;

use crate::scenarios::restore::segments;

const KEYS: usize = 40;

/// A log of one file, as it was written.
struct LogFile {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl LogFile {
    fn of(cluster: &Cluster) -> Result<Self> {
        let files = fs::read_dir(cluster.data_dir(0).join("log"))?;
        let paths = files.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        let written = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "wal");
        let mut wal = paths.into_iter().filter(written);
        let path = wal.next().context("there is no log")?;
        ensure!(wal.next().is_none(), "the log has more than one file");
        Ok(Self { bytes: fs::read(&path)?, path })
    }

    /// The offset of a written value.
    fn find(&self, value: &str) -> Result<usize> {
        let found = self.bytes.windows(value.len()).position(|window| window == value.as_bytes());
        found.with_context(|| format!("{value} is not in the log"))
    }

    /// Where the next record would begin.
    fn end(&self) -> Result<usize> {
        quorumkv_wal::records_end(&self.bytes).context("the file has no header")
    }

    fn write(&self, bytes: &[u8]) -> Result<()> {
        Ok(fs::write(&self.path, bytes)?)
    }
}

/// A single-node cluster, killed after it acknowledged some writes.
async fn killed(zookeeper: &ZooKeeper) -> Result<(Cluster, LogFile)> {
    let cluster = Cluster::builder().nodes(1).start(zookeeper).await?;
    let client = cluster.client();
    for i in 0..KEYS {
        client.put(format!("key-{i}"), value(i)).await?;
    }
    cluster.kill(0)?;
    let log = LogFile::of(&cluster)?;
    Ok((cluster, log))
}

fn value(i: usize) -> String {
    format!("the value of number {i}, as it was acknowledged")
}

async fn holds_everything(cluster: &Cluster) -> Result<()> {
    cluster.wait_ready().await?;
    let client = cluster.client();
    for i in 0..KEYS {
        let got = client.get(format!("key-{i}")).await?.value.with_context(|| format!("key-{i} is gone"))?;
        ensure!(got.value == value(i), "key-{i} holds {:?}", got.value);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_corrupted_in_the_middle_is_refused_and_preserved() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let (cluster, log) = killed(&zookeeper).await?;
    let place = log.find(&value(KEYS / 2))?;
    for (name, at) in [("its payload", place), ("its header", place - 60), ("the file's header", 20)] {
        let mut damaged = log.bytes.clone();
        damaged[at] ^= 1;
        log.write(&damaged)?;
        let before = cluster.log(0)?.len();
        cluster.start_node(0)?;
        let ended = cluster.wait_ended(0).await?;
        ensure!(ended.code() == Some(1), "a bit of {name} is wrong, and kvd exited with {ended}");
        let text = cluster.log(0)?.split_off(before);
        let reasons: Vec<_> = text.lines().filter(|line| line.starts_with("kvd: ")).collect();
        ensure!(reasons.len() == 1 && reasons[0].contains("the log cannot be opened"), "{name}: {text}");
        ensure!(fs::read(&log.path)? == damaged, "the log was changed ({name})");
    }
    log.write(&log.bytes)?;
    cluster.start_node(0)?;
    holds_everything(&cluster).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_voter_refuses_a_log_that_ends_before_its_state() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let (cluster, shorter) = killed(&zookeeper).await?;
    cluster.start_node(0)?;
    cluster.wait_ready().await?;
    cluster.client().put("later", "value").await?;
    cluster.stop(&[0]).await?;
    let whole = LogFile::of(&cluster)?;
    shorter.write(&shorter.bytes)?;
    cluster.start_node(0)?;
    ensure!(cluster.wait_ended(0).await?.code() == Some(1));
    ensure!(cluster.log(0)?.contains("the log cannot be opened"), "{}", cluster.log(0)?);
    let (from, to) = (cluster.data_dir(0), cluster.data_dir(0).with_extension("new"));
    let (from, to) = (from.display().to_string(), to.display().to_string());
    let recover =
        ["recover", "-o", "json", "--dry-run", &from, "--to", &to, "--address", cluster.endpoint(0)];
    let output = cluster.kvctl(&recover).await?;
    ensure!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    ensure!(!report["may_be_lost_after"].is_null(), "{report}");
    whole.write(&whole.bytes)?;
    cluster.start_node(0)?;
    holds_everything(&cluster).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_torn_tail_loses_no_acknowledged_write() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let (cluster, mut log) = killed(&zookeeper).await?;
    let (first_end, place) = (log.end()?, log.find(&value(KEYS - 1))?);
    // A power loss leaves a part of a record that was never acknowledged.
    for torn in [8, 48, first_end - place] {
        let end = log.end()?;
        log.bytes.copy_within(first_end - torn.next_multiple_of(8)..first_end, end);
        log.write(&log.bytes)?;
        cluster.start_node(0)?;
        holds_everything(&cluster).await.with_context(|| format!("{torn} bytes after the end"))?;
        cluster.kill(0)?;
        // Each start commits an entry, which the state may have saved. An older log would lack it.
        log = LogFile::of(&cluster)?;
        let is_cleared = log.bytes[log.end()?..].iter().all(|&byte| byte == 0);
        ensure!(is_cleared, "{torn} bytes after the end were not cleared");
    }
    cluster.start_node(0)?;
    holds_everything(&cluster).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_voter_refuses_a_log_without_its_newest_segment_and_recovers_the_rest() -> Result<()> {
    let builder = Cluster::builder().nodes(1).arg("--log-segment-kib=16384");
    let cluster = builder.start_with_zookeeper().await?;
    let (client, from) = (cluster.client(), cluster.data_dir(0));
    let mut versions = Vec::new();
    while segments(from)?.1 == 1 {
        versions.push(client.put("key", vec![b'v'; 512 << 10]).await?.version);
    }
    cluster.kill(0)?;
    ensure!(segments(from)? == (1, 2));
    let (newest, elsewhere) = (from.join("log/0000000000000002.wal"), from.with_extension("wal"));
    fs::rename(&newest, &elsewhere)?;
    cluster.start_node(0)?;
    ensure!(cluster.wait_ended(0).await?.code() == Some(1));
    ensure!(cluster.log(0)?.contains("0000000000000002.wal is missing"), "{}", cluster.log(0)?);

    let (from, to) = (from.display().to_string(), from.with_extension("new").display().to_string());
    let recover =
        ["recover", "-o", "json", "--dry-run", &from, "--to", &to, "--address", cluster.endpoint(0)];
    let output = cluster.kvctl(&recover).await?;
    ensure!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let kept: u64 = report["may_be_lost_after"].as_str().context("no loss is reported")?.parse()?;
    ensure!(kept >= versions[versions.len() - 2].get(), "the first segment was not used: {report}");

    fs::rename(elsewhere, newest)?;
    cluster.start_node(0)?;
    cluster.wait_ready().await?;
    let version = client.get("key").await?.value.context("the key is lost")?.version;
    ensure!(Some(&version) == versions.last());
    Ok(cluster.end().await?)
}
