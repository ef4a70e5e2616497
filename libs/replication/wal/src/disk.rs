//! The file operations that change the disk. Their errors have context, and tests can inject faults.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::files::{FileSystem, Files, LogFile};
use crate::space::is_out_of_space;

/// The delay before retrying an operation that ran out of disk space.
pub(crate) const SPACE_RETRY: Duration = Duration::from_millis(200);

/// A file operation that failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}", path.display())]
pub struct IoError {
    /// The action that failed, as a verb: "write", "sync".
    pub action: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The operating system's error.
    pub source: io::Error,
}

impl IoError {
    /// Whether the disk was full. After a sync that fails in this way, the content of the disk is unknown.
    pub(crate) fn is_full(&self) -> bool {
        ["create", "write", "rename"].contains(&self.action) && is_out_of_space(&self.source)
    }

    /// For `map_err`: adds the context to an error of the operating system.
    pub(crate) fn at(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> IoError {
        let path = path.to_owned();
        move |source| IoError { action, path, source }
    }
}

/// An operation that changes the disk, as a [`FaultHook`] sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Create an empty file.
    Create,
    /// Write bytes to a file.
    Write,
    /// Make a file's content durable.
    Sync,
    /// Rename a file.
    Rename,
    /// Make a directory's names durable.
    SyncDirectory,
    /// Remove a file.
    Remove,
}

/// Called before every operation that changes the disk. If it returns an error, the operation fails with that
/// error and does nothing. For tests.
pub type FaultHook = Arc<dyn Fn(Operation, &Path) -> io::Result<()> + Send + Sync>;

/// Whether a log waits for space on a full disk instead of failing.
#[derive(Debug, Default)]
pub(crate) struct SpaceWait {
    pub(crate) is_allowed: AtomicBool,
    /// Whether a write is waiting.
    pub(crate) is_waiting: AtomicBool,
}

/// The disk, with or without faults.
#[derive(Clone)]
pub(crate) struct Disk {
    files: Arc<dyn Files>,
    faults: Option<FaultHook>,
    wait: Option<Arc<SpaceWait>>,
}

impl Default for Disk {
    fn default() -> Disk {
        Disk { files: Arc::new(FileSystem), faults: None, wait: None }
    }
}

impl Disk {
    pub(crate) fn new(files: Option<Arc<dyn Files>>, faults: Option<FaultHook>) -> Disk {
        Disk { files: files.unwrap_or_else(|| Arc::new(FileSystem)), faults, wait: None }
    }

    /// A disk that retries writes and renames that fail for lack of space, as long as `wait` allows it. On a
    /// copy-on-write file system, even a write into a preallocated segment needs space. Syncs are never
    /// retried.
    pub(crate) fn waiting(self, wait: Arc<SpaceWait>) -> Disk {
        Disk { wait: Some(wait), ..self }
    }

    /// The files, for operations that change nothing.
    pub(crate) fn files(&self) -> &dyn Files {
        &*self.files
    }

    /// Creates an empty file, replacing an existing one.
    pub(crate) fn create(&self, path: &Path) -> Result<Arc<dyn LogFile>, IoError> {
        self.attempt(Operation::Create, "create", path, || self.files.create(path))
    }

    pub(crate) fn write(
        &self,
        file: &dyn LogFile,
        path: &Path,
        bytes: &[u8],
        offset: u64,
    ) -> Result<(), IoError> {
        self.attempt(Operation::Write, "write", path, || file.write_all_at(bytes, offset))
    }

    pub(crate) fn sync(&self, file: &dyn LogFile, path: &Path) -> Result<(), IoError> {
        self.attempt(Operation::Sync, "sync", path, || file.sync())
    }

    pub(crate) fn rename(&self, from: &Path, to: &Path) -> Result<(), IoError> {
        self.attempt(Operation::Rename, "rename", from, || self.files.rename(from, to))
    }

    pub(crate) fn sync_directory(&self, path: &Path) -> Result<(), IoError> {
        self.attempt(Operation::SyncDirectory, "sync directory", path, || self.files.sync_directory(path))
    }

    /// Removes a file. It is not an error if the file does not exist.
    pub(crate) fn remove(&self, path: &Path) -> Result<(), IoError> {
        self.attempt(Operation::Remove, "remove", path, || match self.files.remove(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        })
    }

    fn attempt<R>(
        &self,
        operation: Operation,
        action: &'static str,
        path: &Path,
        work: impl Fn() -> io::Result<R>,
    ) -> Result<R, IoError> {
        let once = || {
            let injected = self.faults.as_ref().map_or(Ok(()), |hook| hook(operation, path));
            injected.and_then(|()| work()).map_err(IoError::at(action, path))
        };
        let Some(wait) = &self.wait else { return once() };
        loop {
            match once() {
                Err(error) if error.is_full() && wait.is_allowed.load(Ordering::Relaxed) => {
                    if !wait.is_waiting.swap(true, Ordering::Relaxed) {
                        tracing::warn!(%error, source = %error.source, "waiting for disk space for the log");
                    }
                    std::thread::sleep(SPACE_RETRY);
                }
                result => {
                    wait.is_waiting.store(false, Ordering::Relaxed);
                    return result;
                }
            }
        }
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").field("faults", &self.faults.is_some()).finish()
    }
}
