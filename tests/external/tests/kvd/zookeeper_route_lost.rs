//! The route to ZooKeeper is lost, while nodes and clients still reach each other. Only the next election has
//! to wait. When the route is back, the nodes find ZooKeeper by themselves.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::compare_states::check_serving;
use quorumkv_tests::cluster::writers::Load;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::keeperd::Keeperd;
use quorumkv_tests::zookeeper::ZooKeeper;

/// Set where this test runs itself again in a network of its own.
const INSIDE: &str = "QUORUMKV_TEST_INSIDE_NAMESPACE";

/// Where ZooKeeper is: an address of this machine that can be taken away.
const ZOOKEEPER: &str = "10.77.0.1";

/// The duration of the outage: several times the session timeout of two seconds.
const OUTAGE: Duration = Duration::from_secs(8);

async fn lose_the_route() -> Result<()> {
    ip(&["link", "set", "lo", "up"])?;
    let address = format!("{ZOOKEEPER}/32");
    ip(&["address", "add", &address, "dev", "lo"])?;
    let keeper = Keeperd::start(&["--host=0.0.0.0", "--insecure"])?;
    let zookeeper = ZooKeeper::at(&keeper.address().replace("127.0.0.1", ZOOKEEPER))?;
    let builder = Cluster::builder().nodes(3).arg("--session-timeout=2s").arg("--failover-timeout=10s");
    let cluster = builder.start(&zookeeper).await?;
    let leader = cluster.leader().await?;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let load = Load::start(&cluster, "load", 2, 20);
    load.progress(50).await?;

    // One node is paused during the outage, and resumes after its session has expired.
    cluster.pause(others[0])?;
    ip(&["address", "delete", &address, "dev", "lo"])?;
    tokio::time::sleep(OUTAGE).await;
    cluster.resume(others[0])?;
    load.progress(50).await?;
    tokio::time::sleep(OUTAGE).await;
    load.progress(50).await?;
    check_serving(&cluster, &[0, 1, 2]).await?;
    for i in 0..3 {
        ensure!(cluster.http(i, "/health/live").await?.status == 200);
    }
    let record = load.stop().await?;
    let started = Instant::now();
    let before = (0..3).map(|i| processor_time(cluster.pid(i)?)).collect::<Result<Vec<_>>>()?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    for (i, before) in before.into_iter().enumerate() {
        let busy = processor_time(cluster.pid(i)?)? - before;
        ensure!(busy < started.elapsed() / 2, "node {i} has nothing to do, and was busy for {busy:?}");
    }
    // It must stop within a service manager's timeout, well before the harness's deadline.
    let started = Instant::now();
    ensure!(cluster.terminate(others[1]).await?.success());
    ensure!(started.elapsed() < Duration::from_secs(8), "it took {:?} to end", started.elapsed());
    cluster.start_node(others[1])?;

    ip(&["address", "add", &address, "dev", "lo"])?;
    for i in 0..3 {
        let back = async || -> Result<()> {
            let status = cluster.status(i).await?;
            ensure!(status.zookeeper == "connected" && status.ready, "{status:?}");
            Ok(())
        };
        wait_until(WAIT_TIMEOUT, &format!("node {i} has a session again"), back).await?;
    }
    cluster.kill(leader)?;
    ensure!(cluster.leader().await? != leader);
    record.verify(&quorumkv_tests::cluster::compare_states::wait_identical(&cluster).await?)?;
    cluster.end().await?;
    Ok(())
}

fn ip(arguments: &[&str]) -> Result<()> {
    let status = Command::new("ip").args(arguments).status().context("run ip")?;
    ensure!(status.success(), "ip {arguments:?}: {status}");
    Ok(())
}

/// The processor time that a process has used so far.
fn processor_time(pid: u32) -> Result<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').context("a process has a name")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(Duration::from_millis(ticks * 10))
}

mod timed {
    use super::*;

    #[test]
    fn a_lost_route_to_zookeeper_stops_nothing_and_is_found_again() -> Result<()> {
        if std::env::var_os(INSIDE).is_some() {
            let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
            return runtime.block_on(lose_the_route());
        }
        let mut command = Command::new("unshare");
        command.arg("--net");
        if !rustix::process::geteuid().is_root() {
            command.arg("--map-root-user");
        }
        command.arg(std::env::current_exe()?);
        command.args([
            std::thread::current().name().context("a test's thread has its name")?,
            "--exact",
            "--nocapture",
        ]);
        let status = command.env(INSIDE, "1").status().context("run unshare")?;
        ensure!(status.success(), "failed in its own network: {status}");
        Ok(())
    }
}
