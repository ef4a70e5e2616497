//! Range, Put, DeleteRange and Compact: etcd's edge cases, and requests beyond the limits of one entry.

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::range_request::{SortOrder, SortTarget};
use quorumkv_etcd::messages::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RANGE_STREAM_PATH, RangeRequest, RangeResponse,
    RangeStreamResponse,
};
use quorumkv_etcd::status::Status;
use quorumkv_tests::cluster::WAIT_TIMEOUT;

use crate::etcd::requests::{fill, get, keys, put, revision};
use crate::etcd::support::{client, start};

#[tokio::test(flavor = "multi_thread")]
async fn ranges_writes_and_compactions_answer_as_in_etcd() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await.with_timeout(WAIT_TIMEOUT);
    let first = client.call(RangeRequest { revision: 1, ..RangeRequest::all() }).await?;
    ensure!(first.kvs.is_empty(), "a new cluster has compacted nothing");
    for (revision, refusal) in [(-1, Some(Status::COMPACTED)), (0, None), (0, Some(Status::COMPACTED))] {
        assert_eq!(client.call(CompactionRequest { revision, physical: false }).await.err(), refusal);
    }
    for (key, value) in [("c", "5"), ("e", "1"), ("a", "4"), ("d", "2"), ("b", "3")] {
        put(&client, key, value).await?;
    }
    spans(&client).await?;
    limits_and_orders(&client).await?;
    writes(&client).await?;
    revisions_and_compactions(&client).await?;
    Ok(cluster.end().await?)
}

async fn spans(client: &Client) -> Result<()> {
    assert_eq!(client.call(RangeRequest::key("")).await, Err(Status::EMPTY_KEY));
    assert_eq!(client.call(PutRequest::new("", "v")).await, Err(Status::EMPTY_KEY));
    assert_eq!(client.call(DeleteRangeRequest::key("")).await, Err(Status::EMPTY_KEY));
    for (key, end, expected) in
        [("c", "\0", "c d e"), ("\0", "\0", "a b c d e"), ("b", "d", "b c"), ("c", "c", ""), ("d", "b", "")]
    {
        let request = RangeRequest { range_end: end.into(), ..RangeRequest::key(key) };
        assert_eq!(keys(&client.call(request).await?.kvs), expected, "{key:?} to {end:?}");
    }
    let inverted = DeleteRangeRequest { range_end: "b".into(), ..DeleteRangeRequest::key("d") };
    assert_eq!(client.call(inverted).await?.deleted, 0);
    let long = Bytes::from(vec![b'k'; 70_000]);
    assert_eq!(client.call(RangeRequest::key(long.clone())).await?.count, 0);
    assert_eq!(client.call(RangeRequest::prefix(long.clone())).await?.count, 0);
    assert_eq!(client.call(PutRequest::new(long, "")).await, Err(Status::REQUEST_TOO_LARGE));
    Ok(())
}

async fn limits_and_orders(client: &Client) -> Result<()> {
    let two = RangeRequest { limit: 2, ..RangeRequest::all() };
    let sorted = |order: SortOrder, target: SortTarget| RangeRequest {
        sort_order: order as i32,
        sort_target: target as i32,
        ..two.clone()
    };
    let newer = get(client, "d").await?.mod_revision;
    for (request, expected, more) in [
        (two.clone(), "a b", true),
        (RangeRequest { count_only: true, ..two.clone() }, "", false),
        (RangeRequest { min_mod_revision: newer, ..two.clone() }, "b d", false),
        (RangeRequest { limit: -1, revision: -1, serializable: true, ..two.clone() }, "a b c d e", false),
        (sorted(SortOrder::Descend, SortTarget::Key), "e d", true),
        (sorted(SortOrder::Ascend, SortTarget::Value), "e d", true),
        (sorted(SortOrder::Ascend, SortTarget::Create), "c e", true),
        // Without an order, only the first three keys are sorted.
        (sorted(SortOrder::None, SortTarget::Value), "b a", true),
    ] {
        let response = client.call(request.clone()).await?;
        assert_eq!(
            (&*keys(&response.kvs), response.more, response.count),
            (expected, more, 5),
            "{request:?}"
        );
    }
    let bare = client.call(RangeRequest { keys_only: true, ..two.clone() }).await?;
    ensure!(bare.kvs.iter().all(|kv| kv.value.is_empty() && kv.version == 1), "{bare:?}");
    assert_eq!(client.call(RangeRequest { sort_order: 3, ..two }).await, Err(Status::INVALID_SORT_OPTION));
    Ok(())
}

async fn writes(client: &Client) -> Result<()> {
    let replace = |value| PutRequest { prev_kv: true, ..PutRequest::new("w", value) };
    assert_eq!(client.call(replace("old")).await?.prev_kv, None);
    let old = get(client, "w").await?;
    assert_eq!(client.call(replace("new")).await?.prev_kv, Some(old.clone()));
    let touch = PutRequest { ignore_value: true, ..PutRequest::new("w", "") };
    let touched = revision(client.call(touch.clone()).await?.header.as_ref());
    let new = get(client, "w").await?;
    assert_eq!(
        (&*new.value, new.version, new.create_revision, new.mod_revision),
        (&b"new"[..], 3, old.mod_revision, touched)
    );

    let delete = DeleteRangeRequest { prev_kv: true, ..DeleteRangeRequest::key("w") };
    let deleted = client.call(delete.clone()).await?;
    assert_eq!((deleted.deleted, deleted.prev_kvs), (1, vec![new]));
    assert_eq!(client.call(delete).await?.deleted, 0);
    assert_eq!(client.call(touch).await, Err(Status::KEY_NOT_FOUND));
    assert_eq!(
        client.call(PutRequest { ignore_value: true, ..replace("v") }).await,
        Err(Status::VALUE_PROVIDED)
    );
    let both = PutRequest { ignore_lease: true, lease: 1, ..replace("v") };
    assert_eq!(client.call(both).await, Err(Status::LEASE_PROVIDED));
    let again = put(client, "w", "again").await?;
    let created = get(client, "w").await?;
    assert_eq!((created.version, created.create_revision), (1, again));
    assert_eq!(client.call(PutRequest::new("w", vec![0; 1600 << 10])).await, Err(Status::REQUEST_TOO_LARGE));
    Ok(())
}

async fn revisions_and_compactions(client: &Client) -> Result<()> {
    let (first, second) = (put(client, "r", "1").await?, put(client, "r", "2").await?);
    let last = put(client, "r", "3").await?;
    let at = |revision| client.call(RangeRequest { revision, ..RangeRequest::key("r") });
    let old = at(first).await?;
    ensure!(old.kvs[0].value == "1" && revision(old.header.as_ref()) >= last, "{old:?}");
    assert_eq!(at(first - 1).await?.count, 0);
    assert_eq!(at(last + 1000).await, Err(Status::FUTURE_REVISION));

    let compact = |revision| client.call(CompactionRequest { revision, physical: true });
    assert_eq!(compact(last + 1000).await, Err(Status::FUTURE_REVISION));
    compact(second).await?;
    assert_eq!(at(second).await?.kvs[0].value, "2");
    assert_eq!(at(second - 1).await, Err(Status::COMPACTED));
    for revision in [second, first, 0, -1] {
        assert_eq!(compact(revision).await, Err(Status::COMPACTED));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn many_keys_are_listed_at_one_revision_and_deleted_by_one_request() -> Result<()> {
    const KEYS: i64 = 17_000;
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await.with_timeout(WAIT_TIMEOUT);
    let outside = put(&client, "many0", "outside").await?;
    let filled = fill(&client, "many/", KEYS, 0).await?;

    let mut page = RangeRequest { limit: 4000, revision: filled, ..RangeRequest::prefix("many/") };
    for listed in (0..KEYS).step_by(4000) {
        let response = client.call(page.clone()).await?;
        assert_eq!((response.count, response.more), (KEYS - listed, KEYS - listed > 4000));
        assert_eq!(response.kvs[0].key, format!("many/{listed:06}"));
        page.key = [&response.kvs[response.kvs.len() - 1].key[..], b"\0"].concat().into();
        put(&client, format!("many/later{listed}"), "").await?;
    }

    let delete = DeleteRangeRequest { prev_kv: true, ..DeleteRangeRequest::prefix("many/") };
    let before = client.call(RangeRequest::prefix("many/")).await?.kvs;
    let deleted = client.call(delete).await?;
    ensure!(deleted.deleted == KEYS + 5 && deleted.prev_kvs == before, "{} were deleted", deleted.deleted);
    let after = RangeRequest { revision: revision(deleted.header.as_ref()), ..RangeRequest::all() };
    let just_before =
        RangeRequest { revision: after.revision - 1, count_only: true, ..RangeRequest::prefix("many/") };
    assert_eq!(client.call(just_before).await?.count, KEYS + 5, "the delete is atomic");
    let left = client.call(after).await?.kvs;
    assert_eq!((&*keys(&left), left[0].mod_revision), ("many0", outside));
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn large_responses_wait_for_memory_or_come_as_a_stream() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await.with_timeout(WAIT_TIMEOUT);
    for key in 0..20 {
        put(&client, format!("large/{key:02}"), vec![key; 1 << 20]).await?;
    }
    let ranges = (0..6).map(|_| RangeRequest::prefix("large/"));
    let gets = (0..20).map(|key| RangeRequest::key(format!("large/{key:02}")));
    let bytes = ranges.chain(gets).map(async |request| {
        anyhow::Ok(client.call(request).await?.kvs.iter().map(|kv| kv.value.len()).sum::<usize>())
    });
    assert_eq!(try_join_all(bytes).await?.iter().sum::<usize>(), (7 * 20) << 20);

    put(&client, "large/00", vec![99; 1 << 20]).await?;
    for (limit, keys_only, target, messages) in [
        (3, false, SortTarget::Key, 3),
        (10, true, SortTarget::Key, 1),
        (0, true, SortTarget::Key, 2),
        (20, true, SortTarget::Key, 2),
        (3, false, SortTarget::Value, 3),
        (0, true, SortTarget::Mod, 1),
    ] {
        let sort_target = target as i32;
        let request = RangeRequest { limit, keys_only, sort_target, ..RangeRequest::prefix("large/") };
        let streamed = stream_range(&client, request.clone()).await?;
        ensure!(
            streamed == (client.call(request).await?, messages),
            "the stream with a limit of {limit} differs"
        );
    }
    Ok(cluster.end().await?)
}

/// The merged messages of a `RangeStream`, and their number.
async fn stream_range(client: &Client, request: RangeRequest) -> Result<(RangeResponse, usize)> {
    let (mut sender, mut receiver) = client.stream_at::<_, RangeStreamResponse>(RANGE_STREAM_PATH).await?;
    sender.send(request).await?;
    drop(sender);
    let (mut merged, mut messages) = (RangeResponse::default(), 0);
    while let Some(RangeStreamResponse { range_response: Some(chunk) }) = receiver.next().await? {
        merged = RangeResponse { kvs: [merged.kvs, chunk.kvs].concat(), ..chunk };
        messages += 1;
    }
    Ok((merged, messages))
}

/// Kubernetes learns the present revision from a get of a key that never exists.
#[tokio::test(flavor = "multi_thread")]
async fn a_get_of_an_absent_key_shows_every_acknowledged_revision() -> Result<()> {
    let (_zookeeper, cluster) = start(3).await;
    let clients = [client(&cluster, 0).await, client(&cluster, 1).await, client(&cluster, 2).await];
    for round in 0..150 {
        let written = put(&clients[round % 3], "key", "").await?;
        let read = clients[round / 3 % 3].call(RangeRequest::key("absent")).await?;
        ensure!(revision(read.header.as_ref()) >= written, "{read:?} follows a put at {written}");
    }
    Ok(cluster.end().await?)
}
