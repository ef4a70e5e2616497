//! A file that one process at a time may write, rename or remove.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use crate::directory::sync_parent;
use crate::file::{is_same_file, private};

/// The maximum number of attempts to open a file that its holder keeps replacing.
const MAX_ATTEMPTS: usize = 10;

/// A private, regular file with an exclusive lock, which is released on drop or exit.
#[derive(Debug)]
pub struct LockedFile {
    file: File,
    path: PathBuf,
}

impl LockedFile {
    /// Opens the file with its content, or creates it.
    ///
    /// # Errors
    /// [`ErrorKind::WouldBlock`] if another process holds the file.
    pub fn open(path: &Path) -> io::Result<Self> {
        // Programs derive these names themselves, so a link or a pipe in their place is not the user's choice.
        let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
        for _ in 0..MAX_ATTEMPTS {
            let file = private().read(true).create(true).truncate(false).custom_flags(flags).open(path)?;
            if !file.metadata()?.is_file() {
                return Err(io::Error::other("it is not a regular file"));
            }
            let locked = Self::lock(file, path)?;
            if locked.is_in_place() {
                return Ok(locked);
            }
        }
        Err(in_use())
    }

    /// Creates an empty file. An abandoned one is removed, not reused, because others may have access to it.
    ///
    /// # Errors
    /// [`ErrorKind::WouldBlock`] if another process holds the file.
    pub fn create(path: &Path) -> io::Result<Self> {
        for _ in 0..MAX_ATTEMPTS {
            match private().read(true).create_new(true).open(path) {
                Ok(file) => {
                    let locked = Self::lock(file, path)?;
                    if locked.is_in_place() {
                        return Ok(locked);
                    }
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => Self::open(path)?.remove()?,
                Err(error) => return Err(error),
            }
        }
        Err(in_use())
    }

    /// Replaces a file durably, through `NAME.new`. The new file is locked before it gets the name, so the name
    /// is never unlocked.
    ///
    /// # Errors
    /// [`ErrorKind::WouldBlock`] if another process is replacing the file.
    pub fn replace(path: &Path, content: &[u8]) -> io::Result<Self> {
        let mut new = Self::create(&path.with_added_extension("new"))?;
        let replaced = new.file.write_all(content).and_then(|()| new.commit(path));
        // After the rename, it is the only copy.
        if replaced.is_err() && new.path != path {
            // If removal fails, the next call replaces the file.
            let _ = new.remove();
        }
        replaced.map(|()| new)
    }

    /// The open file.
    #[must_use]
    pub const fn file(&self) -> &File {
        &self.file
    }

    /// Its present name.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Syncs the file and renames it. A crash leaves either this file at `path`, or the previous one.
    ///
    /// # Errors
    /// The system's error, or another process has taken the file's name.
    pub fn commit(&mut self, path: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        if !self.is_in_place() {
            return Err(io::Error::other("another process has removed or replaced it"));
        }
        fs::rename(&self.path, path)?;
        path.clone_into(&mut self.path);
        sync_parent(path)
    }

    /// Removes the file, unless another one has taken its place.
    ///
    /// # Errors
    /// The system's error.
    pub fn remove(&self) -> io::Result<()> {
        if self.is_in_place() { fs::remove_file(&self.path) } else { Ok(()) }
    }

    fn lock(file: File, path: &Path) -> io::Result<Self> {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => Err(in_use()),
            // On a file system without locks, `create` still gives each process its own file, and `commit`
            // notices that a later process has taken the name.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(Self { file, path: path.to_owned() }),
        }
    }

    /// Whether the path still names this file.
    fn is_in_place(&self) -> bool {
        matches!(
            (self.file.metadata(), fs::symlink_metadata(&self.path)),
            (Ok(held), Ok(named)) if is_same_file(&held, &named)
        )
    }
}

fn in_use() -> io::Error {
    io::Error::new(ErrorKind::WouldBlock, "another process is using it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_one_holder_also_after_it_was_renamed() {
        let folder = tempfile::tempdir().unwrap();
        let [path, renamed] = ["file", "renamed"].map(|name| folder.path().join(name));
        let mut held = LockedFile::create(&path).unwrap();
        assert_eq!(LockedFile::create(&path).unwrap_err().kind(), ErrorKind::WouldBlock);
        held.commit(&renamed).unwrap();
        assert_eq!(LockedFile::open(&renamed).unwrap_err().kind(), ErrorKind::WouldBlock);
        LockedFile::create(&path).unwrap();
    }

    #[test]
    fn a_file_that_took_the_name_is_neither_committed_nor_removed() {
        let folder = tempfile::tempdir().unwrap();
        let [path, renamed] = ["file", "renamed"].map(|name| folder.path().join(name));
        let mut held = LockedFile::create(&path).unwrap();
        fs::remove_file(&path).unwrap();
        fs::write(&path, "of another process").unwrap();
        held.commit(&renamed).unwrap_err();
        held.remove().unwrap();
        assert!(path.exists() && !renamed.exists());
    }

    #[test]
    fn a_replacement_in_progress_is_not_disturbed_and_an_abandoned_one_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let [path, new] = ["cert.pem", "cert.pem.new"].map(|name| folder.path().join(name));
        let in_progress = LockedFile::create(&new).unwrap();
        assert_eq!(LockedFile::replace(&path, b"second").unwrap_err().kind(), ErrorKind::WouldBlock);
        assert!(in_progress.is_in_place() && !path.exists());
        drop(in_progress);
        LockedFile::replace(&path, b"third").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "third");
        assert!(!new.exists());
    }

    #[test]
    fn a_failed_replacement_leaves_no_temporary_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("directory");
        fs::create_dir(&path).unwrap();
        LockedFile::replace(&path, b"content").unwrap_err();
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn nothing_is_written_through_a_link() {
        let folder = tempfile::tempdir().unwrap();
        let [link, other] = ["link", "other"].map(|name| folder.path().join(name));
        fs::write(&other, "precious").unwrap();
        std::os::unix::fs::symlink(&other, &link).unwrap();
        LockedFile::create(&link).unwrap_err();
        assert_eq!(fs::read_to_string(&other).unwrap(), "precious");
    }
}
