//! The faults that make one member sick for a while, and leave its data intact.

use std::time::Duration;

use anyhow::Result;
use fastrand::Rng;
use quorumkv_kernel::{DiskFault, Effect, Host, LinkFault, Operation};

use crate::cluster::Cluster;

/// Most faults show within this time. An episode lasts longer while a member that should serve does not.
pub(crate) const HOLD: Duration = Duration::from_secs(3);

/// The files of a disk fault: all, the log, or the state.
const PREFIXES: [&str; 3] = ["data", "data/log", "data/state"];

#[derive(Clone, Debug)]
pub(crate) enum Fault {
    Kill,
    PowerCut,
    Stop,
    Pause,
    NoDescriptors,
    Disk(DiskFault),
    Links(Side, Direction, LinkFault),
}

/// The hosts at the other end of faulty links.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    Peers,
    /// The outside one. Without that, the peers.
    ZooKeeper,
    Both,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Direction {
    In,
    Out,
    Both,
}

pub(crate) fn pick<T: Clone>(random: &mut Rng, choices: &[T]) -> T {
    choices[random.usize(..choices.len())].clone()
}

/// The members in a random order, in which the leader is often the first.
pub(crate) fn victims(cluster: &mut Cluster<'_>) -> Vec<usize> {
    let mut members = cluster.all();
    cluster.random.shuffle(&mut members);
    if cluster.random.bool() {
        members.sort_by_key(|&node| node != cluster.leader);
    }
    members
}

impl Fault {
    pub(crate) fn of_process(random: &mut Rng) -> Self {
        pick(random, &[Self::Kill, Self::PowerCut, Self::Stop, Self::Pause, Self::NoDescriptors])
    }

    pub(crate) fn of_links(random: &mut Rng) -> Self {
        let slow = LinkFault::Slow(Duration::from_millis(random.u64(20..2000)));
        let fault =
            pick(random, &[LinkFault::Cut, LinkFault::Cut, LinkFault::NoDial, LinkFault::NoDial, slow]);
        let direction = pick(random, &[Direction::In, Direction::Out, Direction::Both]);
        Self::Links(pick(random, &[Side::Peers, Side::Peers, Side::ZooKeeper, Side::Both]), direction, fault)
    }

    pub(crate) fn of_slow_links(random: &mut Rng) -> Self {
        let fault = LinkFault::Slow(Duration::from_millis(random.u64(400..1300)));
        Self::Links(Side::Peers, pick(random, &[Direction::In, Direction::Both, Direction::Both]), fault)
    }

    pub(crate) fn hung_log() -> Self {
        let prefix = PREFIXES[1].to_owned();
        Self::Disk(DiskFault { prefix, operation: Some(Operation::Sync), effect: Effect::Hang })
    }

    pub(crate) fn of_disk(random: &mut Rng) -> Self {
        let slow = Effect::Slow(Duration::from_millis(random.u64(50..4000)));
        let flip = Effect::Flip(random.u32(1..50));
        let effect =
            pick(random, &[Effect::Hang, Effect::Hang, Effect::Hang, slow, Effect::Fail, flip, Effect::Full]);
        let operation = match effect {
            Effect::Flip(_) | Effect::Full => None,
            _ if random.bool() => pick(random, &[None, Some(Operation::Sync)]),
            _ => Some(pick(random, &Operation::ALL)),
        };
        let prefix = if effect == Effect::Full { PREFIXES[0] } else { pick(random, &PREFIXES) };
        Self::Disk(DiskFault { prefix: prefix.to_owned(), operation, effect })
    }

    pub(crate) fn any(random: &mut Rng) -> Self {
        let kinds: [fn(&mut Rng) -> Self; 3] = [Self::of_process, Self::of_links, Self::of_disk];
        pick(random, &kinds)(random)
    }
}

impl Cluster<'_> {
    /// Begins a fault. `links` collects the faults of all links.
    pub(crate) fn inject(
        &mut self,
        node: usize,
        fault: &Fault,
        links: &mut Vec<(Host, Host, LinkFault)>,
    ) -> Result<()> {
        let role = if node == self.leader { "the leader" } else { "node" };
        self.tell(format!("{role} {node}: {}", describe(fault)));
        let host = self.nodes[node].host;
        match fault {
            Fault::Kill => self.kill(node),
            Fault::PowerCut => self.cut_power(node)?,
            Fault::Stop => self.stop(node)?,
            Fault::Pause => {
                self.nodes[node].process.into_iter().for_each(|process| self.kernel.pause(process, true));
            }
            Fault::NoDescriptors => {
                self.nodes[node].may_exit = true;
                self.kernel.exhaust_descriptors(host, true);
            }
            Fault::Disk(fault) => {
                self.nodes[node].may_exit |= matches!(fault.effect, Effect::Fail | Effect::Flip(_));
                // Reads that keep returning wrong bits cannot be told from damage.
                self.nodes[node].is_harmed |= matches!(fault.effect, Effect::Flip(_));
                self.kernel.set_disk_faults(host, vec![fault.clone()]);
            }
            &Fault::Links(side, direction, fault) => {
                let peers = self.nodes.iter().map(|node| node.host).filter(|&peer| peer != host);
                let others: Vec<Host> = match (side, self.zookeeper) {
                    (Side::ZooKeeper, Some(zookeeper)) => vec![zookeeper],
                    (Side::Both, zookeeper) => peers.chain(zookeeper).collect(),
                    _ => peers.collect(),
                };
                for other in others {
                    links.extend((direction != Direction::In).then_some((host, other, fault)));
                    links.extend((direction != Direction::Out).then_some((other, host, fault)));
                }
                self.kernel.set_link_faults(links.clone());
                self.has_closed_links |= fault == LinkFault::NoDial;
            }
        }
        Ok(())
    }

    pub(crate) fn cut_power(&mut self, node: usize) -> Result<()> {
        self.kernel.cut_power(self.nodes[node].host)?;
        self.kill(node);
        Ok(())
    }

    /// Ends all faults, and requires that all members recover.
    pub(crate) fn heal(&mut self) -> Result<()> {
        self.tell("heal".to_owned());
        self.kernel.set_link_faults(Vec::new());
        self.has_closed_links = false;
        self.kernel.close_connections(self.leaker);
        for node in self.all() {
            let host = self.nodes[node].host;
            self.kernel.set_disk_faults(host, Vec::new());
            self.kernel.exhaust_descriptors(host, false);
            self.nodes[node].process.into_iter().for_each(|process| self.kernel.pause(process, false));
            self.start(node)?;
        }
        self.await_all_ready()?;
        // Stored damage may show at any later time.
        self.nodes
            .iter_mut()
            .for_each(|node| (node.may_exit, node.exits) = (node.may_exit && node.is_harmed, 0));
        Ok(())
    }
}

fn describe(fault: &Fault) -> String {
    match fault {
        Fault::Disk(DiskFault { prefix, operation: Some(operation), effect }) => {
            format!("{effect:?} of {operation:?} in {prefix}")
        }
        Fault::Disk(DiskFault { prefix, operation: None, effect }) => format!("{effect:?} in {prefix}"),
        fault => format!("{fault:?}"),
    }
}
