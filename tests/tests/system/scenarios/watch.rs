//! Watches deliver every change once and in order, whatever happens to the nodes.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorumkv_client::{Client, Event, EventKind, Limit, Op, Rejection, Retention, Span, Txn, Version, Watch};
use quorumkv_protocol::watch::{WatchFilter, WatchId, WatchRequest, WatchResponse};
use quorumkv_protocol::{Request, Response};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use tokio::time::timeout;

use crate::scenarios::transactions::rejection;
use crate::scenarios::wire::Connection;

const MIB: usize = 1 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_survives_the_failures_of_its_node_without_history() -> Result<()> {
    survives_failures(false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_survives_the_failures_of_its_node_with_history() -> Result<()> {
    survives_failures(true).await
}

async fn survives_failures(has_history: bool) -> Result<()> {
    let cluster = Cluster::builder().fast_failover().nodes(3).start_with_zookeeper().await?;
    let client = cluster.client();
    if has_history {
        client.enable_history(Retention::default()).await?;
    }
    let mut watch = client.watch(Span::prefix("key/")).start().await?;
    let mut idle = client.watch("idle").start().await?;
    for failure in ["kill", "kill the leader", "pause", "stop"] {
        let mut written = put_all(&client, 20, 10).await?;
        let node = if failure == "kill the leader" {
            cluster.leader().await?
        } else {
            node_of(&cluster, &watch).await?
        };
        match failure {
            "pause" => cluster.pause(node)?,
            "stop" => _ = cluster.terminate(node).await?,
            _ => cluster.kill(node)?,
        }
        written.extend(put_all(&client, 20, 10).await?);
        expect(&mut watch, &written).await.context(failure)?;
        if failure == "pause" {
            cluster.resume(node)?;
        } else {
            cluster.start_node(node)?;
        }
        cluster.wait_ready().await?;
    }
    let last = client.put("idle", "at last").await?.version;
    expect(&mut idle, &[last]).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_leaves_a_node_that_is_cut_off_or_drained() -> Result<()> {
    let cluster = Cluster::builder().proxied().start_with_zookeeper().await?;
    let client = cluster.client();
    // The first leader is the hard case: it has never been up to date as a follower.
    let node = cluster.leader().await?;
    let mut watch = loop {
        // Each client begins at a random node.
        let watch = cluster.client().watch(Span::prefix("key/")).start().await?;
        if node_of(&cluster, &watch).await? == node {
            break watch;
        }
    };
    let others = [(node + 1) % 3, (node + 2) % 3];
    for other in others {
        cluster.cut(node, other).await?;
        cluster.cut(other, node).await?;
    }
    expect(&mut watch, &put_all(&cluster.client_of(&others), 3, 10).await?).await?;
    cluster.heal_all();
    cluster.wait_ready().await?;

    let node = node_of(&cluster, &watch).await?;
    client.drain(cluster.endpoint(node), false).await?;
    until_metric(&cluster, node, "kvd_watch_streams", 0.0).await?;
    expect(&mut watch, &put_all(&client, 3, 10).await?).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn without_history_a_watch_finds_the_node_that_still_has_its_events() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let written = put_all(&cluster.client(), 5, 10).await?;
    let after = written[0].previous();
    for node in [0, 1] {
        // The node must have applied the writes, or its log would replay them after the restart.
        cluster.client_of(&[node]).watch("key").start().await?;
        cluster.terminate(node).await?;
        cluster.restart(&[node]).await?;
    }
    let lost = rejection(cluster.client_of(&[0, 1]).watch(Span::ALL).after(after).start().await);
    ensure!(matches!(lost, Some(Rejection::Compacted { oldest }) if oldest > written[4]), "{lost:?}");
    // Each client begins at a random node.
    for _ in 0..8 {
        let mut watch = cluster.client().watch(Span::ALL).after(after).start().await?;
        expect(&mut watch, &written).await?;
        ensure!(node_of(&cluster, &watch).await? == 2);
    }
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_continues_from_the_history_that_a_snapshot_has_brought() -> Result<()> {
    let builder = Cluster::builder().nodes(3).arg("--log-segment-kib=16384").arg("--log-retain-kib=1");
    let cluster = builder.start_with_zookeeper().await?;
    let leader = cluster.leader().await?;
    let (client, node) = (cluster.client_of(&[leader]), (leader + 1) % 3);
    client.enable_history(Retention::default()).await?;
    let mut watch = cluster.client_of(&[node]).watch(Span::prefix("key/")).with_previous().start().await?;
    cluster.kill(node)?;
    let (first, _) = crate::scenarios::restore::segments(cluster.data_dir(leader))?;
    let mut written = put_all(&client, 40, MIB).await?;
    let is_trimmed = async || -> Result<()> {
        ensure!(crate::scenarios::restore::segments(cluster.data_dir(leader))?.0 > first);
        Ok(())
    };
    wait_until(WAIT_TIMEOUT * 2, "the leader has trimmed its log", is_trimmed).await?;
    cluster.restart(&[node]).await?;
    written.extend(put_all(&client, 3, 10).await?);
    let events = expect(&mut watch, &written).await?;
    ensure!(events[..40].iter().all(|event| event.previous.is_none() && event.item.value.len() == MIB));
    ensure!(events[40].previous.as_deref() == Some(&events[0].item));
    ensure!(cluster.metric(node, "kvd_snapshots_received_total").await? > 0.0, "no snapshot was received");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_watch_delays_no_other_and_ends_only_when_a_compaction_passes_it() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let client = cluster.client();
    client.enable_history(Retention::default()).await?;
    let start = async || client.watch(Span::prefix("key/")).start().await;
    let (mut fast, mut slow, mut abandoned) = (start().await?, start().await?, start().await?);
    let mut written = Vec::new();
    for _ in 0..12 {
        written.extend(put_all(&client, 1, MIB).await?);
        expect(&mut fast, &written[written.len() - 1..]).await?;
    }
    until_metric(&cluster, 0, "kvd_watches", 1.0).await?;
    expect(&mut slow, &written).await?;

    client.compact(written[11]).await?;
    expect(&mut abandoned, &written[..4]).await?;
    ensure!(rejection(abandoned.next().await) == Some(Rejection::Compacted { oldest: written[11] }));
    ensure!(abandoned.upto() < written[4]);
    drop((fast, slow));
    until_metric(&cluster, 0, "kvd_watches", 0.0).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_larger_than_a_frame_arrives_whole() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let client = cluster.client();
    client.enable_history(Retention::default()).await?;
    let written = put_all(&client, 3, 8 * MIB).await?;
    let mut watch = client.watch(Span::prefix("key/")).with_previous().start().await?;
    // One event alone has two values of the maximum size.
    let replaced = client.put("key/0", vec![1; 8 * MIB]).await?.version;
    let events = expect(&mut watch, &[replaced]).await?;
    ensure!(events[0].previous.as_ref().is_some_and(|item| item.version == written[0]));

    let txn = Txn::new().then([Op::put("key/z", "last"), Op::delete(Span::range("key/0", "key/9"))]);
    let version = client.txn(txn).await?.version;
    let changes = timeout(WAIT_TIMEOUT, watch.next()).await??;
    ensure!(changes.versions().map(|(version, events)| (version, events.len())).eq([(version, 4)]));
    let (put, deletes) = changes.events().split_first().context("no events")?;
    ensure!(put.kind == EventKind::Put && put.previous.is_none());
    for delete in deletes {
        let previous = delete.previous.as_ref().context("no previous value")?;
        ensure!(delete.kind == EventKind::Delete && previous.value.len() == 8 * MIB);
    }
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_future_versions_and_limits() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let client = cluster.client();
    // A new cluster logs its protocol version before this write.
    client.put("first", "").await?;
    let mut idle = client.watch("idle").start().await?;
    let mut future = client.watch_all(["key/0", "key/2"]).after(idle.after().next()).start().await?;
    let written = put_all(&client, 3, 10).await?;
    ensure!(written[0] == future.after());
    expect(&mut future, &written[2..]).await?;

    // An entry without events counts too.
    let last = client.delete("absent").await?.version;
    while idle.upto() < last {
        idle.request_progress();
        ensure!(timeout(WAIT_TIMEOUT, idle.next()).await??.events().is_empty());
    }

    let exceeds = |limit| Some(Rejection::LimitExceeded(limit));
    ensure!(rejection(client.watch("key").with_previous().start().await) == Some(Rejection::HistoryOff));
    ensure!(rejection(client.watch_all(["key"; 1025]).start().await) == exceeds(Limit::WatchSpans));
    ensure!(rejection(client.watch(vec![0; 70_000]).start().await) == exceeds(Limit::KeyBytes));
    let (long, mut watches) = (Span::key(vec![1; 60_000]), Vec::new());
    let refused = loop {
        match client.watch_all(vec![long.clone(); 170]).start().await {
            Ok(watch) if watches.len() < 30 => watches.push(watch),
            result => break rejection(result),
        }
    };
    ensure!(refused == exceeds(Limit::WatchBytes), "{refused:?}");

    client.close().await;
    ensure!(timeout(Duration::from_secs(10), idle.next()).await?.is_err());
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_do_not_read_take_no_memory_and_delay_nobody() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let client = cluster.client();
    let mut stalled = Vec::new();
    for _ in 0..50 {
        stalled.push(open_stream(&cluster).await?);
    }
    let mut watch = client.watch(Span::ALL).start().await?;
    for _ in 0..24 {
        expect(&mut watch, &put_all(&client, 1, MIB).await?).await?;
    }
    // A copy of these events for each client would take 1,200 MiB.
    let peak = cluster.peak_mib(0)?;
    ensure!(peak < 400, "{peak} MiB");
    drop(stalled);
    until_metric(&cluster, 0, "kvd_watches", 1.0).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_opening_is_refused_and_a_duplicate_id_closes_the_stream() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let mut connection = Connection::open(cluster.endpoint(0)).await?;
    connection.request(Request::Status).await?;
    let late = connection.request(Request::OpenWatchStream).await?;
    ensure!(matches!(late, Response::Failed(_)), "{late:?}");

    let mut stream = open_stream(&cluster).await?;
    while let Ok(response) = stream.exchange_on_stream(&create()).await {
        ensure!(matches!(response, WatchResponse::Progress { .. }), "{response:?}");
    }
    until_metric(&cluster, 0, "kvd_watches", 0.0).await?;
    Ok(cluster.end().await?)
}

fn create() -> WatchRequest {
    let filter = WatchFilter { spans: vec![Span::ALL], previous: false };
    WatchRequest::Create { watch: WatchId(1), filter, after: None }
}

/// A stream with a watch of all keys, without the client library.
async fn open_stream(cluster: &Cluster) -> Result<Connection> {
    let mut connection = Connection::open(cluster.endpoint(0)).await?;
    let opened = connection.request(Request::OpenWatchStream).await?;
    ensure!(opened == Response::WatchStreamOpened, "{opened:?}");
    let mut response = connection.exchange_on_stream(&create()).await?;
    while !matches!(response, WatchResponse::Created { .. }) {
        response = connection.exchange_on_stream(&WatchRequest::Progress).await?;
    }
    Ok(connection)
}

/// Puts `key/0` and the following keys, one after the other. Returns their versions.
async fn put_all(client: &Client, count: usize, bytes: usize) -> Result<Vec<Version>> {
    let mut versions = Vec::new();
    for number in 0..count {
        versions.push(client.put(format!("key/{number}"), vec![0; bytes]).await?.version);
    }
    Ok(versions)
}

/// Reads the next events, which must have exactly these versions.
async fn expect(watch: &mut Watch, versions: &[Version]) -> Result<Vec<Event>> {
    let mut events = Vec::new();
    while events.len() < versions.len() {
        let changes = timeout(WAIT_TIMEOUT, watch.next()).await;
        events.extend_from_slice(changes.with_context(|| format!("only {} events", events.len()))??.events());
    }
    let got: Vec<_> = events.iter().map(|event| event.item.version).collect();
    ensure!(got == versions, "got {got:?} instead of {versions:?}");
    Ok(events)
}

/// The node that serves a watch.
async fn node_of(cluster: &Cluster, watch: &Watch) -> Result<usize> {
    let node = async || -> Result<usize> {
        let Some(endpoint) = watch.endpoint() else { bail!("it is not connected") };
        (0..cluster.size()).find(|&node| cluster.endpoint(node) == endpoint.as_str()).context("no such node")
    };
    Ok(wait_until(WAIT_TIMEOUT, "the watch is connected", node).await?)
}

async fn until_metric(cluster: &Cluster, node: usize, name: &str, expected: f64) -> Result<()> {
    let is_reached = async || -> Result<()> {
        let value = cluster.metric(node, name).await?;
        ensure!(value == expected, "it is {value}");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, &format!("{name} is {expected}"), is_reached).await?)
}
