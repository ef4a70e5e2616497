//! Keeps a server out of elections with peers that it has not compared its [start counter](super::starts) with. One of
//! them may know that this directory is an older copy, and the two must not elect a leader first.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use quorumkv_protocol::NodeId;
use tokio::sync::Notify;

use crate::core::ensemble::Survey;

/// The peers that a survey has covered since the start. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(super) struct Witnesses(Arc<(Mutex<Lists>, Notify)>);

#[derive(Debug, Default)]
struct Lists {
    asked: BTreeSet<NodeId>,
    waiting: BTreeSet<NodeId>,
}

impl Witnesses {
    /// Whether this peer was asked. If not, a survey becomes due.
    pub(super) fn admit(&self, peer: NodeId) -> bool {
        let mut lists = self.0.0.lock();
        let is_asked = lists.asked.contains(&peer);
        if !is_asked && lists.waiting.insert(peer) {
            self.0.1.notify_one();
        }
        is_asked
    }

    /// Returns when a peer has begun to wait.
    pub(super) async fn due(&self) {
        self.0.1.notified().await;
    }

    /// The peers that wait for a survey.
    pub(super) fn waiting(&self) -> BTreeSet<NodeId> {
        self.0.0.lock().waiting.clone()
    }

    /// Notes a survey that has found no objection. A peer that `waited` for it is admitted even without an answer, since
    /// a lagging server may not know its address.
    pub(super) fn surveyed(&self, survey: &Survey, waited: BTreeSet<NodeId>) {
        let Lists { asked, waiting } = &mut *self.0.0.lock();
        asked.extend(survey.answers.values().map(|answer| answer.introduction.node).chain(waited));
        waiting.retain(|peer| !asked.contains(peer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_admitted_only_after_a_survey_that_began_when_it_had_spoken() {
        let (witnesses, peer) = (Witnesses::default(), NodeId::new(2));
        let before = witnesses.waiting();
        assert!(!witnesses.admit(peer));
        witnesses.surveyed(&Survey::default(), before);
        assert!(!witnesses.admit(peer));
        witnesses.surveyed(&Survey::default(), witnesses.waiting());
        assert!(witnesses.admit(peer) && witnesses.waiting().is_empty());
    }
}
