//! Decides whether the next step of a rolling restart can rely on a node, which is what all health checks report
//! (docs/reference/etcd-api.md#members-status-and-health).
//!
//! A read proves too little, since it needs no leader, no disk and no vote of this node. So a node also has to see
//! progress on both halves of a write's path: a leader answers its forwarder, and its log gets applied.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorumkv_mutants::mutant;
use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{LogIndex, NodeId};
use quorumkv_replica::Status;

use super::unstarted::{Intent, awaits_founders};
use super::{Configurations, Node, Service};

/// How long writes may make no progress, in addition to the time that it takes to notice a dead leader. A takeover
/// is shorter.
const PATIENCE: Duration = Duration::from_secs(5);

const AWAITS_VOTE: &str = "this node is catching up to become a voter: stop no other member until then";
const NO_LEADER_ANSWERS: &str = "writes cannot be passed on from this node: no leader answers it";
const NOTHING_APPLIED: &str =
    "writes are stuck: the entries in this node's log are not committed, or not applied";

/// When each half of a write's path was last seen to work.
#[derive(Debug)]
pub(crate) struct WritePath {
    patience: Duration,
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    leader_answered: Option<Instant>,
    applied: LogIndex,
    /// When the owner last reported a new applied index, or nothing to apply. A stuck owner reports neither.
    kept_up: Option<Instant>,
}

impl WritePath {
    pub(super) fn new(failover_timeout: Duration) -> Self {
        Self { patience: PATIENCE + failover_timeout, seen: Mutex::default() }
    }

    /// A leader has answered a forwarded request, or this node leads.
    pub(crate) fn leader_answered(&self, now: Instant) {
        self.seen.lock().leader_answered = Some(now);
    }

    /// Follows the replica, which may know of entries after the `applied` one.
    pub(super) fn publish(&self, applied: LogIndex, has_more: bool, now: Instant) {
        let mut seen = self.seen.lock();
        if applied != seen.applied || mutant!(HealthyWithoutCommits => true, else !has_more) {
            (seen.applied, seen.kept_up) = (applied, Some(now));
        }
    }

    fn obstacle(&self, now: Instant) -> Option<&'static str> {
        let seen = self.seen.lock();
        let is_overdue = |at: Option<Instant>| at.is_none_or(|at| now.duration_since(at) > self.patience);
        if mutant!(HealthyWithoutLeader => false, else is_overdue(seen.leader_answered)) {
            return Some(NO_LEADER_ANSWERS);
        }
        is_overdue(seen.kept_up).then_some(NOTHING_APPLIED)
    }
}

impl Node {
    /// Whether this node serves reads and writes, and has the vote that it is meant to have. A change of the leader
    /// does not affect this. Nor does a nearly full disk: a load balancer must still send the deletes that free space.
    pub(crate) fn is_reliable(&self) -> bool {
        // A candidate that fetches a better log is part of a takeover.
        let follows = |status: Status| {
            status.stall.is_none() && (!status.restoring || status.role == NodeRole::Contender)
        };
        self.availability.check(Service::Full).is_ok()
            && !awaits_founders(&self.topology.configurations().committed)
            && !self.formation.is_waiting()
            && self.health.published().replica.is_some_and(|(status, _)| follows(status))
            && self.obstacle().is_none()
    }

    /// Whether this node is going to get a vote without a request, and the members are not final until then.
    pub(crate) fn awaits_vote(&self) -> bool {
        awaits_vote(&self.topology.configurations(), self.id)
    }

    /// Why this node is not reliable although it serves reads, for display.
    pub(super) fn obstacle(&self) -> Option<&'static str> {
        self.awaits_vote().then_some(AWAITS_VOTE).or_else(|| self.write_path.obstacle(Instant::now()))
    }
}

/// A learner that waits for an operator is not counted on, so it awaits nothing. A replacement ends only when the old
/// voter is gone too. An uncommitted step may be undone, so both configurations count.
fn awaits_vote(configurations: &Configurations, node: NodeId) -> bool {
    let awaits = |members: &Configuration| {
        let replaces = members.replacements.iter().any(|replacement| replacement.new == node);
        members.member(node).is_none()
            || mutant!(HealthyBeforeVote => false, else replaces)
            || (members.is_learner(node) && Intent::of(node) == Some(Intent::Voter))
    };
    awaits(&configurations.committed) || awaits(&configurations.latest)
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::membership::{Member, Replacement};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_member_that_is_meant_to_vote_waits_until_that_is_committed() {
        let (old, new, added) = (NodeId::new(1), NodeId::new(2), Intent::Voter.mark(3));
        let list =
            |nodes: &[NodeId]| nodes.iter().map(|&node| Member { node, address: String::new() }).collect();
        let members = |voters: &[NodeId], learners: &[NodeId], replaces: bool| Configuration {
            voters: list(voters),
            learners: list(learners),
            replacements: Vec::from_iter(replaces.then_some(Replacement { old, new })),
            ..Configuration::UNKNOWN
        };
        let awaits = |node, committed: &Configuration, latest: &Configuration| {
            awaits_vote(&Configurations { committed: committed.clone(), latest: latest.clone() }, node)
        };
        let (replaced, learning) = (members(&[new], &[], false), members(&[old], &[new, added], false));
        for step in [members(&[old], &[], false), members(&[], &[new], true), members(&[old, new], &[], true)]
        {
            assert!(awaits(new, &step, &step) && awaits(new, &step, &replaced), "{step:?}");
        }
        assert!(!awaits(new, &replaced, &replaced));
        assert!(!awaits(new, &learning, &learning) && awaits(added, &learning, &learning));
    }

    #[test]
    fn both_halves_of_a_write_have_to_make_progress() {
        let (path, start) = (WritePath::new(SECOND), Instant::now());
        let after = |seconds| start + SECOND * seconds;
        path.publish(LogIndex::ZERO, false, start);
        assert_eq!(path.obstacle(start), Some(NO_LEADER_ANSWERS));
        path.leader_answered(start);
        assert_eq!([path.obstacle(after(6)), path.obstacle(after(7))], [None, Some(NO_LEADER_ANSWERS)]);
        path.leader_answered(after(7));
        path.publish(LogIndex::ZERO, true, after(7));
        assert_eq!(path.obstacle(after(7)), Some(NOTHING_APPLIED));
        path.publish(LogIndex::ZERO.next(), true, after(8));
        assert_eq!(path.obstacle(after(8)), None);
    }

    #[cfg(debug_assertions)]
    #[test]
    fn the_deliberate_bugs_are_detected() {
        use quorumkv_mutants::{Mutant, switch_for_this_thread};
        let tests: [(_, fn()); 3] = [
            (Mutant::HealthyBeforeVote, a_member_that_is_meant_to_vote_waits_until_that_is_committed),
            (Mutant::HealthyWithoutCommits, both_halves_of_a_write_have_to_make_progress),
            (Mutant::HealthyWithoutLeader, both_halves_of_a_write_have_to_make_progress),
        ];
        for (bug, test) in tests {
            switch_for_this_thread(Some(bug));
            assert!(std::panic::catch_unwind(test).is_err(), "{bug:?}");
        }
    }
}
