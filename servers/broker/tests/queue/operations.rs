//! A damaged disk, and the removal of a broker.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::brokerd::Cluster;
use quorumkv_tests::brokerd::goals::{all_list, match_of, play};
use quorumkv_tests::command::run;

#[test]
fn damaged_records_are_repaired_from_another_broker() -> Result<()> {
    let cluster = Cluster::start(3)?;
    match_of(&cluster, 0, 10)?;
    all_list(&cluster, &[0, 1, 2], 10)?;
    let partition = fs::read_dir(cluster.data(1).join("records"))?.next().context("a partition")??;
    let segment = fs::read_dir(partition.path())?.next().context("a segment")??.path();
    let sound = fs::read(&segment)?;
    let mut damaged = sound.clone();
    damaged[100..400].fill(0);
    fs::write(&segment, damaged)?;
    cluster.wait_until("the repair", |cluster| {
        cluster.page(1, "/goals")?;
        Ok(fs::read(&segment)? == sound)
    })?;
    all_list(&cluster, &[0, 1, 2], 10)
}

#[test]
fn a_removed_broker_has_no_vote() -> Result<()> {
    let mut cluster = Cluster::start(4)?;
    let address = cluster.address(0);
    let brokers = |more: &[&str]| {
        run(Command::new(env!("CARGO_BIN_EXE_brokerd")).args(["brokers", "--broker", &address]).args(more))
    };
    match_of(&cluster, 0, 5)?;
    // Each broker polls the registry by itself.
    cluster.wait_until("every broker knows that the fourth runs", |cluster| {
        let knows = |at| cluster.page(at, "/metrics").map(|it| it.contains("brokerd_brokers_registered 4"));
        (0..4).try_fold(true, |all, at| Ok(all && knows(at)?))
    })?;
    ensure!(brokers(&["--remove", "4"]).is_err(), "a broker that runs is removed");
    cluster.stop(3)?;
    cluster.wait_until("it is offline", |_| Ok(brokers(&[])?.contains("4   offline")))?;
    // The leader may learn of that a moment after this broker.
    cluster.wait_until("it is removed", |_| Ok(brokers(&["--remove", "4"]).is_ok()))?;
    cluster.wait_until("it is not listed", |_| Ok(brokers(&[])?.lines().count() == 4))?;
    cluster.spawn(3)?;
    cluster.wait_until("it refuses to run with its old data", |cluster| {
        Ok(cluster.log(3).contains("this broker was removed from its cluster"))
    })?;
    cluster.kill(2)?;
    play(&[&address], 5, &["--first", "6"])?;
    all_list(&cluster, &[0, 1], 10)
}

#[test]
fn a_broker_whose_checkpoint_covers_its_removal_refuses_to_run() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    match_of(&cluster, 0, 1)?;
    all_list(&cluster, &[0, 1, 2], 1)?;
    cluster.stop(2)?;
    let address = cluster.address(0);
    let remove = ["brokers", "--broker", address.as_str(), "--remove", "3"];
    cluster.wait_until("it is removed", |_| {
        Ok(run(Command::new(env!("CARGO_BIN_EXE_brokerd")).args(remove)).is_ok())
    })?;
    // As if it had crashed just after receiving the leader's checkpoint.
    let leader = cluster.leader().context("a leader")?;
    cluster.stop(leader)?;
    let received = cluster.data(2).join("complete");
    fs::create_dir(&received)?;
    for name in ["checkpoint", "records"] {
        fs::rename(cluster.data(leader).join(name), received.join(name))?;
    }
    cluster.spawn(2)?;
    cluster.wait_until("it refuses to run", |cluster| {
        Ok(cluster.log(2).contains("this broker was removed from its cluster"))
    })
}

#[test]
fn without_a_majority_a_dead_leader_is_listed_as_offline() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    match_of(&cluster, 0, 1)?;
    all_list(&cluster, &[0, 1, 2], 1)?;
    let leader = cluster.leader().context("a leader")?;
    cluster.kill((leader + 1) % 3)?;
    cluster.kill(leader)?;
    let address = cluster.address((leader + 2) % 3);
    cluster.wait_until("both are offline", |_| {
        let listed = run(Command::new(env!("CARGO_BIN_EXE_brokerd")).args(["brokers", "--broker", &address]));
        Ok(listed.is_ok_and(|listed| listed.matches("offline").count() == 2))
    })
}
