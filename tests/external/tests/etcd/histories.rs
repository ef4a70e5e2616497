//! Runs the transactional workload through the etcd port while nodes are killed and paused, and checks its
//! history.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use quorumkv_chaos::etcd::{EtcdApi, Ports};
use quorumkv_checker::transactional::{Tolerance, check};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{CompactionRequest, RangeRequest};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::zookeeper::{ZooKeeper, random};
use quorumkv_workload::{Settings, Workload};

const TOLERANCE: Tolerance = Tolerance { clock_drift_percent: 1, expiry_delay: 10_000_000_000 };

/// How often each fault happens.
const ROUNDS: usize = 2;

/// The number of answered writes during each fault, and after it.
const WRITES: u64 = 100;

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    Pause,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_under_kills_and_pauses_is_strictly_serializable() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().etcd().fast_failover().start(&zookeeper).await?;
    let ports = Ports::new(cluster.etcd_urls(), Vec::new());
    let mut mark = revision(&cluster, 0).await?.1;
    let settings = Settings {
        prefix: "native/".to_owned(),
        duration: Duration::from_secs(200),
        has_history: true,
        seed: random(),
    };
    let mut clients = 0;
    let workload = Workload::start_through(&settings, || {
        clients += 1;
        Ok::<_, Infallible>((cluster.client(), Box::new(EtcdApi::new(&ports, clients)) as _))
    })?;
    for _ in 0..ROUNDS {
        for (fault, distance) in [(Fault::Kill, 0), (Fault::Kill, 1), (Fault::Pause, 0), (Fault::Pause, 2)] {
            let victim = (cluster.leader().await? + distance) % cluster.size();
            inject(&cluster, &ports, fault, victim).await?;
        }
        // Like Kubernetes, it compacts at the revision of the round before.
        let (client, now) = revision(&cluster, 0).await?;
        client
            .call(CompactionRequest { revision: std::mem::replace(&mut mark, now), physical: false })
            .await?;
    }
    let history = workload.finish(WAIT_TIMEOUT).await?;
    ensure!(ports.problems().is_empty(), "{:?}", ports.problems());
    let coverage = check(&history, TOLERANCE).map_err(|anomaly| anyhow!("{anomaly}"))?;
    let resumptions = ports.resumptions.load(Ordering::Relaxed);
    println!("{coverage:?}, {resumptions} resumptions");
    // One of them may be the workload's final request, which meets no fault.
    let old_reads = coverage.old_reads.saturating_sub(1);
    let counts = [coverage.reads, old_reads, coverage.events, coverage.expiries, coverage.locks, resumptions];
    ensure!(counts.iter().all(|count| *count > 0), "the history lacks a kind of operation");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_that_ends_at_once_covers_each_kind_of_request() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().etcd().start(&zookeeper).await?;
    // Once etcd's port answers, the cluster keeps history.
    revision(&cluster, 0).await?;
    let settings =
        Settings { prefix: "short/".to_owned(), duration: Duration::ZERO, has_history: true, seed: random() };
    let workload = Workload::start(&settings, || Ok::<_, Infallible>(cluster.client()))?;
    let history = workload.finish(WAIT_TIMEOUT).await?;
    let covered = check(&history, TOLERANCE).map_err(|anomaly| anyhow!("{anomaly}"))?;
    let counts = [covered.transactions, covered.old_reads, covered.leases, covered.locks];
    ensure!(counts.iter().all(|count| *count > 0), "{covered:?}");
    Ok(cluster.end().await?)
}

async fn inject(cluster: &Cluster, ports: &Ports, fault: Fault, victim: usize) -> Result<()> {
    match fault {
        Fault::Kill => cluster.kill(victim)?,
        Fault::Pause => cluster.pause(victim)?,
    }
    wait_for_writes(ports).await?;
    match fault {
        Fault::Kill => cluster.start_node(victim)?,
        Fault::Pause => cluster.resume(victim)?,
    }
    cluster.wait_ready().await?;
    wait_for_writes(ports).await
}

async fn wait_for_writes(ports: &Ports) -> Result<()> {
    let goal = ports.writes.load(Ordering::Relaxed) + WRITES;
    let reached = async || match goal.saturating_sub(ports.writes.load(Ordering::Relaxed)) {
        0 => Ok(()),
        missing => Err(format!("{missing} are missing")),
    };
    Ok(wait_until(WAIT_TIMEOUT, "writes are answered", reached).await?)
}

/// A client of a node, and the current revision.
async fn revision(cluster: &Cluster, node: usize) -> Result<(Client, i64)> {
    let client = Client::connect(&cluster.etcd_urls()[node]).await?;
    let response = client.call(RangeRequest::key("absent")).await?;
    Ok((client, response.header.unwrap_or_default().revision))
}
