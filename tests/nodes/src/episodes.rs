//! What happens to a cluster in a run, and what is demanded of it meanwhile.

use std::time::Duration;

use anyhow::Result;
use clap::ValueEnum;
use fastrand::Rng;
use quorumkv_kernel::{DiskFault, Effect, LinkFault, Operation};

use crate::clients::{ADMIN_PORT, ETCD_PORT, LEASE_TTL, PORT};
use crate::cluster::{Cluster, MAX_FILES};
use crate::faults::{Fault, HOLD, pick, victims};
use crate::takeovers::{elect_over_slow_links, fail_over, restart_follower, take_over};

/// The time of a sync if all disks are slow.
const SLOW_SYNC: Duration = Duration::from_millis(1500);

/// A kind of episode. The last three leave the cluster changed, so no other follows them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub(crate) enum Episode {
    /// A minority is killed, stopped or paused, loses its power, or gets no descriptors
    Process,
    /// The links of a minority are cut, slow or closed to new connections, in one direction or in both
    Links,
    /// Some file operations of a minority hang, are slow, fail or return flipped bits, or its disk is full
    Disk,
    /// The same while clients write a gigabyte a minute
    DiskUnderLoad,
    /// The leader alone is killed, is paused, loses its power, or cannot sync its log
    Failover,
    /// A follower is sick, and then the leader is lost
    Takeover,
    /// The same, and the links of that follower are slow
    SlowTakeover,
    /// The same, and the log of that follower hangs
    HungTakeover,
    /// All links are slow, and the leader restarts
    SlowNetwork,
    /// A follower restarts
    Restart,
    /// A client leaks connections to the ports of a member
    Leak,
    /// The directory of a member is emptied, or replaced by an older copy
    LostDisk,
    /// A member forgets writes that only it and the leader have, and then the leader is lost
    Amnesia,
    /// All disks are replaced, each as soon as the member before is healthy
    Roll,
    /// All members lose their power
    Blackout,
    /// Reads fail at all members for a while, and an operator restarts them
    ReadErrors,
    /// All disks are slow, and a lease has to expire
    SlowDisks,
    /// A bit flips in any file of one member
    Damage,
    /// A bit flips in the keys of each member
    DamageEverywhere,
    /// All directories are replaced by copies of different ages
    Copies,
}

impl Episode {
    pub(crate) fn choose(random: &mut Rng) -> Vec<Self> {
        let frequent =
            [Self::Process, Self::Links, Self::Links, Self::Disk, Self::Disk, Self::Disk, Self::Takeover];
        let passing =
            Vec::from_iter(Self::value_variants().iter().copied().filter(|&kind| kind < Self::Damage));
        let first = if random.bool() { pick(random, &frequent) } else { pick(random, &passing) };
        let last = if random.bool() { pick(random, &frequent) } else { pick(random, Self::value_variants()) };
        vec![first, last]
    }

    pub(crate) const fn least_nodes(self) -> usize {
        match self {
            Self::Leak | Self::Blackout | Self::ReadErrors | Self::SlowDisks | Self::DamageEverywhere => 1,
            _ => 3,
        }
    }

    /// Returns the longest pause of a member that had to serve.
    pub(crate) fn play(self, cluster: &mut Cluster<'_>) -> Result<Option<Duration>> {
        let pause = match self {
            Self::Process => Some(sicken_minority(cluster, Fault::of_process, HOLD)?),
            Self::Links => Some(sicken_minority(cluster, Fault::of_links, HOLD)?),
            Self::Disk => Some(sicken_minority(cluster, Fault::of_disk, HOLD)?),
            Self::DiskUnderLoad => {
                let load = cluster.start_client("bulk")?;
                let pause = sicken_minority(cluster, Fault::of_disk, 4 * HOLD)?;
                cluster.kernel.kill(load);
                Some(pause)
            }
            Self::Failover => Some(fail_over(cluster)?),
            Self::Takeover => Some(take_over(cluster, Fault::any)?),
            Self::SlowTakeover => Some(take_over(cluster, Fault::of_slow_links)?),
            Self::HungTakeover => Some(take_over(cluster, |_| Fault::hung_log())?),
            Self::SlowNetwork => elect_over_slow_links(cluster).map(|()| None)?,
            Self::Restart => Some(restart_follower(cluster)?),
            Self::Leak => leak(cluster).map(|()| None)?,
            Self::LostDisk => Some(lose_disk(cluster)?),
            Self::Amnesia => forget(cluster).map(|()| None)?,
            Self::Roll => roll(cluster).map(|()| None)?,
            Self::Blackout => {
                cluster.tell("all lose their power".to_owned());
                cluster.all().into_iter().try_for_each(|node| cluster.cut_power(node)).map(|()| None)?
            }
            Self::ReadErrors => fail_reads(cluster).map(|()| None)?,
            Self::SlowDisks => Some(slow_disks(cluster)?),
            Self::Damage => Some(damage(cluster)?),
            Self::DamageEverywhere => damage_everywhere(cluster).map(|()| None)?,
            Self::Copies => put_copies_back(cluster).map(|()| None)?,
        };
        cluster.heal()?;
        Ok(pause)
    }
}

fn sicken_minority(
    cluster: &mut Cluster<'_>,
    fault: fn(&mut Rng) -> Fault,
    time: Duration,
) -> Result<Duration> {
    let (members, mut links) = (victims(cluster), Vec::new());
    let (sick, healthy) = members.split_at(cluster.random.usize(1..=members.len() / 2));
    for &node in sick {
        let fault = fault(&mut cluster.random);
        cluster.inject(node, &fault, &mut links)?;
        // Some faults show only at a start, or on new connections.
        if matches!(fault, Fault::Disk(_) | Fault::Links(_, _, LinkFault::NoDial)) && cluster.random.bool() {
            let restarted = match fault {
                Fault::Disk(_) => &[node],
                _ => &healthy[..cluster.random.usize(1..=healthy.len())],
            };
            cluster.tell(format!("{restarted:?} restart"));
            for &node in restarted {
                cluster.kill(node);
                cluster.start(node)?;
            }
        }
    }
    cluster.demand_writes(healthy, time)
}

fn leak(cluster: &mut Cluster<'_>) -> Result<()> {
    let (node, mut ports) = (victims(cluster)[0], [PORT, ETCD_PORT, ADMIN_PORT]);
    cluster.random.shuffle(&mut ports);
    let ports = &ports[..cluster.random.usize(1..=3)];
    cluster.tell(format!("node {node}: connections leak at {ports:?}"));
    for &port in ports {
        cluster.kernel.leak_connections(cluster.leaker, cluster.nodes[node].host, port, MAX_FILES + 100);
    }
    cluster.demand_answers(node, 2 * HOLD)
}

fn lose_disk(cluster: &mut Cluster<'_>) -> Result<Duration> {
    let members = victims(cluster);
    if cluster.random.bool() {
        cluster.tell(format!("node {}: emptied", members[0]));
        cluster.empty(members[0])?;
    } else {
        cluster.tell(format!("node {}: an older copy", members[0]));
        cluster.take_copy(members[0])?;
        cluster.put_copy_back(members[0])?;
    }
    cluster.run_for_up_to(Duration::from_secs(1))?;
    cluster.start(members[0])?;
    cluster.demand_writes(&members[1..], HOLD)
}

/// No leader may be elected until the former one is back.
fn forget(cluster: &mut Cluster<'_>) -> Result<()> {
    let (mut members, is_copy) = (victims(cluster), cluster.random.bool());
    members.retain(|&node| node != cluster.leader);
    let forgetful = members.remove(0);
    if is_copy {
        cluster.take_copy(forgetful)?;
    }
    let (lagging, others) = members.split_at(cluster.nodes.len() / 2);
    cluster.tell(format!(
        "{lagging:?} miss writes, and node {forgetful} forgets them while the others are down"
    ));
    let knowing = [others, &[cluster.leader]].concat();
    lagging.iter().for_each(|&node| cluster.kill(node));
    cluster.demand_writes(&[forgetful], Duration::from_secs(1))?;
    knowing.iter().for_each(|&node| cluster.kill(node));
    if is_copy { cluster.put_copy_back(forgetful) } else { cluster.empty(forgetful) }?;
    lagging.iter().chain([&forgetful]).try_for_each(|&node| cluster.start(node))?;
    cluster.run_for(3 * HOLD)
}

fn roll(cluster: &mut Cluster<'_>) -> Result<()> {
    let delay = Duration::from_millis(pick(&mut cluster.random, &[0, 50, 200]));
    cluster.tell(format!("each disk is replaced in turn, and syncs of logs take {delay:?}"));
    slow_down_logs(cluster, delay);
    for node in victims(cluster) {
        cluster.empty(node)?;
        cluster.start(node)?;
        // An answer of the old process may be on its way.
        cluster.run_for(Duration::from_millis(10))?;
        cluster.await_health(node)?;
    }
    Ok(())
}

fn fail_reads(cluster: &mut Cluster<'_>) -> Result<()> {
    cluster.tell("reads fail at all members".to_owned());
    set_all_disks(cluster, "data", Operation::Read, Effect::Fail);
    cluster.nodes.iter_mut().for_each(|node| node.may_exit = true);
    for _ in 0..cluster.random.u8(1..=2) {
        cluster.run_for_up_to(2 * HOLD)?;
        cluster.all().into_iter().for_each(|node| cluster.kill(node));
        cluster.all().into_iter().try_for_each(|node| cluster.start(node))?;
    }
    cluster.run_for_up_to(HOLD)
}

fn slow_disks(cluster: &mut Cluster<'_>) -> Result<Duration> {
    cluster.tell(format!("each sync of a log takes {SLOW_SYNC:?}"));
    slow_down_logs(cluster, SLOW_SYNC);
    let lease = cluster.start_client("lease")?;
    let pause = cluster.demand_writes(&cluster.all(), LEASE_TTL)?;
    // The grant, the put, the expiry and the reads each wait for up to two commits of two syncs.
    cluster.await_exit(lease, 12 * SLOW_SYNC, "a lease that nobody renews has ended")?;
    Ok(pause)
}

fn damage(cluster: &mut Cluster<'_>) -> Result<Duration> {
    let members = victims(cluster);
    let (node, is_small) = (members[0], cluster.random.bool());
    let is_restarted = is_small || cluster.random.bool();
    if is_restarted {
        cluster.kill(node);
    }
    cluster.flip_stored_bit(node, |path| holds_keys(path) != is_small)?;
    cluster.nodes[node].may_exit = true;
    cluster.start(node)?;
    let pause = cluster.demand_writes(&members[1..], 2 * HOLD)?;
    // A node may refuse to start on a damaged directory. The operator then empties it.
    if cluster.nodes[node].process.is_none() || cluster.nodes[node].exits > 1 {
        cluster.tell(format!("node {node}: emptied"));
        cluster.empty(node)?;
    }
    Ok(pause)
}

fn damage_everywhere(cluster: &mut Cluster<'_>) -> Result<()> {
    // A single node has no other copy, so the workload could not read its own keys.
    if cluster.nodes.len() == 1 {
        cluster.finish_workload()?;
        cluster.has_lost_keys = true;
    }
    cluster.all().into_iter().try_for_each(|node| cluster.stop(node))?;
    for node in cluster.all() {
        cluster.flip_stored_bit(node, holds_keys)?;
        cluster.start(node)?;
    }
    cluster.run_for(4 * HOLD)
}

fn put_copies_back(cluster: &mut Cluster<'_>) -> Result<()> {
    // The writes after the copies are lost, so no history could be right.
    cluster.finish_workload()?;
    cluster.has_lost_writes = true;
    cluster.tell("each directory is copied in turn, and all copies are put back".to_owned());
    victims(cluster).into_iter().try_for_each(|node| cluster.take_copy(node))?;
    cluster.all().into_iter().try_for_each(|node| cluster.put_copy_back(node))?;
    for node in victims(cluster) {
        cluster.start(node)?;
        cluster.run_for_up_to(Duration::from_secs(1))?;
    }
    Ok(())
}

/// The state is spared: with a write buffer as small as here, it could not keep up at all.
fn slow_down_logs(cluster: &mut Cluster<'_>, sync: Duration) {
    set_all_disks(cluster, "data/log", Operation::Sync, Effect::Slow(sync));
}

fn set_all_disks(cluster: &mut Cluster<'_>, prefix: &str, operation: Operation, effect: Effect) {
    for node in &cluster.nodes {
        let fault = DiskFault { prefix: prefix.to_owned(), operation: Some(operation), effect };
        cluster.kernel.set_disk_faults(node.host, vec![fault]);
    }
}

/// Whether a file is a table or a part of the value log.
fn holds_keys(path: &str) -> bool {
    path.starts_with("state") && path.ends_with(".table")
}
