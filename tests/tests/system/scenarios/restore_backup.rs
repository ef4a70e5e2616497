//! A backup becomes a new cluster. Keys keep their versions and leases, and no version is used twice.

use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_client::{Client, ClusterId, KeyValue, ReadPoint, Rejection, Retention, Span, Version};
use quorumkv_tests::cluster::writers::Load;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, kvd_binary, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;
use serde_json::Value;
use tokio::io::AsyncWriteExt;

use crate::zookeeper::backup::kvctl;
use crate::zookeeper::recover::{grow, recover, text};

/// A backup by an earlier release, which has only keys and values.
const KEYS_ONLY: &str = r#"{"quorumkv_backup":1,"cluster":"e98c446d378215a0","version":"3","taken":"2026-12-26T14:07:10Z"}
{"key":"greeting","value":"hello"}
{"key":"user/1","value":"Anna"}
{"quorumkv_backup":1,"cluster":"e98c446d378215a0","version":"3","taken":"2026-12-26T14:07:10Z","records":"2","checksum":"8592ddccf3d8260b1b17844457287c2e"}
"#;

const RETENTION: Retention = Retention { keep_ms: 7_200_000, max_bytes: 1 << 30 };

/// A TTL that outlasts the test.
const LONG_TTL: Duration = Duration::from_secs(3600);

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_has_the_old_versions_and_leases_and_continues_above_them() -> Result<()> {
    let (zookeeper, folder) = (ZooKeeper::start(1)?, tempfile::tempdir()?);
    let old = Cluster::builder().nodes(3).start(&zookeeper).await?;
    let client = old.client();
    fill(&client).await?;
    let session = client.session(Duration::from_secs(3)).await?;
    let fencing = client.put_with_lease("short", "", session.lease()).await?;
    let load = Load::start(&old, "load", 2, 100);
    load.progress(100).await?;
    let file = folder.path().join("backup.gz");
    let summary = kvctl(&old, &["backup", utf8(&file)?]).await?;
    ensure!(summary["leases"] == "3", "{summary}");
    load.progress(100).await?;
    load.stop().await?;
    let version = Version::new(text(&summary, "version")?.parse()?);
    let mut expected = keys(&client, ReadPoint::At(version)).await?;
    let last = client.put("after the backup", "").await?.version;
    old.end().await?;

    let new = Cluster::builder().nodes(1).spares(2).root("/new").prepare(&zookeeper.connect_string()).await?;
    let restored = restore(&fs::read(&file)?, &new, &[]).await?;
    ensure!(restored.status.success(), "{restored:?}");
    new.start_node(0)?;
    new.wait_node_ready(0).await?;
    let client = new.client_of(&[0]);
    let expired = async || -> Result<()> {
        ensure!(client.get("short").await?.value.is_none(), "it is still there");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the short lease expires", expired).await?;
    let changes = client.key_history("short", None, 0).await?.events;
    ensure!(changes.len() == 2 && changes[1].item.version == fencing, "{changes:?}");
    expected.retain(|item| item.key != "short");
    grow(&new).await?;
    // The others got everything in a snapshot.
    new.kill(0)?;
    check_successor(&new.client_of(&[1, 2]), &expected, last).await?;
    Ok(new.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_of_three_acknowledges_no_write_on_one_disk() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let new = Cluster::builder().nodes(3).etcd().prepare(&zookeeper.connect_string()).await?;
    let restored = restore(KEYS_ONLY.as_bytes(), &new, &[]).await?;
    ensure!(restored.status.success(), "{restored:?}");
    let (client, first) = (new.client_of(&[0]), new.endpoint(0));
    for _ in 0..2 {
        new.stop(&new.running()).await?;
        new.start_node(0)?;
        let refuses = async || -> Result<()> {
            let put = new.kvctl(&["-e", first, "--timeout", "1s", "put", "alone", ""]).await?;
            ensure!(String::from_utf8_lossy(&put.stderr).contains("kvctl member add"), "{put:?}");
            Ok(())
        };
        wait_until(WAIT_TIMEOUT, "the node says what it waits for", refuses).await?;
        ensure!(client.get("greeting").await?.value.is_some() && client.get("alone").await?.value.is_none());
        ensure!(!new.status(0).await?.ready);
        let range = async || new.etcd_http(0, "POST", "/v3/kv/range", r#"{"key":"Z3JlZXRpbmc="}"#).await;
        let read = wait_until(WAIT_TIMEOUT, "etcd's port answers", range).await?;
        ensure!(read.status == 200 && read.body.contains("aGVsbG8="), "{read:?}");
    }
    new.start_spare(1).await?;
    let added = new.kvctl(&["-e", first, "member", "add", new.endpoint(1)]).await?;
    ensure!(added.status.success(), "{added:?}");
    client.put("on two disks", "").await?;
    // An operator may still shrink the cluster to one node.
    let removed = new.kvctl(&["-e", first, "member", "remove", new.endpoint(1)]).await?;
    ensure!(removed.status.success(), "{removed:?}");
    new.wait_ended(1).await?;
    new.stop(&[0]).await?;
    new.restart(&[0]).await?;
    client.put("alone", "").await?;
    Ok(new.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_cluster_keeps_settings_and_leases_and_skips_the_lost_versions() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let old = Cluster::builder().nodes(3).start(&zookeeper).await?;
    fill(&old.client()).await?;
    let left = (old.leader().await? + 1) % 3;
    let expected = keys(&old.client_of(&[left]), ReadPoint::Quorum).await?;
    old.kill(left)?;
    let last = old.client().put("lost", "").await?.version;
    old.running().into_iter().try_for_each(|i| old.kill(i))?;

    let new = Cluster::builder().nodes(1).spares(1).root("/new").prepare(&zookeeper.connect_string()).await?;
    let report = recover(&old, &[left], &new, &["--bump", "1000"]).await?;
    ensure!(report["bump"] == "1000", "{report}");
    grow(&new).await?;
    check_successor(&new.client_of(&[1]), &expected, last).await?;
    Ok(new.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_an_earlier_release_is_restored_unless_it_is_damaged() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let new = Cluster::builder().nodes(1).prepare(&zookeeper.connect_string()).await?;
    let (without_header, without_trailer) = (
        KEYS_ONLY.split_once('\n').context("a line")?.1,
        KEYS_ONLY.trim_end().rsplit_once('\n').context("a line")?.0,
    );
    for (file, more, code, why) in [
        (without_trailer, &[][..], 1, "is truncated"),
        (without_header, &[], 1, "is not a backup"),
        (&KEYS_ONLY.replace("Anna", "Anne"), &[], 1, "do not match the checksum"),
        (KEYS_ONLY, &["--bump", "18446744073709551615"], 2, "the highest version"),
    ] {
        let refused = restore(file.as_bytes(), &new, more).await?;
        let told = String::from_utf8_lossy(&refused.stderr);
        ensure!(refused.status.code() == Some(code) && told.contains(why), "{refused:?}");
        ensure!(!new.data_dir(0).exists(), "the directory was left behind: {told}");
    }

    let more = ["--address", new.endpoint(0), "--bump", "100", "--json"];
    let report: Value = serde_json::from_slice(&restore(KEYS_ONLY.as_bytes(), &new, &more).await?.stdout)?;
    ensure!(report["made"]["opening"] == "103", "{report}");
    ensure!(restore(KEYS_ONLY.as_bytes(), &new, &[]).await?.status.code() == Some(2), "it was overwritten");
    grow(&new).await?;
    let client = new.client();
    let found: Vec<_> = keys(&client, ReadPoint::Quorum)
        .await?
        .into_iter()
        .map(|item| (item.key, item.version.get()))
        .collect();
    ensure!(found == [("greeting".into(), 3), ("user/1".into(), 3)], "{found:?}");
    ensure!(client.put("new", "").await?.version > Version::new(103));
    check_watch_is_compacted(&client, Version::new(4)).await?;
    Ok(new.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn kvctl_grants_the_leases_anew_and_lets_versions_go_back_only_with_merge() -> Result<()> {
    let (zookeeper, folder) = (ZooKeeper::start(1)?, tempfile::tempdir()?);
    let old = Cluster::builder().nodes(1).start(&zookeeper).await?;
    let other = Cluster::builder().nodes(1).root("/other").start(&zookeeper).await?;
    fill(&old.client()).await?;
    let file = folder.path().join("backup");
    kvctl(&old, &["backup", utf8(&file)?]).await?;

    let client = other.client();
    client.enable_history(RETENTION).await?;
    let refused = other.kvctl(&["restore", utf8(&file)?]).await?;
    let names_kvd = String::from_utf8_lossy(&refused.stderr).contains("kvd restore");
    ensure!(refused.status.code() == Some(4) && names_kvd, "{refused:?}");
    ensure!(client.leases().await?.is_empty() && keys(&client, ReadPoint::Quorum).await?.is_empty());

    let content = async |client: &Client| -> Result<_> {
        let items = keys(client, ReadPoint::Quorum).await?.into_iter();
        let leases = client.leases().await?.into_iter();
        Ok((
            items.map(|item| (item.key, item.value, item.lease)).collect::<Vec<_>>(),
            leases.map(|lease| (lease.id, lease.ttl_ms)).collect::<Vec<_>>(),
        ))
    };
    // The second run finds the leases granted.
    for _ in 0..2 {
        kvctl(&other, &["restore", "--merge", utf8(&file)?]).await?;
        ensure!(content(&client).await? == content(&old.client()).await?);
    }
    old.end().await?;
    Ok(other.end().await?)
}

/// Turns history on, and writes keys with every kind of metadata, and a lease without keys.
async fn fill(client: &Client) -> Result<()> {
    client.put("before history", "").await?;
    client.enable_history(RETENTION).await?;
    for value in ["1", "2", "3"] {
        client.put("changed", value).await?;
    }
    client.put("large", vec![0xff; 1 << 20]).await?;
    client.grant(LONG_TTL).await?;
    client.put_with_ttl("long", "", LONG_TTL).await?;
    Ok(())
}

/// Checks a cluster that succeeds a [filled](fill) one, whose last version was `last`.
async fn check_successor(client: &Client, expected: &[KeyValue], last: Version) -> Result<()> {
    let serves = async || client.put("changed", "4").await;
    let written = wait_until(WAIT_TIMEOUT, "the cluster has a leader", serves).await?.version;
    ensure!(written > last, "version {written} was used before");
    let status = client.history_status().await?;
    ensure!(status.settings.history == Some(RETENTION) && status.settings.compacted > last, "{status:?}");
    let changed = client.get_at("changed", ReadPoint::Quorum).await?.context("changed")?;
    let before = expected.iter().find(|item| item.key == "changed").context("changed")?;
    ensure!(changed.created == before.created && changed.count > before.count, "{changed:?}");
    let first =
        client.key_history("changed", None, 0).await?.events.into_iter().rev().nth(1).context("a put")?;
    let found = keys(client, ReadPoint::At(first.item.version.previous())).await?;
    ensure!(found == expected, "{} keys differ from the {} of the old cluster", found.len(), expected.len());

    let old_read =
        client.get_at("changed", ReadPoint::At(last)).await.err().and_then(|error| error.rejection());
    ensure!(matches!(old_read, Some(Rejection::Compacted { .. })), "{old_read:?}");
    check_watch_is_compacted(client, last).await?;

    let leases = client.leases().await?;
    ensure!(leases.len() == 2 && leases.iter().all(|lease| lease.remaining_ms > 3_000_000), "{leases:?}");
    let lease = expected.iter().find_map(|item| item.lease).context("a key with a lease")?;
    ensure!(client.revoke(lease).await?.deleted == 1 && client.get("long").await?.value.is_none());
    Ok(())
}

async fn check_watch_is_compacted(client: &Client, after: Version) -> Result<()> {
    let first = async { client.watch(Span::ALL).after(after).start().await?.next().await };
    let ended = tokio::time::timeout(WAIT_TIMEOUT, first).await?.err().and_then(|error| error.rejection());
    ensure!(matches!(ended, Some(Rejection::Compacted { .. })), "a watch from {after} got {ended:?}");
    Ok(())
}

async fn keys(client: &Client, at: ReadPoint) -> Result<Vec<KeyValue>> {
    Ok(client.range(Span::ALL).at(at).fetch().await?.items)
}

/// Pipes a backup into `kvd restore`, for the first node of `new`.
async fn restore(backup: &[u8], new: &Cluster, more: &[&str]) -> Result<Output> {
    let mut command = tokio::process::Command::new(kvd_binary()?);
    command.args(["restore", "-", "--to"]).arg(new.data_dir(0)).args(more).kill_on_drop(true);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    // A refusal may come before the end of the input, and closes the pipe.
    let _ = child.stdin.take().context("a pipe")?.write_all(backup).await;
    Ok(child.wait_with_output().await?)
}

fn utf8(path: &Path) -> Result<&str> {
    path.to_str().context("a path in UTF-8")
}

/// A starting node cannot tell yet that a client expects another cluster.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_the_old_cluster_that_connects_early_cannot_write_to_the_new_one() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let new = Cluster::builder().nodes(3).prepare(&zookeeper.connect_string()).await?;
    new.start_node(0)?;
    let builder = Client::builder([new.endpoint(0)]).cluster(ClusterId::new(1));
    let old = builder.connections(1).timeout(Duration::from_secs(2)).connect()?;
    wait_until(WAIT_TIMEOUT, "the node listens", async || old.status(new.endpoint(0)).await).await?;
    ensure!(old.put("key", "old").await.is_err(), "there is no cluster yet");
    new.restart(&[1, 2]).await?;
    ensure!(old.put("key", "old").await.is_err(), "the write was accepted");
    ensure!(new.client().get("key").await?.value.is_none());
    Ok(new.end().await?)
}
