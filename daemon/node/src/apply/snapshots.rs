//! Sends this node's state to replicas that are too far behind for the log.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvd_state::{ChunkError, ReadError, SnapshotSource, State};
use parking_lot::Mutex;
use quorumkv_protocol::client::SnapshotProgress;
use quorumkv_protocol::peer::{SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{LogIndex, NodeId};

use crate::fatal::die;
use crate::shared::Load;

/// The sizes of a chunk in bytes.
const MAX_CHUNK_BYTES: usize = 1 << 20;
const MIN_CHUNK_BYTES: usize = 16 << 10;

/// Chunks shrink until they are read within this time, since a candidate abandons a source that is silent for longer.
const CHUNK_TIME: Duration = Duration::from_millis(500);

/// A snapshot that was not used for this long is dropped, because it keeps replaced values on the disk.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A replica for which no chunk was read within this time is not making progress. The slowest link takes 17 s for those
/// in flight.
const ACTIVE_WITHIN: Duration = Duration::from_secs(20);

/// The maximum pause before a chunk is sent.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// One open snapshot for each replica that is being restored.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotServer {
    state: State,
    load: Arc<Load>,
    open: Arc<Mutex<HashMap<NodeId, Open>>>,
}

#[derive(Clone, Debug)]
struct Open {
    source: Arc<SnapshotSource>,
    /// Whether its end was sent.
    is_finished: bool,
    chunk_bytes: usize,
    /// When the last chunk was sent.
    used: Instant,
    /// The number of client requests until then.
    requests: u64,
    sent: u64,
    /// The size of the state in bytes when the snapshot was opened. The snapshot has about the same size.
    total: u64,
}

/// Why a chunk cannot be sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    /// The state cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The cursor is invalid, or the state cannot be read.
    #[error(transparent)]
    Chunk(#[from] ChunkError),
}

impl ServeError {
    /// Whether the state is damaged.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Read(error) => error.is_damage(),
            Self::Chunk(error) => error.is_damage(),
        }
    }
}

impl SnapshotServer {
    pub(crate) fn new(state: State, load: Arc<Load>) -> Self {
        Self { state, load, open: Arc::default() }
    }

    /// The chunk at `resume`, if this node still holds that snapshot for the replica; otherwise the first
    /// chunk of a recent one. Blocks.
    ///
    /// While this node leads and clients write or read, it pauses before each chunk for as long as the chunk
    /// before took. So the restore gets half of the time, and the clients get the other half of the disks and
    /// processors. There is no pause for a replica that needs the state in order to lead.
    pub(crate) fn chunk(
        &self,
        node: NodeId,
        resume: Option<&SnapshotPosition>,
    ) -> Result<SnapshotChunk, ServeError> {
        let held = self.held(node);
        let (mut snapshot, cursor) = match (held, resume) {
            (Some(held), Some(resume)) if held.source.identity() == resume.snapshot => {
                (held, resume.cursor.clone())
            }
            (held, _) => {
                (self.open_snapshot(held.map_or(MAX_CHUNK_BYTES, |held| held.chunk_bytes))?, Bytes::new())
            }
        };
        let started = Instant::now();
        let chunk = snapshot.source.chunk(&cursor, snapshot.chunk_bytes)?;
        snapshot.chunk_bytes = next_chunk_bytes(snapshot.chunk_bytes, started.elapsed());
        snapshot.is_finished = chunk.next.is_none();
        let requests = self.load.requests();
        if requests > snapshot.requests && !cursor.is_empty() && self.load.leads() {
            std::thread::sleep(snapshot.used.elapsed().min(MAX_PAUSE));
        }
        (snapshot.used, snapshot.requests) = (Instant::now(), requests);
        snapshot.sent += chunk.data.len() as u64;
        self.open.lock().insert(node, snapshot);
        Ok(chunk)
    }

    fn open_snapshot(&self, chunk_bytes: usize) -> Result<Open, ReadError> {
        let source = SnapshotSource::open(&self.state).map_err(|error| match error {
            failed if failed.is_failed_write() => die(&failed.to_string()),
            other => other,
        })?;
        Ok(Open {
            source: Arc::new(source),
            is_finished: false,
            chunk_bytes,
            used: Instant::now(),
            requests: self.load.requests(),
            sent: 0,
            // This is only for display.
            total: self.state.disk_bytes().unwrap_or_default(),
        })
    }

    /// The snapshot that is held for the replica. Drops unused ones.
    fn held(&self, node: NodeId) -> Option<Open> {
        self.expire();
        self.open.lock().get(&node).cloned()
    }

    /// How much of its snapshot the replica was sent.
    pub(crate) fn progress(&self, node: NodeId) -> Option<SnapshotProgress> {
        let open = self.open.lock();
        open.get(&node).map(|&Open { sent, total, .. }| SnapshotProgress { sent, total: total.max(sent) })
    }

    /// The last index of the oldest snapshot that is being copied.
    pub(crate) fn oldest(&self) -> Option<LogIndex> {
        let open = self.open.lock();
        open.values().map(|snapshot| snapshot.source.identity().index).min()
    }

    /// Whether a replica is copying a snapshot, or has just copied one and is catching up from the log.
    pub(crate) fn is_restoring(&self) -> bool {
        self.open
            .lock()
            .values()
            .any(|snapshot| snapshot.is_finished || snapshot.used.elapsed() < ACTIVE_WITHIN)
    }

    /// The replica has caught up: drops the snapshot that it has copied. One that repairs its state is caught up
    /// throughout, and may still ask for the last chunk again.
    pub(crate) fn release(&self, node: NodeId) {
        let is_copied = |snapshot: &Open| snapshot.is_finished && snapshot.used.elapsed() >= ACTIVE_WITHIN;
        self.open.lock().retain(|&holder, snapshot| holder != node || !is_copied(snapshot));
    }

    /// Drops all snapshots.
    pub(crate) fn close_all(&self) {
        self.open.lock().clear();
    }

    /// Drops unused snapshots, and those of a replaced database. That may have been damaged, and a read that was in
    /// flight during [`Self::close_all`] puts its snapshot back.
    pub(crate) fn expire(&self) {
        let database = self.state.database();
        self.open.lock().retain(|_, snapshot| {
            snapshot.used.elapsed() < IDLE_TIMEOUT && snapshot.source.database() == database
        });
    }
}

/// The size of the next chunk, if one of this size `took` so long to read.
fn next_chunk_bytes(bytes: usize, took: Duration) -> usize {
    let next = if took > CHUNK_TIME {
        bytes / 2
    } else if took < CHUNK_TIME / 2 {
        bytes * 2
    } else {
        bytes
    };
    next.clamp(MIN_CHUNK_BYTES, MAX_CHUNK_BYTES)
}

#[cfg(test)]
#[path = "snapshots_tests.rs"]
mod tests;
