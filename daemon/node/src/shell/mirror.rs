//! The copy of the configuration in ZooKeeper. It is for display, and for nodes that know no members yet. The
//! log decides.

use kvd_data_dir::{Membership, decode_membership, encode_membership};
use kvd_election::Coordinator;
use quorumkv_protocol::ClusterId;
use quorumkv_protocol::membership::Configuration;
use tokio::sync::watch;

use super::bootstrap::{ZOOKEEPER_TIMEOUT, retry};

/// Copies the leader's configuration to ZooKeeper.
#[derive(Debug)]
pub(super) struct Mirror {
    cluster: ClusterId,
    latest: watch::Sender<Option<Membership>>,
}

impl Mirror {
    /// A mirror, and the task that writes the copy.
    pub(super) fn new(cluster: ClusterId, coordinator: Coordinator) -> (Self, impl Future<Output = ()>) {
        let (latest, members) = watch::channel(None);
        (Self { cluster, latest }, keep(coordinator, members))
    }

    /// This configuration is committed, and has to be copied.
    pub(super) fn show(&self, configuration: &Configuration) {
        let membership = Membership { cluster: self.cluster, configuration: configuration.clone() };
        self.latest.send_if_modified(|shown| {
            let is_new = shown.as_ref() != Some(&membership);
            *shown = Some(membership);
            is_new
        });
    }
}

/// Writes the latest configuration, unless ZooKeeper has a newer one, or that of another cluster.
async fn keep(coordinator: Coordinator, mut latest: watch::Receiver<Option<Membership>>) {
    while latest.changed().await.is_ok() {
        let Some(membership) = latest.borrow_and_update().clone() else { continue };
        let is_older = |stored: &[u8]| {
            decode_membership(stored).is_ok_and(|stored| {
                stored.cluster == membership.cluster
                    && stored.configuration.id.index < membership.configuration.id.index
            })
        };
        let text = encode_membership(&membership);
        retry(|| coordinator.replace_configuration(&text, &is_older, ZOOKEEPER_TIMEOUT)).await;
    }
}
