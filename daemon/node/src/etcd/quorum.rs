//! Waits for the other nodes: read barriers, and when a node that is cut off gives up.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorumkv_etcd::status::Status;
use tokio::time::sleep;

use super::batcher::BatchHandler;
use super::leader_client::Retries;
use crate::shared::Node;
use crate::watch::Hub;

/// How often a waiting read checks whether its node is isolated. etcd's clients then repeat it at another node.
const ISOLATION_CHECK: Duration = Duration::from_secs(1);

/// After this time, a call stops waiting for a cluster that its node has lost touch with, whatever its deadline. It is
/// etcd's timeout of requests.
pub(super) const OUTAGE_TIMEOUT: Duration = Duration::from_secs(7);

/// This node's contact with a majority.
pub(super) struct Quorum {
    pub(super) node: Arc<Node>,
    pub(super) hub: Arc<Hub>,
}

impl Quorum {
    /// Passes a read barrier, retrying through a takeover.
    pub(super) async fn catch_up(&self, deadline: Instant) -> Result<(), Status> {
        let pass = async {
            let mut retries = Retries::until(deadline);
            loop {
                let Err(failure) = self.node.freshness.barrier(deadline).await else { return Ok(()) };
                if !failure.code.is_transient()
                    || self.node.availability.is_quarantined()
                    || !retries.pause().await
                {
                    return Err(failure.into());
                }
            }
        };
        let give_up = async {
            loop {
                sleep(ISOLATION_CHECK).await;
                if self.hub.is_isolated() {
                    return Err(Status::NO_LEADER);
                }
            }
        };
        tokio::select! {
            biased;
            passed = pass => passed,
            failed = give_up => failed,
        }
    }

    /// Runs a call that needs the other nodes. It fails with `status` if this node is out of touch with them for
    /// long, so that its client can try another.
    pub(super) async fn unless_cut_off<T>(
        &self,
        patience: Duration,
        status: Status,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let give_up = async {
            sleep(patience).await;
            // A node that was only busy looks the same for a moment.
            loop {
                self.hub.outage(true).await;
                sleep(ISOLATION_CHECK).await;
                if self.hub.is_isolated() || self.hub.refusal().is_some() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            outcome = call => outcome,
            () = give_up => Err(status),
        }
    }
}

/// Reads that arrive together pass one barrier, which begins after the last of them.
impl BatchHandler for Quorum {
    type Call = ();
    type Batch = ();
    type Output = Result<(), Status>;

    fn accepts((): &(), (): &()) -> bool {
        true
    }

    fn add((): &mut (), (): ()) {}

    fn serve(&self, (): (), deadline: Instant) -> impl Future<Output = Self::Output> + Send {
        self.unless_cut_off(OUTAGE_TIMEOUT, Status::TIMED_OUT, self.catch_up(deadline))
    }
}
