//! The current leader, and whether this node reaches a quorum.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quorumkv_protocol::Epoch;
use quorumkv_protocol::client::Takeover;
use quorumkv_replica::{Stall, Status, Timestamp};
use tokio::sync::watch;

use super::Node;

/// A node that has reached no majority for this long is cut off.
const CUT_OFF_AFTER: Duration = Duration::from_secs(1);

/// The current leader, as this node knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Leadership {
    /// This node knows no leader.
    Unknown,
    /// This node.
    Leading,
    /// Another node.
    Following {
        /// The epoch of the leader. A node that leads again with a new epoch counts as another leader.
        epoch: Epoch,
        /// The address of the leader.
        address: String,
    },
}

impl Leadership {
    /// The address of the leader, if it is another node.
    pub(crate) fn address(&self) -> Option<&str> {
        match self {
            Self::Following { address, .. } => Some(address),
            Self::Unknown | Self::Leading => None,
        }
    }
}

impl Node {
    pub(crate) fn leadership(&self) -> Leadership {
        self.leadership.borrow().clone()
    }

    pub(crate) fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// Records that this node steps down from `epoch` because it is degraded.
    pub(crate) fn record_step_down(&self, epoch: Epoch, why: &str) {
        self.metrics.gave_up();
        self.change(|published| {
            published.degraded = Some(why.to_owned());
            published.gave_up = Some((epoch, why.to_owned(), Instant::now()));
        });
    }

    /// Whether this node stepped down voluntarily within this time.
    pub(crate) fn stepped_down_within(&self, time: Duration) -> bool {
        self.published().gave_up.is_some_and(|(_, _, at)| at.elapsed() < time)
    }

    /// There is a leader again, so the reason for the last step-down no longer matters.
    pub(crate) fn clear_degraded(&self) {
        self.change(|published| published.degraded = None);
    }

    pub(crate) fn set_takeover(&self, takeover: Takeover) {
        self.change(|published| published.takeover = Some(takeover));
    }

    /// Records how many voters this node reaches.
    pub(super) fn record_reachable(&self, status: &Status, now: Timestamp) {
        let reached = Timestamp::from_micros(self.reached.load(Ordering::Relaxed));
        let is_majority = status.reachable >= self.majority.load(Ordering::Relaxed);
        if is_majority {
            self.reached.store(now.as_micros(), Ordering::Relaxed);
        }
        let is_isolated = !is_majority && now.since(reached) >= CUT_OFF_AFTER;
        self.cut_off.store(is_isolated || status.stall == Some(Stall::State), Ordering::Relaxed);
    }

    /// Whether no other node is needed for a quorum.
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.majority.load(Ordering::Relaxed) == 1
    }

    /// Whether this node has not reached a majority of the voters for a while, or cannot apply what they
    /// commit. Clients should then ask other nodes.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.cut_off.load(Ordering::Relaxed)
    }
}
