//! The replica's background tasks: log reads, and snapshot transfers in both directions.

use std::convert::Infallible;
use std::io;

use bytes::Bytes;
use quorumkv_protocol::entry::Payload;
use quorumkv_protocol::peer::{SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{EntryId, NodeId};
use quorumkv_replica::{Input, Task};
use quorumkv_wal as wal;

use crate::log::read_for_peer;

/// A server's snapshot files. All methods block.
pub trait Snapshots: Send + 'static {
    /// What the owner needs to adopt an installed snapshot.
    type Installed: Send + 'static;

    /// Reads a chunk of the newest snapshot for a peer.
    ///
    /// # Errors
    /// There is none to send.
    fn read_chunk(&self, to: NodeId, resume: Option<&SnapshotPosition>)
    -> Result<SnapshotChunk, Unavailable>;

    /// Stores a chunk of a peer's snapshot. Returns the cursor of the next one.
    ///
    /// # Errors
    /// It cannot be written, or is out of order.
    fn write_chunk(&self, chunk: SnapshotChunk) -> io::Result<Option<Bytes>>;

    /// Makes a completely received snapshot durable.
    ///
    /// # Errors
    /// Why it is unusable.
    fn install(&self, snapshot: EntryId) -> Result<Self::Installed, String>;
}

/// Why no chunk can be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unavailable {
    /// A new snapshot has to be taken first.
    NeedsSnapshot,
    /// The peer has to restart the transfer.
    Interrupted,
}

/// The result of a task.
#[derive(Debug)]
pub enum TaskResult<P: Payload, I> {
    /// An input for the replica.
    Input(Input<P, Infallible>),
    /// The result of [`Snapshots::read_chunk`] for this peer, which the replica awaits as [`Input::ChunkRead`].
    Chunk(NodeId, Result<SnapshotChunk, Unavailable>),
    /// The result of [`Snapshots::install`].
    Installed(EntryId, Result<I, String>),
}

pub(crate) fn perform<P: Payload, T: Snapshots>(
    task: Task,
    log: &wal::Reader,
    snapshots: &T,
) -> TaskResult<P, T::Installed> {
    match task {
        Task::ReadLog(read) => {
            let entries = read_for_peer(log, &read);
            TaskResult::Input(Input::LogRead { read, entries })
        }
        Task::ReadChunk { to, resume } => TaskResult::Chunk(to, snapshots.read_chunk(to, resume.as_ref())),
        Task::WriteChunk(chunk) => {
            let snapshot = chunk.position.snapshot;
            TaskResult::Input(match snapshots.write_chunk(chunk) {
                Ok(next) => Input::ChunkWritten { snapshot, next },
                Err(error) => {
                    tracing::error!("cannot store a peer's snapshot: {error}");
                    Input::ChunkRejected { snapshot }
                }
            })
        }
        Task::Install { snapshot } => TaskResult::Installed(snapshot, snapshots.install(snapshot)),
    }
}
