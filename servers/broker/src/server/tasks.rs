//! Carries out the replica's background tasks, and the core's requests to the leader.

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
use crate::wire::Request;
use crate::wire::meta::{MetadataRequest, MetadataRequestTopic};

/// How long the leader may take to make a topic. The client asks again in any case.
const CREATE_TOPIC_TIMEOUT: Duration = Duration::from_secs(5);

/// A version of the request for topics that makes them.
const MAKES_TOPICS: i16 = 4;

/// A task is done.
#[derive(Debug)]
pub(super) enum Done {
    /// Entries were read from the log.
    LogRead { read: LogRead, entries: Vec<Arc<Entry<Change>>> },
    /// A piece of a checkpoint was stored.
    Stored { snapshot: EntryId, next: Option<Bytes> },
    /// It could not be stored.
    Rejected { snapshot: EntryId },
    /// All of a checkpoint is on disk, beside the data.
    Complete { snapshot: EntryId },
    /// A checkpoint cannot be used. The reason is for people.
    Unusable(String),
    /// A part of the newest checkpoint was sent to another broker.
    Served,
    /// Another broker wants a checkpoint, and there is none, or it names a damaged file.
    NoCheckpoint,
}

type Ours = Peers<PeerEvent<Change>, Change>;

/// Carries out a task of the replica.
pub(super) fn start(
    peers: &Ours,
    (home, store): (PathBuf, Arc<Store>),
    log: wal::Reader,
    task: Task,
    done: mpsc::Sender<Done>,
) {
    let routes = Arc::clone(&peers.routes);
    peers.tasks.spawn_blocking(move || {
        let done_with = match task {
            Task::ReadLog(read) => {
                let entries = read_entries(&log, read.from, read.max_bytes as u64).unwrap_or_else(|error| {
                    tracing::debug!(to = %read.to, "cannot read entries from the log: {error}");
                    Vec::new()
                });
                Done::LogRead { read, entries }
            }
            Task::ServeChunk { to, correlation, epoch, resume } => {
                let piece = transfer::piece(&home, &store, resume.as_ref());
                let (reply, lacks_any) = answer(to, epoch, piece);
                let envelope = PeerEnvelope { correlation, body: reply.into() };
                routes.send(Outgoing { to, envelope });
                if lacks_any { Done::NoCheckpoint } else { Done::Served }
            }
            Task::WriteChunk(chunk) => {
                let snapshot = chunk.position.snapshot;
                match transfer::store(&home, &chunk) {
                    Ok(next) => Done::Stored { snapshot, next },
                    Err(error) => {
                        tracing::error!("cannot store another broker's records: {error}");
                        Done::Rejected { snapshot }
                    }
                }
            }
            Task::Install { snapshot } => match transfer::complete(&home, snapshot) {
                Ok(()) => Done::Complete { snapshot },
                Err(error) => Done::Unusable(format!("another broker's records cannot be used: {error}")),
            },
        };
        // If the owner has ended, it needs no event.
        let _ = done.blocking_send(done_with);
    });
}

fn answer(
    to: NodeId,
    epoch: Epoch,
    piece: io::Result<Option<quorumkv_protocol::peer::SnapshotChunk>>,
) -> (PropagateReply<Change>, bool) {
    match piece {
        Ok(Some(chunk)) => (PropagateReply::Chunk { epoch, chunk }, false),
        Ok(None) => (PropagateReply::Unavailable { epoch }, true),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            // The repair may replace the file, and only a newer checkpoint names the replacement.
            tracing::warn!(%to, "cannot send records until they are repaired: {error}");
            (PropagateReply::Unavailable { epoch }, true)
        }
        Err(error) => {
            // A newer checkpoint has taken the place of the one that was sent. The other broker begins anew.
            tracing::info!(%to, "cannot go on sending records: {error}");
            (PropagateReply::Unavailable { epoch }, false)
        }
    }
}

/// Has the leader make topics that clients have named here.
pub(super) async fn make_topics(leader: Broker, names: Vec<String>) {
    let ask = async {
        let mut stream = quorumkv_connect::connect_to(&leader.host, leader.port).await?;
        let named = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
        let topics = Some(names.into_iter().map(named).collect());
        let request = Request::Metadata(MetadataRequest { topics, ..Default::default() });
        for part in request.encode(MAKES_TOPICS, 0, "brokerd") {
            stream.write_all(&part).await?;
        }
        // The answer says that they are there.
        stream.readable().await
    };
    if !timeout(CREATE_TOPIC_TIMEOUT, ask).await.is_ok_and(|asked| asked.is_ok()) {
        tracing::debug!("the leader could not be asked for new topics: clients ask again");
    }
}
