//! History is switched on and off, shows old versions at every node, and compacts itself.

use anyhow::{Context, Result, ensure};
use quorumkv_client::{Client, ReadPoint, Rejection, Retention, Span, Version};
use quorumkv_protocol::watch::EventKind;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use crate::scenarios::transactions::rejection;

#[tokio::test(flavor = "multi_thread")]
async fn old_versions_are_readable_from_the_switch_until_they_are_compacted() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let client = cluster.client();
    let first = client.put("key", "first").await?.version;
    ensure!(rejection(client.key_history("key", None, 0).await) == Some(Rejection::HistoryOff));
    let switched = client.enable_history(Retention::default()).await?;
    let second = client.put("key", "second").await?.version;
    let deleted = client.delete("key").await?.version;
    let third = client.put("key", "third").await?.version;

    for node in 0..3 {
        let client = cluster.client_of(&[node]);
        for (at, expected) in [
            (switched, Some((first, first, 1))),
            (second, Some((second, first, 2))),
            (deleted, None),
            (third, Some((third, third, 1))),
        ] {
            let item = client.range(Span::ALL).at(ReadPoint::At(at)).fetch().await?.items.pop();
            ensure!(
                item.as_ref().map(|item| (item.version, item.created, item.count)) == expected,
                "{item:?} at {at}"
            );
        }
        let page = client.key_history("key", Some(third), 2).await?;
        let changes = page.events.iter().map(|event| (event.kind, event.item.version));
        ensure!(
            page.more && changes.eq([(EventKind::Delete, deleted), (EventKind::Put, second)]),
            "{page:?}"
        );
        ensure!(client.key_history(vec![0; 65_535], None, 0).await?.events.is_empty());
    }

    let compacted = Some(Rejection::Compacted { oldest: second });
    client.compact(second).await?;
    ensure!(rejection(client.compact(second).await) == compacted);
    ensure!(matches!(
        rejection(client.compact(Version::new(u64::MAX)).await),
        Some(Rejection::FutureVersion { .. })
    ));
    let reader = cluster.client_of(&[0]);
    ensure!(reader.history_status().await?.settings.compacted == second);
    ensure!(reader.get_at("key", ReadPoint::At(second)).await?.context("absent")?.value == "second");
    ensure!(rejection(reader.get_at("key", ReadPoint::At(switched)).await) == compacted);
    let is_reported = async || {
        let log = cluster.log(0)?;
        ensure!(log.contains("enabled protocol version 6") && log.contains("turned history on"), "{log}");
        let metrics = cluster.http(0, "/metrics").await?.body;
        ensure!(metrics.contains(&format!("kvd_compacted_version {second}\n")), "{metrics}");
        ensure!(cluster.metric(0, "kvd_history_bytes").await? > 0.0);
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the log and the metrics show the history", is_reported).await?;

    client.disable_history().await?;
    ensure!(reader.history_status().await?.settings.history.is_none());
    ensure!(rejection(reader.get_at("key", ReadPoint::At(third)).await) == Some(Rejection::HistoryOff));
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_compacted_by_size_and_by_age() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let client = cluster.client();
    client.enable_history(Retention { max_bytes: 256 << 10, ..Retention::default() }).await?;
    let mut versions = Vec::new();
    for round in 0..64 {
        versions.push(client.put("key", vec![round; 16 << 10]).await?.version);
    }
    wait_until_compacted(&client, versions[32]).await?;
    let recent = client.get_at("key", ReadPoint::At(versions[62])).await?.context("absent")?;
    ensure!(recent.value[0] == 62);

    client.enable_history(Retention { keep_ms: 500, ..Retention::default() }).await?;
    client.put("other", "").await?;
    wait_until_compacted(&client, versions[62]).await?;
    ensure!(client.get_at("key", ReadPoint::Quorum).await?.context("absent")?.version == versions[63]);
    Ok(cluster.end().await?)
}

async fn wait_until_compacted(client: &Client, version: Version) -> Result<()> {
    let is_compacted = async || {
        let read = rejection(client.get_at("key", ReadPoint::At(version)).await);
        ensure!(matches!(read, Some(Rejection::Compacted { .. })), "{:?}", client.history_status().await?);
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, &format!("version {version} is compacted"), is_compacted).await?)
}
