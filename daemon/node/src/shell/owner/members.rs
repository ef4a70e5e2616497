//! The leader's own initiatives for members: promotions, and the choice of a successor.

use std::time::Duration;

use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Change;

use super::Owner;
use crate::shared::unstarted::Intent;
use crate::shared::{Event, change_request};

/// The time for one attempt to nominate a successor. The caller repeats it.
const NOMINATION_TIMEOUT: Duration = Duration::from_secs(1);

impl Owner {
    /// Promotes a learner that was added as a voter, if this node leads and the learner has caught up.
    pub(super) fn promote_intended_voter(&mut self) {
        let mut learners = self.replica.configuration().learners.iter().map(|learner| learner.node);
        let is_due = |&node: &NodeId| {
            Intent::of(node) == Some(Intent::Voter)
                && self.replica.progress().iter().any(|peer| peer.node == node && peer.caught_up)
        };
        if let Some(node) = learners.find(is_due) {
            self.on_event(Event::Change(change_request(
                Change::Promote(node),
                self.replica.status().committed_version,
            )));
        }
    }

    /// Makes a voter the first in the election, if it is live and has caught up. This node leads until the epoch of
    /// that voter fences it.
    pub(super) fn nominate(&self, target: NodeId) {
        let is_fit = self.replica.progress().iter().any(|peer| peer.node == target && peer.caught_up);
        let Some(address) = self.node.topology.candidate_address(target).filter(|_| is_fit) else { return };
        let coordinator = self.election.coordinator().clone();
        self.node.tasks.spawn(async move {
            if let Err(error) = coordinator.nominate(&address, NOMINATION_TIMEOUT).await {
                tracing::warn!(successor = address, "cannot transfer leadership: {error}");
            }
        });
    }
}
