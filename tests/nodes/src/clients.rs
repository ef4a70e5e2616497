//! The clients of a run. Each is a process of this program on a simulated host, and an ordinary user of the cluster.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use clap::Subcommand;
use futures::future::{join_all, try_join_all};
use quorumkv_chaos::etcd::{EtcdApi, Ports};
use quorumkv_checker::transactional::{Tolerance, check};
use quorumkv_etcd::client::Client as EtcdClient;
use quorumkv_etcd::messages::{LeaseGrantRequest, PutRequest, PutResponse, RangeRequest, Rpc};
use quorumkv_etcd::status::Status;
use quorumkv_workload::{Settings, Workload};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

pub(crate) const PORT: u16 = 5000;
pub(crate) const ADMIN_PORT: u16 = 6000;
pub(crate) const ETCD_PORT: u16 = 2379;

pub(crate) const LEASE_TTL: Duration = Duration::from_secs(16);

/// The beginning of a line with which a probe reports a wrong answer.
pub(crate) const VIOLATION: &str = "wrong answer:";

/// All clocks run at one rate. Leases may end late by as much as in the chaos test.
const TOLERANCE: Tolerance = Tolerance { clock_drift_percent: 1, expiry_delay: 10_000_000_000 };

/// The timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The keys that the probes of one member write.
const PROBE_KEYS: u32 = 24;

#[derive(Clone, Copy, Subcommand)]
pub(crate) enum Client {
    /// Prints the outcome of writes and health checks at each member, and wrong answers, for ever
    #[command(hide = true)]
    Probe { nodes: u8 },
    /// Runs the transactional workload on both ports until SIGTERM, and checks its histories
    #[command(hide = true)]
    Workload { nodes: u8 },
    /// Writes large values through all members, for ever
    #[command(hide = true)]
    Bulk { nodes: u8 },
    /// Exits when a lease that it has not renewed has ended
    #[command(hide = true)]
    Lease { nodes: u8 },
    /// Exits when each member has read all keys from its own state
    #[command(hide = true)]
    Audit { nodes: u8 },
}

impl Client {
    pub(crate) fn run(self) -> Result<()> {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            match self {
                Self::Probe { nodes } => _ = join_all((0..nodes).map(|node| probe(node, nodes))).await,
                Self::Workload { nodes } => workload(nodes).await?,
                Self::Bulk { nodes } => bulk(nodes).await,
                Self::Lease { nodes } => lease(nodes - 1).await,
                Self::Audit { nodes } => _ = join_all((0..nodes).map(audit)).await,
            }
            Ok(())
        })
    }
}

fn address(node: u8, port: u16) -> String {
    format!("10.0.0.{}:{port}", node + 1)
}

/// Each attempt has a connection of its own, and waits for no other.
async fn probe(node: u8, nodes: u8) {
    let report = move |kind: &str, has_passed: bool| println!("probe {node} {kind} {has_passed}");
    for turn in 0_u32.. {
        tokio::spawn(async move {
            // Such values fill tables of their own, since they cannot be compressed.
            let value = Vec::from_iter(std::iter::repeat_with(|| fastrand::u8(..)).take(5000));
            let put = PutRequest::new(format!("probe/{node}/{}", turn % PROBE_KEYS), value);
            let written = call(node, PutRequest { prev_kv: true, ..put.clone() }).await;
            report("write", written.is_ok());
            if let Ok(response) = written {
                check_write(put, response, fastrand::u8(..nodes)).await;
            }
        });
        tokio::spawn(async move { report("health", passes(node, ETCD_PORT, "/health").await) });
        let (kind, path) = if turn % 2 == 0 { ("live", "/health/live") } else { ("ready", "/health/ready") };
        tokio::spawn(async move { report(kind, passes(node, ADMIN_PORT, path).await) });
        sleep(Duration::from_millis(400)).await;
    }
}

/// Requires that a write was applied once, and that `reader` shows it at once. The workload is too light to
/// read a key that soon after its write.
async fn check_write(put: PutRequest, response: PutResponse, reader: u8) {
    let is_repeated = response.prev_kv.is_some_and(|previous| previous.value == put.value);
    let written = response.header.map_or(0, |header| header.revision);
    if is_repeated {
        println!("{VIOLATION} the write of revision {written} was applied twice");
    }
    if let Ok(read) = call(reader, RangeRequest::key(put.key)).await
        && read.kvs.first().is_none_or(|found| found.mod_revision < written)
    {
        println!("{VIOLATION} a read at node {reader} misses the acknowledged write of revision {written}");
    }
}

async fn passes(node: u8, port: u16, path: &str) -> bool {
    let get = async {
        let (mut stream, mut status) = (TcpStream::connect(address(node, port)).await?, [0; 12]);
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        stream.read_exact(&mut status).await.map(|_| status.ends_with(b" 200"))
    };
    matches!(timeout(TIMEOUT, get).await, Ok(Ok(true)))
}

async fn call<R: Rpc>(node: u8, request: R) -> Result<R::Response> {
    let exchange = async { Ok(EtcdClient::connect(&address(node, ETCD_PORT)).await?.call(request).await?) };
    timeout(TIMEOUT, exchange).await?
}

async fn repeat<R: Rpc + Clone>(node: u8, request: R) -> R::Response {
    loop {
        match call(node, request.clone()).await {
            Ok(response) => return response,
            Err(error) => println!("node {node}: {error}"),
        }
        sleep(Duration::from_millis(500)).await;
    }
}

async fn workload(nodes: u8) -> Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    let addresses = |port| Vec::from_iter((0..nodes).map(|node| address(node, port)));
    let native =
        || quorumkv_client::Client::builder(addresses(PORT)).connect().map(|it| it.with_timeout(TIMEOUT));
    // The expected duration decides the rate: each client of transactions sends two a second.
    let duration = Duration::from_secs(5000);
    let settings =
        Settings { prefix: "native/".to_owned(), duration, has_history: true, seed: fastrand::u64(..) };
    let (ports, mut clients) =
        (Ports::new(addresses(ETCD_PORT), vec![Status::NO_SPACE, Status::TOO_MANY_REQUESTS]), 0);
    let through_etcd = || {
        clients += 1;
        native().map(|client| (client, Box::new(EtcdApi::new(&ports, clients)) as _))
    };
    let workloads = [Workload::start(&settings, native)?, Workload::start_through(&settings, through_etcd)?];
    terminated.recv().await;
    for history in try_join_all(workloads.map(|workload| workload.finish(Duration::from_secs(60)))).await? {
        println!("{:?}", check(&history, TOLERANCE).map_err(|anomaly| anyhow!("{anomaly}"))?);
    }
    ensure!(ports.problems().is_empty(), "{:?}", ports.problems());
    Ok(())
}

async fn bulk(nodes: u8) {
    for (node, key) in (0..nodes).cycle().zip((0..8).cycle()) {
        tokio::spawn(call(node, PutRequest::new(format!("bulk/{key}"), vec![key; 1 << 20])));
        sleep(Duration::from_millis(60)).await;
    }
}

async fn lease(node: u8) {
    let lease = repeat(node, LeaseGrantRequest::new(LEASE_TTL.as_secs().cast_signed())).await.id;
    repeat(node, PutRequest { lease, ..PutRequest::new("leased", "") }).await;
    while repeat(node, RangeRequest { serializable: true, ..RangeRequest::key("leased") }).await.count > 0 {
        sleep(Duration::from_millis(500)).await;
    }
}

async fn audit(node: u8) {
    repeat(node, RangeRequest { serializable: true, ..RangeRequest::all() }).await;
}
