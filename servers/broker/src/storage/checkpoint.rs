//! Checkpoints: the state and the sizes of the files of records, as they were after one entry of the log.
//!
//! A checkpoint counts when everything that it names is on disk. Then the log before it is not needed any
//! more. A broker starts with the newest one, and carries out what the log has after it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorumkv_protocol::{EntryId, frame};
use serde::{Deserialize, Serialize};

use crate::core::state::State;
use crate::storage::{Files, Rewritten, Store, remove_folder};

const NAME: &str = "checkpoint";

/// The first bytes of a file: the name, and the version of its format. The second format adds the origin of
/// each segment, and is written only if one was rewritten.
const MAGIC: &[u8] = b"qkvqueue\x01";
const MAGIC_REWRITTEN: &[u8] = b"qkvqueue\x02";

/// A checkpoint follows after so many bytes of the log, or after this time if there are any.
const LOGGED_BYTES: u64 = 64 << 20;
const INTERVAL: Duration = Duration::from_secs(60);

/// One follows sooner if files wait for it to be removed.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(5);

/// One that others are sent stays the newest until nobody has asked for more for so long.
const HOLD_FOR_TRANSFER: Duration = Duration::from_secs(10);

/// A state with its files.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The state.
    pub state: State,
    /// The files of records, with their sizes.
    pub files: Files,
}

impl Checkpoint {
    /// Reads that of a directory, if it has one.
    ///
    /// # Errors
    /// It cannot be read, or is damaged.
    pub fn read(directory: &Path) -> io::Result<Option<Self>> {
        Ok(Self::read_with_bytes(directory)?.map(|(checkpoint, _)| checkpoint))
    }

    /// The same with the bytes of its file.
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
        match magic {
            MAGIC => frame::decode(body).ok(),
            MAGIC_REWRITTEN => {
                let (mut checkpoint, origins): (Self, Vec<Option<Rewritten>>) = frame::decode(body).ok()?;
                let files = checkpoint.files.iter_mut().flat_map(|(_, files)| files);
                files.zip(origins).for_each(|(kept, origin)| kept.rewritten = origin);
                Some(checkpoint)
            }
            _ => None,
        }
    }

    /// Whether it names a rewritten segment. Then others with the same entry may name other files.
    pub(crate) fn has_rewritten(&self) -> bool {
        self.origins().any(|origin| origin.is_some())
    }

    fn origins(&self) -> impl Iterator<Item = Option<Rewritten>> {
        self.files.iter().flat_map(|(_, files)| files).map(|kept| kept.rewritten)
    }

    /// Writes it, durably, under another name first.
    fn write(&self, directory: &Path) -> io::Result<()> {
        let new = directory.join(format!("{NAME}.new"));
        let (magic, body) = if self.has_rewritten() {
            (MAGIC_REWRITTEN, postcard::to_allocvec(&(self, self.origins().collect::<Vec<_>>())))
        } else {
            (MAGIC, postcard::to_allocvec(self))
        };
        let body = body.map_err(io::Error::other)?;
        let mut file = File::create(&new)?;
        file.write_all(magic)?;
        file.write_all(&body)?;
        file.write_all(&crc32c::crc32c(&body).to_be_bytes())?;
        file.sync_all()?;
        fs::rename(&new, directory.join(NAME))?;
        File::open(directory)?.sync_all()
    }
}

/// Makes checkpoints in the background.
#[derive(Debug)]
pub struct Checkpoints {
    directory: PathBuf,
    store: Arc<Store>,
    /// The entry that the last one covers.
    last: EntryId,
    logged: u64,
    begun: Instant,
    /// When another broker was last sent a part of the newest one.
    sent: Option<Instant>,
    running: Option<JoinHandle<io::Result<EntryId>>>,
}

impl Checkpoints {
    /// Goes on after the checkpoint of this entry.
    #[must_use]
    pub fn new(directory: PathBuf, store: Arc<Store>, last: EntryId) -> Self {
        Self { directory, store, last, logged: 0, begun: Instant::now(), sent: None, running: None }
    }

    /// Counts bytes that were logged.
    pub const fn logged(&mut self, bytes: u64) {
        self.logged += bytes;
    }

    /// Begins one if it is time, and returns the entry up to which the log is not needed any more when one is
    /// complete.
    ///
    /// # Errors
    /// One could not be made: then nothing is certain of these files.
    pub fn go_on(&mut self, state: &State) -> io::Result<Option<EntryId>> {
        if let Some(done) = self.running.take_if(|running| running.is_finished()) {
            let before = self.last;
            return Ok(Some(self.finish(done)?).filter(|last| *last != before));
        }
        let is_due = self.logged >= LOGGED_BYTES || self.begun.elapsed() >= self.interval();
        let is_wanted = self.sent.is_some_and(|sent| sent.elapsed() < HOLD_FOR_TRANSFER);
        if self.running.is_none() && is_due && !is_wanted && self.is_outdated(state) {
            self.begin(state)?;
        }
        Ok(None)
    }

    /// Compaction replaces files without an entry in the log.
    fn is_outdated(&self, state: &State) -> bool {
        state.applied != self.last || self.store.has_superfluous()
    }

    fn interval(&self) -> Duration {
        if self.store.has_superfluous() { REMOVAL_INTERVAL } else { INTERVAL }
    }

    fn begin(&mut self, state: &State) -> io::Result<()> {
        (self.logged, self.begun) = (0, Instant::now());
        let (files, unsynced, superfluous) = self.store.files();
        let checkpoint = Checkpoint { state: state.clone(), files };
        let directory = self.directory.clone();
        let work = move || {
            let begun = Instant::now();
            unsynced.sync()?;
            checkpoint.write(&directory)?;
            for path in superfluous {
                let removed = if path.is_dir() { remove_folder(&path) } else { fs::remove_file(&path) };
                if let Err(error) = removed {
                    // The next start removes it.
                    tracing::warn!("cannot remove {}: {error}", path.display());
                }
            }
            tracing::debug!(entry = %checkpoint.state.applied, took = ?begun.elapsed(), "made a checkpoint");
            Ok(checkpoint.state.applied)
        };
        self.running = Some(std::thread::Builder::new().name("checkpoint".to_owned()).spawn(work)?);
        Ok(())
    }

    fn finish(&mut self, running: JoinHandle<io::Result<EntryId>>) -> io::Result<EntryId> {
        let panicked = |_| io::Error::other("the thread that makes checkpoints has panicked");
        self.last = running.join().map_err(panicked)??;
        Ok(self.last)
    }

    /// Another broker gets the newest one piece by piece. A newer one would have it begin anew.
    pub fn hold(&mut self) {
        self.sent = Some(Instant::now());
    }

    /// Another broker needs one, and there is none yet, or the newest cannot be sent.
    pub const fn hurry(&mut self) {
        (self.logged, self.sent) = (LOGGED_BYTES, None);
    }

    /// Another broker's checkpoint has taken the place of this one's. Blocks until none is being made.
    pub fn adopt(&mut self, last: EntryId) {
        if let Some(running) = self.running.take() {
            // It is void, whatever became of it.
            let _ = running.join();
        }
        (self.last, self.logged) = (last, 0);
    }

    /// Makes a last one, so that the next start is quick. Blocks.
    ///
    /// # Errors
    /// It cannot be made. The log still has everything.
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

    use super::*;

    /// A broker reads it before it has decoded anything else, so this thread has not either.
    #[test]
    fn what_was_written_is_read_by_another_process() {
        let directory = tempfile::tempdir().expect("a directory");
        let member = |node| Member { node: NodeId::new(node), address: format!("h{node}:1") };
        let state = State::first(Configuration::first((1..=9).map(member).collect()));
        let checkpoint = Checkpoint { state, files: Files::new() };
        checkpoint.write(directory.path()).expect("it is written");
        let path = directory.path().to_owned();
        let read = std::thread::spawn(move || Checkpoint::read(&path)).join().expect("no panic");
        assert_eq!(read.expect("it is whole"), Some(checkpoint));
    }
}
