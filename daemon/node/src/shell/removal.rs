//! Detects a removal that the replica cannot deduce.
//!
//! After a crash, a node whose state already excludes it looks like one that is about to be added, and no leader
//! speaks to it anymore. So a member records since when it is one. If its own configurations lack it later, it asks
//! the leader.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::{ClusterId, LogIndex};
use quorumkv_replica::{Status, Timestamp};
use quorumkv_server::data_dir::{read_checked, write_checked};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::rejoin::ask_members;
use crate::shared::{Event, Node};

/// The pause between two checks.
const PAUSE: Duration = Duration::from_millis(500);

/// A leader that is silent for this long has dropped this node.
const LEADER_SILENCE: Duration = Duration::from_secs(3);

/// Reports to the owner if this node was removed. `file` holds the index of a committed configuration that
/// includes the node.
pub(super) async fn watch(node: Arc<Node>, cluster: ClusterId, file: PathBuf) {
    let mut member_since = load(&file).await;
    let mut is_stored = member_since.is_some();
    loop {
        let known = node.topology.configurations();
        if known.is_settled(node.id) {
            let since = *member_since.get_or_insert(known.committed.id.index);
            is_stored = is_stored || store(&file, since).await;
        } else if known.member(node.id).is_none()
            && let Some(since) = member_since
            && let Ok((current, _)) = ask_members(&node, cluster, &known.latest).await
            && current.committed
            // A deposed leader may not know of this node's addition.
            && current.configuration.index > since
            && current.members.iter().all(|status| status.member.node != node.id)
        {
            // The owner stops only when the process is about to exit.
            let _ = node.events.send(Event::Removed(current.configuration)).await;
        }
        sleep(PAUSE).await;
    }
}

/// Whether a leader still replicates to this node. Its log decides then: the node may have been added again,
/// and a deposed leader may have answered.
pub(super) fn has_leader(status: &Status, now: Timestamp) -> bool {
    status.leader.is_some() && now.since(status.leader_heard) < LEADER_SILENCE
}

async fn load(file: &Path) -> Option<LogIndex> {
    let file = file.to_owned();
    let text = spawn_blocking(move || read_checked(&file)).await.ok()?.ok()?;
    std::str::from_utf8(&text).ok()?.trim_end().parse().ok().map(LogIndex::new)
}

/// Returns whether the index is durable. The log and the state report a disk that fails.
async fn store(file: &Path, since: LogIndex) -> bool {
    let file = file.to_owned();
    let written = spawn_blocking(move || write_checked(&file, format!("{since}\n").as_bytes()));
    matches!(written.await, Ok(Ok(())))
}
