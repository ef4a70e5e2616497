//! Runs the replica's background tasks: reading the log, and sending and receiving snapshots.

use std::sync::Arc;

use bytes::Bytes;
use quorumkv_node::Peers;
use quorumkv_node::log::read_entries;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::peer::{PeerEnvelope, PropagateReply, SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{EntryId, Epoch, NodeId};
use quorumkv_replica::{LogRead, Outgoing};
use quorumkv_wal as wal;
use tokio::sync::mpsc;

use super::PeerEvent;
use crate::core::state::State;
use crate::core::txn::LoggedTxn;
use crate::storage::{SnapshotMeta, SnapshotReceiver, SnapshotSource};

/// The result of a task.
#[derive(Debug)]
pub(super) enum TaskResult {
    /// Entries were read from the log.
    LogRead { read: LogRead, entries: Vec<Arc<Entry<LoggedTxn>>> },
    /// A chunk of a snapshot was stored.
    Stored { snapshot: EntryId, next: Option<Bytes> },
    /// A chunk of a snapshot could not be stored.
    Rejected { snapshot: EntryId },
    /// A complete snapshot is unusable, for this reason.
    Unusable(String),
    /// A peer's snapshot was installed.
    Installed { snapshot: EntryId, state: Box<State>, meta: SnapshotMeta },
}

type KeeperPeers = Peers<PeerEvent, LoggedTxn>;

fn run(
    peers: &KeeperPeers,
    to_owner: mpsc::Sender<TaskResult>,
    work: impl FnOnce() -> TaskResult + Send + 'static,
) {
    peers.tasks.spawn_blocking(move || {
        // The owner may have exited.
        let _ = to_owner.blocking_send(work());
    });
}

/// Reads entries for a lagging peer.
pub(super) fn read_log(
    peers: &KeeperPeers,
    reader: wal::Reader,
    read: LogRead,
    to_owner: mpsc::Sender<TaskResult>,
) {
    run(peers, to_owner, move || {
        let entries = read_entries(&reader, read.from, read.max_bytes as u64).unwrap_or_else(|error| {
            tracing::debug!(to = %read.to, "cannot read entries from the log: {error}");
            Vec::new()
        });
        TaskResult::LogRead { read, entries }
    });
}

/// Sends a chunk of the newest snapshot.
pub(super) fn serve_chunk(
    peers: &KeeperPeers,
    source: Option<SnapshotSource>,
    (to, correlation, epoch): (NodeId, u64, Epoch),
    resume: Option<SnapshotPosition>,
) {
    let routes = Arc::clone(&peers.routes);
    peers.tasks.spawn_blocking(move || {
        let cursor = match (&resume, &source) {
            (Some(resume), Some(source)) if resume.snapshot == source.id() => resume.cursor.clone(),
            // The requested snapshot was superseded, so the newer one is sent from its start.
            _ => Bytes::new(),
        };
        let chunk = source
            .ok_or_else(|| "there is none yet".to_owned())
            .and_then(|source| source.chunk(&cursor).map_err(|error| error.to_string()));
        let reply = match chunk {
            Ok(chunk) => PropagateReply::Chunk { epoch, chunk },
            Err(error) => {
                tracing::warn!(%to, "cannot send a snapshot: {error}");
                PropagateReply::Unavailable { epoch }
            }
        };
        routes.send(Outgoing { to, envelope: PeerEnvelope { correlation, body: reply.into() } });
    });
}

/// Stores a chunk of a peer's snapshot.
pub(super) fn store_chunk(
    peers: &KeeperPeers,
    incoming: SnapshotReceiver,
    chunk: SnapshotChunk,
    to_owner: mpsc::Sender<TaskResult>,
) {
    run(peers, to_owner, move || {
        let snapshot = chunk.position.snapshot;
        match incoming.store(&chunk) {
            Ok(()) => TaskResult::Stored { snapshot, next: chunk.next },
            Err(error) => {
                tracing::error!("cannot store a peer's snapshot: {error}");
                TaskResult::Rejected { snapshot }
            }
        }
    });
}

/// Installs a peer's snapshot as the newest.
pub(super) fn install(
    peers: &KeeperPeers,
    incoming: SnapshotReceiver,
    snapshot: EntryId,
    to_owner: mpsc::Sender<TaskResult>,
) {
    run(peers, to_owner, move || match incoming.install(snapshot) {
        Ok((state, meta)) => {
            tracing::info!(%snapshot, znodes = state.tree.len(), "installed a peer's snapshot");
            TaskResult::Installed { snapshot, state: Box::new(state), meta }
        }
        Err(error) => TaskResult::Unusable(format!("cannot install a peer's snapshot: {error}")),
    });
}
