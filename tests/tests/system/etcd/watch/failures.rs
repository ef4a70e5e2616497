//! Watch streams while nodes fail.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorumkv_etcd::messages::{
    CompactionRequest, DeleteRangeRequest, LeaseKeepAliveRequest, WatchCancelRequest, WatchCreateRequest,
};
use quorumkv_etcd::status::{Code, Status};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;

use super::stream::{Stream, from, put, put_all, revisions_of, write};
use crate::etcd::support::{client, compact_by_age, start};

/// Whether clientv3 resumes its watches after this error.
fn is_resumable(status: &Status) -> bool {
    status.code == Code::Unavailable && *status != Status::NO_LEADER
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_ends_no_stream_and_fails_no_create() -> Result<()> {
    let (_zookeeper, cluster) = start(3).await;
    let leader = cluster.leader().await?;
    let survivor = client(&cluster, (leader + 1) % 3).await.requiring_leader();
    let mut stream = Stream::with(&survivor, from(0)).await?;
    let mut doomed = Stream::with(&client(&cluster, leader).await.requiring_leader(), from(0)).await?;
    let before = put_all(&survivor, 3, 10).await?;
    stream.expect(&before).await?;
    doomed.expect(&before).await?;

    cluster.kill(leader)?;
    let created = stream.ask(WatchCreateRequest::key("other")).await?;
    assert!(created.created && !created.canceled, "{created:?}");
    assert_eq!(stream.progress().await?, before[2]);
    assert!(stream.ask(WatchCancelRequest { watch_id: 1 }).await?.canceled);
    let after = put_all(&survivor, 3, 10).await?;
    stream.expect(&after).await?;

    assert!(is_resumable(&doomed.end().await?));
    cluster.start_node(leader)?;
    let resumed = WatchCreateRequest { prev_kv: true, ..from(before[2] + 1) };
    let events = Stream::with(&client(&cluster, leader).await, resumed).await?.expect(&after).await?;
    assert!(events.iter().all(|event| event.prev_kv.is_some()));
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_drained_or_stopped_lets_its_clients_resume() -> Result<()> {
    let (_zookeeper, cluster) = start(3).await;
    let mut drained = Stream::with(&client(&cluster, 0).await.requiring_leader(), from(0)).await?;
    let mut stopped = Stream::with(&client(&cluster, 1).await.requiring_leader(), from(0)).await?;
    cluster.client().drain(cluster.endpoint(0), false).await?;
    assert_eq!(drained.end().await?, Status::STOPPED);
    assert!(cluster.terminate(1).await?.success());
    let status = stopped.end().await?;
    assert!(is_resumable(&status), "{status:?}");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_sends_away_only_clients_that_require_a_leader() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().proxied().etcd().start(&zookeeper).await?;
    let node = cluster.leader().await?;
    let client = client(&cluster, node).await;
    let mut stream = Stream::with(&client.requiring_leader(), from(0)).await?;
    let mut patient = Stream::with(&client, from(0)).await?;
    let (_renewals, mut idle) = client.requiring_leader().stream::<LeaseKeepAliveRequest>().await?;
    let cut = Instant::now();
    for other in [(node + 1) % 3, (node + 2) % 3] {
        cluster.cut(node, other).await?;
        cluster.cut(other, node).await?;
    }
    assert_eq!(stream.end().await?, Status::NO_LEADER);
    let is_leaderless = async || -> Result<()> {
        let status = Stream::open(&client.requiring_leader()).await?.end().await?;
        ensure!(status == Status::NO_LEADER, "{status:?}");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the node says that it has no leader", is_leaderless).await?;
    assert!(cut.elapsed() >= Duration::from_secs(3));
    let ended = tokio::time::timeout(WAIT_TIMEOUT, idle.next()).await?;
    assert_eq!(ended.map_err(|status| status.code), Err(Code::Unavailable));
    let mut late = Stream::with(&client, from(0)).await?;

    cluster.heal_all();
    let watch = async || Stream::with(&client.requiring_leader(), from(0)).await;
    let mut stream = wait_until(WAIT_TIMEOUT, "the node serves watches again", watch).await?;
    let written = put_all(&client, 1, 10).await?;
    for stream in [&mut stream, &mut patient, &mut late] {
        stream.expect(&written).await?;
    }
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_neither_loses_nor_repeats_an_event() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let builder = Cluster::builder().etcd().arg("--log-segment-kib=16384").arg("--log-retain-kib=1");
    let cluster = builder.start(&zookeeper).await?;
    let leader = cluster.leader().await?;
    let (writer, node) = (client(&cluster, leader).await, (leader + 1) % 3);
    let mut stream = Stream::with(&client(&cluster, node).await, from(0)).await?;
    let mut written = put_all(&writer, 1, 10).await?;
    let mut seen = revisions_of(&stream.next().await?.events);
    cluster.pause(node)?;
    let files = std::fs::read_dir(cluster.data_dir(leader).join("log"))?.flatten().map(|file| file.path());
    let first = files.filter(|path| path.extension() == Some("wal".as_ref())).min().context("no log")?;
    written.extend(put_all(&writer, 40, 1 << 20).await?);
    let is_trimmed = async || -> Result<()> {
        ensure!(!first.exists());
        Ok(())
    };
    wait_until(WAIT_TIMEOUT * 2, "the leader has trimmed its log", is_trimmed).await?;
    cluster.resume(node)?;
    while seen.len() < written.len() {
        match stream.next().await {
            Ok(answer) => seen.extend(revisions_of(&answer.events)),
            // After a long pause, the node sends its clients away until it has caught up.
            Err(error) => {
                ensure!(error.downcast_ref().is_some_and(is_resumable), error);
                let resume = async || {
                    Stream::with(&client(&cluster, node).await, from(seen[seen.len() - 1] + 1)).await
                };
                stream = wait_until(WAIT_TIMEOUT, "the node serves watches again", resume).await?;
            }
        }
    }
    assert_eq!(seen, written);
    assert!(cluster.metric(node, "kvd_snapshots_received_total").await? > 0.0, "no snapshot was received");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_watch_resumes_after_a_kill_although_its_start_is_compacted() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let etcd = client(&cluster, 0).await;
    put(&etcd, "idle/a", "").await?;
    let heard = put(&etcd, "gone/a", "").await?;
    let mut stream = Stream::with(&etcd, WatchCreateRequest::prefix("idle/")).await?;
    write(&etcd, vec![DeleteRangeRequest::key("gone/a").into()]).await?;
    let last = put_all(&etcd, 3, 1).await?[2];
    compact_by_age(&cluster, last).await?;
    assert_eq!(stream.progress().await?, last);
    ensure!(cluster.kvctl(&["history", "on", "--keep", "1h"]).await?.status.success());
    cluster.kill(0)?;
    cluster.start_node(0)?;

    let etcd = client(&cluster, 0).await;
    let deleted = write(&etcd, vec![DeleteRangeRequest::key("idle/a").into()]).await?;
    let resume = async |prefix: &'static str| {
        Stream::with(
            &etcd,
            WatchCreateRequest { start_revision: heard + 1, ..WatchCreateRequest::prefix(prefix) },
        )
        .await
    };
    resume("idle/").await?.expect(&[deleted]).await?;
    // clientv3 resumes at the revision that created its watch.
    let at_put = WatchCreateRequest { start_revision: heard - 1, ..WatchCreateRequest::prefix("idle/") };
    Stream::with(&etcd, at_put).await?.expect(&[heard - 1, deleted]).await?;
    for changed in ["gone/", "key/"] {
        assert_eq!(resume(changed).await?.next().await?.compact_revision, last);
    }
    etcd.call(CompactionRequest { revision: deleted, physical: false }).await?;
    assert_eq!(resume("idle/").await?.next().await?.compact_revision, deleted);
    Ok(cluster.end().await?)
}
