//! Whether a server may stop.

use std::fmt;

use quorumkv_replica::Membership;

/// A server's status in its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberStatus {
    /// Its own membership.
    pub membership: Membership,
    /// The number of voters.
    pub voters: usize,
    /// The voters that it is connected to, including itself.
    pub reachable: usize,
    /// Whether it leads, and the next leader depends on ZooKeeper, which may be unavailable.
    pub needs_successor: bool,
}

/// Why a server keeps running after its stop signal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delay {
    /// Its pod will not return, and it still counts as a member.
    Removal,
    /// The other voters that it reaches are no quorum. A StatefulSet that starts its pods in parallel continues
    /// a rolling update although a pod is down.
    Quorum,
    /// It leads, and no other server has taken over yet.
    Successor,
}

impl MemberStatus {
    /// The status of a server that has not joined a cluster.
    pub const OUTSIDE: Self =
        Self { membership: Membership::Outsider, voters: 0, reachable: 0, needs_successor: false };

    /// Why the pod with this ordinal must not stop yet. `replicas` is `None` if it is unknown.
    #[must_use]
    pub fn delay(self, ordinal: u8, replicas: Option<u8>) -> Option<Delay> {
        let is_member = !matches!(self.membership, Membership::Outsider | Membership::Removed { .. });
        // A StatefulSet without replicas is suspended, and keeps its members.
        if !is_member || replicas == Some(0) {
            return None;
        }
        if replicas.is_some_and(|replicas| ordinal >= replicas) {
            return Some(Delay::Removal);
        }
        // Waiting cannot help a cluster that needs all of its pods, or one that has no quorum anyway.
        let has_spare = replicas.map_or(self.voters, usize::from) > 2;
        let is_needed = self.membership == Membership::Voter && self.reachable == self.voters / 2 + 1;
        if has_spare && is_needed {
            return Some(Delay::Quorum);
        }
        (self.needs_successor && self.reachable > self.voters / 2).then_some(Delay::Successor)
    }
}

impl fmt::Display for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Removal => "the StatefulSet has shrunk, and the leader has yet to remove this member",
            Self::Quorum => "the other voters that run are no quorum",
            Self::Successor => "this server leads, and ZooKeeper has yet to nominate a successor",
        })
    }
}
