//! Ranges show one version across their pages, and each read point is as fresh as it promises.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use quorumkv_client::{Client, Op, ReadPoint, Rejection, Retention, Span, Txn, Version};
use quorumkv_protocol::range::{Projection, RangeOptions};
use quorumkv_protocol::{ErrorCode, Request, Response};
use quorumkv_tests::cluster::Cluster;

use crate::scenarios::transactions::rejection;
use crate::scenarios::wire::Connection;

const KEYS: usize = 10;

/// Gives all keys the same value, in one version.
async fn write_all(client: &Client, value: &'static str) -> Result<Version> {
    Ok(client.txn(Txn::new().then((0..KEYS).map(|i| Op::put(format!("k/{i}"), value)))).await?.version)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_of_a_range_show_one_version_with_and_without_history() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let client = cluster.client();
    for has_history in [false, true] {
        if has_history {
            client.enable_history(Retention::default()).await?;
        }
        for is_reversed in [false, true] {
            let written = write_all(&client, "before").await?;
            let range = client.range(Span::prefix("k/")).page_size(3);
            let (mut pages, mut items) =
                (if is_reversed { range.reverse() } else { range }.pages(), Vec::new());
            while let Some(page) = pages.next().await {
                items.extend(page?.items);
                write_all(&client, "after").await?;
                client.delete("k/5").await?;
            }
            ensure!(
                items.len() == KEYS
                    && items.iter().all(|item| item.version == written && item.value == "before")
            );
            ensure!(items.is_sorted_by(|a, b| (a.key < b.key) != is_reversed), "{items:?}");
        }
        // More reads than a node keeps snapshots.
        for _ in 0..20 {
            let first =
                cluster.client_of(&[0]).range(Span::prefix("k/")).limit(2).keys_only().fetch().await?;
            ensure!(first.more && first.items.len() == 2 && first.items[1].value.is_empty(), "{first:?}");
        }
        ensure!(client.range(Span::prefix("k/")).count().await?.keys == KEYS as u64 - 1);
        ensure!(client.range(Span::range("z", "a")).fetch().await?.items.is_empty());
    }
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_at_any_node_includes_the_write_that_was_acknowledged_before_it() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let (writer, readers) = (cluster.client(), [0, 1, 2].map(|node| cluster.client_of(&[node])));
    for (round, reader) in readers.iter().cycle().take(27).enumerate() {
        let written = writer.put("key", round.to_string()).await?.version;
        let at = [ReadPoint::Quorum, ReadPoint::Since(written), ReadPoint::At(written)][round / 3 % 3];
        let seen = reader.range("absent").at(at).fetch().await?.at;
        ensure!(seen >= written, "{at:?} saw {seen}, after a write at {written}");
        ensure!(reader.get_at("key", at).await?.context("the key is absent")?.version == written);
    }

    let written = writer.put("key", "last").await?.version;
    ensure!(
        rejection(writer.get_at("key", ReadPoint::At(Version::new(1))).await) == Some(Rejection::HistoryOff)
    );
    let future = rejection(writer.get_at("key", ReadPoint::At(Version::new(u64::MAX))).await);
    ensure!(matches!(future, Some(Rejection::FutureVersion { newest }) if newest >= written), "{future:?}");
    let (waited, next) = tokio::join!(
        readers[0].get_many(["key"], ReadPoint::Since(written.next())),
        writer.put("key", "next")
    );
    ensure!(waited?.at > written && next.is_ok());
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_is_bounded_by_the_frame_and_by_its_deadline() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let (client, keys) = (cluster.client(), ["large/1", "large/2", "large/3"]);
    let value = Bytes::from(vec![7; 4 << 20]);
    for key in keys {
        client.put(key, value.clone()).await?;
    }
    let reads = client.txn(Txn::new().then(keys.map(Op::get))).await?.reads;
    ensure!(reads.iter().map(|read| (read.count, read.more)).eq([(1, false), (1, false), (0, true)]));
    let range = client.range(Span::prefix("large/")).limit(3).fetch().await?;
    ensure!(range.items.len() == 3 && range.items.iter().all(|item| item.value == value));

    for batch in 0..5 {
        client.txn(Txn::new().then((0..1000).map(|i| Op::put(format!("small/{batch}/{i}"), "")))).await?;
    }
    let count =
        Op::get_with(Span::ALL, RangeOptions { projection: Projection::Count, ..RangeOptions::default() });
    let mut connection = Connection::open(cluster.endpoint(0)).await?;
    connection.timeout_ms = 20;
    for (at, code) in [
        (ReadPoint::Local, ErrorCode::ReadTimedOut),
        (ReadPoint::Since(Version::new(u64::MAX)), ErrorCode::NotReady),
    ] {
        let transaction = Txn::new().then(vec![count.clone(); 1024]).into();
        let response = connection.request(Request::Query { transaction, at }).await?;
        let Response::Failed(failure) = response else { bail!("{at:?} was not interrupted") };
        ensure!(failure.code == code, "{failure:?}");
    }
    Ok(cluster.end().await?)
}
