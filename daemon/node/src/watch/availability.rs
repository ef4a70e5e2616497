//! Decides whether this node can serve watches.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::Hub;
use crate::shared::{Leadership, Service, Unavailable};

/// A node whose state has not been up to date for this long serves no watches.
const MAX_STALENESS: Duration = Duration::from_secs(5);

/// A node counts as leaderless after this time, as in etcd. A takeover is much shorter.
const MAX_LEADERLESS: Duration = Duration::from_secs(3);

/// One task checks the node this often, so that idle streams need no timers.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Why a node serves no watches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outage {
    Node(Unavailable),
    /// The node has had no leader for [`MAX_LEADERLESS`]. Only for clients that require one.
    Leaderless,
    Stale,
}

impl Hub {
    /// Why clients have to watch at another node, if they do. This one may have no events for them for long.
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        self.current_outage(false).map(|outage| match outage {
            Outage::Node(Unavailable::Stopping) => "this node is shutting down",
            Outage::Node(Unavailable::Drained) => "this node is drained",
            Outage::Node(Unavailable::Forming | Unavailable::Outsider) => {
                "this node is not a member of a cluster"
            }
            Outage::Node(Unavailable::Damaged) => "the state of this node is damaged",
            Outage::Node(Unavailable::CutOff) => {
                "this node cannot reach a majority of the members, or its disk is stalled or full"
            }
            Outage::Leaderless | Outage::Stale => "this node is not up to date with a leader",
        })
    }

    /// Whether this node is cut off, or has had no leader for much longer than a takeover lasts.
    pub(crate) fn is_isolated(&self) -> bool {
        matches!(self.current_outage(true), Some(Outage::Leaderless | Outage::Node(Unavailable::CutOff)))
    }

    /// Waits until clients have to watch at another node.
    pub(crate) async fn outage(&self, requires_leader: bool) -> Outage {
        loop {
            let notified = self.outages.notified();
            if let Some(outage) = self.current_outage(requires_leader) {
                return outage;
            }
            notified.await;
        }
    }

    /// Measures how long the node is without a leader, and wakes those that wait for an outage.
    pub(super) async fn monitor(&self) {
        let mut leadership = self.node.topology.watch_leadership();
        loop {
            let has_leader = *leadership.borrow_and_update() != Leadership::Unknown
                && !self.node.availability.is_cut_off();
            {
                let mut since = self.leaderless_since.lock();
                *since = (!has_leader).then(|| since.unwrap_or_else(Instant::now));
            }
            if self.current_outage(true).is_some() {
                self.outages.notify_waiters();
            }
            tokio::select! {
                () = sleep(CHECK_INTERVAL) => {}
                Ok(()) = leadership.changed() => {}
                () = self.node.stopping.cancelled(), if !self.node.stopping.is_cancelled() => {}
            }
        }
    }

    fn current_outage(&self, requires_leader: bool) -> Option<Outage> {
        let is_leaderless =
            || self.leaderless_since.lock().is_some_and(|since| since.elapsed() >= MAX_LEADERLESS);
        match self.node.availability.check(Service::Full) {
            Ok(()) | Err(Unavailable::CutOff) if requires_leader && is_leaderless() => {
                Some(Outage::Leaderless)
            }
            Ok(()) => (self.staleness() > MAX_STALENESS).then_some(Outage::Stale),
            Err(reason) => Some(Outage::Node(reason)),
        }
    }

    /// A node that has never caught up as a follower has no age. That includes a first leader that was deposed.
    fn staleness(&self) -> Duration {
        self.node.health.since_caught_up().unwrap_or_else(|| self.node.started.elapsed())
    }
}
