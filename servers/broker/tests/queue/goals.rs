//! Goals sent to any broker appear on every broker's console, in the same order.

use anyhow::{Result, ensure};
use quorumkv_tests::brokerd::Cluster;
use quorumkv_tests::brokerd::goals::{all_list, match_of, play};

/// A hundred goals to the leader, to the others, and to any broker, in clusters of every size.
#[test]
fn goals_sent_to_any_broker_reach_all() -> Result<()> {
    for size in [3, 5, 7, 9] {
        let cluster = Cluster::start(size)?;
        let addresses: Vec<String> = (0..size).map(|at| cluster.address(at)).collect();
        let leader = &addresses[cluster.leader().unwrap_or(0)];
        let others: Vec<&str> =
            addresses.iter().filter(|address| *address != leader).map(String::as_str).collect();
        play(&[leader], 100, &["--only"])?;
        play(&others, 100, &["--only", "--first", "101"])?;
        play(&[leader], 100, &["--first", "201"])?;
        all_list(&cluster, &(0..size).collect::<Vec<_>>(), 300)?;
    }
    Ok(())
}

#[test]
fn every_console_lists_the_same_goals_after_a_failover() -> Result<()> {
    let mut cluster = Cluster::start(5)?;
    match_of(&cluster, 0, 100)?;
    all_list(&cluster, &[0, 1, 2, 3, 4], 100)?;
    let leader = cluster.leader().unwrap_or(0);
    cluster.kill(leader)?;
    let others: Vec<usize> = (0..5).filter(|at| *at != leader).collect();
    play(&[&cluster.address(others[0])], 20, &["--first", "101"])?;
    all_list(&cluster, &others, 120)?;
    cluster.spawn(leader)?;
    all_list(&cluster, &[0, 1, 2, 3, 4], 120)
}

/// Each broker writes a checkpoint at shutdown, and restarts from it.
#[test]
fn a_restarted_cluster_keeps_all_records() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    match_of(&cluster, 0, 30)?;
    all_list(&cluster, &[0, 1, 2], 30)?;
    (0..3).try_for_each(|at| cluster.stop(at))?;
    (0..3).try_for_each(|at| cluster.spawn(at))?;
    all_list(&cluster, &[0, 1, 2], 30)?;
    play(&[&cluster.address(0)], 10, &["--first", "31"])?;
    all_list(&cluster, &[0, 1, 2], 40)
}

#[test]
fn the_page_shows_records_as_text_and_only_under_its_own_name() -> Result<()> {
    let cluster = Cluster::start(1)?;
    match_of(&cluster, 0, 3)?;
    cluster.wait_until("the topic", |cluster| Ok(cluster.page(0, "/")?.contains("/topics/goals")))?;
    cluster.wait_until("its records as text", |cluster| {
        Ok(cluster.page(0, "/topics/goals")?.contains("&quot;minute&quot;"))
    })?;
    let page = cluster.page(0, "/topics/goals")?;
    ensure!(page.contains("content-security-policy"), "{page}");
    ensure!(cluster.page(0, "/topics/none")?.starts_with("HTTP/1.1 404"));
    let elsewhere = cluster.page_as("elsewhere.example", 0, "/")?;
    ensure!(elsewhere.starts_with("HTTP/1.1 421"), "{elsewhere}");
    Ok(())
}
