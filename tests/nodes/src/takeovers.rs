//! The episodes that judge elections, by tighter bounds than those of [liveness](crate::liveness).

use std::time::Duration;

use anyhow::{Result, ensure};
use fastrand::Rng;
use quorumkv_kernel::LinkFault;

use crate::cluster::Cluster;
use crate::faults::{Direction, Fault, HOLD, Side, pick, victims};

/// The longest pause after the loss of the leader. A sick nominee is passed over before any session could expire.
const MAX_TAKEOVER: Duration = Duration::from_secs(5);

/// Each bound is shorter than the wait of the next rule that would end the pause. It includes the 400 ms between two
/// probes.
pub(crate) fn fail_over(cluster: &mut Cluster<'_>) -> Result<Duration> {
    let faults =
        [(Fault::Kill, 900), (Fault::PowerCut, 1400), (Fault::Pause, 1400), (Fault::hung_log(), 1400)];
    let ((fault, bound), healthy) = (pick(&mut cluster.random, &faults), followers(cluster));
    let leader = cluster.leader;
    cluster.inject(leader, &fault, &mut Vec::new())?;
    let pause = demand_takeover(cluster, &healthy, Duration::from_millis(bound))?;
    // The others commit without the leader's disk, but only until its queue is full.
    ensure!(cluster.leader != leader, "node {leader} still leads after {HOLD:?}");
    Ok(pause)
}

pub(crate) fn take_over(cluster: &mut Cluster<'_>, sickness: fn(&mut Rng) -> Fault) -> Result<Duration> {
    let (leader, mut healthy, mut links) = (cluster.leader, followers(cluster), Vec::new());
    let (sick, fault) = (healthy.remove(0), sickness(&mut cluster.random));
    cluster.inject(sick, &fault, &mut links)?;
    cluster.run_for_up_to(Duration::from_secs(1))?;
    let loss = pick(&mut cluster.random, &[Fault::Kill, Fault::Kill, Fault::PowerCut]);
    cluster.inject(leader, &loss, &mut links)?;
    // Of three members, the majority needs the former leader.
    if cluster.nodes.len() == 3 {
        cluster.run_for_up_to(Duration::from_secs(1))?;
        cluster.start(leader)?;
        healthy.push(leader);
    }
    demand_takeover(cluster, &healthy, MAX_TAKEOVER)
}

/// No member has better links than another, so the rules against slow ones have to let one of them lead.
pub(crate) fn elect_over_slow_links(cluster: &mut Cluster<'_>) -> Result<()> {
    let (leader, mut links) = (cluster.leader, Vec::new());
    let delay = LinkFault::Slow(Duration::from_millis(cluster.random.u64(100..400)));
    for node in cluster.all() {
        cluster.inject(node, &Fault::Links(Side::Both, Direction::Out, delay), &mut links)?;
    }
    cluster.run_for_up_to(HOLD)?;
    cluster.inject(leader, &Fault::Kill, &mut links)?;
    cluster.run_for_up_to(Duration::from_secs(1))?;
    cluster.start(leader)?;
    cluster.await_all_ready()
}

/// With the nodes' own keepers, this ends all sessions.
pub(crate) fn restart_follower(cluster: &mut Cluster<'_>) -> Result<Duration> {
    let (follower, epochs) = (followers(cluster)[0], cluster.epochs);
    cluster.tell(format!("node {follower} restarts"));
    cluster.kill(follower);
    cluster.run_for_up_to(Duration::from_secs(1))?;
    cluster.start(follower)?;
    let pause = cluster.demand_writes(&cluster.all(), HOLD)?;
    ensure!(cluster.epochs == epochs, "the restart of a follower has changed the leader");
    Ok(pause)
}

fn followers(cluster: &mut Cluster<'_>) -> Vec<usize> {
    let mut members = victims(cluster);
    members.retain(|&node| node != cluster.leader);
    members
}

fn demand_takeover(cluster: &mut Cluster<'_>, healthy: &[usize], bound: Duration) -> Result<Duration> {
    let pause = cluster.demand_writes(healthy, HOLD)?;
    ensure!(pause < bound, "the takeover has let a member serve no write for {pause:.1?}");
    Ok(pause)
}
