//! Decides whether a node can serve a request, a connection or a watch.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorumkv_protocol::client::NodeRole;
use quorumkv_replica::{Stall, Status, Timestamp};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::status::role;

/// A node that has reached no majority for this long is cut off.
const CUT_OFF_AFTER: Duration = Duration::from_secs(1);

/// The message for a read that fails because of [`Availability::is_damaged`]. The repair may be over by then.
pub(crate) const DAMAGED_STATE: &str = "damage was found in this node's state during the read: try again";

/// The kind of service that a caller requests from a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Service {
    /// A read of this node's state alone.
    LocalRead,
    /// A client's request for the leader or a quorum. One that has no time to try another node waits here.
    ClusterRequest { can_redirect: bool },
    /// A request that another node forwards. A drained leader serves those until its successor takes over.
    Forwarded,
    /// A connection of a client that balances its own calls, and has to be told to use other nodes.
    Connection,
    /// Any request: what watches and health checks need.
    Full,
}

/// Why a node does not serve.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unavailable {
    Stopping,
    Drained,
    /// The node does not take part in the protocol yet.
    Forming,
    Outsider,
    Damaged,
    CutOff,
}

/// The conditions that keep a node from serving. Only the owner changes them, and any task reads them without a lock.
#[derive(Debug)]
pub(crate) struct Availability {
    stopping: CancellationToken,
    has_joined: AtomicBool,
    drained: AtomicBool,
    outsider: AtomicBool,
    quarantined: AtomicBool,
    /// The database that the last repair has installed.
    repaired: AtomicU64,
    cut_off: AtomicBool,
    /// When a majority was last reached, in microseconds.
    reached: AtomicU64,
    /// Notifies connections when the node stops serving them.
    out_of_service: watch::Sender<bool>,
}

impl Availability {
    pub(super) fn new(stopping: CancellationToken, is_damaged: bool) -> Self {
        Self {
            stopping,
            has_joined: AtomicBool::new(false),
            drained: AtomicBool::new(false),
            outsider: AtomicBool::new(false),
            quarantined: AtomicBool::new(is_damaged),
            repaired: AtomicU64::new(0),
            cut_off: AtomicBool::new(false),
            reached: AtomicU64::new(0),
            out_of_service: watch::Sender::new(false),
        }
    }

    /// Fails with the first condition that rules a service out.
    pub(crate) fn check(&self, service: Service) -> Result<(), Unavailable> {
        use Unavailable::{CutOff, Damaged, Drained, Forming, Outsider, Stopping};
        let obstacles: &[Unavailable] = match service {
            Service::LocalRead => &[Stopping, Drained, Damaged],
            Service::ClusterRequest { can_redirect: true } => &[Stopping, Drained, Forming, Outsider, CutOff],
            Service::ClusterRequest { can_redirect: false } => &[Stopping, Drained, Forming, Outsider],
            Service::Forwarded => &[Stopping, Forming, Outsider],
            Service::Connection => &[Stopping, Drained, Outsider, Damaged],
            Service::Full => &[Stopping, Drained, Forming, Outsider, Damaged, CutOff],
        };
        let holds = |obstacle: &Unavailable| match obstacle {
            Stopping => self.stopping.is_cancelled(),
            Drained => self.is_drained(),
            Forming => !self.has_joined(),
            Outsider => self.is_outsider(),
            Damaged => self.is_quarantined(),
            CutOff => self.is_cut_off(),
        };
        obstacles.iter().copied().find(holds).map_or(Ok(()), Err)
    }

    /// Completes when the node no longer offers [`Service::Connection`].
    pub(crate) async fn out_of_service(&self) {
        let mut changes = self.out_of_service.subscribe();
        // `self` holds the sender, so the wait cannot fail.
        let _ = self.stopping.run_until_cancelled(changes.wait_for(|&is_out| is_out)).await;
    }

    /// Whether the node takes part in the protocol.
    pub(crate) fn has_joined(&self) -> bool {
        self.has_joined.load(Ordering::Acquire)
    }

    /// Whether the node is drained: it serves no clients and does not lead.
    pub(crate) fn is_drained(&self) -> bool {
        self.drained.load(Ordering::Relaxed)
    }

    /// Whether the node is not a member of its cluster, or not yet.
    pub(super) fn is_outsider(&self) -> bool {
        self.outsider.load(Ordering::Relaxed)
    }

    /// Whether the state is damaged. It is not used until it is repaired.
    pub(crate) fn is_quarantined(&self) -> bool {
        self.quarantined.load(Ordering::Acquire)
    }

    /// Whether what was read from this database may be wrong. A view can outlive the quarantine of its database.
    pub(crate) fn is_damaged(&self, database: u64) -> bool {
        self.is_quarantined() || database < self.repaired.load(Ordering::Relaxed)
    }

    /// Whether the node has not reached a majority of the voters for a while, or cannot apply what they commit.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.cut_off.load(Ordering::Relaxed)
    }

    pub(super) fn set_joined(&self) {
        self.has_joined.store(true, Ordering::Release);
    }

    pub(crate) fn set_drained(&self, drained: bool) {
        self.drained.store(drained, Ordering::Relaxed);
        self.notify_connections();
    }

    /// `database` has replaced a damaged one. The quarantine ends afterwards.
    pub(crate) fn set_repaired(&self, database: u64) {
        self.repaired.store(database, Ordering::Relaxed);
    }

    /// Follows the replica's status. A quorum has `majority` voters.
    pub(super) fn publish(&self, status: &Status, now: Timestamp, majority: usize) {
        self.quarantined.store(status.damaged, Ordering::Release);
        self.outsider.store(role(status) == NodeRole::Outsider, Ordering::Relaxed);
        if status.reachable >= majority {
            self.reached.store(now.as_micros(), Ordering::Relaxed);
        }
        let isolation = now.since(Timestamp::from_micros(self.reached.load(Ordering::Relaxed)));
        self.cut_off
            .store(isolation >= CUT_OFF_AFTER || status.stall == Some(Stall::State), Ordering::Relaxed);
        self.notify_connections();
    }

    fn notify_connections(&self) {
        let is_out = self.check(Service::Connection).is_err();
        self.out_of_service.send_if_modified(|was_out| std::mem::replace(was_out, is_out) != is_out);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn healthy() -> Availability {
        let node = Availability::new(CancellationToken::new(), false);
        node.set_joined();
        node
    }

    #[test]
    fn each_condition_leaves_the_services_that_do_not_depend_on_it() {
        use Service::{ClusterRequest, Connection, Forwarded, Full, LocalRead};
        let [patient, urgent] = [true, false].map(|can_redirect| ClusterRequest { can_redirect });
        for (condition, served) in [
            (Unavailable::Stopping, vec![]),
            (Unavailable::Drained, vec![Forwarded]),
            (Unavailable::Forming, vec![LocalRead, Connection]),
            (Unavailable::Outsider, vec![LocalRead]),
            (Unavailable::Damaged, vec![patient, urgent, Forwarded]),
            (Unavailable::CutOff, vec![LocalRead, urgent, Forwarded, Connection]),
        ] {
            let node = healthy();
            assert_eq!(node.check(Full), Ok(()));
            match condition {
                Unavailable::Stopping => node.stopping.cancel(),
                Unavailable::Drained => node.set_drained(true),
                Unavailable::Forming => node.has_joined.store(false, Ordering::Relaxed),
                Unavailable::Outsider => node.outsider.store(true, Ordering::Relaxed),
                Unavailable::Damaged => node.quarantined.store(true, Ordering::Relaxed),
                Unavailable::CutOff => node.cut_off.store(true, Ordering::Relaxed),
            }
            for service in [LocalRead, patient, urgent, Forwarded, Connection, Full] {
                let expected = if served.contains(&service) { Ok(()) } else { Err(condition) };
                assert_eq!(node.check(service), expected, "{service:?} at a node that is {condition:?}");
            }
        }
    }

    #[test]
    fn a_database_stays_damaged_after_its_quarantine() {
        let node = healthy();
        let damaged = || [1, 2, 3].map(|database| node.is_damaged(database));
        assert_eq!(damaged(), [false; 3], "a snapshot that only catches up leaves older views valid");
        node.quarantined.store(true, Ordering::Relaxed);
        assert_eq!(damaged(), [true; 3]);
        node.set_repaired(2);
        node.quarantined.store(false, Ordering::Relaxed);
        assert_eq!(damaged(), [true, false, false]);
    }

    #[test]
    fn connections_are_notified_of_a_drain_and_of_a_stop() {
        let node = healthy();
        let is_notified = || node.out_of_service().now_or_never().is_some();
        node.set_drained(true);
        assert!(is_notified());
        node.set_drained(false);
        assert!(!is_notified());
        node.stopping.cancel();
        assert!(is_notified());
    }
}
