//! Applies etcd's flags for compaction. As in etcd, those of the leader count.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorumkv_etcd::store::Store;
use quorumkv_protocol::Version;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::command::Command;
use tokio::time::sleep;

use super::store::NodeStore;
use crate::config::Compaction;
use crate::shared::Node;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the history is cut to its number of revisions, as in etcd.
const REVISION_INTERVAL: Duration = Duration::from_mins(5);

/// How long a command may take. One that fails is repeated at its next turn.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Compactor {
    pub(super) node: Arc<Node>,
    pub(super) store: Arc<NodeStore>,
    pub(super) wanted: Compaction,
}

impl Compactor {
    /// Logs the retention if this node leads and the cluster has another.
    pub(super) async fn set_retention(&self) {
        let (current, wanted) = (self.node.state().settings().history, Some(self.wanted.retention));
        if current != wanted && self.node.load.leads() {
            self.execute(Command::SetHistory(wanted)).await;
        }
    }

    pub(super) async fn run(self) {
        let mut compacted_at = Instant::now();
        loop {
            sleep(CHECK_INTERVAL).await;
            if !self.node.load.leads() {
                continue;
            }
            self.set_retention().await;
            if let Some(kept) = self.wanted.revisions.filter(|_| compacted_at.elapsed() >= REVISION_INTERVAL)
            {
                compacted_at = Instant::now();
                let state = self.node.state();
                let version = Version::new(state.position().last_change.get().saturating_sub(kept));
                if version > state.settings().compacted {
                    self.execute(Command::Compact { version }).await;
                }
            }
        }
    }

    async fn execute(&self, command: Command) {
        if let Err(status) = self.store.execute(command, Actor::Node, Instant::now() + TIMEOUT).await {
            tracing::debug!("the flags for compaction were not applied yet: {status}");
        }
    }
}
