//! A cluster from its first start to Ctrl-C.

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::{WAIT_TIMEOUT, wait_until};
use quorumkv_tests::dev::{Dev, Ports, paste, process_of, processes_in, send};
use quorumkv_tests::probe::http_get;
use quorumkv_tests::zookeeper::ZooKeeper;
use rustix::process::Signal;
use zookeeper_client::Client;

#[tokio::test(flavor = "multi_thread")]
async fn printed_commands_work_and_their_effects_are_reported() -> Result<()> {
    let ports = Ports::reserve()?;
    let dev = Dev::start(&ports.flags())?;
    dev.until_begun().await?;
    let directory = dev.directory()?;
    ensure!(processes_in(&directory)?.len() == 3, "each node is a process of its own");
    for i in 0..3 {
        dev.until(&format!("  127.0.0.1:{}  ", ports.node(i))).await?;
        ensure!(health(ports.node(i) + 1000)?.ends_with("ready\n"), "node {i} is not well");
        ensure!(directory.join(format!("node-{i}.log")).exists(), "node {i} has no log");
    }
    dev.until(&format!("127.0.0.1:{}", ports.keeper())).await?;

    let [put, get, kill] = dev.pasteable()?;
    ensure!(put.contains(" -e 127.0.0.1:"), "these are not kvctl's own ports: {put}");
    paste(&put)?;
    ensure!(paste(&get)?.stdout.starts_with(b"hello"));
    let first = dev.until("leads (epoch 1)").await?;
    paste(&kill)?;
    dev.until("the leader, was killed by kvctl").await?;
    let second = dev.until("leads (epoch 2)").await?;
    ensure!(first.split_whitespace().nth(1) != second.split_whitespace().nth(1), "{first} {second}");
    ensure!(paste(&get)?.stdout.starts_with(b"hello"));

    let mut by_hand = dev.start_manually(1).await?;
    dev.until("serves again, started manually").await?;
    send(by_hand.id(), Signal::TERM)?;
    ensure!(by_hand.wait()?.code() == Some(0));
    dev.until("exited (it was started manually)").await?;
    let other = processes_in(&directory)?[0];
    send(other, Signal::TERM)?;
    dev.until("shut down gracefully").await?;
    dev.interrupt().await?;
    ensure!(!directory.exists(), "a temporary directory is deleted");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_commands_reach_all_five_nodes() -> Result<()> {
    let ports = Ports::reserve()?;
    let [base_port, keeper_port] = ports.flags();
    let dev = Dev::start(&["--nodes=5".to_owned(), base_port, keeper_port])?;
    dev.until_begun().await?;
    let [put, get, kill] = dev.pasteable()?;
    // The leader is found among them, whichever node it is.
    paste(&kill)?;
    dev.until("leads (epoch 2)").await?;
    paste(&kill)?;
    dev.until("leads (epoch 3)").await?;
    paste(&put)?;
    ensure!(paste(&get)?.stdout.starts_with(b"hello"));
    let export = dev.until("export KVCTL_ENDPOINTS=").await?;
    let plain = get.replacen(&format!(" -e {}", export.split('=').nth(1).context("a list")?), "", 1);
    ensure!(!plain.contains(" -e "), "the list for everywhere is another: {export} {get}");
    ensure!(paste(&format!("{export}; {plain}"))?.stdout.starts_with(b"hello"));
    dev.interrupt().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_external_zookeeper_replaces_the_keeper_and_is_cleaned_up() -> Result<()> {
    let ports = Ports::reserve()?;
    let zookeeper = ZooKeeper::start(1)?;
    let client = Client::connect(&zookeeper.connect_string()).await?;
    let before = client.list_children("/").await?;
    let [base_port, _] = ports.flags();
    let dev = Dev::start(&[base_port, format!("--zookeeper={}", zookeeper.connect_string())])?;
    dev.until_begun().await?;
    dev.until("below /quorumkv-dev-").await?;
    ensure!(client.list_children("/").await?.len() == before.len() + 1, "the cluster has a znode of its own");
    let [put, get, _] = dev.pasteable()?;
    paste(&put)?;
    ensure!(paste(&get)?.stdout.starts_with(b"hello"));
    dev.interrupt().await?;
    ensure!(client.list_children("/").await? == before, "its znodes are deleted");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_node_is_reported_and_does_not_block_shutdown() -> Result<()> {
    let ports = Ports::reserve()?;
    let dev = Dev::start(&ports.flags())?;
    dev.until_begun().await?;
    let nodes = processes_in(&dev.directory()?)?;
    send(nodes[0], Signal::STOP)?;
    dev.until("is running but unresponsive").await?;
    dev.interrupt().await?;
    Ok(())
}

/// A node's report of its health.
fn health(port: u16) -> Result<String> {
    http_get(([127, 0, 0, 1], port).into(), "localhost", "/health/ready")
}

/// A script that retries `kill-leader` hits the leader before `kvd dev` has seen all nodes serve.
#[tokio::test(flavor = "multi_thread")]
async fn killing_a_node_during_startup_does_not_stop_the_cluster() -> Result<()> {
    for signal in [Signal::KILL, Signal::TERM] {
        let (ports, directory) = (Ports::reserve()?, tempfile::tempdir()?);
        let zookeeper = ZooKeeper::start(1)?;
        // No node serves until ZooKeeper answers, so the kill is certain to come first.
        zookeeper.pause(0)?;
        let [base_port, _] = ports.flags();
        let dev = Dev::start(&[
            base_port,
            format!("--zookeeper={}", zookeeper.connect_string()),
            format!("--data-dir={}", directory.path().display()),
            "--restart".to_owned(),
        ])?;
        let runs = async || process_of(directory.path(), 1)?.context("it does not run yet");
        send(wait_until(WAIT_TIMEOUT, "node 1 runs", runs).await?, signal)?;
        dev.until("restarting it in").await?;
        zookeeper.unpause(0)?;
        dev.until_begun().await?;
        paste(&dev.pasteable()?[0])?;
        dev.interrupt().await?;
    }
    Ok(())
}
