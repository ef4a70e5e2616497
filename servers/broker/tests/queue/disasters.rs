//! A cluster whose brokers return at other addresses, with older copies of their directories, or without them.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use quorumkv_tests::brokerd::Cluster;
use quorumkv_tests::brokerd::goals::{all_list, match_of};
use quorumkv_tests::command::run;

const ALL: [usize; 3] = [0, 1, 2];

fn logs(cluster: &Cluster, at: usize, text: &str) -> Result<()> {
    cluster.wait_until(text, |cluster| Ok(cluster.log(at).contains(text)))
}

#[test]
fn brokers_move_and_an_older_copy_waits_for_the_one_that_knows_more() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    match_of(&cluster, 0, 2)?;
    all_list(&cluster, &ALL, 2)?;
    ALL.into_iter().try_for_each(|at| cluster.stop(at))?;
    let copy = cluster.directory().join("copy");
    run(Command::new("cp").arg("-a").args([&cluster.data(1), &copy]))?;
    for at in ALL {
        cluster.move_peer_port(at)?;
        cluster.spawn(at)?;
    }
    all_list(&cluster, &ALL, 2)?;

    cluster.stop(2)?;
    match_of(&cluster, 0, 3)?;
    cluster.stop(0)?;
    cluster.lose_disk(1)?;
    fs::rename(copy, cluster.data(1))?;
    [1, 2].into_iter().try_for_each(|at| cluster.spawn(at))?;
    logs(&cluster, 1, "is an older copy")?;
    cluster.spawn(0)?;
    all_list(&cluster, &ALL, 5)?;
    ensure!(cluster.data(1).join(".superseded/1/broker.json").exists());
    Ok(())
}

#[test]
fn a_cluster_outlives_the_data_of_its_registry() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    match_of(&cluster, 0, 2)?;
    cluster.keepers[0].kill()?;
    cluster.keepers[0].lose_disk()?;
    cluster.keepers[0].restart()?;
    // The emptied broker learns of the cluster only if the others have restored its record.
    cluster.lose_disk(2)?;
    cluster.spawn(2)?;
    all_list(&cluster, &ALL, 2)?;
    match_of(&cluster, 0, 1)?;
    all_list(&cluster, &ALL, 3)
}

#[test]
fn a_survivor_is_rescued_and_emptied_brokers_form_a_new_cluster() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    match_of(&cluster, 0, 4)?;
    all_list(&cluster, &ALL, 4)?;
    cluster.kill(0)?;
    cluster.lose_disk(1)?;
    cluster.stop(2)?;
    let old = cluster.directory().join("old");
    fs::rename(cluster.data(0), &old)?;
    cluster.arguments = vec![format!("--rescue={}", old.display())];
    cluster.spawn(0)?;
    cluster.arguments.clear();
    logs(&cluster, 0, "into a new cluster")?;
    cluster.wait_until("it leads", |cluster| Ok(cluster.leader() == Some(0)))?;
    ensure!(cluster.log(0).matches("listening on").count() == 1, "it serves on one disk");

    cluster.spawn(2)?;
    cluster.wait_failed(2)?;
    ensure!(cluster.log(2).contains("belongs to another cluster"), "{}", cluster.log(2));
    fs::remove_dir_all(cluster.data(2))?;
    [1, 2].into_iter().try_for_each(|at| cluster.spawn(at))?;
    all_list(&cluster, &ALL, 4)?;
    match_of(&cluster, 0, 1)?;
    all_list(&cluster, &ALL, 5)?;

    ALL.into_iter().try_for_each(|at| cluster.stop(at))?;
    for at in ALL {
        fs::remove_dir_all(cluster.data(at))?;
        cluster.spawn(at)?;
    }
    cluster.wait_until("all are ready", |cluster| {
        Ok(ALL.iter().all(|&at| cluster.page(at, "/health/ready").is_ok_and(|page| page.contains(" 200 "))))
    })?;
    match_of(&cluster, 0, 1)?;
    all_list(&cluster, &ALL, 1)
}
