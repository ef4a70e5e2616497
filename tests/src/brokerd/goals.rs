//! Sends the goals of `brokerd demo`, and reads them from the pages of the brokers.

use std::process::Command;

use anyhow::{Result, ensure};

use super::Cluster;
use crate::cluster::brokerd_binary;
use crate::command::run;

/// Sends goals to the whole cluster through one bootstrap broker.
pub fn match_of(cluster: &Cluster, at: usize, goals: usize) -> Result<()> {
    play(&[&cluster.address(at)], goals, &[])
}

/// Sends goals to these brokers, with further options of `brokerd demo`.
pub fn play(brokers: &[&str], goals: usize, options: &[&str]) -> Result<()> {
    let goals = goals.to_string();
    let mut demo = Command::new(brokerd_binary()?);
    demo.args(["demo", "--broker", &brokers.join(","), "--minute", "0s", "--goals", &goals]).args(options);
    run(&mut demo).map(drop)
}

/// The goals that a broker's console lists.
pub fn listed(cluster: &Cluster, at: usize) -> Result<Vec<String>> {
    let page = cluster.page(at, "/goals")?;
    ensure!(page.starts_with("HTTP/1.1 200"), "{page}");
    Ok(page.split("<tr>").skip(2).map(ToOwned::to_owned).collect())
}

/// Waits until these brokers list the same goals, in the expected number.
pub fn all_list(cluster: &Cluster, brokers: &[usize], goals: usize) -> Result<()> {
    cluster.wait_until("the same goals on every page", |cluster| {
        // One that was just started may not listen yet.
        let lists: Vec<_> = brokers.iter().map(|&at| listed(cluster, at).unwrap_or_default()).collect();
        Ok(lists.iter().all(|list| list.len() == goals && *list == lists[0]))
    })
}
