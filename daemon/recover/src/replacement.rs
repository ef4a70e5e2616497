//! Replaces a node's own data directory, at its start.
//!
//! The new directory is built as `DIR.staging`. Its rename to `DIR.ready` decides the replacement, which the next
//! start [completes](complete) after a crash.
//!
//! A second process may start on the same directory meanwhile. `DIR.lock` lets only one replace it, the directory's
//! own lock protects it while a node runs there, and no node [opens](open_unless_replaced) it once that is decided.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use kvd_data_dir::{DataDir, DataDirError};

use crate::RecoverError;
use crate::target::{failed, sync, unless_absent};

/// A directory that is being built. Dropping it removes what was not committed.
#[derive(Debug)]
pub struct Replacement {
    target: PathBuf,
    _lock: File,
}

impl Replacement {
    /// Clears what an interrupted attempt has left.
    pub fn begin(target: &Path) -> Result<Self, RecoverError> {
        let replacement = Self::claim(target)?;
        replacement.clear()?;
        DirBuilder::new().mode(0o700).create(replacement.path()).map_err(failed(&replacement.path()))?;
        Ok(replacement)
    }

    fn claim(target: &Path) -> Result<Self, RecoverError> {
        let path = target.with_added_extension("lock");
        let file = File::create(&path).map_err(failed(&path))?;
        Ok(Self { target: target.to_owned(), _lock: lock(file, &path, target)? })
    }

    /// The folder in which the new directory is built.
    pub fn path(&self) -> PathBuf {
        self.target.with_added_extension("staging")
    }

    /// Removes what was built so far.
    pub fn clear(&self) -> Result<(), RecoverError> {
        remove(&self.path())
    }

    /// The new directory must be durable, and both must be closed.
    pub fn commit(&self) -> Result<(), RecoverError> {
        let old = self.lock_target()?;
        rename(&self.path(), &ready(&self.target))?;
        drop(old);
        self.swap()
    }

    /// Takes the lock of the old directory, which may be damaged, or partly removed.
    fn lock_target(&self) -> Result<Option<File>, RecoverError> {
        let path = self.target.join("LOCK");
        match File::options().create(true).truncate(false).write(true).open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => lock(file.map_err(failed(&path))?, &path, &self.target).map(Some),
        }
    }

    /// The old lock must be closed: NFS cannot remove a directory with an open file.
    fn swap(&self) -> Result<(), RecoverError> {
        remove(&self.target)?;
        rename(&ready(&self.target), &self.target)
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        // The next attempt clears what remains.
        let _ = self.clear();
        let _ = fs::remove_file(self.target.with_added_extension("lock"));
    }
}

/// Completes a replacement that was decided, if there is one.
pub fn complete(target: &Path) -> Result<(), RecoverError> {
    if !ready(target).exists() {
        return Ok(());
    }
    let replacement = Replacement::claim(target)?;
    // Another process may have completed it before the claim.
    if ready(target).exists() {
        drop(replacement.lock_target()?);
        replacement.swap()?;
    }
    Ok(())
}

/// Like [`DataDir::open`], but a directory that is being replaced counts as locked.
pub fn open_unless_replaced(target: &Path) -> Result<DataDir, DataDirError> {
    let locked = || DataDirError::Locked(target.to_owned());
    let inode = || fs::metadata(target).ok().map(|found| found.ino());
    let before = inode();
    if ready(target).exists() {
        return Err(locked());
    }
    let opened = DataDir::open(target);
    // The lock may be that of the old directory.
    if ready(target).exists() || before.is_some() && inode() != before { Err(locked()) } else { opened }
}

fn ready(target: &Path) -> PathBuf {
    target.with_added_extension("ready")
}

fn lock(file: File, path: &Path, target: &Path) -> Result<File, RecoverError> {
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(RecoverError::InUse(target.to_owned())),
        Err(TryLockError::Error(error)) => Err(failed(path)(error)),
    }
}

/// Renames an entry within its directory, durably.
pub fn rename(from: &Path, to: &Path) -> Result<(), RecoverError> {
    fs::rename(from, to).and_then(|()| sync(&to.with_file_name("."))).map_err(failed(to))
}

fn remove(directory: &Path) -> Result<(), RecoverError> {
    unless_absent(fs::remove_dir_all(directory)).map_err(failed(directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_decided_replacement_survives_a_crash() {
        for (left, expected) in [("kvd.staging", "old"), ("kvd.ready", "new")] {
            let parent = tempfile::tempdir().unwrap();
            let target = parent.path().join("kvd");
            fs::create_dir_all(target.join("old")).unwrap();
            fs::create_dir_all(parent.path().join(left).join("new")).unwrap();
            complete(&target).unwrap();
            assert!(target.join(expected).exists() && target.read_dir().unwrap().count() == 1);
            let next = Replacement::begin(&target).unwrap();
            assert_eq!(next.path().read_dir().unwrap().count(), 0);
            assert!(matches!(Replacement::begin(&target), Err(RecoverError::InUse(_))));
        }
    }

    #[test]
    fn a_directory_is_not_replaced_under_a_running_node() {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("kvd");
        let replacement = Replacement::begin(&target).unwrap();
        let running = open_unless_replaced(&target).unwrap();
        assert!(matches!(replacement.commit(), Err(RecoverError::InUse(_))));
        drop(replacement);
        assert!(!ready(&target).exists(), "the next start must keep what that node writes");

        fs::create_dir(ready(&target)).unwrap();
        assert!(matches!(complete(&target), Err(RecoverError::InUse(_))));
        assert!(DataDir::exists(&target));
        drop(running);
        complete(&target).unwrap();
        assert!(!DataDir::exists(&target));
    }

    #[test]
    fn a_second_process_keeps_off_a_replacement_in_progress() {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("kvd");
        drop(DataDir::open(&target).unwrap());
        let first = Replacement::begin(&target).unwrap();
        let new = DataDir::open(&first.path()).unwrap().identity().clone();
        rename(&first.path(), &ready(&target)).unwrap();
        for has_removed_old in [false, true] {
            if has_removed_old {
                remove(&target).unwrap();
            }
            assert!(matches!(complete(&target), Err(RecoverError::InUse(_))));
            assert!(matches!(open_unless_replaced(&target), Err(DataDirError::Locked(_))));
            assert_eq!(target.exists(), !has_removed_old);
        }
        first.swap().unwrap();
        assert_eq!(open_unless_replaced(&target).unwrap().identity(), &new);
    }
}
