//! Decides, without IO, which copy of etcd's data a cluster begins with, and which cluster a node with a copy
//! enters (docs/design/peers.md#etcds-data).

use std::time::Duration;

use kvd_etcd_move::Origin;
use quorumkv_protocol::{ClusterId, Epoch, NodeId};
use serde::{Deserialize, Serialize};

use super::announcement::Announcement;
use super::directory::Directory;
use crate::shared::unstarted::is_unstarted;

/// How long a node waits for the only copy of the chosen data, before it looks for another cluster.
pub(crate) const PATIENCE: Duration = Duration::from_secs(3);

/// A node's move from etcd. Fields are stable: their order is the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Move {
    /// The first state of the node's cluster, or its own copy until it has a cluster.
    pub(crate) origin: Origin,
    pub(crate) stage: Stage,
}

/// How far a move has come. Variants are stable: their order is the wire format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The node has no cluster, or has not received its data.
    Waiting,
    /// It has the first state of its cluster.
    Holding,
    /// The cluster has committed an entry, so a majority has its data, and stays.
    Established,
    /// etcd's files lack a write.
    Written,
}

/// The cluster that a node is ready to leave.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Former {
    pub(crate) cluster: ClusterId,
    /// Whether the node has its data. It may then be part of a quorum that has answered, and leaves only for an
    /// established cluster.
    pub(crate) has_data: bool,
}

/// What the connected nodes offer a member of etcd.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Prospect<'a> {
    /// A cluster with this first state expects it, and does not know that it has ever started.
    Expected(&'a Directory, Origin),
    /// A node has the data of its former cluster.
    Former,
    Nothing,
}

/// The cluster that this member of an etcd cluster should be in.
pub(crate) fn prospect(
    cluster: u64,
    member: NodeId,
    former: Option<Former>,
    connected: &[Announcement],
) -> Prospect<'_> {
    let is_former = |it: Option<ClusterId>| former.is_some_and(|former| Some(former.cluster) == it);
    let expecting = |least: Stage| {
        connected.iter().find_map(|peer| {
            let (directory, Move { origin, stage }) = peer.directory.as_ref().zip(peer.moving)?;
            let expects = stage >= least
                && origin.cluster == cluster
                && !is_former(Some(directory.cluster))
                && directory.configuration.member(member).is_some_and(|it| !is_unstarted(&it.address))
                // A member that has started may have voted. Its data may also be a snapshot that was restored
                // on purpose.
                && !connected.iter().any(|it| it.cluster() == Some(directory.cluster) && knows(it, member));
            expects.then_some(Prospect::Expected(directory, origin))
        })
    };
    let holds = |peer: &Announcement| {
        peer.moving.is_some_and(|it| it.stage >= Stage::Holding)
            || peer.replica.as_ref().is_some_and(|it| it.last_epoch != Epoch::ZERO)
    };
    expecting(Stage::Established)
        .or_else(|| {
            connected.iter().any(|it| is_former(it.cluster()) && holds(it)).then_some(Prospect::Former)
        })
        .or_else(|| expecting(Stage::Holding).filter(|_| former.is_none_or(|it| !it.has_data)))
        .unwrap_or(Prospect::Nothing)
}

/// Orders the copies of the `present` voters, of which `quorum` are a majority.
///
/// A log that is as good as those of a majority has every acknowledged write, as in Raft's election. Among
/// those, the copy that most nodes have needs the fewest transfers. Restored snapshots all have one position,
/// so the revision follows.
pub(super) fn rank(node: &Announcement, present: &[&Announcement], quorum: usize) -> impl Ord + use<> {
    let position = |node: &Announcement| {
        let etcd = node.application.as_ref()?.etcd?;
        Some((etcd.position, node.moving?.origin.revision))
    };
    let is_complete = present.iter().filter(|other| position(other) <= position(node)).count() >= quorum;
    (is_complete, holders(node, present), position(node))
}

/// How many of the `present` nodes have the same copy as this one.
pub(super) fn holders(node: &Announcement, present: &[&Announcement]) -> usize {
    present.iter().filter(|other| other.moving.is_some() && other.moving == node.moving).count()
}

/// Whether a peer knows of a start of this member.
fn knows(peer: &Announcement, member: NodeId) -> bool {
    peer.directory.as_ref().is_some_and(|it| {
        it.starts.contains_key(&member)
            || it.registrations.contains_key(&member)
            || it.charters.contains_key(&member)
    })
}
