//! Brokers are killed and lose their disks while a client produces and another one consumes.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorumkv_tests::brokerd::Cluster;
use quorumkv_tests::command::run;
use quorumkv_tests::keeperd::Keeperd;

use super::clients::newest;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/brokerd/load.py");

/// Faults continue until both this duration and this count are reached.
const SECONDS: u64 = 15;
const MIN_FAULTS: usize = 3;

/// Injects faults while a client produces, and checks that every broker has each acknowledged record once and
/// in order.
fn survives(cluster: &mut Cluster, mut fault: impl FnMut(&mut Cluster, usize) -> Result<()>) -> Result<()> {
    let (python, addresses) = (newest()?, cluster.addresses());
    let producing = tempfile::NamedTempFile::new()?;
    let marker = producing.path().to_owned();
    let load = thread::spawn(move || run(Command::new(python).args([SCRIPT, &addresses]).arg(marker)));
    let started = Instant::now();
    let mut faults = 0;
    while (faults < MIN_FAULTS || started.elapsed() < Duration::from_secs(SECONDS)) && !load.is_finished() {
        thread::sleep(Duration::from_secs(1));
        let leader = cluster.leader().unwrap_or(0);
        // Mostly the leader.
        let victim = if faults % 3 == 2 { (leader + 1) % cluster.brokers.len() } else { leader };
        fault(cluster, victim)?;
        faults += 1;
    }
    drop(producing);
    let printed = load.join().ok().context("the load has panicked")??;
    ensure!(faults >= MIN_FAULTS && printed.ends_with("all is well\n"), "{faults} faults: {printed}");
    Ok(())
}

#[test]
fn nothing_is_lost_or_duplicated_when_brokers_die() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    survives(&mut cluster, |cluster, victim| {
        cluster.kill(victim)?;
        thread::sleep(Duration::from_millis(300));
        cluster.spawn(victim)?;
        cluster.wait_until("another leader", |cluster| Ok(cluster.leader().is_some()))
    })
}

#[test]
fn a_broker_that_lost_its_disk_catches_up() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    survives(&mut cluster, |cluster, victim| {
        cluster.lose_disk(victim)?;
        let before = cluster.times_voting(victim);
        cluster.spawn(victim)?;
        // Until it votes again, no other disk may be lost.
        cluster.wait_until("its place", |cluster| Ok(cluster.times_voting(victim) > before))
    })
}

#[test]
fn the_cluster_serves_without_its_keeper() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    cluster.keepers[0].kill()?;
    survives(&mut cluster, |cluster, victim| {
        cluster.kill(victim)?;
        cluster.spawn(victim)?;
        cluster.wait_until("another leader", |cluster| Ok(cluster.leader().is_some()))
    })
}

#[test]
fn the_cluster_serves_during_keeper_failovers() -> Result<()> {
    let mut cluster = Cluster::start_with_ensemble(3)?;
    survives(&mut cluster, |cluster, broker| {
        let leader = cluster.keepers.iter().position(Keeperd::is_leader).context("a keeper leads")?;
        cluster.keepers[leader].kill()?;
        // Brokers find each other meanwhile.
        cluster.kill(broker)?;
        cluster.spawn(broker)?;
        cluster.wait_until("another leader", |cluster| Ok(cluster.leader().is_some()))?;
        cluster.keepers[leader].restart()?;
        cluster.keepers.iter_mut().try_for_each(|keeper| keeper.wait_for_leader())
    })
}
