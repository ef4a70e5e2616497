//! File operations outside the log, with fault injection for tests; and the disk's free space.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorumkv_files::await_descriptor;
use quorumkv_wal::{FaultHook, Operation};

/// Injected disk faults, for tests.
#[derive(Clone, Default)]
pub struct Faults {
    /// Called before every operation that changes the disk. If it returns an error, the operation fails with
    /// that error and does nothing.
    pub hook: Option<FaultHook>,
    /// The free space to report instead of the real one.
    pub free_bytes: Option<Arc<AtomicU64>>,
}

impl std::fmt::Debug for Faults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Faults")
    }
}

impl Faults {
    fn attempt(&self, operation: Operation, path: &Path) -> io::Result<()> {
        self.hook.as_ref().map_or(Ok(()), |hook| hook(operation, path))
    }

    /// Creates an empty file, replacing an existing one.
    pub(super) fn create(&self, path: &Path) -> io::Result<File> {
        self.attempt(Operation::Create, path)?;
        await_descriptor(|| File::create(path))
    }

    /// Makes what was written to a file durable.
    pub(super) fn sync(&self, file: &File, path: &Path) -> io::Result<()> {
        self.attempt(Operation::Sync, path)?;
        file.sync_all()
    }

    /// Renames a file, durably.
    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.attempt(Operation::Rename, from)?;
        fs::rename(from, to)?;
        self.sync_directory(parent(to))
    }

    /// Creates a directory and its missing parents, durably.
    pub(super) fn create_directory(&self, path: &Path) -> io::Result<()> {
        if path.is_dir() {
            return Ok(());
        }
        self.create_directory(parent(path))?;
        match fs::create_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
            made => made?,
        }
        self.sync_directory(parent(path))
    }

    /// Makes the entries of a directory durable.
    pub(super) fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.attempt(Operation::SyncDirectory, path)?;
        await_descriptor(|| File::open(path))?.sync_all()
    }

    /// The free bytes on the disk of a directory.
    pub(super) fn free(&self, directory: &Path) -> io::Result<u64> {
        if let Some(free) = &self.free_bytes {
            return Ok(free.load(Ordering::Relaxed));
        }
        Ok(quorumkv_wal::FreeSpace::of(directory)?.usable_bytes())
    }
}

/// The parent directory of a path.
fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => path,
    }
}
