//! The members of a cluster, and requests to change them (docs/design/membership.md).

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::budget::bounded;
use crate::ids::{EntryId, NodeId, RequestId, Version};

/// Maximum number of members of a configuration, learners included.
pub const MAX_MEMBERS: usize = 64;

/// Longest address of a member, in bytes: a DNS name, a colon and a port.
pub const MAX_ADDRESS_LENGTH: usize = 255 + 1 + 5;

/// The membership of the cluster, as recorded in one log entry.
///
/// The first configuration is created exactly once through ZooKeeper and has the id [`EntryId::ZERO`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Configuration {
    /// The log entry that this configuration came from. Votes and samples carry it.
    pub id: EntryId,
    /// The replicas whose votes count, ordered by id.
    #[serde(deserialize_with = "bounded::<_, _, MAX_MEMBERS>")]
    pub voters: Vec<Member>,
    /// Replicas that receive the log but do not vote, ordered by id.
    #[serde(deserialize_with = "bounded::<_, _, MAX_MEMBERS>")]
    pub learners: Vec<Member>,
    /// Replacements in progress, ordered by the new node. Any leader continues them.
    #[serde(deserialize_with = "bounded::<_, _, MAX_MEMBERS>")]
    pub replacements: Vec<Replacement>,
}

/// A replica that belongs to the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    /// Its identity.
    pub node: NodeId,
    /// Where it listens: `host:port`.
    pub address: String,
}

/// A member that replaces another: once it has caught up, it is promoted and the other is removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replacement {
    /// The outgoing member.
    pub old: NodeId,
    /// The incoming member.
    pub new: NodeId,
}

impl Configuration {
    /// The configuration of a node that does not know its cluster yet.
    pub const UNKNOWN: Self =
        Self { id: EntryId::ZERO, voters: Vec::new(), learners: Vec::new(), replacements: Vec::new() };

    /// The first configuration of a cluster.
    #[must_use]
    pub fn first(mut voters: Vec<Member>) -> Self {
        voters.sort_by_key(|voter| voter.node);
        Self { voters, ..Self::UNKNOWN }
    }

    /// Votes that commit a write, and voters that a read samples: ⌊N/2⌋+1 of N voters. It serves as Nw and as
    /// Nr, so that Nr + Nw > N and Nr ≥ Nw.
    #[must_use]
    pub const fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Whether the nodes for which `has` holds include a quorum.
    #[must_use]
    pub fn is_quorum(&self, has: impl Fn(NodeId) -> bool) -> bool {
        self.count(has) >= self.quorum()
    }

    /// For how many voters `has` holds.
    #[must_use]
    pub fn count(&self, has: impl Fn(NodeId) -> bool) -> usize {
        self.voters.iter().filter(|voter| has(voter.node)).count()
    }

    /// All members: voters, then learners.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.voters.iter().chain(&self.learners)
    }

    /// The member with this identity.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.members().find(|member| member.node == node)
    }

    /// Whether this node's votes count.
    #[must_use]
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.iter().any(|voter| voter.node == node)
    }

    /// Whether this node is a learner.
    #[must_use]
    pub fn is_learner(&self, node: NodeId) -> bool {
        self.learners.iter().any(|learner| learner.node == node)
    }

    /// Whether this is a valid configuration. One from the wire is checked before it reaches the log.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        let ascends = |members: &[Member]| members.is_sorted_by(|one, next| one.node < next.node);
        let is_address = |address: &str| (1..=MAX_ADDRESS_LENGTH).contains(&address.len());
        !self.voters.is_empty()
            && self.voters.len() + self.learners.len() <= MAX_MEMBERS
            && ascends(&self.voters)
            && ascends(&self.learners)
            && self.replacements.is_sorted_by(|one, next| one.new < next.new)
            && !self.learners.iter().any(|learner| self.is_voter(learner.node))
            && self.members().all(|member| is_address(&member.address))
            && self.replacements.iter().all(|replacement| self.member(replacement.new).is_some())
    }
}

/// A client's membership change request, with the fields that make retries idempotent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangeRequest {
    /// Its identity: a retry carries the same.
    pub request: RequestId,
    /// All requests of this client with lower sequence numbers are finished and will never be retried.
    pub floor: u64,
    /// A version that the client knew to be committed before it sent this request for the first time.
    pub since: Version,
    /// The change to make.
    pub change: Change,
    /// Whether to proceed even if fewer than a quorum of live voters may remain.
    pub force: bool,
}

/// A membership change. Variants are stable: their order is the wire format.
///
/// One voter is added or removed at a time, so that the majorities before and after a change overlap.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Adds a node that replicates the log but does not vote.
    AddLearner(Member),
    /// Promotes a learner that has caught up to voter.
    Promote(NodeId),
    /// Removes a voter or learner.
    Remove(NodeId),
    /// Replaces a member, which may be dead. The new node is added as a learner; once it has caught up, the
    /// current leader promotes it and removes the old member. The response only confirms that this has
    /// started. A learner is replaced immediately.
    ///
    /// A member that replaces itself has moved: it keeps its role at a new address (see
    /// [`Change::relocate`]).
    Replace {
        /// The outgoing member.
        old: NodeId,
        /// The incoming node. It may have the address of the old one.
        new: Member,
    },
}

impl Change {
    /// Changes the address of a member. If another member is registered at that address, the change must be
    /// forced, which is correct if this member was seen there: the other member then gets the vacated
    /// address.
    #[must_use]
    pub fn relocate(node: NodeId, address: impl Into<String>) -> Self {
        Self::Replace { old: node, new: Member { node, address: address.into() } }
    }

    /// The incoming node, if any.
    #[must_use]
    pub const fn new_member(&self) -> Option<&Member> {
        match self {
            Self::AddLearner(new) | Self::Replace { new, .. } => Some(new),
            Self::Promote(_) | Self::Remove(_) => None,
        }
    }
}

/// Why a membership change was refused. Nothing was logged. Variants are stable: their order is the wire
/// format.
#[derive(Clone, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
pub enum Refusal {
    /// The previous change has not finished.
    #[error("another membership change is in progress: {entry} is not committed yet")]
    ChangeInFlight {
        /// The entry that is to be committed first.
        entry: EntryId,
    },
    /// The leader is new, and nothing of its own epoch is committed yet.
    #[error("the new leader has not committed an entry of its epoch yet")]
    EpochNotCommitted,
    /// The node is not a member, or not a learner where one is required.
    #[error("node {0} is not a member, or not eligible for this change")]
    UnknownNode(NodeId),
    /// The node is already what the change would make it.
    #[error("node {0} is already a member")]
    AlreadyMember(NodeId),
    /// No voter would remain.
    #[error("node {0} is the last voter")]
    LastVoter(NodeId),
    /// After the change, fewer than a quorum of voters would be live.
    #[error("the change would leave too few live voters: {live} live, {needed} required")]
    TooFewLive {
        /// The number of voters after the change that currently respond to the leader.
        live: u32,
        /// The quorum after the change.
        needed: u32,
    },
    /// The learner has not caught up enough to vote.
    #[error("node {node} has not caught up: it is {behind} entries behind")]
    NotCaughtUp {
        /// The learner.
        node: NodeId,
        /// Entries of the leader's log that it is not known to hold.
        behind: u64,
    },
    /// Another member listens there.
    #[error("the address is already used by member {by}")]
    AddressTaken {
        /// The member.
        by: NodeId,
    },
    /// The configuration would hold too many members, or an invalid address.
    #[error("invalid configuration: at most {MAX_MEMBERS} members are allowed, each with an address")]
    Unsound,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: u64) -> Member {
        Member { node: NodeId::new(node), address: format!("n{node}:1") }
    }

    #[test]
    fn a_quorum_is_a_majority_of_the_voters() {
        for (voters, quorum) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)] {
            let mut configuration = Configuration::first((0..voters).map(member).collect());
            configuration.learners = vec![member(8), member(9)];
            assert_eq!(configuration.quorum(), quorum);
            assert!(configuration.is_quorum(|node| node.get() < quorum as u64));
            assert!(!configuration.is_quorum(|node| node.get() + 1 < quorum as u64 || node.get() > 7));
        }
    }

    #[test]
    fn only_valid_configurations_are_sound() {
        let sound = Configuration {
            learners: vec![member(3)],
            replacements: vec![Replacement { old: NodeId::new(1), new: NodeId::new(3) }],
            ..Configuration::first(vec![member(2), member(1)])
        };
        assert!(sound.is_sound());
        let with = |change: fn(&mut Configuration)| {
            let mut changed = sound.clone();
            change(&mut changed);
            changed
        };
        let unsound: [(&str, Configuration); 7] = [
            ("nobody votes", with(|it| it.voters.clear())),
            ("not in order", with(|it| it.voters.reverse())),
            ("one voter twice", with(|it| it.voters[1] = it.voters[0].clone())),
            ("voter and learner", with(|it| it.learners[0] = it.voters[0].clone())),
            ("no address", with(|it| it.voters[0].address.clear())),
            ("too many", with(|it| it.learners = (10..10 + MAX_MEMBERS as u64).map(member).collect())),
            ("replaced by a stranger", with(|it| it.replacements[0].new = NodeId::new(7))),
        ];
        for (what, configuration) in unsound {
            assert!(!configuration.is_sound(), "{what}");
        }
    }
}
