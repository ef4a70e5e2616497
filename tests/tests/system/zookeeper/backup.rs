//! A backup under write load is a consistent snapshot, and restores into another cluster.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use quorumkv_client::{Client, ErrorCode, SnapshotError};
use quorumkv_tests::cluster::Cluster;
use quorumkv_tests::zookeeper::ZooKeeper;
use serde_json::Value;

/// Keys between the two that are written in turn: they are on different pages.
const KEYS: usize = 25_000;

/// Writes one number after the other, each first to the first key and then to the last.
async fn write_in_turn(client: Client) -> Result<()> {
    for number in 0_u64.. {
        for key in ["a", "z"] {
            client.put(key, number.to_string()).await?;
        }
    }
    Ok(())
}

pub(crate) async fn kvctl(cluster: &Cluster, arguments: &[&str]) -> Result<Value> {
    let ended = cluster.kvctl(&[arguments, &["-o", "json"]].concat()).await?;
    ensure!(ended.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&ended.stderr));
    Ok(serde_json::from_slice(&ended.stdout)?)
}

/// The keys and values in a backup.
fn records(file: &Path) -> Result<BTreeMap<String, String>> {
    let text = fs::read_to_string(file)?;
    let mut records = BTreeMap::new();
    for line in text.lines() {
        let line: Value = serde_json::from_str(line)?;
        if let (Some(key), Some(value)) = (line["key"].as_str(), line["value"].as_str()) {
            records.insert(key.to_owned(), value.to_owned());
        }
    }
    Ok(records)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_is_consistent_and_restores_into_another_cluster() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().nodes(3).start(&zookeeper).await?;
    let folder = tempfile::tempdir()?;
    let path = |name: &str| folder.path().join(name).to_str().expect("a path in UTF-8").to_owned();
    let mut lines = String::new();
    for key in 0..KEYS {
        writeln!(lines, "{{\"key\":\"k/{key:06}\",\"value\":\"{key:0300}\"}}")?;
    }
    fs::write(path("keys"), lines)?;
    kvctl(&cluster, &["import", &path("keys")]).await?;

    let writing = tokio::spawn(write_in_turn(cluster.client()));
    let mut last = 0;
    for _ in 0..5 {
        let told = kvctl(&cluster, &["backup", &path("backup")]).await?;
        let records = records(Path::new(&path("backup")))?;
        ensure!(told["records"] == records.len().to_string());
        let number = |key| -> Result<u64> { Ok(records.get(key).map_or("0", |value| value).parse()?) };
        let (first, second) = (number("a")?, number("z")?);
        ensure!(first - second <= 1 && first >= last, "{first} and {second} after {last} are of no moment");
        ensure!(records.range("k/".to_owned().."l".to_owned()).count() == KEYS);
        last = second;
    }
    ensure!(last > 0, "nothing was written meanwhile");
    writing.abort();

    let told = kvctl(&cluster, &["backup", &path("backup.gz")]).await?;
    let other = Cluster::builder().nodes(3).root("/other").start(&zookeeper).await?;
    kvctl(&other, &["restore", &path("backup.gz")]).await?;
    let again = kvctl(&other, &["backup", &path("again.gz")]).await?;
    ensure!(again["checksum"] == told["checksum"] && again["cluster"] != told["cluster"]);
    cluster.end().await?;
    other.end().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_forgets_a_snapshot_that_was_read_and_has_a_limit_for_others() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let client = cluster.client();
    for key in ["a", "b", "c"] {
        client.put(key, "value").await?;
    }
    let mut begun = Vec::new();
    let refused = loop {
        let mut snapshot = client.with_timeout(std::time::Duration::from_secs(3)).snapshot("", 1);
        match snapshot.next().await.context("no page")? {
            Ok(_) => begun.push(snapshot),
            Err(error) => break error,
        }
        ensure!(begun.len() < 100, "there is no limit");
    };
    let is_limit =
        matches!(&refused, SnapshotError::Read(error) if error.code() == Some(ErrorCode::Overloaded));
    ensure!(is_limit, "{refused}");
    client.put("b", "later").await?;
    let mut first = begun.swap_remove(0);
    let second = first.next().await.context("no page")??;
    ensure!(second.more && second.items[0].value.value == "value", "it shows what was written later");
    ensure!(!first.next().await.context("no page")??.more && first.next().await.is_none());
    let mut another = client.snapshot("", 1);
    let page = another.next().await.context("no page")?;
    ensure!(page.is_ok(), "{page:?}");

    cluster.terminate(0).await?;
    cluster.restart(&[0]).await?;
    let gone = another.next().await.context("no page")?;
    ensure!(matches!(gone, Err(SnapshotError::Gone(_))), "{gone:?}");
    cluster.end().await?;
    Ok(())
}
