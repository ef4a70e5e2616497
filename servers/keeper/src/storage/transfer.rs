//! Snapshot transfer between servers: the file itself is sent, in chunks.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorumkv_protocol::EntryId;
use quorumkv_protocol::peer::{SnapshotChunk, SnapshotPosition};

use super::disk::Faults;
use super::snapshot::{self, SnapshotError, SnapshotMeta};
use crate::core::state::State;

/// The size of a chunk.
const CHUNK_BYTES: u64 = 1 << 20;

/// The file that receives a snapshot. Its name is that of an unfinished one, which is removed at the next
/// start.
pub(super) const INCOMING: &str = "snapshot.incoming.new";

/// A snapshot that is being sent to peers. It stays readable when its file is removed.
#[derive(Clone, Debug)]
pub struct SnapshotSource {
    id: EntryId,
    file: Arc<File>,
    bytes: u64,
}

impl SnapshotSource {
    pub(super) fn open(directory: &Path, meta: SnapshotMeta) -> io::Result<Self> {
        let file = File::open(snapshot::path(directory, meta.version))?;
        let bytes = file.metadata()?.len();
        Ok(Self { id: meta.applied, file: Arc::new(file), bytes })
    }

    /// The last entry that it covers.
    #[must_use]
    pub const fn id(&self) -> EntryId {
        self.id
    }

    /// The chunk at a cursor; an empty cursor is the start of the file. Blocks.
    ///
    /// # Errors
    /// The file cannot be read, or the cursor is invalid for it.
    pub fn chunk(&self, cursor: &Bytes) -> io::Result<SnapshotChunk> {
        let begin = if cursor.is_empty() {
            0
        } else {
            let cursor = cursor[..].try_into().map(u64::from_be_bytes);
            cursor.ok().filter(|begin| *begin < self.bytes).ok_or(io::ErrorKind::InvalidInput)?
        };
        let end = self.bytes.min(begin + CHUNK_BYTES);
        let mut data = vec![0; usize::try_from(end - begin).expect("a piece is short")];
        self.file.read_exact_at(&mut data, begin)?;
        let position = SnapshotPosition { snapshot: self.id, cursor: cursor.clone() };
        let next = (end < self.bytes).then(|| Bytes::copy_from_slice(&end.to_be_bytes()));
        let checksum = crc32c::crc32c(&data);
        Ok(SnapshotChunk { position, next, data: data.into(), checksum })
    }
}

/// Receives a peer's snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotReceiver {
    directory: PathBuf,
    faults: Faults,
    progress: Arc<Mutex<Progress>>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The snapshot being received, and its length so far. A chunk of an earlier one may arrive late.
    received: Option<(EntryId, u64)>,
    is_closed: bool,
}

impl SnapshotReceiver {
    pub(super) fn new(directory: PathBuf, faults: Faults) -> Self {
        Self { directory, faults, progress: Arc::default() }
    }

    /// Refuses further changes: a task may outlive the storage, whose directory then belongs to the next one. Blocks.
    pub(super) fn close(&self) {
        self.progress.lock().is_closed = true;
    }

    /// Permits a change of the directory while the guard lives.
    fn lock(&self) -> io::Result<MutexGuard<'_, Progress>> {
        let progress = self.progress.lock();
        if progress.is_closed { Err(io::Error::other("the storage is closed")) } else { Ok(progress) }
    }

    /// Stores a chunk. Blocks.
    ///
    /// # Errors
    /// It cannot be written, or is out of order.
    pub fn store(&self, chunk: &SnapshotChunk) -> io::Result<()> {
        let received = &mut self.lock()?.received;
        let path = self.directory.join(INCOMING);
        let SnapshotPosition { snapshot, cursor } = &chunk.position;
        let begin = if cursor.is_empty() {
            self.faults.create(&path)?;
            0
        } else {
            let begin = received.take_if(|(of, bytes)| of == snapshot && cursor[..] == bytes.to_be_bytes());
            begin.ok_or_else(|| io::Error::other("a chunk is out of order"))?.1
        };
        let mut file = File::options().append(true).open(&path)?;
        file.write_all(&chunk.data)?;
        *received = Some((*snapshot, begin + chunk.data.len() as u64));
        Ok(())
    }

    /// Verifies the complete snapshot, and renames it into place. Blocks.
    ///
    /// # Errors
    /// It is damaged, or cannot be read or written.
    pub fn install(&self, id: EntryId) -> Result<(State, SnapshotMeta), SnapshotError> {
        let incoming = self.directory.join(INCOMING);
        let io_error = |action, path: &Path| {
            let path = path.to_owned();
            move |source| SnapshotError::Io { action, path, source }
        };
        let bytes = fs::metadata(&incoming).map_err(io_error("read", &incoming))?.len();
        let version = id.index.get();
        let state = snapshot::decode(&incoming, version, bytes, || File::open(&incoming))?;
        let path = snapshot::path(&self.directory, version);
        let file = File::open(&incoming).map_err(io_error("open", &incoming))?;
        self.faults.sync(&file, &incoming).map_err(io_error("sync", &incoming))?;
        let renamed = self.lock().and_then(|_open| self.faults.rename(&incoming, &path));
        renamed.map_err(io_error("rename", &incoming))?;
        let applied = state.applied;
        Ok((state, SnapshotMeta { version, applied, bytes }))
    }
}
