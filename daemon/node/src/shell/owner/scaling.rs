//! Keeps the members equal to the pods of the node's StatefulSet. New pods ask to be added as learners
//! (`rejoin.rs`); the leader promotes them, and removes the pods that are to go.

use std::time::{Duration, Instant};

use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::membership::{Change, Member};

use super::Owner;
use crate::shared::{Event, change_request};

/// The pause between two attempts at a change.
const INTERVAL: Duration = Duration::from_millis(250);

impl Owner {
    pub(super) fn follow_stateful_set(&mut self) {
        let Some(pod) = &self.node.settings.pod else { return };
        let (status, members) = (self.replica.status(), self.replica.configuration());
        pod.report(&status, members);
        // A sole voter is its own successor, which also takes ZooKeeper.
        let is_alone = members.voters.len() == 1;
        // Nodes with their own keepers do not stand against a leader of an outside ZooKeeper until it is gone.
        pod.set_needs_successor(
            status.role == NodeRole::Leader
                && !(is_alone && self.node.health.has_zookeeper())
                && !self.node.health.has_peers_with_keepers(),
        );
        self.election.hand_over(pod.awaits_successor() && !is_alone);
        if status.role != NodeRole::Leader || self.scaled.elapsed() < INTERVAL {
            return;
        }
        self.scaled = Instant::now();
        let Some(replicas) = pod.replicas() else { return };
        // The replica itself promotes a learner that replaces a voter.
        let is_new = |learner: &&Member| {
            pod.name().ordinal_of(learner).is_some_and(|ordinal| ordinal < replicas)
                && members.replacements.iter().all(|replacement| replacement.new != learner.node)
        };
        let promotions = members.learners.iter().filter(is_new).map(|learner| Change::Promote(learner.node));
        let changes: Vec<_> =
            promotions.chain(pod.name().removals(members, self.node.id, replicas)).collect();
        // The replica makes the first change that is due and leaves a live quorum, and refuses the others.
        for change in changes {
            self.on_event(Event::Change(change_request(change, status.committed_version)));
        }
    }
}
