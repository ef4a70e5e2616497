//! Runs the [election](super::election)'s requests to ZooKeeper, each in a task that reports its end to the owner.

use std::sync::Arc;
use std::time::Duration;

use kvd_election::{AllocateEpochError, Coordinator};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::sleep;

use crate::shared::{Done, MilestoneKind, Node};

/// The timeout of a request, unless ZooKeeper is known to be slow.
const ZOOKEEPER_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for leaving the election, which delays the node's exit.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for passing over other nodes. A late success would unseat a leader that was elected meanwhile.
const PASS_OVER_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause before a request that ZooKeeper did not execute is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A request of the election to ZooKeeper.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Errand {
    /// Allocate an epoch with a higher counter than this one.
    Allocate { above: u64 },
    /// Delete this node's znode, and enrol again behind the others.
    Resign,
    /// Delete the znode of the leader at this address, if this node is the next in line.
    Depose(String),
    /// Delete all znodes before this node's.
    PassOver,
    /// Begin a new session, possibly at another server.
    RenewSession,
}

impl Errand {
    pub(super) fn start(self, node: &Arc<Node>, coordinator: &Coordinator, done: &UnboundedSender<Done>) {
        let (shared, coordinator, done) = (Arc::clone(node), coordinator.clone(), done.clone());
        node.tasks.spawn(async move {
            let ended = match self {
                Self::Allocate { above } => Done::Epoch(allocate(&coordinator, above).await),
                Self::Resign => Done::Resigned(resign(&coordinator).await),
                Self::Depose(address) => {
                    depose(&shared, &coordinator, address).await;
                    Done::Deposed
                }
                Self::PassOver => return pass_over(&shared, &coordinator).await,
                Self::RenewSession => return coordinator.renew_session(),
            };
            let _ = done.send(ended);
        });
    }
}

/// Leaves the election permanently, so that a successor takes over at once.
pub(super) async fn withdraw(coordinator: Coordinator) {
    if let Err(error) = coordinator.withdraw(WITHDRAW_TIMEOUT).await {
        tracing::warn!("{error}");
    }
}

async fn allocate(coordinator: &Coordinator, above: u64) -> Option<u64> {
    let allocated = coordinator.allocate_epoch(above, ZOOKEEPER_TIMEOUT).await;
    if let Err(error) = &allocated {
        tracing::warn!("no epoch was allocated: {error}");
        if matches!(error, AllocateEpochError::Outdated(_)) {
            coordinator.renew_session();
        }
        sleep(RETRY_PAUSE).await;
    }
    allocated.ok()
}

async fn resign(coordinator: &Coordinator) -> bool {
    let resigned = coordinator.resign(ZOOKEEPER_TIMEOUT).await;
    match &resigned {
        Ok(()) => tracing::info!("resigned from the election"),
        Err(error) => {
            tracing::warn!("cannot resign yet: {error}");
            sleep(RETRY_PAUSE).await;
        }
    }
    resigned.is_ok()
}

async fn pass_over(node: &Node, coordinator: &Coordinator) {
    match coordinator.nominate(&node.address, PASS_OVER_TIMEOUT).await {
        Ok(passed) => {
            // The others have only waited behind the first that was to take over.
            let leader = node.topology.leadership();
            let is_nominee = |address: &&String| leader.address() != Some(address.as_str());
            if let Some(member) = passed.iter().find(is_nominee).or(passed.first()) {
                tracing::warn!(member, "passed over a member in the election: it has not taken over in time");
                node.metrics.passed_over(member);
                node.timeline.record(
                    MilestoneKind::Trouble,
                    member,
                    "was passed over in an election".to_owned(),
                    None,
                );
            }
        }
        Err(error) => tracing::warn!("cannot pass over the members before this one in the election: {error}"),
    }
}

async fn depose(node: &Node, coordinator: &Coordinator, address: String) {
    match coordinator.depose(address.clone(), ZOOKEEPER_TIMEOUT).await {
        Ok(true) => {
            node.metrics.deposed();
            tracing::warn!(leader = address, "deposed the leader: a majority cannot reach it");
        }
        Ok(false) => {}
        Err(error) => tracing::warn!(leader = address, "cannot depose the leader: {error}"),
    }
}
