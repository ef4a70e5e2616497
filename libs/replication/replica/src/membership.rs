//! This node's membership, as derived from its log, and the detection of its removal.
//!
//! A node takes its role from the newest configuration in its log, but must not reject other nodes on that
//! basis: the configuration may be truncated or outdated (Ongaro 2014, §4.2). So a node follows any leader,
//! and promises to any candidate if it votes in any configuration from the committed one on. The candidate
//! counts the promises in its own newest configuration. Only a committed configuration is certain. A node
//! that is absent from it, and names a configuration that can no longer become active, is told so and stops;
//! otherwise it would fence leaders indefinitely.

use quorumkv_mutants::mutant;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{EntryId, NodeId};

use crate::core::Core;
use crate::effects::Notice;
use crate::machine::Machine;

impl<M: Machine> Core<M> {
    /// The other members.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.configuration().members().map(|member| member.node).filter(|&node| node != self.me).collect()
    }

    /// The voters that a witness knows, and that an older copy of the log lacks.
    pub(crate) fn forgotten_voters(&self) -> impl Iterator<Item = NodeId> {
        self.witnessed_voters.iter().copied().filter(|&voter| !self.configuration().is_voter(voter))
    }

    /// Whether this node's own log and answers count.
    pub(crate) fn is_voter(&self) -> bool {
        self.removed.is_none() && !self.disowned && self.configuration().is_voter(self.me)
    }

    /// Whether this node belongs to the cluster by any configuration that may still become active.
    pub(crate) fn is_member(&self) -> bool {
        let mut known = self.configurations.iter();
        self.removed.is_none() && !self.disowned && known.any(|known| known.member(self.me).is_some())
    }

    /// Whether this node's state may answer samples.
    pub(crate) fn serves_reads(&self) -> bool {
        self.is_voter() && mutant!(DamagedShowsState => true, else !self.integrity.is_damaged())
    }

    /// Whether no other node votes, by a configuration that may count.
    pub(crate) fn is_sole_voter(&self) -> bool {
        let others = |known: &Configuration| known.count(|voter| voter != self.me);
        self.configurations.iter().any(|known| others(known) == 0)
    }

    /// More of the log is committed, and perhaps configurations with it.
    pub(crate) fn commit_configurations(&mut self) {
        let past = self.configurations.commit(self.committed);
        if !past.is_empty() {
            self.configuration_committed(&past);
        }
    }

    pub(crate) fn configuration_committed(&mut self, past: &[Configuration]) {
        let committed = self.configurations.committed();
        let mut known = past.iter().chain([committed]);
        self.was_member |= known.any(|known| known.member(self.me).is_some());
        self.out.notice(Notice::ConfigurationCommitted { id: committed.id });
    }

    /// Whether to promise to a candidate that counts votes in this configuration.
    ///
    /// A learner has no vote to give, but a candidate with a newer configuration may know that it is a voter
    /// by now.
    pub(crate) fn may_promise(&self, configuration: EntryId) -> bool {
        let mut known = self.configurations.iter();
        let votes = known.any(|known| known.is_voter(self.me));
        let may_vote = self.is_member() && configuration > self.configurations.committed().id;
        self.removed.is_none() && (votes || may_vote)
    }

    /// The committed configuration that excludes the sender, if the one it `named` can no longer become
    /// active: either its index is committed, or its epoch is below the committed entry's, and epochs never
    /// decrease along a log.
    pub(crate) fn excluded_by(&self, sender: NodeId, named: EntryId) -> Option<EntryId> {
        let committed = self.configurations.committed();
        let is_past = named.index <= self.committed || named <= self.committed_id();
        (is_past && committed.member(sender).is_none()).then_some(committed.id)
    }
}
