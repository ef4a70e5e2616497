//! Clusters of mixed releases: nothing is logged before every member can read it (docs/design/upgrades.md).
//!
//! A majority is not enough, because the others could never catch up. A node that has once offered a protocol
//! version always will: older releases refuse its data directory, and an empty directory has a new identity.

use std::collections::BTreeSet;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::hello::COUNTED_VERSIONS;
use quorumkv_protocol::{LogIndex, NodeId};

use crate::core::Core;
use crate::machine::Machine;

/// How long the first leader of a cluster waits for its links to all members.
const FOUNDERS_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a peer is known to be unable to read a log or a snapshot that needs the protocol version `required`.
/// `spoken` is the version of the last link to the peer, if there was one.
#[must_use]
pub fn is_outdated(spoken: Option<u16>, required: u16) -> bool {
    spoken.is_some_and(|spoken| spoken < required)
}

impl<M: Machine> Core<M> {
    /// Records the protocol version of the link to a peer.
    pub(crate) fn set_peer_protocol(&mut self, node: NodeId, protocol: u16) {
        self.peer_protocols.insert(node, protocol);
    }

    /// The members that keep a leader from logging its first entry of this protocol version: they are older, or
    /// were never reached. Learners count, and so do members whose removal is not committed.
    pub(crate) fn members_below(&self, protocol: u16) -> Vec<NodeId> {
        if protocol <= self.machine.protocol().max(self.settings.lowest_protocol) {
            return Vec::new();
        }
        let members = self.configurations.committed().members().chain(self.configuration().members());
        let is_below = |node: &NodeId| self.peer_protocols.get(node).is_none_or(|&spoken| spoken < protocol);
        let below: BTreeSet<NodeId> =
            members.map(|member| member.node).filter(|&node| node != self.me).filter(is_below).collect();
        mutant!(UpgradeOfMajority => if below.len() < self.configuration().quorum() { return Vec::new() });
        below.into_iter().collect()
    }

    /// Whether the log lacks this node's protocol version, although every member has offered it.
    pub(crate) fn can_upgrade(&self) -> bool {
        let protocol = self.settings.protocol;
        protocol > self.machine.protocol() && self.members_below(protocol).is_empty()
    }

    /// Whether a candidate should delay a cluster's first entry. All members have just taken part in the founding, and
    /// once their releases are known, the cluster can count its versions from the beginning.
    pub(crate) fn awaits_founders(&mut self) -> bool {
        let is_unreached = |node: &NodeId| !self.peer_protocols.contains_key(node);
        self.log.last() == LogIndex::ZERO
            && self.settings.protocol >= COUNTED_VERSIONS
            && self.members_below(self.settings.protocol).iter().any(is_unreached)
            && self.now.since(*self.founders_awaited.get_or_insert(self.now)) < FOUNDERS_TIMEOUT
    }

    /// Whether a peer is known to be unable to read the log. It gets neither entries nor snapshots.
    pub(crate) fn is_outdated(&self, node: NodeId) -> bool {
        let spoken = self.peer_protocols.get(&node).copied();
        mutant!(SendsToOutdated => false, else is_outdated(spoken, self.machine.protocol()))
    }
}
