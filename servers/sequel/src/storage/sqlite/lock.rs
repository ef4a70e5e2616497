//! The file lock that keeps a second server out of a database.

use std::fs::{File, Metadata, OpenOptions, TryLockError};
use std::io::{Read as _, Seek as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use crate::storage::DatabaseError;

/// How long to wait for a stopping server to release the lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(50);

/// Holds the file lock. The operating system releases it when the process exits, even after a crash.
#[derive(Debug)]
pub(super) struct Lock {
    file: File,
}

/// The file beside the database that is locked. SQLite locks the database itself for each transaction only.
fn beside(path: &Path) -> PathBuf {
    // Two names of one file have one lock. A file that does not exist yet has one name only.
    let mut name = path.canonicalize().unwrap_or_else(|_| path.to_owned()).into_os_string();
    name.push(".sequel-lock");
    name.into()
}

impl Lock {
    /// Locks a database for this process.
    ///
    /// # Errors
    /// Another server has it, or the file cannot be written.
    pub(super) fn take(path: &Path) -> Result<Self, DatabaseError> {
        let path = beside(path);
        let io = |error| DatabaseError::Unavailable(format!("cannot lock {}: {error}", path.display()));
        let mut file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path).map_err(io)?;
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match file.try_lock() {
                Ok(()) => break,
                Err(TryLockError::Error(error)) => return Err(io(error)),
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => thread::sleep(PAUSE),
                Err(TryLockError::WouldBlock) => return Err(taken(&mut file)),
            }
        }
        let since = humantime::format_rfc3339_seconds(SystemTime::now());
        let holder = format!("process {} since {since}\n", std::process::id());
        file.set_len(0)
            .and_then(|()| file.rewind())
            .and_then(|()| file.write_all(holder.as_bytes()))
            .map_err(io)?;
        Ok(Self { file })
    }

    /// Whether it still keeps others out of this database: its file may have been deleted or moved.
    pub(super) fn guards(&self, path: &Path) -> bool {
        let id = |metadata: Metadata| (metadata.dev(), metadata.ino());
        self.file.metadata().is_ok_and(|own| beside(path).metadata().is_ok_and(|named| id(named) == id(own)))
    }
}

fn taken(file: &mut File) -> DatabaseError {
    let mut holder = String::new();
    let _ = file.read_to_string(&mut holder);
    let holder = if holder.is_empty() { "unknown process" } else { holder.trim_end() };
    DatabaseError::Refused(format!(
        "another sequeld serves this database already: {holder}. Each needs a database of its own"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Database as _;
    use crate::storage::sqlite::Applier;

    fn is_locked(path: &Path) -> bool {
        matches!(File::open(beside(path)).unwrap().try_lock(), Err(TryLockError::WouldBlock))
    }

    #[tokio::test]
    async fn an_applier_keeps_the_lock_while_it_cannot_reopen_its_database() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("shop.db");
        let mut applier = Applier::new(path.clone());
        applier.connect().await.unwrap();
        std::fs::remove_file(&path).unwrap();
        std::fs::create_dir(&path).unwrap();
        for _ in 0..2 {
            assert!(applier.connect().await.is_err());
            assert!(is_locked(&path));
        }
        std::fs::remove_dir(&path).unwrap();
        std::fs::remove_file(beside(&path)).unwrap();
        applier.connect().await.unwrap();
        assert!(is_locked(&path), "a deleted lock is taken again");
    }
}
