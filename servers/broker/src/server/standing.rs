//! Decides, from what the registry holds, whether a broker's data directory is current, and whether a cluster has lost
//! all its data (docs/brokerd/recovery.md).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorumkv_links::starts::{Starts, copies_block_quorum};
use quorumkv_mutants::mutant;
use quorumkv_protocol::NodeId;

use super::registry::Registration;
use crate::core::broker_number;

/// How long a start waits for the registry. Without its verdict, the broker follows a leader, but elects
/// none.
const VERDICT_PATIENCE: Duration = Duration::from_secs(1);

/// What the registry says about this broker's data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Standing {
    /// It has not answered yet.
    #[default]
    Unknown,
    /// The directory is the latest.
    Current,
    /// No quorum is left without older copies, so the next leader needs the promises of all voters.
    OnlyCopies,
    /// It is an older copy, and too few of the others run to restore it.
    OlderCopy,
    /// It is an older copy, and the others can restore it.
    Replaceable,
    /// It belongs to another cluster than the registry's.
    Superseded,
}

/// What a broker does after the registry has objected to its directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Remedy {
    /// It starts again with the same directory.
    Retry,
    /// It moves its data away, and starts as a new broker.
    SetAside,
    /// It starts again, and joins the cluster that the registry names.
    ForgetCluster,
    /// It exits, because only an operator may give up its data.
    Exit,
}

impl Standing {
    /// For how long a start waits in this standing. A rescue has to replace the record of the members, so it
    /// cannot start without the registry.
    #[must_use]
    pub const fn patience(self, is_rescued: bool) -> Duration {
        match self {
            Self::Unknown if !is_rescued => VERDICT_PATIENCE,
            Self::Unknown | Self::OlderCopy => Duration::MAX,
            Self::Current | Self::OnlyCopies | Self::Replaceable | Self::Superseded => Duration::ZERO,
        }
    }

    /// The remedy for a directory in this standing, which has stored entries or not.
    #[must_use]
    pub fn remedy(self, has_entries: bool) -> Remedy {
        match self {
            Self::Replaceable => Remedy::SetAside,
            Self::Superseded if mutant!(EmptyBrokerKeepsCluster => true, else has_entries) => Remedy::Exit,
            Self::Superseded => Remedy::ForgetCluster,
            Self::Unknown | Self::Current | Self::OnlyCopies | Self::OlderCopy => Remedy::Retry,
        }
    }

    /// Why the broker must not take part with this directory, if so.
    #[must_use]
    pub const fn objection(self) -> Option<&'static str> {
        match self {
            Self::Unknown | Self::Current | Self::OnlyCopies => None,
            Self::OlderCopy | Self::Replaceable => Some(
                "this data directory is an older copy, which lacks the votes since: the broker joins as a new one when it is started while a majority of the others runs. If they are too few for that, the cluster continues from the newest data when all voters run. If one is gone for good, stop all, and start the one with the newest data with --rescue OLD_DIR --data-dir NEW_DIR",
            ),
            Self::Superseded => Some(
                "this data directory belongs to another cluster than the one in ZooKeeper, which was rescued or formed anew. To join that, start with an empty --data-dir. If ZooKeeper was rolled back, delete the znode brokers/members. To return to this data otherwise, stop all brokers, and start this one with --rescue OLD_DIR --data-dir NEW_DIR",
            ),
        }
    }
}

/// The brokers that a registry knows.
#[derive(Debug, Default)]
pub(super) struct Census {
    /// The voters that a leader has last published, or else the first ones.
    pub(super) voters: Vec<NodeId>,
    pub(super) registered: BTreeMap<i32, Registration>,
    /// The start counters of all of these. A broker has one once it has had a leader.
    pub(super) starts: BTreeMap<NodeId, Starts>,
}

impl Census {
    /// Whether every voter has returned with an empty directory, and no other broker that runs may have data.
    pub(super) fn is_lost(&self) -> bool {
        let is_empty = |broker: &Registration| {
            broker.began_empty
                && broker
                    .node()
                    .is_some_and(|node| !self.voters.contains(&node) && !self.starts.contains_key(&node))
        };
        let has_returned = |voter: &NodeId| self.registered.contains_key(&broker_number(*voter));
        mutant!(EmptyBrokersKeepWaiting => return false);
        let mut brokers = self.registered.values();
        mutant!(SilentBrokerIsEmpty => true, else self.voters.iter().all(has_returned))
            && mutant!(IntactBrokerIsEmpty => brokers.any(is_empty), else brokers.all(is_empty))
    }

    /// The voters that run with their latest directories.
    pub(super) fn intact(&self) -> BTreeSet<NodeId> {
        let running = self.registered.values().filter_map(Registration::node);
        running.filter(|node| self.voters.contains(node) && !self.is_copy(*node)).collect()
    }

    /// Whether a majority of the voters is intact without this one.
    pub(super) fn has_quorum_without(&self, node: NodeId) -> bool {
        self.intact().iter().filter(|&&voter| voter != node).count() > self.voters.len() / 2
    }

    /// What becomes of a broker whose directory is an older copy.
    pub(super) fn standing_of_copy(&self, node: NodeId) -> Standing {
        mutant!(BrokerCopyVotes => return Standing::Current);
        let are_all_copies =
            self.voters.contains(&node) && self.voters.iter().all(|&voter| self.is_copy(voter));
        if mutant!(BrokerCopiesKeepWaiting => false, else are_all_copies) {
            Standing::OnlyCopies
        } else if mutant!(BrokerCopyNeverReplaced => false, else self.has_quorum_without(node)) {
            Standing::Replaceable
        } else {
            Standing::OlderCopy
        }
    }

    /// Whether this voter has no quorum without older copies.
    pub(super) fn needs_copies(&self, node: NodeId) -> bool {
        self.voters.contains(&node)
            && copies_block_quorum(self.voters.iter().map(|&voter| self.is_copy(voter)))
    }

    pub(super) fn is_copy(&self, node: NodeId) -> bool {
        self.starts.get(&node).is_some_and(|starts| starts.with_copy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::Broker;

    const fn node(id: u64, disk: u64) -> NodeId {
        NodeId::new((id << 56) | disk)
    }

    /// The voters are the first disks of the brokers 1 to 3.
    fn census(running: &[(u64, u64)], copies: &[u64]) -> Census {
        let register = |&(id, disk): &(u64, u64)| {
            let broker = Broker { id: id.try_into().unwrap(), host: String::new(), port: 1, rack: None };
            let mut registration = Registration::new(&broker, node(id, disk), String::new(), None);
            registration.began_empty = disk > 1;
            (broker.id, registration)
        };
        let starts = |id| (node(id, 1), Starts { count: 5, with_copy: copies.contains(&id) });
        Census {
            voters: (1..=3).map(|id| node(id, 1)).collect(),
            registered: running.iter().map(register).collect(),
            starts: (1..=3).map(starts).collect(),
        }
    }

    #[test]
    fn a_cluster_is_lost_only_if_nobody_can_have_its_data() {
        let emptied = [(1, 2), (2, 2), (3, 2)];
        assert!(census(&emptied, &[]).is_lost());
        assert!(!census(&emptied[..2], &[]).is_lost(), "a broker that is down may have data");
        assert!(!census(&[(1, 1), (2, 2), (3, 2)], &[]).is_lost());
        let mut with_unpublished_voter = census(&emptied, &[]);
        with_unpublished_voter.starts.insert(node(2, 2), Starts::at(1));
        assert!(!with_unpublished_voter.is_lost());
        let mut with_upgraded_replacement = census(&emptied, &[]);
        with_upgraded_replacement.registered.get_mut(&2).unwrap().began_empty = false;
        assert!(!with_upgraded_replacement.is_lost());
    }

    #[test]
    fn a_copy_waits_for_a_majority_of_others_unless_all_are_copies() {
        let standing = |running, copies| census(running, copies).standing_of_copy(node(2, 1));
        assert_eq!(standing(&[(3, 1)], &[2]), Standing::OlderCopy);
        assert_eq!(standing(&[(1, 2), (3, 1)], &[2]), Standing::OlderCopy);
        assert_eq!(standing(&[(1, 1), (3, 1)], &[2]), Standing::Replaceable);
        assert_eq!(standing(&[], &[1, 2, 3]), Standing::OnlyCopies);
        assert!(census(&[(3, 1)], &[1, 2]).needs_copies(node(3, 1)));
        assert!(!census(&[(3, 1)], &[2]).needs_copies(node(3, 1)));
    }
}
