//! The leader's rules for nearly full disks (docs/design/storage.md#full-and-stalled-disks).
//!
//! For writes that add data, a full voter counts as one that is down. It still takes entries for as long as it can
//! store them, because only they bring the deletes that free its space.

use quorumkv_mutants::mutant;
use quorumkv_protocol::NodeId;

use crate::core::Core;
use crate::leader::Leader;
use crate::machine::Machine;

/// The condition of a member's disk, as the leader knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Disk {
    Usable,
    Full,
    /// The member is silent, or stores nothing.
    Down,
}

impl Leader {
    /// Whether writes that add data are refused, because a quorum would need a full voter. If no voter is full, a
    /// write waits for a missing quorum.
    pub(crate) fn refuses_growth<M: Machine>(&self, core: &Core<M>) -> bool {
        let has_quorum = || core.configuration().is_quorum(|voter| self.disk(core, voter) == Disk::Usable);
        self.has_full_voter(core)
            && mutant!(OneFullDiskRefuses => true, FullMajorityAccepts => false, else !has_quorum())
    }

    /// Whether no quorum would have space even if all voters were up. Only that justifies dropping history,
    /// which cannot be undone when a voter returns from a restart.
    pub(crate) fn is_out_of_space<M: Machine>(&self, core: &Core<M>) -> bool {
        let has_quorum = || core.configuration().is_quorum(|voter| self.disk(core, voter) != Disk::Full);
        self.has_full_voter(core) && mutant!(OneFullDiskCompacts => true, else !has_quorum())
    }

    fn has_full_voter<M: Machine>(&self, core: &Core<M>) -> bool {
        // Every write asks, and nearly always the flags alone answer.
        (core.disk_full || self.progress.values().any(|peer| peer.disk_full))
            && core.configuration().count(|voter| self.disk(core, voter) == Disk::Full) > 0
    }

    fn disk<M: Machine>(&self, core: &Core<M>, node: NodeId) -> Disk {
        if node == core.me {
            return if core.disk_full { Disk::Full } else { Disk::Usable };
        }
        let silence = core.settings.quorum_silence;
        match self.progress.get(&node).filter(|peer| core.now.since(peer.heard) < silence) {
            Some(peer) if peer.disk_full => Disk::Full,
            Some(peer) if !peer.stall.has_expired(&core.settings) => Disk::Usable,
            Some(_) | None => Disk::Down,
        }
    }
}
