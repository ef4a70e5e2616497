//! Makes a directory usable that cannot or must not be written: its disk is read-only, or its release is earlier.
//!
//! The state's database cannot be opened without writing to it, so it is copied. The log is read in place.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, symlink};
use std::path::Path;

use quorumkv_server::data_dir::is_system_entry;
use rustix::fs::{Access, access, statvfs};
use tempfile::TempDir;

use crate::RecoverError;

/// The free space that opening a state may need.
const MIN_FREE_BYTES: u64 = 16 << 20;

/// The bytes to copy at once. A block of zeros is skipped, because the journals of earlier releases are sparse.
const BLOCK_BYTES: usize = 256 << 10;

/// A data directory with a copy of another one's identity and state. Dropping it removes the copy.
#[derive(Debug)]
pub(crate) struct WorkingCopy {
    directory: TempDir,
    /// Keeps a node from using the original, possibly through another mount.
    _lock: Option<File>,
}

/// Whether a data directory can be opened where it is.
pub(crate) fn is_writable(path: &Path) -> bool {
    let permits =
        |path: &Path| matches!(access(path, Access::WRITE_OK), Ok(()) | Err(rustix::io::Errno::NOENT));
    let state = path.join("state");
    // Some file systems report no size at all.
    let is_full = statvfs(&state)
        .is_ok_and(|disk| disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < MIN_FREE_BYTES);
    permits(path) && permits(&path.join("LOCK")) && permits(&state) && !is_full
}

impl WorkingCopy {
    /// Copies the directory `original` into a new one inside `scratch`.
    pub(crate) fn make(original: &Path, scratch: &Path) -> Result<Self, RecoverError> {
        let failed =
            |source| RecoverError::Copy { path: original.to_owned(), scratch: scratch.to_owned(), source };
        let lock = match File::open(original.join("LOCK")) {
            Ok(lock) => Some(lock),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(failed(error)),
        };
        // NFS grants only shared locks on a file that is open for reading.
        match lock.as_ref().map_or(Ok(()), File::try_lock_shared) {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(RecoverError::InUse(original.to_owned())),
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
        let directory =
            tempfile::Builder::new().prefix("kvd-recover-").tempdir_in(scratch).map_err(failed)?;
        fill(original, directory.path()).map_err(failed)?;
        Ok(Self { directory, _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }
}

fn fill(original: &Path, copy: &Path) -> io::Result<()> {
    symlink(fs::canonicalize(original)?.join("log"), copy.join("log"))?;
    copy_file(&original.join("node.json"), &copy.join("node.json"))?;
    let state = original.join("state");
    if state.try_exists()? { copy_directory(&state, &copy.join("state")) } else { Ok(()) }
}

/// Permissions are not copied: the copy has to be writable.
fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let (from, to) = (from.join(&name), to.join(&name));
        // Entries of other programs may be unreadable, huge, or dangling links. The state has no such names.
        if is_system_entry(&name) || !from.try_exists()? {
            continue;
        }
        let kind = fs::metadata(&from)?.file_type();
        if kind.is_dir() {
            copy_directory(&from, &to)?;
        } else if kind.is_file() {
            copy_file(&from, &to)?;
        }
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let (mut from, to) = (File::open(from)?, File::create_new(to)?);
    let (mut block, zeros, mut offset) = (Vec::with_capacity(BLOCK_BYTES), vec![0; BLOCK_BYTES], 0);
    loop {
        block.clear();
        if from.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block)? == 0 {
            return to.set_len(offset);
        }
        if block != zeros[..block.len()] {
            to.write_all_at(&block, offset)?;
        }
        offset += block.len() as u64;
    }
}

#[cfg(test)]
mod tests {
    use kvd_data_dir::DataDir;

    use super::*;

    #[test]
    fn a_copy_has_the_same_bytes_and_excludes_a_running_node() {
        let (original, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let running = DataDir::open(original.path()).unwrap();
        let sparse = [vec![0; BLOCK_BYTES], vec![7; 10], vec![0; 2 * BLOCK_BYTES]].concat();
        fs::create_dir_all(running.state().join("state-1")).unwrap();
        fs::write(running.state().join("state-1/journal"), &sparse).unwrap();
        assert!(matches!(WorkingCopy::make(original.path(), scratch.path()), Err(RecoverError::InUse(_))));
        let identity = running.identity().clone();
        drop(running);

        let copy = WorkingCopy::make(original.path(), scratch.path()).unwrap();
        assert!(DataDir::open(original.path()).is_err(), "the original stays locked");
        assert_eq!(*DataDir::open(copy.path()).unwrap().identity(), identity);
        assert!(fs::read(copy.path().join("state/state-1/journal")).unwrap() == sparse);
        drop(copy);
        assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);
    }
}
