//! Nearly full disks in an ensemble. Writes continue while a quorum of voters has free space, as they would
//! if the other servers were down, and a server without free space yields leadership to one that has some.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Configuration;

/// How long a server with a full disk abstains from an election. Afterwards it becomes a candidate, because
/// all others may be waiting too.
const ABSTENTION: Duration = Duration::from_secs(2);

/// An election is over when no voter has called for a leader for this long.
const ELECTION_GAP: Duration = Duration::from_secs(1);

/// The disk states of the servers, as far as this one knows them.
#[derive(Debug, Default)]
pub(super) struct Disks {
    /// The servers whose disk is nearly full. Followers report theirs to the leader.
    full: BTreeSet<NodeId>,
    /// The first and the last call for a leader in the current election.
    election: Option<(Instant, Instant)>,
}

impl Disks {
    /// Records the state of a server's disk. Returns whether it has changed.
    pub(super) fn report(&mut self, node: NodeId, is_full: bool) -> bool {
        if is_full { self.full.insert(node) } else { self.full.remove(&node) }
    }

    /// Whether requests that add data are refused: a quorum would need a voter whose disk is nearly full.
    pub(super) fn refuse_growth(&self, members: &Configuration, is_live: impl Fn(NodeId) -> bool) -> bool {
        members.count(|voter| is_live(voter) && self.full.contains(&voter)) > 0
            && !members.is_quorum(|voter| is_live(voter) && !self.full.contains(&voter))
    }

    /// Records another voter's call for a leader. Returns whether the server `me` ignores it. It is then not
    /// a candidate, but still votes and serves its log to the candidate.
    pub(super) fn abstains(&mut self, me: NodeId, now: Instant) -> bool {
        let ongoing = self.election.filter(|(_, last)| now.duration_since(*last) < ELECTION_GAP);
        let first = ongoing.map_or(now, |(first, _)| first);
        self.election = Some((first, now));
        self.full.contains(&me) && now.duration_since(first) < ABSTENTION
    }

    /// Records that this server has stepped down, so that a new election begins.
    pub(super) const fn stepped_down(&mut self) {
        self.election = None;
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::membership::Member;

    use super::*;

    fn with_full(nodes: &[u64]) -> Disks {
        Disks { full: nodes.iter().copied().map(NodeId::new).collect(), election: None }
    }

    #[test]
    fn growth_is_refused_only_if_a_quorum_needs_a_full_disk() {
        let member = |n| Member { node: NodeId::new(n), address: format!("h{n}:1") };
        let members = Configuration::first((1..=3).map(member).collect());
        let refuses = |full: &[u64], live: &[u64]| {
            with_full(full).refuse_growth(&members, |node| live.contains(&node.get()))
        };
        assert!(!refuses(&[3], &[1, 2, 3]));
        assert!(refuses(&[2, 3], &[1, 2, 3]));
        assert!(refuses(&[3], &[1, 3]));
        assert!(!refuses(&[3], &[1]), "a missing quorum is no reason to refuse: the request waits");
    }

    #[test]
    fn a_server_with_a_full_disk_is_a_candidate_only_after_the_others() {
        let (mut disks, start) = (with_full(&[1]), Instant::now());
        let mut abstains = |me, ms| disks.abstains(NodeId::new(me), start + Duration::from_millis(ms));
        assert!(!abstains(2, 0));
        assert_eq!([0, 900, 1800, 2100, 5000].map(|ms| abstains(1, ms)), [true, true, true, false, true]);
    }
}
