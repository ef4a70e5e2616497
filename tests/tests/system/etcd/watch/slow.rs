//! Clients that do not read.

use anyhow::Result;
use quorumkv_etcd::messages::{CompactionRequest, DeleteRangeRequest, WatchCreateRequest};
use quorumkv_etcd::status::{Code, Status};

use super::stream::{Stream, from, put_all, revisions_of, until_metric, write};
use crate::etcd::support::{client, start};

const MIB: usize = 1 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_stalls_delays_nobody_and_loses_nothing_until_a_compaction_passes_it() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let writer = client(&cluster, 0).await;
    let mut stalled = Vec::new();
    for _ in 0..20 {
        stalled.push(Stream::with(&client(&cluster, 0).await, from(0)).await?);
    }
    let (mut fast, mut written) = (Stream::with(&writer, from(0)).await?, Vec::new());
    for _ in 0..24 {
        written.extend(put_all(&writer, 1, MIB).await?);
        fast.expect(&written[written.len() - 1..]).await?;
    }
    // A copy of these events for each client would take 480 MiB.
    let peak = cluster.peak_mib(0)?;
    assert!(peak < 300, "{peak} MiB");

    // With history, the ring does not keep them either.
    until_metric(&cluster, "kvd_watch_ring_bytes", |bytes| bytes < (2 * MIB) as f64).await?;
    stalled[0].expect(&written).await?;
    writer.call(CompactionRequest { revision: written[23], physical: false }).await?;
    let mut seen = Vec::new();
    let last = loop {
        match stalled[1].next().await? {
            answer if answer.canceled => break answer,
            answer => seen.extend(revisions_of(&answer.events)),
        }
    };
    assert_eq!((&*seen, last.compact_revision), (&written[..seen.len()], written[23]));
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_streams_beyond_their_memory_are_ended_and_may_resume() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let writer = client(&cluster, 0).await;
    put_all(&writer, 8, MIB).await?;
    // Each stalls after the revision's first answer, and keeps 8 MiB for the other two watches.
    let mut stalled = Vec::new();
    for _ in 0..10 {
        let watch = || WatchCreateRequest { prev_kv: true, ..from(0) };
        let mut stream = Stream::with(&client(&cluster, 0).await, watch()).await?;
        for _ in 0..2 {
            stream.ask(watch()).await?;
        }
        stalled.push(stream);
    }
    let mut fast = Stream::with(&writer, from(0)).await?;
    let deleted = write(&writer, vec![DeleteRangeRequest::prefix("key/").into()]).await?;
    fast.expect(&[deleted; 8]).await?;
    until_metric(&cluster, "kvd_watch_streams", |streams| streams <= 9.0).await?;
    fast.expect(&put_all(&writer, 1, MIB).await?).await?;

    let mut outcomes = Vec::new();
    for mut stream in stalled {
        let read = async {
            for _ in 0..3 {
                assert_eq!(revisions_of(&stream.next().await?.events), [deleted; 8]);
            }
            anyhow::Ok(())
        };
        outcomes.push(read.await.err().map(|error| error.downcast::<Status>().expect("a status").code));
    }
    assert!(outcomes.contains(&None) && outcomes.contains(&Some(Code::Unavailable)), "{outcomes:?}");
    assert!(outcomes.iter().flatten().all(|&code| code == Code::Unavailable), "{outcomes:?}");
    Ok(cluster.end().await?)
}
