//! Checkpoints: the applied state and the segment sizes as of one log entry.
//!
//! A checkpoint is valid once all segments that it lists are durable; the log can then be trimmed up to it.
//! At startup a broker loads the latest checkpoint and replays the rest of the log.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorumkv_files::await_descriptor;
use quorumkv_protocol::{EntryId, frame};
use serde::{Deserialize, Serialize};

use crate::core::state::State;
use crate::storage::{Files, RewriteInfo, Store, remove_partition_dir};

const NAME: &str = "checkpoint";

/// Magic bytes and format version. Version 2 adds the origin of each segment, and is written only if a
/// segment was rewritten. Version 3 adds the users and ACLs to that, and is written only if there ever were
/// any.
const MAGIC: &[u8] = b"qkvqueue\x01";
const MAGIC_REWRITTEN: &[u8] = b"qkvqueue\x02";
const MAGIC_CATALOG: &[u8] = b"qkvqueue\x03";

/// A checkpoint is due after this many logged bytes, or after this interval if anything changed.
const LOGGED_BYTES: u64 = 64 << 20;
const INTERVAL: Duration = Duration::from_secs(60);

/// The shorter interval that applies while obsolete files await deletion.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(5);

/// The applied state and its segments.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The state.
    pub state: State,
    /// The segments of each partition, with their sizes.
    pub files: Files,
}

impl Checkpoint {
    /// Reads the checkpoint of a data directory, if there is one.
    ///
    /// # Errors
    /// The file is unreadable or corrupt.
    pub fn read(directory: &Path) -> io::Result<Option<Self>> {
        Ok(Self::read_with_bytes(directory)?.map(|(checkpoint, _)| checkpoint))
    }

    /// Like [`Self::read`], and also returns the raw bytes.
    pub(crate) fn read_with_bytes(directory: &Path) -> io::Result<Option<(Self, Vec<u8>)>> {
        let path = directory.join(NAME);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged", path.display()));
        Ok(Some((Self::decode(&bytes).ok_or_else(damaged)?, bytes)))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (magic, rest) = bytes.split_at_checked(MAGIC.len())?;
        let (body, checksum) = rest.split_last_chunk::<4>()?;
        if crc32c::crc32c(body).to_be_bytes() != *checksum {
            return None;
        }
        let (mut checkpoint, origins): (Self, Vec<Option<RewriteInfo>>) = match magic {
            MAGIC => return frame::decode(body).ok(),
            MAGIC_REWRITTEN => frame::decode(body).ok()?,
            MAGIC_CATALOG => {
                let (mut checkpoint, origins, catalog): (Self, _, _) = frame::decode(body).ok()?;
                checkpoint.state.catalog = catalog;
                (checkpoint, origins)
            }
            _ => return None,
        };
        let files = checkpoint.files.iter_mut().flat_map(|(_, files)| files);
        files.zip(origins).for_each(|(meta, origin)| meta.rewritten = origin);
        Some(checkpoint)
    }

    /// Whether it lists a rewritten segment. If so, other checkpoints of the same entry may list different
    /// files.
    pub(crate) fn has_rewritten(&self) -> bool {
        self.origins().any(|origin| origin.is_some())
    }

    fn origins(&self) -> impl Iterator<Item = Option<RewriteInfo>> {
        self.files.iter().flat_map(|(_, files)| files).map(|meta| meta.rewritten)
    }

    /// Writes the checkpoint atomically and durably.
    fn write(&self, directory: &Path) -> io::Result<()> {
        let new = directory.join(format!("{NAME}.new"));
        let origins = || self.origins().collect::<Vec<_>>();
        let (magic, body) = if self.state.catalog.is_used() {
            (MAGIC_CATALOG, postcard::to_allocvec(&(self, origins(), &self.state.catalog)))
        } else if self.has_rewritten() {
            (MAGIC_REWRITTEN, postcard::to_allocvec(&(self, origins())))
        } else {
            (MAGIC, postcard::to_allocvec(self))
        };
        let body = body.map_err(io::Error::other)?;
        let mut file = await_descriptor(|| File::create(&new))?;
        file.write_all(magic)?;
        file.write_all(&body)?;
        file.write_all(&crc32c::crc32c(&body).to_be_bytes())?;
        file.sync_all()?;
        fs::rename(&new, directory.join(NAME))?;
        await_descriptor(|| File::open(directory))?.sync_all()
    }
}

/// Writes checkpoints in the background.
#[derive(Debug)]
pub struct Checkpoints {
    directory: PathBuf,
    store: Arc<Store>,
    /// The last entry covered by the latest checkpoint.
    last: EntryId,
    logged: u64,
    begun: Instant,
    running: Option<JoinHandle<io::Result<EntryId>>>,
}

impl Checkpoints {
    /// Resumes after the checkpoint that covers `last`.
    #[must_use]
    pub fn new(directory: PathBuf, store: Arc<Store>, last: EntryId) -> Self {
        Self { directory, store, last, logged: 0, begun: Instant::now(), running: None }
    }

    /// Counts bytes that were logged.
    pub const fn logged(&mut self, bytes: u64) {
        self.logged += bytes;
    }

    /// Starts a checkpoint if one is due. When one has completed, returns the entry up to which the log can
    /// be trimmed.
    ///
    /// # Errors
    /// A checkpoint failed, so the segments can no longer be assumed durable.
    pub fn advance(&mut self, state: &State) -> io::Result<Option<EntryId>> {
        if self.running.is_some() {
            return self.collect();
        }
        let is_due = self.logged >= LOGGED_BYTES || self.begun.elapsed() >= self.interval();
        if is_due && self.is_outdated(state) {
            self.begin(state)?;
        }
        Ok(None)
    }

    /// Like [`Self::advance`], but starts no checkpoint.
    ///
    /// # Errors
    /// As for [`Self::advance`].
    pub fn collect(&mut self) -> io::Result<Option<EntryId>> {
        let Some(done) = self.running.take_if(|running| running.is_finished()) else { return Ok(None) };
        let before = self.last;
        Ok(Some(self.finish(done)?).filter(|last| *last != before))
    }

    /// Compaction replaces files without an entry in the log.
    fn is_outdated(&self, state: &State) -> bool {
        state.applied != self.last || self.store.has_obsolete()
    }

    fn interval(&self) -> Duration {
        if self.store.has_obsolete() { REMOVAL_INTERVAL } else { INTERVAL }
    }

    fn begin(&mut self, state: &State) -> io::Result<()> {
        (self.logged, self.begun) = (0, Instant::now());
        let (files, unsynced, obsolete) = self.store.files();
        let checkpoint = Checkpoint { state: state.clone(), files };
        let (directory, store, last) = (self.directory.clone(), Arc::clone(&self.store), self.last);
        let work = move || {
            let begun = Instant::now();
            unsynced.sync()?;
            match checkpoint.write(&directory) {
                // The previous checkpoint and the log still hold everything.
                Err(error) if quorumkv_wal::is_out_of_space(&error) => {
                    tracing::warn!("postponing a checkpoint: {error}");
                    store.mark_obsolete(obsolete);
                    return Ok(last);
                }
                written => written?,
            }
            for path in obsolete {
                let removed =
                    if path.is_dir() { remove_partition_dir(&path) } else { fs::remove_file(&path) };
                if let Err(error) = removed {
                    // The next start removes it.
                    tracing::warn!("cannot remove {}: {error}", path.display());
                }
            }
            tracing::debug!(entry = %checkpoint.state.applied, took = ?begun.elapsed(), "wrote a checkpoint");
            Ok(checkpoint.state.applied)
        };
        self.running = Some(std::thread::Builder::new().name("checkpoint".to_owned()).spawn(work)?);
        Ok(())
    }

    fn finish(&mut self, running: JoinHandle<io::Result<EntryId>>) -> io::Result<EntryId> {
        let panicked = |_| io::Error::other("the checkpoint thread panicked");
        self.last = running.join().map_err(panicked)??;
        Ok(self.last)
    }

    /// Makes a checkpoint due now: a peer needs one, and the latest is missing or cannot be sent.
    pub const fn request_now(&mut self) {
        self.logged = LOGGED_BYTES;
    }

    /// Records that a peer's checkpoint replaces the local one. Blocks until a running checkpoint has
    /// finished.
    pub fn adopt(&mut self, last: EntryId) {
        if let Some(running) = self.running.take() {
            // The result is obsolete either way.
            let _ = running.join();
        }
        (self.last, self.logged) = (last, 0);
    }

    /// Writes a final checkpoint, to shorten the next startup. Blocks.
    ///
    /// # Errors
    /// The checkpoint failed. The log can still be replayed.
    pub fn close(mut self, state: &State) -> io::Result<()> {
        if let Some(running) = self.running.take() {
            self.finish(running)?;
        }
        if self.is_outdated(state) {
            self.begin(state)?;
            if let Some(running) = self.running.take() {
                self.finish(running)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::NodeId;
    use quorumkv_protocol::membership::{Configuration, Member};
    use quorumkv_secure::scram::{Hash, Verifier};

    use super::*;
    use crate::core::catalog::CatalogChange;
    use crate::core::log::Change;

    #[test]
    fn only_a_checkpoint_with_users_has_the_newest_format() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut checkpoint = Checkpoint { state: State::new(Configuration::UNKNOWN), files: Files::new() };
        let verifier = Verifier::new(Hash::Sha512, b"password", 1);
        for magic in [MAGIC, MAGIC_CATALOG] {
            checkpoint.write(directory.path()).expect("it is written");
            let (read, bytes) =
                Checkpoint::read_with_bytes(directory.path()).expect("it is whole").expect("it exists");
            assert_eq!((&read, &bytes[..MAGIC.len()]), (&checkpoint, magic));
            checkpoint
                .state
                .apply(&Change::Catalog(vec![CatalogChange::SetVerifier("u".to_owned(), verifier.clone())]));
        }
    }

    /// At startup it is the first thing decoded, so the test reads it on a fresh thread.
    #[test]
    fn a_checkpoint_is_readable_on_a_fresh_thread() {
        let directory = tempfile::tempdir().expect("a directory");
        let member = |node| Member { node: NodeId::new(node), address: format!("h{node}:1") };
        let state = State::new(Configuration::first((1..=9).map(member).collect()));
        let checkpoint = Checkpoint { state, files: Files::new() };
        checkpoint.write(directory.path()).expect("it is written");
        let path = directory.path().to_owned();
        let read = std::thread::spawn(move || Checkpoint::read(&path)).join().expect("no panic");
        assert_eq!(read.expect("it is whole"), Some(checkpoint));
    }
}
