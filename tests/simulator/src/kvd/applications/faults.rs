//! The faults that concern applications: paused processes, full disks, and nodes of an older release.

use quorumkv_protocol::NodeId;
use quorumkv_protocol::hello::COUNTED_VERSIONS;
use quorumkv_protocol::history::TRANSACTIONS;
use quorumkv_replica::Input;

use super::Workload;
use crate::kvd::world::{Event, World};

/// The version of a node that cannot read most of the workload's entries.
pub(crate) const BEFORE_TRANSACTIONS: u16 = TRANSACTIONS - 1;

/// The versions of nodes that have yet to be upgraded. With the second, the whole workload runs before the cluster
/// counts its versions, and through the changeover.
pub(crate) const OLD_PROTOCOLS: [u16; 2] = [BEFORE_TRANSACTIONS, COUNTED_VERSIONS - 1];

impl World {
    pub(super) const fn workload(&self) -> Workload {
        self.plan.workload.expect("the run has applications")
    }

    /// Chooses the release of a node that starts for the first time.
    pub(crate) fn install_release(&mut self, id: NodeId) {
        let is_old = self.plan.workload.is_some_and(|it| !self.healed && self.chance(it.old_nodes, 100));
        let old = OLD_PROTOCOLS[usize::from(self.counts_versions && !self.seed.is_multiple_of(3))];
        self.node(id).protocol = if is_old { old } else { self.newest_protocol() };
    }

    /// The version of a node that is upgraded.
    pub(crate) const fn newest_protocol(&self) -> u16 {
        if self.counts_versions { COUNTED_VERSIONS } else { TRANSACTIONS }
    }

    /// The nodes that run the older release, or would if they started.
    pub(crate) fn old_nodes(&self) -> Vec<NodeId> {
        let old = self.nodes.iter().filter(|(_, node)| node.protocol < self.newest_protocol() && !node.gone);
        old.map(|(&id, _)| id).collect()
    }

    pub(crate) fn upgrade(&mut self, id: NodeId) {
        self.note(|_| format!("{id} is upgraded"));
        self.summary.upgrades += 1;
        if self.nodes[&id].process.is_some() {
            self.crash(id);
            if !self.healed {
                let downtime = self.rng.u64(1_000..200_000);
                self.schedule(downtime, Event::Restart(id));
            }
        }
        self.node(id).protocol = self.newest_protocol();
    }

    /// Suspends the leader's process, another one, or a host with all nodes and the holders of leases. Clocks run
    /// on, and messages wait to be read.
    pub(crate) fn pause(&mut self) {
        let end = self.now + self.rng.u64(300_000..3_000_000);
        let paused = if self.chance(2, 3) {
            let running = self.running();
            Vec::from_iter(if self.rng.bool() { self.leader() } else { self.pick(&running) })
        } else {
            self.applications.leases.iter_mut().for_each(|held| held.renewal = held.renewal.max(end));
            self.running()
        };
        self.note(|_| format!("{paused:?} are paused until {end}"));
        for id in paused {
            self.summary.pauses += 1;
            self.node(id).paused_until = end;
        }
        self.applications.disturbed_until = self.applications.disturbed_until.max(end);
    }

    /// Fills the disk of one node, or those of about half of the nodes too.
    pub(crate) fn fill_a_disk(&mut self) {
        let running = self.running();
        let Some(first) = self.pick(&running) else { return };
        let (length, spreads) = (self.rng.u64(50_000..800_000), self.rng.bool());
        for id in running {
            if id == first || (spreads && self.rng.bool()) {
                self.input(id, Input::DiskFull(true));
                self.schedule(
                    length,
                    Event::Report(id, self.nodes[&id].incarnation(), Input::DiskFull(false)),
                );
            }
        }
        self.applications.disturbed_until = self.applications.disturbed_until.max(self.now + length);
    }
}
