//! Status reports of a replica and, on the leader, of its peers.

use std::time::Duration;

use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId, Version};

use super::{Replica, Role};
use crate::machine::Machine;
use crate::progress::{Phase, Progress};
use crate::stage::Stall;
use crate::time::Timestamp;

/// The status of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Status {
    /// The replica's role.
    pub role: NodeRole,
    /// The highest epoch promised.
    pub promise: Epoch,
    /// The highest epoch seen anywhere.
    pub highest_seen: Epoch,
    /// The leader of the promised epoch, if it has been heard.
    pub leader: Option<NodeId>,
    /// When that leader was last heard; now, if it is this node.
    pub leader_heard: Timestamp,
    /// The last entry of the log.
    pub last: EntryId,
    /// The last index known to be committed.
    pub committed: LogIndex,
    /// The last index that the state has applied.
    pub applied: LogIndex,
    /// The version after the last entry of the log.
    pub last_version: Version,
    /// The last version known to be committed.
    pub committed_version: Version,
    /// The version of the state.
    pub applied_version: Version,
    /// Entries that this node is behind the leader.
    pub lag: u64,
    /// When the state last held every commit that a leader had reported. The report itself may have been old:
    /// only [`Replica::confirmed_at`] is a bound.
    pub fresh: Option<Timestamp>,
    /// Whether a snapshot is being received.
    pub restoring: bool,
    /// Whether its state is damaged, and is not used until it is repaired.
    pub damaged: bool,
    /// Whether its disk keeps it from following a quorum that commits.
    pub stall: Option<Stall>,
    /// Whether it hears the leader, but has been unable to pass it writes for too long.
    pub leader_unreachable: bool,
    /// While a quorum has no leader: how long this voter waits before it passes over the nominee of an external
    /// election.
    pub turn: Option<Duration>,
    /// The connected voters, including this node if it is one.
    pub reachable: usize,
    /// This node's membership.
    pub membership: Membership,
}

/// A node's membership according to its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Membership {
    /// The node's votes count.
    Voter,
    /// The node replicates the log but does not vote.
    Learner,
    /// The node's removal is logged and not committed yet.
    Leaving,
    /// The node was removed.
    Removed {
        /// The configuration that removed it.
        since: EntryId,
    },
    /// The node has not been a member as far back as its log reaches: it is new, its addition was truncated,
    /// or it was removed long ago. It promises nothing and answers no samples.
    Outsider,
}

/// The leader's view of another node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerProgress {
    /// The node.
    pub node: NodeId,
    /// Up to here its durable log is known to equal the leader's.
    pub matched: LogIndex,
    /// Entries of the leader's log after that.
    pub behind: u64,
    /// Whether the peer needs a snapshot, or is receiving one.
    pub restoring: bool,
    /// When the peer last answered; when this node began to lead, if the peer has not answered since.
    pub heard: Timestamp,
    /// Whether the peer answers, so that its vote could count now.
    pub live: bool,
    /// Whether the peer holds enough to be promoted if it is a learner.
    pub caught_up: bool,
}

/// The sizes of a replica's queues and caches, all of which must be bounded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Load {
    /// Reads of clients that are not answered.
    pub reads: usize,
    /// Barriers that are not answered.
    pub barriers: usize,
    /// Writes that wait until this node leads.
    pub queued: usize,
    /// Samples of other nodes that wait until this one has passed an entry.
    pub parked: usize,
    /// Bytes of entries in memory.
    pub log_bytes: usize,
    /// The highest number of unacknowledged appends to any peer.
    pub in_flight: usize,
}

impl<M: Machine> Replica<M> {
    /// Whether this replica leads, and that peer holds enough to be promoted.
    #[must_use]
    pub fn is_caught_up(&self, node: NodeId) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.promotion_lag(&self.core, node).is_none())
    }

    /// Whether the link to a peer is open, and is known to have at least this protocol version.
    #[must_use]
    pub fn peer_speaks(&self, node: NodeId, protocol: u16) -> bool {
        self.core.links.contains(&node)
            && self.core.peer_protocols.get(&node).is_some_and(|&spoken| spoken >= protocol)
    }

    /// The sizes of this replica's queues and caches.
    pub fn load(&self) -> Load {
        let in_flight = match &self.role {
            Role::Leader(leader) => leader.progress.values().map(Progress::in_flight).max().unwrap_or(0),
            Role::Follower | Role::Candidate(_) => 0,
        };
        Load {
            reads: self.reader.in_flight(),
            barriers: self.reader.barriers_in_flight(),
            queued: self.core.queued.len(),
            parked: self.samples.len(),
            log_bytes: self.core.log.memory_bytes(),
            in_flight,
        }
    }

    /// The current status.
    pub fn status(&self) -> Status {
        let (role, leader, heard) = match &self.role {
            Role::Follower => (NodeRole::Follower, self.follower.leader, self.follower.heard),
            Role::Candidate(_) => (NodeRole::Contender, None, self.core.now),
            Role::Leader(leader) if leader.is_established() => {
                (NodeRole::Leader, Some(self.core.me), self.core.now)
            }
            Role::Leader(_) => (NodeRole::Contender, None, self.core.now),
        };
        let leads = role == NodeRole::Leader;
        Status {
            role,
            promise: self.core.promise,
            highest_seen: self.core.highest_seen,
            leader,
            leader_heard: heard,
            last: self.core.log.last_id(),
            committed: self.core.committed,
            applied: self.core.applied,
            last_version: self.core.machine.version_at(self.core.log.last(), &self.core.log),
            committed_version: self.core.machine.version_at(self.core.committed, &self.core.log),
            applied_version: self.core.machine.version_at(self.core.applied, &self.core.log),
            lag: if leads { 0 } else { self.follower.last.since(self.core.applied) },
            fresh: if leads { Some(self.core.now) } else { self.follower.fresh },
            restoring: self.puller.is_active(),
            damaged: self.core.integrity.is_damaged(),
            stall: self.stalls.stall(),
            leader_unreachable: self.detector.is_unreachable(),
            turn: self.candidacy.turn.filter(|_| self.follows()),
            reachable: self
                .core
                .configuration()
                .count(|node| node == self.core.me || self.core.links.contains(&node)),
            membership: self.membership(),
        }
    }

    /// The state has every entry that was committed before this time, as a quorum has confirmed.
    pub const fn confirmed_at(&self) -> Option<Timestamp> {
        self.reader.confirmed_at()
    }

    /// While this node leads an established epoch: the last moment at which certainly no later one was
    /// established. This node's state may lack writes that were committed since.
    pub fn lease(&self) -> Option<Timestamp> {
        match &self.role {
            Role::Leader(leader) if leader.is_established() => Some(leader.lease(&self.core)),
            Role::Follower | Role::Candidate(_) | Role::Leader(_) => None,
        }
    }

    /// Whether writes that grow the data should be rejected, because no quorum has space. A node that does not
    /// lead knows only its own disk.
    pub fn refuses_growth(&self) -> bool {
        match &self.role {
            Role::Leader(leader) => leader.refuses_growth(&self.core),
            Role::Follower | Role::Candidate(_) => self.core.disk_full,
        }
    }

    /// Whether the disk of this node is nearly full, as last reported.
    pub const fn is_disk_full(&self) -> bool {
        self.core.disk_full
    }

    /// Whether this node leads, and the peer answers but stores nothing of what is committed.
    pub fn is_peer_stalled(&self, peer: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.progress.get(&peer).is_some_and(|progress| progress.stall.has_expired(&self.core.settings))
    }

    /// The active configuration: the newest in the log, committed or not.
    pub fn configuration(&self) -> &Configuration {
        self.core.configurations.latest()
    }

    /// The newest configuration that is known to be committed.
    pub fn committed_configuration(&self) -> &Configuration {
        self.core.configurations.committed()
    }

    /// The leader's view of the other nodes, ordered by id; nothing if this node does not lead.
    pub fn progress(&self) -> Vec<PeerProgress> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let describe = |(&node, progress): (&NodeId, &Progress)| PeerProgress {
            node,
            matched: progress.matched,
            behind: self.core.log.last().since(progress.matched),
            restoring: matches!(progress.phase, Phase::Restoring { .. }),
            heard: progress.heard,
            live: leader.is_live(&self.core, node),
            caught_up: leader.promotion_lag(&self.core, node).is_none(),
        };
        leader.progress.iter().map(describe).collect()
    }

    fn membership(&self) -> Membership {
        match self.core.removed {
            Some(since) => Membership::Removed { since },
            None if self.core.disowned => Membership::Outsider,
            None if self.core.configuration().is_voter(self.core.me) => Membership::Voter,
            None if self.core.configuration().is_learner(self.core.me) => Membership::Learner,
            None if self.core.is_member() => Membership::Leaving,
            None => Membership::Outsider,
        }
    }
}
