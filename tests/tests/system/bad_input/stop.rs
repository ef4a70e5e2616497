//! Graceful shutdown.

use std::process::{Command, ExitStatus, Stdio};

use anyhow::{Context, Result, bail, ensure};
use quorumkv_protocol::{Request, RequestEnvelope, Response, ResponseEnvelope};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, kvd_binary, wait_until};
use quorumkv_tests::command::KillOnDrop;
use quorumkv_tests::zookeeper::{ReservedPort, ZooKeeper};
use rustix::process::{Pid, Signal, kill_process};

use crate::bad_input::raw::{Raw, put};

/// A `kvd` that waits for ZooKeeper or for other nodes. Dropping it kills it.
struct WaitingNode {
    child: KillOnDrop,
    address: String,
    _ports: [ReservedPort; 2],
    _directory: tempfile::TempDir,
}

impl WaitingNode {
    fn start(zookeeper: &str) -> Result<Self> {
        let (directory, ports) = (tempfile::tempdir()?, [ReservedPort::reserve()?, ReservedPort::reserve()?]);
        let child = Command::new(kvd_binary()?)
            .arg(format!("--data-dir={}", directory.path().join("data").display()))
            .arg(format!("--port={}", ports[0].port()))
            .arg(format!("--admin-port={}", ports[1].port()))
            .arg(format!("--zookeeper={zookeeper}"))
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self {
            child: KillOnDrop(child),
            address: format!("127.0.0.1:{}", ports[0].port()),
            _ports: ports,
            _directory: directory,
        })
    }

    /// Waits until its status contains `words`.
    async fn wait_for_status(&self, words: &str) -> Result<()> {
        let has_status = async || {
            let answer = Raw::client(&self.address)?.ask(1, Request::Status)?;
            let Response::Status(status) = answer else { bail!("answered {answer:?}") };
            ensure!(status.remarks.contains(words), "says {:?}", status.remarks);
            Ok(())
        };
        Ok(wait_until(WAIT_TIMEOUT, &format!("kvd reports {words:?}"), has_status).await?)
    }

    fn send(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.child.0.id().try_into()?).context("a process has an id")?;
        Ok(kill_process(pid, signal)?)
    }

    async fn end(&mut self, signal: Signal) -> Result<ExitStatus> {
        self.send(signal)?;
        let ended = async || self.child.0.try_wait()?.context("it still runs");
        Ok(wait_until(WAIT_TIMEOUT, "kvd has exited", ended).await?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bootstrapping_node_stops_on_a_signal() -> Result<()> {
    for signal in [Signal::TERM, Signal::INT] {
        let mut unreachable = WaitingNode::start("127.0.0.1:1/none")?;
        unreachable.wait_for_status("waiting for ZooKeeper").await?;
        unreachable.send(Signal::HUP)?;
        unreachable.wait_for_status("waiting for ZooKeeper").await?;
        let ended = unreachable.end(signal).await?;
        ensure!(ended.code() == Some(0), "without ZooKeeper: {signal:?} ended it with {ended}");
    }
    let zookeeper = ZooKeeper::start(1)?;
    let mut lonely = WaitingNode::start(&format!("{}/lonely", zookeeper.connect_string()))?;
    lonely.wait_for_status("1 of 3 nodes").await?;
    let ended = lonely.end(Signal::TERM).await?;
    ensure!(ended.code() == Some(0), "waiting for the others: SIGTERM ended it with {ended}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_stops_gracefully_and_restarts() -> Result<()> {
    let cluster = Cluster::builder().start_with_zookeeper().await?;
    cluster.client().put("key", "kept").await?;
    for node in [1, 2] {
        let answer = Raw::client(cluster.endpoint(node))?.ask(1, Request::Stop { at_once: false })?;
        ensure!(matches!(answer, Response::Stopping), "answered {answer:?}");
        ensure!(cluster.wait_ended(node).await?.code() == Some(0), "unclean exit after a stop request");
    }
    cluster.restart(&[1, 2]).await?;
    ensure!(cluster.client().get("key").await?.value.is_some_and(|value| value.value == "kept"));
    for node in 0..cluster.size() {
        ensure!(cluster.terminate(node).await?.code() == Some(0), "unclean exit after SIGTERM");
    }
    Ok(cluster.end().await?)
}

/// A stopping node waits for the outcome of forwarded writes, so that its clients get a definite answer.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_waits_for_forwarded_writes() -> Result<()> {
    let cluster = Cluster::builder().proxied().start_with_zookeeper().await?;
    let leader = cluster.leader().await?;
    let (stops, other) = ((leader + 1) % 3, (leader + 2) % 3);
    // The leader needs one follower, and neither has the write: one is paused, the other partitioned.
    cluster.pause(other)?;
    cluster.cut(leader, stops).await?;
    let mut raw = Raw::client(cluster.endpoint(stops))?;
    raw.send(&RequestEnvelope { correlation: 1, timeout_ms: 30_000, body: put("handed-on", "kept") })?;
    let leads = async || {
        let status = cluster.status(leader).await?;
        ensure!(status.last > status.committed, "nothing waits for votes yet");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the leader has the write", leads).await?;
    let (ended, resumed) = tokio::join!(cluster.terminate(stops), async {
        let stopping = async || ensure_contains(&cluster.log(stops)?, "draining in-flight requests");
        wait_until(WAIT_TIMEOUT, "the node is stopping", stopping).await?;
        cluster.resume(other)
    });
    resumed?;
    ensure!(ended?.code() == Some(0));
    let answer: ResponseEnvelope = raw.receive()?.context("the connection was closed without an answer")?;
    ensure!(matches!(answer.body, Response::Written(_)), "answered {answer:?}");
    cluster.heal_all();
    Ok(cluster.end().await?)
}

fn ensure_contains(text: &str, words: &str) -> Result<()> {
    ensure!(text.contains(words), "{words:?} is not said");
    Ok(())
}
