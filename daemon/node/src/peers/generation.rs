//! Decides when the keepers form a new ensemble, and of whom (docs/design/peers.md#generations).

use std::collections::BTreeMap;

use quorumkv_mutants::mutant;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::{Configuration, Member};
use serde::{Deserialize, Serialize};

use super::announcement::{Announcement, Incarnation, LogRank};

/// Orders the ensembles of a cluster. A node only ever moves to a higher one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct GenerationId {
    pub(crate) number: u64,
    /// Tells apart two that were proposed at once.
    pub(crate) proposer: Incarnation,
}

/// One ensemble, whose members never change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Generation {
    pub(crate) id: GenerationId,
    /// The log from which the members were taken.
    basis: LogRank,
    /// kvd's voters and learners, so that the two have the same quorums.
    pub(crate) members: Configuration,
    /// The one run of each member that may take part. A member without one counts as down.
    incarnations: BTreeMap<NodeId, Incarnation>,
}

/// The condition of a node's keeper.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeeperCondition {
    /// It has had no leader for longer than an election takes.
    pub(crate) is_stalled: bool,
    pub(crate) is_full: bool,
}

impl Generation {
    /// Whether this run of the node takes part. A later run has forgotten the keeper's promises, and must not.
    pub(crate) fn includes(&self, node: &Announcement) -> bool {
        let admitted = self.incarnations.get(&node.node);
        mutant!(KeeperRejoinsWithoutMemory => admitted.is_some(), else admitted == Some(&node.incarnation))
    }

    pub(crate) fn is_sound(&self) -> bool {
        self.members.is_sound()
            && self.members == roles(&self.members)
            && self.incarnations.keys().all(|&node| self.members.member(node).is_some())
    }
}

/// The generation that should follow the present one, if any, and how many voters should get to propose it before `me`.
/// `peers` are the connected nodes of the cluster whose replicas run.
pub(crate) fn successor(
    me: &Announcement,
    peers: &[&Announcement],
    keeper: KeeperCondition,
) -> Option<(Generation, usize)> {
    let present = me.generation.as_ref();
    let live = || peers.iter().copied().chain([me]);
    let reports = live().filter_map(|node| node.replica.as_ref());
    let best = reports.filter(|it| !it.configuration.voters.is_empty()).max_by_key(|it| it.rank())?;
    let (basis, members) = match present {
        // Another node has seen a better log. If that log is lost and its members are no quorum, the keepers stall.
        Some(present) if present.basis > best.rank() && !keeper.is_stalled => {
            (present.basis, present.members.clone())
        }
        _ => (best.rank(), roles(&best.configuration)),
    };
    let is_live = |node: NodeId| live().any(|it| it.node == node);
    if !members.is_voter(me.node) || !members.is_quorum(is_live) {
        return None;
    }
    let is_current =
        |node: &Announcement| node.generation.as_ref().map(|it| it.id) == present.map(|it| it.id);
    let has_given_up = |node: NodeId| live().any(|it| it.node == node && is_current(it) && it.has_given_up);
    let is_usable = !keeper.is_full && !members.is_quorum(has_given_up);
    let mut incarnations = present.map(|it| it.incarnations.clone()).unwrap_or_default();
    for node in live() {
        // The connection of a dead run may linger. Only a run that knows the present generation displaces another.
        let is_included = present.is_some_and(|it| it.includes(node));
        if !is_included && (is_current(node) || !incarnations.contains_key(&node.node)) {
            incarnations.insert(node.node, node.incarnation);
        }
    }
    incarnations.retain(|&node, _| members.member(node).is_some());
    if present.is_some_and(|it| it.members == members && it.incarnations == incarnations && is_usable) {
        return None;
    }
    let number = present.map_or(Some(1), |it| it.id.number.checked_add(1))?;
    let turn = members.count(|voter| voter < me.node && is_live(voter));
    Some((
        Generation { id: GenerationId { number, proposer: me.incarnation }, basis, members, incarnations },
        turn,
    ))
}

/// A first configuration with the same voters and learners. Keepers are addressed by their ids, so a move changes nothing.
fn roles(configuration: &Configuration) -> Configuration {
    let by_id = |members: &[Member]| {
        members.iter().map(|it| Member { node: it.node, address: format!("{}:1", it.node) }).collect()
    };
    Configuration {
        learners: by_id(&configuration.learners),
        ..Configuration::first(by_id(&configuration.voters))
    }
}
