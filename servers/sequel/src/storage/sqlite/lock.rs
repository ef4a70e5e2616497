//! The file lock that keeps a second server out of a database.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Read as _, Seek as _, Write as _};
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
    _file: File,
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
        Ok(Self { _file: file })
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
