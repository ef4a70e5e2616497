//! The keeper's side of snapshot transfers.

use std::collections::HashMap;
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorumkv_links::snapshots::{Snapshots, Unavailable};
use quorumkv_protocol::peer::{SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{EntryId, NodeId};

use crate::core::state::State;
use crate::core::txn::LoggedTxn;
use crate::storage::{SnapshotMeta, SnapshotReceiver, SnapshotSource};

pub(super) type TaskResult = quorumkv_links::snapshots::TaskResult<LoggedTxn, Box<(State, SnapshotMeta)>>;

/// A snapshot that was not read for this long is released, because it may be the last use of its file.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

/// The snapshot that each peer is copying, and when it was last read. A newer one would restart the copy.
#[derive(Debug, Default)]
pub(super) struct SnapshotSources(HashMap<NodeId, (SnapshotSource, Instant)>);

impl SnapshotSources {
    /// The snapshot of this position, or else the newest.
    pub(super) fn get(
        &mut self,
        to: NodeId,
        resume: Option<&SnapshotPosition>,
        newest: impl FnOnce() -> Option<SnapshotSource>,
    ) -> Option<SnapshotSource> {
        let held = self.0.remove(&to).map(|(source, _)| source);
        let source = held.filter(|held| resume.is_some_and(|it| it.snapshot == held.id())).or_else(newest)?;
        self.0.insert(to, (source.clone(), Instant::now()));
        Some(source)
    }

    pub(super) fn expire(&mut self) {
        self.0.retain(|_, (_, used)| used.elapsed() < IDLE_TIMEOUT);
    }
}

/// The snapshot to send, and the receiver of a peer's.
pub(super) struct Transfer(pub(super) Option<SnapshotSource>, pub(super) SnapshotReceiver);

impl Snapshots for Transfer {
    type Installed = Box<(State, SnapshotMeta)>;

    fn read_chunk(
        &self,
        to: NodeId,
        resume: Option<&SnapshotPosition>,
    ) -> Result<SnapshotChunk, Unavailable> {
        let Some(source) = &self.0 else {
            tracing::warn!(%to, "cannot send a snapshot: there is none yet");
            return Err(Unavailable::NeedsSnapshot);
        };
        // If the requested snapshot was superseded, the newer one is sent from its start.
        let resume = resume.filter(|resume| resume.snapshot == source.id());
        source.chunk(resume.map_or(&Bytes::new(), |resume| &resume.cursor)).map_err(|error| {
            tracing::warn!(%to, "cannot send a snapshot: {error}");
            Unavailable::Interrupted
        })
    }

    fn write_chunk(&self, chunk: SnapshotChunk) -> io::Result<Option<Bytes>> {
        self.1.store(&chunk).map(|()| chunk.next)
    }

    fn install(&self, snapshot: EntryId) -> Result<Self::Installed, String> {
        let installed =
            self.1.install(snapshot).map_err(|error| format!("cannot install a peer's snapshot: {error}"))?;
        tracing::info!(%snapshot, znodes = installed.0.tree.len(), "installed a peer's snapshot");
        Ok(Box::new(installed))
    }
}
