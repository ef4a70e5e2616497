//! Streams the state as a database of etcd, from a thread that waits for its client.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, stream};
use kvd_etcd_move::export::{Export, ExportError};
use quorumkv_etcd::status::{Code, Status};
use quorumkv_etcd::store::Snapshot;
use quorumkv_secure::Mode;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::NodeCluster;
use crate::etcd::view::checked;
use crate::shared::Node;

/// The exports that run at once. Each has a thread, and keeps the files of its state.
pub(super) const MAX_EXPORTS: usize = 2;

/// The size of a message, as in etcd.
const PART_BYTES: usize = 32 << 10;

/// The parts that wait for the connection. The export pauses when there are so many.
const QUEUED_PARTS: usize = 32;

/// An export fails if its client reads nothing for this long, so that others get its slot.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The export's end of the queue.
struct Sink {
    parts: mpsc::Sender<Bytes>,
    runtime: Handle,
}

impl NodeCluster {
    pub(super) async fn export(&self) -> Result<Snapshot, Status> {
        let slot = Arc::clone(&self.exports).acquire_owned().await.map_err(|_| Status::STOPPED)?;
        let (parts, mut queued) = mpsc::channel(QUEUED_PARTS);
        let ((planned, size), (finished, hash)) = (oneshot::channel(), oneshot::channel());
        let (node, sink) = (Arc::clone(&self.node), Sink { parts, runtime: Handle::current() });
        self.node.tasks.spawn_blocking(move || {
            let database = node.state().database();
            let _ = finished.send(match write(&node, planned, sink) {
                Ok(hash) => checked(&node, database, Ok(Bytes::copy_from_slice(&hash))),
                Err(ExportError::Read(error)) => checked(&node, database, Err(error)),
                Err(error) => {
                    tracing::warn!("a snapshot for an etcd client failed: {error}");
                    Err(Status::new(Code::Internal, format!("kvd: the snapshot failed: {error}")))
                }
            });
            drop(slot);
        });
        let last = stream::once(async { hash.await.unwrap_or(Err(Status::STOPPED)) });
        let parts = stream::poll_fn(move |cx| queued.poll_recv(cx)).map(Ok).chain(last).boxed();
        // If the plan has failed, its error is the only part.
        Ok(Snapshot { bytes: size.await.unwrap_or(0), parts })
    }
}

/// Reports the size of the database, writes it, and returns its SHA-256.
fn write(node: &Node, planned: oneshot::Sender<u64>, sink: Sink) -> Result<[u8; 32], ExportError> {
    let (started, requires_login) = (Instant::now(), node.users.login_mode() == Mode::Require);
    let export = Export::plan(node.state().reader(), requires_login, &node.settings.data_dir)?;
    for warning in export.warnings() {
        tracing::warn!("{warning}");
    }
    let bytes = export.size();
    // If the client is gone, the first write fails.
    let _ = planned.send(bytes);
    let mut out = BufWriter::with_capacity(PART_BYTES, sink);
    let hash = export.write(&mut out).and_then(|hash| out.flush().map(|()| hash).map_err(ExportError::Io));
    // Dropping the writer itself would wait for a stalled client once more.
    drop(out.into_parts());
    hash.inspect(|_| tracing::info!(bytes, took = ?started.elapsed(), "sent a snapshot to an etcd client"))
}

impl Write for Sink {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let part = &data[..data.len().min(PART_BYTES)];
        let sent =
            self.runtime.block_on(self.parts.send_timeout(Bytes::copy_from_slice(part), STALL_TIMEOUT));
        sent.map(|()| part.len()).map_err(|_| io::Error::other("the client has stopped reading"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
