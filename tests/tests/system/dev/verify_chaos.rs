//! `kvctl verify --chaos` pauses and kills nodes of `kvd dev`, which then recover.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::dev::{Dev, Ports, kvctl, process_of, processes_in, run_kvctl, send};
use rustix::process::Signal;
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
async fn answers_are_linearizable_while_nodes_are_paused_and_killed() -> Result<()> {
    let (ports, place) = (Ports::reserve()?, tempfile::tempdir()?);
    // It does not start nodes again otherwise.
    let dev = Dev::start(&ports.flags())?;
    dev.until_begun().await?;
    let html = place.path().join("violation.html");
    let html = html.to_str().context("a path of text")?;
    let ran =
        run_kvctl(&ports, &["verify", "--chaos", "--seconds", "12", "--html", html, "-o", "json"]).await?;
    let told = String::from_utf8_lossy(&ran.stderr).into_owned();
    ensure!(ran.status.code() == Some(0), "{told}\n{}", String::from_utf8_lossy(&ran.stdout));
    let json: Value = serde_json::from_slice(&ran.stdout)?;
    let faults = ["pauses", "kills"].map(|kind| json["chaos"][kind].as_u64().unwrap_or_default());
    ensure!(faults.iter().sum::<u64>() > 0, "{json}");
    ensure!(json["verdict"] == "holds" && json["cleaned_up"] == true, "{json}");
    ensure!(json["transactional"]["verdict"] == "holds", "a dev cluster gets the full workload: {json}");
    dev.until("stopped injecting faults").await?;
    ensure!(processes_in(&dev.directory()?)?.len() == 3, "all nodes run again");
    let scan = run_kvctl(&ports, &["scan", "kvctl-verify/"]).await?;
    ensure!(scan.status.success() && scan.stdout.is_empty(), "keys are left");
    // A node that is killed now has to be started again by hand, as before.
    let node = process_of(&dev.directory()?, 0)?.context("it runs")?;
    send(node, Signal::KILL)?;
    let mut by_hand = dev.start_manually(1).await?;
    dev.until("serves again, started manually").await?;
    send(by_hand.id(), Signal::TERM)?;
    by_hand.wait()?;
    dev.interrupt().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_nodes_wake_up_although_kvctl_was_killed() -> Result<()> {
    let ports = Ports::reserve()?;
    let dev = Dev::start(&ports.flags())?;
    dev.until_begun().await?;
    let mut verify = kvctl(&ports, &["verify", "--chaos", "--seconds", "600"])?;
    let mut verify = verify.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    dev.until("started injecting faults").await?;
    verify.kill()?;
    verify.wait()?;
    dev.until("stopped injecting faults").await?;
    for i in 0..3 {
        let process = async || process_of(&dev.directory()?, i)?.context("it is down");
        let process = quorumkv_tests::cluster::wait_until(
            quorumkv_tests::cluster::WAIT_TIMEOUT,
            "the node runs",
            process,
        )
        .await?;
        let state = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
        ensure!(!state.contains(") T "), "node {i} is still paused");
    }
    let again = run_kvctl(&ports, &["verify", "--seconds", "1", "-o", "json"]).await?;
    ensure!(again.status.code() == Some(0), "{}", String::from_utf8_lossy(&again.stderr));
    dev.interrupt().await?;
    Ok(())
}
