//! Checks whether the disk has room for the state, and keeps a reserve for when others have taken all of it.
//!
//! The reserve is a file beside the databases. When the database needs room and there is none, a part of the
//! file is freed. The rest of the file shows that it has to be refilled.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::FallocateFlags;
use rustix::io::Errno;

/// The name of the reserve file.
const RESERVE: &str = "reserve";

/// The name of the reserve file while it is made for the first time. A process that ends then leaves nothing
/// that looks like a reserve in use.
const DRAFT: &str = "reserve.new";

/// With less free room than this, the database cannot write a batch to its journal, or its tables.
const MIN_FREE_BYTES: u64 = 16 << 20;

/// The bytes of the reserve to free at a time.
const RELEASE_BYTES: u64 = 16 << 20;

/// The pause after the reserve could not be made. Some file systems cannot allocate room in advance.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The room on the disk of one state.
#[derive(Debug)]
pub(super) struct Room {
    directory: PathBuf,
    reserve: PathBuf,
    draft: PathBuf,
    /// The size of a complete reserve, or 0 for no reserve.
    whole: u64,
    /// Whether the room was too small at some time since the database was opened. That would explain a
    /// failure of the database in the background.
    was_short: AtomicBool,
    /// When the last attempt to make the reserve failed.
    failed: Mutex<Option<Instant>>,
}

impl Room {
    pub(super) fn new(directory: &Path, whole: u64) -> Self {
        let (reserve, draft) = (directory.join(RESERVE), directory.join(DRAFT));
        // It is there only if a process ended while it made the reserve. It would hold room for nothing.
        if let Err(error) = fs::remove_file(&draft)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!("cannot remove {}: {error}", draft.display());
        }
        let (was_short, failed) = (AtomicBool::new(false), Mutex::new(None));
        Self { directory: directory.to_owned(), reserve, draft, whole, was_short, failed }
    }

    /// Whether there is room to write to the database. Frees a part of the reserve if need be.
    pub(super) fn suffices(&self) -> bool {
        loop {
            if self.free() >= MIN_FREE_BYTES {
                return true;
            }
            self.was_short.store(true, Ordering::Relaxed);
            match self.give_up() {
                Ok(true) => {}
                Ok(false) => return false,
                Err(error) => {
                    tracing::warn!("cannot use the reserve file: {error}");
                    return false;
                }
            }
        }
    }

    /// Whether there is room to write so many bytes to the database at once. Frees as much of the reserve as
    /// that takes, but only if it is enough.
    pub(super) fn suffices_for(&self, bytes: u64) -> bool {
        let needed = bytes.saturating_add(MIN_FREE_BYTES);
        loop {
            let free = self.free();
            if free >= needed {
                return true;
            }
            if free.saturating_add(self.held()) < needed || !self.give_up().unwrap_or(false) {
                return false;
            }
        }
    }

    /// Whether there is room to copy values before the room of replaced ones is freed. The reserve does not
    /// count.
    pub(super) fn permits_copies(&self) -> bool {
        self.free() >= 4 * MIN_FREE_BYTES
    }

    /// Whether there is room for a piece of another node's state. The reserve does not count: it is for the
    /// state that is there, and only ends a write of a piece that has begun.
    pub(super) fn permits_restore(&self) -> bool {
        self.free() >= 2 * MIN_FREE_BYTES
    }

    /// Records whether room is short, and refills the reserve if there is enough again.
    pub(super) fn look(&self) {
        let free = self.free();
        if free < MIN_FREE_BYTES {
            self.was_short.store(true, Ordering::Relaxed);
        }
        let missing = self.whole.saturating_sub(self.held());
        let mut failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        if missing > 0
            && free >= missing + 2 * MIN_FREE_BYTES
            && failed.is_none_or(|failed| failed.elapsed() > RETRY_PAUSE)
            && let Err(error) = self.make()
        {
            tracing::debug!("cannot make the reserve file: {error}");
            *failed = Some(Instant::now());
        }
    }

    /// Whether too little room may have caused the error, and not the disk.
    pub(super) fn explains(&self, error: &fjall::Error) -> bool {
        match error {
            fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => is_full(error),
            fjall::Error::Poisoned => self.was_short(),
            _ => false,
        }
    }

    /// Whether room was short, or may have been, since the database was opened.
    pub(super) fn was_short(&self) -> bool {
        self.was_short.load(Ordering::Relaxed) || self.is_used()
    }

    /// The database has failed for lack of room, which may be over when somebody looks.
    pub(super) fn remember(&self) {
        self.was_short.store(true, Ordering::Relaxed);
    }

    /// The database was reopened.
    pub(super) fn forget(&self) {
        self.was_short.store(false, Ordering::Relaxed);
    }

    /// The size of the reserve in bytes.
    pub(super) fn held(&self) -> u64 {
        fs::metadata(&self.reserve).map_or(0, |reserve| reserve.len())
    }

    /// Whether a part of the reserve was freed and is not refilled.
    pub(super) fn is_used(&self) -> bool {
        fs::metadata(&self.reserve).is_ok_and(|reserve| reserve.len() < self.whole)
    }

    /// The bytes that others may write; the highest number if that is unknown.
    fn free(&self) -> u64 {
        rustix::fs::statvfs(&self.directory)
            .map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Frees a part of the reserve. Returns `false` if nothing is left of it.
    fn give_up(&self) -> io::Result<bool> {
        let held = self.held();
        if held == 0 {
            return Ok(false);
        }
        let left = held.saturating_sub(RELEASE_BYTES);
        OpenOptions::new().write(true).open(&self.reserve)?.set_len(left)?;
        tracing::warn!(left, "the disk is full: the state uses a part of its reserve file");
        Ok(true)
    }

    fn make(&self) -> io::Result<()> {
        let is_new = !self.reserve.exists();
        let path = if is_new { &self.draft } else { &self.reserve };
        let file = File::options().create(true).truncate(false).write(true).open(path)?;
        let held = file.metadata()?.len();
        if let Err(error) = rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, self.whole) {
            // A reserve that this file system can never refill would have writes refused for ever.
            if is_new || error == Errno::OPNOTSUPP {
                fs::remove_file(path)?;
            } else {
                file.set_len(held)?;
            }
            return Err(error.into());
        }
        if is_new {
            fs::rename(path, &self.reserve)?;
        } else {
            tracing::info!("the disk has room again: the reserve file is complete");
        }
        Ok(())
    }
}

/// Whether a write failed for lack of room.
fn is_full(error: &io::Error) -> bool {
    [Errno::NOSPC, Errno::DQUOT].iter().any(|full| error.raw_os_error() == Some(full.raw_os_error()))
}

#[cfg(test)]
mod tests {
    use quorumkv_chaos::disk::Disk;

    use super::*;

    #[test]
    fn the_reserve_is_given_up_in_steps_and_made_whole_again() {
        let directory = tempfile::tempdir().expect("a directory");
        let room = Room::new(directory.path(), 40 << 20);
        assert!(!room.is_used(), "there is none yet");
        room.look();
        assert_eq!((room.held(), room.is_used()), (40 << 20, false));
        let steps = std::iter::from_fn(|| room.give_up().expect("the disk works").then(|| room.held() >> 20));
        assert_eq!(steps.collect::<Vec<_>>(), [24, 8, 0]);
        assert!(room.is_used());
        // The next process knows it too.
        let room = Room::new(directory.path(), 40 << 20);
        assert!(room.is_used());
        room.look();
        assert_eq!((room.held(), room.is_used()), (40 << 20, false));
        assert!(room.suffices() && room.held() == 40 << 20, "nothing is given up while there is room");
    }

    /// The disk of the chaos tests cannot allocate room in advance.
    #[test]
    fn without_a_way_to_refill_it_there_is_no_reserve() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk =
            Disk::mount(&directory.path().join("disk")).expect("a disk: that needs root and /dev/fuse");
        File::create(disk.path().join(RESERVE)).expect("what an interrupted process left");
        let room = Room::new(disk.path(), 40 << 20);
        assert!(room.is_used());
        room.look();
        assert!(!room.is_used());
        assert_eq!(fs::read_dir(disk.path()).expect("it can be listed").count(), 0);
    }
}
