//! Measures write unavailability during a failover, and prints one JSON line per kind of leader failure.
//!
//! ```text
//! scripts/bench failover [ROUNDS]      # default 20
//! ```
//!
//! Three nodes with default settings, one ZooKeeper (see `KV_TEST_ZOOKEEPER`), and one connected client that
//! writes sequentially. Each round measures the longest gap between two acknowledged writes around the
//! failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::Cluster;

/// How the leader fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Failure {
    /// SIGKILL.
    Killed,
    /// SIGSTOP: its connections stay.
    Silent,
    /// `kvctl kill-leader`.
    Asked,
}

/// The time of the last acknowledged write, in microseconds since the start, and the longest gap since the
/// last reset.
#[derive(Debug, Default)]
struct Writes {
    last: AtomicU64,
    longest: AtomicU64,
    ended: AtomicBool,
}

#[tokio::main]
async fn main() -> Result<()> {
    let rounds: u32 = std::env::args().nth(1).map_or(Ok(20), |rounds| rounds.parse())?;
    let cluster = Cluster::builder().nodes(3).arg("--session-timeout=6s").start_with_zookeeper().await?;
    let writes = Arc::new(Writes::default());
    let begun = Instant::now();
    let writer = tokio::spawn({
        let (client, writes) = (cluster.client(), Arc::clone(&writes));
        async move {
            while !writes.ended.load(Ordering::Relaxed) {
                if client.put("failover", "value").await.is_ok() {
                    let now = micros(begun.elapsed());
                    let gap = now - writes.last.swap(now, Ordering::Relaxed);
                    writes.longest.fetch_max(gap, Ordering::Relaxed);
                }
            }
        }
    });
    for failure in [Failure::Silent, Failure::Killed, Failure::Asked] {
        let mut times = Vec::new();
        for _ in 0..rounds {
            times.push(round(&cluster, &writes, failure).await?);
        }
        times.sort_unstable();
        let at = |part: f64| {
            #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::cast_precision_loss)]
            let index = ((times.len() - 1) as f64 * part).round() as usize;
            times[index].as_secs_f64() * 1000.0
        };
        println!(
            r#"{{"leader":"{failure:?}","rounds":{rounds},"min_ms":{:.1},"median_ms":{:.1},"p90_ms":{:.1},"max_ms":{:.1}}}"#,
            at(0.0),
            at(0.5),
            at(0.9),
            at(1.0)
        );
    }
    writes.ended.store(true, Ordering::Relaxed);
    writer.await?;
    cluster.end().await?;
    Ok(())
}

/// Fails and restarts one leader. Returns the longest gap between acknowledgements.
async fn round(cluster: &Cluster, writes: &Writes, failure: Failure) -> Result<Duration> {
    let leader = cluster.leader().await?;
    progress(writes).await?;
    writes.longest.store(0, Ordering::Relaxed);
    match failure {
        Failure::Killed => cluster.kill(leader)?,
        Failure::Silent => cluster.pause(leader)?,
        Failure::Asked => {
            let output = cluster.kvctl(&["kill-leader"]).await?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
    }
    let others: Vec<usize> = (0..3).filter(|&node| node != leader).collect();
    cluster.leader_among(&others).await.context("another leads")?;
    progress(writes).await?;
    let longest = writes.longest.load(Ordering::Relaxed);
    match failure {
        Failure::Silent => cluster.resume(leader)?,
        Failure::Killed => cluster.start_node(leader)?,
        Failure::Asked => {
            cluster.wait_ended(leader).await?;
            cluster.start_node(leader)?;
        }
    }
    cluster.wait_ready().await?;
    ensure!(longest > 0, "nothing was written");
    Ok(Duration::from_micros(longest))
}

/// Waits for some more writes.
async fn progress(writes: &Writes) -> Result<()> {
    for _ in 0..20 {
        let last = writes.last.load(Ordering::Relaxed);
        let more = async {
            while writes.last.load(Ordering::Relaxed) == last {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), more).await.context("no write is acknowledged")?;
    }
    Ok(())
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
