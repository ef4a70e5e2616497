//! The faults of a run: kills, partitions, lost disks, new brokers and lost connections.

use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Configuration;

use super::servers::Server;
use super::world::{Event, World, identity, number};
use crate::cluster::Cluster;

/// Maximum number of brokers.
const MAX_BROKERS: u8 = 5;

impl World {
    pub(super) fn fault(&mut self) {
        if self.healed {
            return;
        }
        let id = self.any_server();
        match self.rng.u32(0..12) {
            0 | 1 => self.kill_for_a_while(id),
            2 | 3 => {
                let leader = self.known_leader().unwrap_or(id);
                self.kill_for_a_while(leader);
            }
            4 => self.ids().into_iter().for_each(|id| self.kill_for_a_while(id)),
            5..=7 => self.cut_off(id, |rng| {
                let longest = if rng.u32(0..4) == 0 { 6_000_000 } else { 3_000_000 };
                rng.u64(100_000..longest)
            }),
            8 => self.sever_any(),
            9 if self.tolerates_disk_loss() => {
                self.summary.disks_lost += 1;
                self.crash(id);
                self.new_broker(number(id));
            }
            10 if self.machines.len() < usize::from(MAX_BROKERS) && self.rng.u32(0..4) == 0 => {
                let next = self.machines.keys().last().expect("there are brokers") + 1;
                self.new_broker(next);
            }
            _ => {
                let client = self.rng.usize(0..self.clients.len());
                self.clients[client].disconnect();
            }
        }
        let next = self.rng.u64(50_000..2_000_000);
        self.schedule(next, Event::Fault);
    }

    /// Starts a broker with an empty disk.
    pub(super) fn new_broker(&mut self, number: u8) {
        let node = self.new_disk(number);
        self.start(node);
    }

    /// Gives a broker that is down an empty disk, and with it a new node id.
    pub(super) fn new_disk(&mut self, number: u8) -> NodeId {
        let node = identity(number, u64::try_from(self.servers.len()).expect("there are few"));
        self.note(|| format!("{node} is new: broker {number}"));
        self.machines.insert(number, node);
        self.servers.insert(node, Server::new(number, self.first.clone()));
        node
    }

    /// Whether every configuration that may still take effect keeps a majority after the loss of a disk.
    fn tolerates_disk_loss(&self) -> bool {
        let there = self.ids();
        let bears = |members: &Configuration| {
            members.voters.len() > 2 && members.members().all(|member| there.contains(&member.node))
        };
        let knows = |id: &NodeId| {
            let process = self.servers[id].process.as_ref();
            process.is_some_and(|process| {
                bears(process.driver.replica.configuration())
                    && bears(process.driver.replica.committed_configuration())
            })
        };
        bears(&self.history.members) && there.iter().all(knows)
    }
}
