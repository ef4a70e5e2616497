//! The answers of the Watch service. Those of a failing cluster and to slow clients are in the submodules.

mod failures;
mod slow;
mod stream;

use std::time::{Duration, Instant};

use anyhow::Result;
use quorumkv_etcd::messages::{
    CompactionRequest, Compare, DeleteRangeRequest, Event, KeyValue, LeaseGrantRequest, PutRequest,
    TxnRequest, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchResponse,
};

use self::stream::{Stream, from, put, put_all, revision, revisions_of, until_metric, write};
use crate::etcd::support::{client, start};

const KIB: usize = 1 << 10;

#[tokio::test(flavor = "multi_thread")]
async fn creates_and_cancels_are_answered_in_order() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    let present = put(&client, "other", "").await?;
    let mut stream = Stream::open(&client).await?;
    let with_id = |watch_id| WatchCreateRequest { watch_id, ..from(0) };
    let reversed = WatchCreateRequest { range_end: "a".into(), ..from(0) };
    for request in [with_id(0), with_id(1), with_id(0), with_id(1), reversed, from(-1)] {
        stream.send(request).await?;
    }
    for watch_id in [77, 0, 1, 1] {
        stream.send(WatchCancelRequest { watch_id }).await?;
    }
    stream.send(with_id(1)).await?;
    stream.send(WatchCancelRequest { watch_id: 2 }).await?;
    for expected in [
        (0, true, false, ""),
        (1, true, false, ""),
        (2, true, false, ""),
        (-1, true, true, "mvcc: duplicate watch ID provided on the WatchStream"),
        (-1, true, true, "mvcc: watcher range is empty"),
        (-1, true, true, "etcdserver: mvcc: required revision has been compacted"),
        (0, false, true, ""),
        (1, false, true, ""),
        (1, true, false, ""),
        (2, false, true, ""),
    ] {
        let answer = stream.next().await?;
        assert_eq!((answer.watch_id, answer.created, answer.canceled, &*answer.cancel_reason), expected);
        assert!(revision(&answer.header) >= present);
    }

    // Only the watch that was created again is left, and it outlives the client's side of the stream.
    stream.half_close();
    for _ in 0..2 {
        let written = put_all(&client, 1, 1).await?;
        let answer = stream.next().await?;
        assert_eq!((answer.watch_id, revisions_of(&answer.events)), (1, written));
    }
    drop(stream);
    until_metric(&cluster, "kvd_watch_streams", |streams| streams == 0.0).await?;
    assert_eq!(cluster.metric(0, "kvd_watches").await?, 0.0);
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_comes_in_one_answer_with_the_keys_and_kinds_that_were_asked_for() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    let first = put(&client, "key/a", "old").await?;
    let mut all = Stream::with(&client, WatchCreateRequest { prev_kv: true, ..from(0) }).await?;
    let mut deletes = Stream::with(&client, WatchCreateRequest { filters: vec![0], ..from(0) }).await?;
    let mut puts = Stream::with(&client, WatchCreateRequest { filters: vec![1], ..from(0) }).await?;
    let mut lowest = Stream::with(&client, WatchCreateRequest::default()).await?;
    let mut rest =
        Stream::with(&client, WatchCreateRequest { range_end: "\0".into(), ..WatchCreateRequest::key("l") })
            .await?;

    let lease = client.call(LeaseGrantRequest::new(60)).await?.id;
    let leased = PutRequest { lease, ..PutRequest::new("key/b", "b") };
    let second = write(&client, vec![leased.into(), PutRequest::new("key/a", "new").into()]).await?;
    let third = write(&client, vec![DeleteRangeRequest::key("key/a").into()]).await?;
    let item = |key: &'static str, value: &'static str, create_revision, mod_revision, version| KeyValue {
        key: key.into(),
        value: value.into(),
        create_revision,
        mod_revision,
        version,
        lease: if value == "b" { lease } else { 0 },
    };
    let (old, new) = (item("key/a", "old", first, first, 1), item("key/a", "new", first, second, 2));
    let deleted = Event { r#type: 1, kv: Some(item("key/a", "", 0, third, 0)), prev_kv: None };
    let expected = [
        Event { r#type: 0, kv: Some(item("key/b", "b", second, second, 1)), prev_kv: None },
        Event { r#type: 0, kv: Some(new.clone()), prev_kv: Some(old) },
        Event { prev_kv: Some(new), ..deleted.clone() },
    ];
    assert_eq!(all.expect(&[second, second, third]).await?, expected);
    assert_eq!(deletes.expect(&[third]).await?, [deleted]);
    assert_eq!(puts.expect(&[second, second]).await?[1].prev_kv, None);
    assert!(puts.progress().await? >= third);
    lowest.expect(&[put(&client, "\0", "").await?]).await?;
    rest.expect(&[put(&client, "zzz", "").await?]).await?;
    // Previous values of single recent events take no thread.
    assert_eq!(cluster.metric(0, "kvd_watch_history_reads_total").await?, 0.0);
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_is_inclusive_from_the_compacted_revision_into_the_future() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    let first = put_all(&client, 2, 1).await?;
    Stream::with(&client, WatchCreateRequest { prev_kv: true, ..from(1) }).await?.expect(&first).await?;
    let deleted = write(&client, vec![DeleteRangeRequest::key("key/0").into()]).await?;
    let later = put(&client, "key/1", "").await?;
    client.call(CompactionRequest { revision: deleted, physical: true }).await?;

    let mut oldest = Stream::with(&client, WatchCreateRequest { prev_kv: true, ..from(deleted) }).await?;
    let events = oldest.expect(&[deleted, later]).await?;
    assert_eq!([0, 1].map(|index| events[index].prev_kv.is_some()), [false, true]);
    let mut gone = Stream::with(&client, from(deleted - 1)).await?;
    let canceled = gone.next().await?;
    assert_eq!(revision(&canceled.header), 0);
    let header = canceled.header.clone();
    assert_eq!(
        canceled,
        WatchResponse { header, canceled: true, compact_revision: deleted, ..Default::default() }
    );

    let start = oldest.progress().await? + 4;
    let mut future = Stream::with(&client, from(start)).await?;
    let written =
        Vec::from_iter(put_all(&client, 6, 1).await?.into_iter().filter(|&written| written >= start));
    future.expect(&written).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_fragment_splits_a_large_revision() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    put_all(&client, 7, 400 * KIB).await?;
    let mut stream = Stream::with(&client, WatchCreateRequest { prev_kv: true, ..from(0) }).await?;
    for _ in 0..2 {
        stream.ask(WatchCreateRequest { prev_kv: true, fragment: true, ..from(0) }).await?;
    }
    let deleted = write(&client, vec![DeleteRangeRequest::prefix("key/").into()]).await?;
    let mut outlines = Vec::new();
    while outlines.len() < 5 {
        let answer = stream.next().await?;
        assert_eq!(revisions_of(&answer.events), vec![deleted; answer.events.len()]);
        outlines.push((answer.watch_id, answer.events.len(), answer.fragment));
    }
    let fragments = |id| [(id, 5, true), (id, 2, false)];
    assert_eq!(outlines, [&[(0, 7, false)][..], &fragments(1), &fragments(2)].concat());
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn requested_progress_follows_all_events_and_names_the_last_change() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    let written = put_all(&client, 20, 100 * KIB).await?;
    let mut stream = Stream::open(&client).await?;
    stream.send(from(written[0])).await?;
    stream.send(WatchProgressRequest {}).await?;
    assert!(stream.next().await?.created);
    stream.expect(&written).await?;
    let answer = stream.next().await?;
    assert!(answer.watch_id == -1 && revision(&answer.header) >= written[19], "{answer:?}");

    // Neither entry has an event.
    let failed = TxnRequest {
        compare: vec![Compare::mod_revision("key/0", 1)],
        success: vec![PutRequest::new("key/0", "").into()],
        failure: Vec::new(),
    };
    client.call(failed).await?;
    client.call(LeaseGrantRequest::new(60)).await?;
    let present = stream.progress().await?;
    assert_eq!(present, written[19]);

    // Progress would make a client resume this watch before its start.
    stream.ask(from(present + 6)).await?;
    stream.send(WatchProgressRequest {}).await?;
    while put(&client, "other", "").await? < present + 5 {}
    let late = stream.next().await?;
    assert!(late.watch_id == -1 && revision(&late.header) >= present + 5, "{late:?}");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_watch_is_told_of_progress_if_it_asks_and_no_compaction_passes_it() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    let mut stream = Stream::with(&client, WatchCreateRequest::key("silent")).await?;
    let asked = Instant::now();
    stream
        .ask(WatchCreateRequest { progress_notify: true, prev_kv: true, ..WatchCreateRequest::key("idle") })
        .await?;
    let written = put_all(&client, 3, 1).await?;
    client.call(CompactionRequest { revision: written[2], physical: false }).await?;
    let mut answer = stream.next().await?;
    assert!(asked.elapsed() >= Duration::from_secs(5));
    if revision(&answer.header) < written[2] {
        // On a busy machine, the first report may come before the puts.
        answer = stream.next().await?;
    }
    assert_eq!(revision(&answer.header), written[2]);
    assert_eq!(answer, WatchResponse { header: answer.header.clone(), watch_id: 1, ..Default::default() });
    stream.expect(&[put(&client, "idle", "").await?]).await?;
    Ok(cluster.end().await?)
}
