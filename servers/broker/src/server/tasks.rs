//! Runs the replica's background tasks, and the core's requests to the leader.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_node::log::read_entries;
use quorumkv_node::{PeerEvent, Peers};
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::peer::{PeerEnvelope, PropagateReply};
use quorumkv_protocol::{EntryId, Epoch, NodeId};
use quorumkv_replica::{LogRead, Outgoing, Task};
use quorumkv_wal as wal;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::core::Broker;
use crate::core::log::Change;
use crate::storage::Store;
use crate::storage::transfer;
use crate::wire::meta::{MetadataRequest, MetadataRequestTopic};
use crate::wire::{CLIENT_ID, Request};

/// Timeout of a topic creation at the leader. The client retries in any case.
const CREATE_TOPIC_TIMEOUT: Duration = Duration::from_secs(5);

/// The `Metadata` version used to auto-create topics.
const METADATA_VERSION: i16 = 4;

/// The result of a background task.
#[derive(Debug)]
pub(super) enum TaskResult {
    /// Entries were read from the log.
    LogRead { read: LogRead, entries: Vec<Arc<Entry<Change>>> },
    /// A chunk of a checkpoint was stored.
    Stored { snapshot: EntryId, next: Option<Bytes> },
    /// The chunk could not be stored.
    Rejected { snapshot: EntryId },
    /// The whole checkpoint is durable in the staging directory.
    Complete { snapshot: EntryId },
    /// A received checkpoint is unusable, for this reason.
    Unusable(String),
    /// A chunk of the latest checkpoint was sent to a peer.
    Served,
    /// A peer needs a checkpoint, and there is none, or it lists a damaged file.
    NoCheckpoint,
}

type BrokerPeers = Peers<PeerEvent<Change>, Change>;

/// Starts a task of the replica.
pub(super) fn start(
    peers: &BrokerPeers,
    (data_dir, store): (PathBuf, Arc<Store>),
    log: wal::Reader,
    task: Task,
    done: mpsc::Sender<TaskResult>,
) {
    let routes = Arc::clone(&peers.routes);
    peers.tasks.spawn_blocking(move || {
        let result = match task {
            Task::ReadLog(read) => {
                let entries = read_entries(&log, read.from, read.max_bytes as u64).unwrap_or_else(|error| {
                    tracing::debug!(to = %read.to, "cannot read entries from the log: {error}");
                    Vec::new()
                });
                TaskResult::LogRead { read, entries }
            }
            Task::ServeChunk { to, correlation, epoch, resume } => {
                let read = transfer::read_chunk(&data_dir, &store, resume.as_ref());
                let (reply, needs_checkpoint) = answer(to, epoch, read);
                let envelope = PeerEnvelope { correlation, body: reply.into() };
                routes.send(Outgoing { to, envelope });
                if needs_checkpoint { TaskResult::NoCheckpoint } else { TaskResult::Served }
            }
            Task::WriteChunk(chunk) => {
                let snapshot = chunk.position.snapshot;
                match transfer::write_chunk(&data_dir, &chunk) {
                    Ok(next) => TaskResult::Stored { snapshot, next },
                    Err(error) => {
                        tracing::error!("cannot store a checkpoint chunk: {error}");
                        TaskResult::Rejected { snapshot }
                    }
                }
            }
            Task::Install { snapshot } => match transfer::complete(&data_dir, snapshot) {
                Ok(()) => TaskResult::Complete { snapshot },
                Err(error) => TaskResult::Unusable(format!("cannot use the checkpoint from a peer: {error}")),
            },
        };
        // The owner may have stopped.
        let _ = done.blocking_send(result);
    });
}

fn answer(
    to: NodeId,
    epoch: Epoch,
    read: io::Result<Option<quorumkv_protocol::peer::SnapshotChunk>>,
) -> (PropagateReply<Change>, bool) {
    match read {
        Ok(Some(chunk)) => (PropagateReply::Chunk { epoch, chunk }, false),
        Ok(None) => (PropagateReply::Unavailable { epoch }, true),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            // The repair may replace the file, and only a newer checkpoint names the replacement.
            tracing::warn!(%to, "cannot send records until they are repaired: {error}");
            (PropagateReply::Unavailable { epoch }, true)
        }
        Err(error) => {
            // A newer checkpoint has replaced the one being sent. The peer restarts the transfer.
            tracing::info!(%to, "checkpoint transfer interrupted: {error}");
            (PropagateReply::Unavailable { epoch }, false)
        }
    }
}

/// Asks the leader to create topics that clients have requested here.
pub(super) async fn create_topics(leader: Broker, names: Vec<String>) {
    let ask = async {
        let mut stream = quorumkv_connect::connect_to(&leader.host, leader.port).await?;
        let named = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
        let topics = Some(names.into_iter().map(named).collect());
        let request = Request::Metadata(MetadataRequest { topics, ..Default::default() });
        for part in request.encode(METADATA_VERSION, 0, CLIENT_ID) {
            stream.write_all(&part).await?;
        }
        // The response arrives once the topics exist.
        stream.readable().await
    };
    if !timeout(CREATE_TOPIC_TIMEOUT, ask).await.is_ok_and(|incoming| incoming.is_ok()) {
        tracing::debug!("cannot ask the leader to create topics; clients will retry");
    }
}
