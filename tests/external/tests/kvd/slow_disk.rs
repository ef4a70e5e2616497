//! Nodes whose syncs are delayed by strace.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_disks::volume::Volume;
use quorumkv_tests::cluster::compare_states::wait_identical;
use quorumkv_tests::cluster::writers::Load;
use quorumkv_tests::cluster::{Cluster, SlowDisk};
use quorumkv_tests::dev::{Dev, Ports, command_with_mutant, process_of, run_kvctl};
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_stalled_log_resigns_and_reports_why() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let load = Load::start(&cluster, "load", 2, 20);
    load.progress(50).await?;
    let first = cluster.leader().await?;
    let others = [(first + 1) % 3, (first + 2) % 3];
    let stalled = SlowDisk::of(cluster.pid(first)?, Duration::from_mins(1))?;
    cluster.leader_among(&others).await?;
    load.progress(50).await?;
    let gave_up = cluster.status(first).await?.gave_up.context("it reports no resignation")?;
    ensure!(gave_up.why.contains("the log has not synced"), "it says {:?}", gave_up.why);
    ensure!(gave_up.epoch.node() == cluster.status(first).await?.node, "it led epoch {}", gave_up.epoch);
    let output = cluster.kvctl(&["status", "-o", "table"]).await?;
    let table = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(table.contains("stepped down as leader of epoch"), "{table}");
    drop(stalled);
    cluster.wait_ready().await?;
    let record = load.stop().await?;
    record.verify(&wait_identical(&cluster).await?)?;
    Ok(cluster.end().await?)
}

/// With this bug, each node answers quorum reads from its local state. One node always lags, so its answers
/// are stale.
#[tokio::test(flavor = "multi_thread")]
async fn a_bug_in_the_read_rule_is_found_and_shown() -> Result<()> {
    let (ports, place) = (Ports::reserve()?, tempfile::tempdir()?);
    let dev = Dev::spawn(command_with_mutant("read-local-only", &ports.flags())?)?;
    let leads = dev.until("leads (epoch").await?;
    let is_behind = |&i: &u16| !leads.contains(&format!(":{} leads", ports.node(i)));
    let behind = (0..3).find(is_behind).context("two nodes follow")?;
    let behind = process_of(&dev.directory()?, behind.into())?.context("it runs")?;
    let slow = SlowDisk::of(behind, Duration::from_millis(100))?;
    let page = place.path().join("violation.html");
    let html = page.to_str().context("a path of text")?;
    let full = Volume::tmpfs("size=1m")?;
    full.take_all_bytes()?;
    let history = full.path().join("history.jsonl").display().to_string();
    let arguments = ["verify", "--seconds", "10", "--html", html, "--history", &history, "-o", "json"];
    let ran = run_kvctl(&ports, &arguments).await?;
    let told = String::from_utf8_lossy(&ran.stderr).into_owned();
    ensure!(ran.status.code() == Some(10), "{:?}: {told}", ran.status);
    ensure!(told.contains(&format!("{history} is incomplete")), "{told}");
    let json: Value = serde_json::from_slice(&ran.stdout)?;
    ensure!(json["verdict"] == "violation" && json["cleaned_up"] == true, "{json}");
    let shown = std::fs::read_to_string(&page)?;
    ensure!(shown.contains("<svg"), "the page shows no operations");
    drop(slow);
    dev.interrupt().await?;
    Ok(())
}
