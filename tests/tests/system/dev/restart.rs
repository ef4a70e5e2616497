//! A cluster with a data directory, which is stopped and started again.

use anyhow::{Context, Result, ensure};
use quorumkv_tests::dev::{Dev, Ports, paste, processes_in, run, send, until_none_in};
use rustix::process::Signal;

#[tokio::test(flavor = "multi_thread")]
async fn nodes_and_the_cluster_restart_after_any_kind_of_exit() -> Result<()> {
    let (ports, place) = (Ports::reserve()?, tempfile::tempdir()?);
    let directory = place.path().join("cluster");
    let data_dir = format!("--data-dir={}", directory.display());
    let [base_port, keeper_port] = ports.flags();

    let mut dev = Dev::start(&[base_port, keeper_port, data_dir.clone(), "--restart".to_owned()])?;
    dev.until_begun().await?;
    let [put, get, kill] = dev.pasteable()?;
    paste(&put)?;
    paste(&kill)?;
    dev.until("restarting it in").await?;
    dev.until("leads (epoch 2)").await?;
    dev.until("serves again").await?;
    let nodes = processes_in(&directory)?;
    ensure!(nodes.len() == 3, "three nodes run again: {nodes:?}");
    for node in nodes {
        send(node, Signal::KILL)?;
    }
    dev.until("was killed (SIGKILL)").await?;
    dev.until("0 of 3 nodes run").await?;
    dev.until_nth(3, "leads (epoch").await?;
    ensure!(paste(&get)?.stdout.starts_with(b"hello"));
    dev.signal(Signal::TERM)?;
    ensure!(dev.end().await?.code() == Some(0), "unclean exit after SIGTERM");
    ensure!(processes_in(&directory)?.is_empty());
    drop(dev);

    // The directory knows how many nodes there are, and where.
    let mut dev = Dev::start(std::slice::from_ref(&data_dir))?;
    dev.until_begun().await?;
    ensure!(dev.directory()? == directory.canonicalize()?);
    ensure!(paste(&get)?.stdout.starts_with(b"hello"));
    let second = run(std::slice::from_ref(&data_dir))?;
    ensure!(second.status.code() == Some(1));
    ensure!(String::from_utf8(second.stderr)?.contains("another kvd dev runs in"));
    // A killed `kvd dev` cannot clean up; its nodes notice and exit.
    dev.signal(Signal::KILL)?;
    dev.end().await?;
    until_none_in(&directory).await?;
    drop(dev);

    let dev = Dev::start(std::slice::from_ref(&data_dir))?;
    dev.until_begun().await?;
    ensure!(paste(&get)?.stdout.starts_with(b"hello"));
    let last = get.split(' ').find_map(|word| word.rsplit_once(',')).context("no endpoints")?.1;
    paste(&get.replace("get greeting", &format!("member remove {last}")))?;
    dev.until("was removed from the cluster").await?;
    dev.interrupt().await?;
    let dev = Dev::start(std::slice::from_ref(&data_dir))?;
    dev.until_begun().await?;
    ensure!(paste(&get)?.stdout.starts_with(b"hello"));
    dev.interrupt().await?;
    ensure!(directory.join("node-0").exists(), "the directory is kept");

    let other = run(&[data_dir, "--nodes=5".to_owned()])?;
    let reason = String::from_utf8(other.stderr)?;
    ensure!(other.status.code() == Some(2) && reason.contains("--nodes 3 --base-port"), "{reason}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_start_stops_the_cluster_with_the_reason() -> Result<()> {
    let (ports, place) = (Ports::reserve()?, tempfile::tempdir()?);
    let directory = place.path().join("cluster");
    let [base_port, keeper_port] = ports.flags();
    let flags = [base_port, keeper_port, format!("--data-dir={}", directory.display())];
    let dev = Dev::start(&flags)?;
    dev.until_begun().await?;
    dev.interrupt().await?;

    std::fs::rename(directory.join("node-1").join("node.json"), directory.join("node-1").join("letter.txt"))?;
    let failed = run(&flags)?;
    let reason = String::from_utf8(failed.stderr)?;
    let line = reason.lines().next().context("a reason")?;
    ensure!(failed.status.code() == Some(1) && reason.lines().count() == 1, "{reason}");
    for words in ["node 1 did not start", "node-1 is not empty, and not a data directory", "node-1.log"] {
        ensure!(line.contains(words), "{words:?} is not in {line}");
    }
    ensure!(processes_in(&directory)?.is_empty(), "the others were stopped");
    Ok(())
}
