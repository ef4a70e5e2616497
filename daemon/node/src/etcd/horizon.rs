//! Decides when idle watches need a progress notification (docs/design/etcd-watches.md#idle-watches).

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorumkv_protocol::Version;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::shared::Node;

/// The horizon moves in steps of this fraction of the history's retention, and is one to two steps old.
const STEPS: u64 = 6;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Publishes a revision that the automatic compaction will not reach for some time.
pub(super) struct Horizon {
    node: Arc<Node>,
    published: watch::Sender<Version>,
    /// The next horizon, and when that was the present.
    next: (Version, Instant),
}

impl Horizon {
    /// Runs until the node stops.
    pub(super) fn spawn(node: &Arc<Node>) -> watch::Receiver<Version> {
        let (published, receiver) = watch::channel(Version::ZERO);
        let next = (node.state().position().last_change, Instant::now());
        let mut horizon = Self { node: Arc::clone(node), published, next };
        node.tasks.spawn_until(node.stopping.clone(), async move {
            loop {
                sleep(CHECK_INTERVAL).await;
                horizon.advance();
            }
        });
        receiver
    }

    fn advance(&mut self) {
        let (state, (next, since)) = (self.node.state(), self.next);
        let Some(retention) = state.settings().history else { return };
        let is_due = since.elapsed() >= Duration::from_millis(retention.keep_ms / STEPS)
            || state.history_start_within(retention.max_bytes / STEPS) > next.max(state.settings().compacted);
        if is_due {
            let present = state.position().last_change;
            self.next = (present, Instant::now());
            self.published.send_if_modified(|horizon| std::mem::replace(horizon, next) != next);
        }
    }
}
