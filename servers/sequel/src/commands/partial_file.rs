//! A SQLite database that is being downloaded. It gets its final name only once it is complete.

use std::fs::{self, TryLockError};
use std::io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
use std::path::{Path, PathBuf};

use tokio::fs::File;
use tokio::io::AsyncWriteExt;

use super::{CommandError, io};

/// `NAME.partial`, which this process has locked.
#[derive(Debug)]
pub(super) struct PartialFile {
    file: File,
    path: PathBuf,
    target: PathBuf,
}

impl PartialFile {
    /// Replaces what an interrupted download has left.
    pub(super) fn create(target: &Path) -> Result<Self, CommandError> {
        let path = target.with_added_extension("partial");
        let failed = || io(format!("create {}", path.display()));
        let file =
            fs::File::options().write(true).create(true).truncate(false).open(&path).map_err(failed())?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                CommandError::Other(format!("another `sequeld copy` is writing {}", path.display()))
            }
            TryLockError::Error(error) => failed()(error),
        })?;
        // The previous holder of the lock may have renamed this very file.
        expect_absent(target)?;
        file.set_len(0).map_err(failed())?;
        Ok(Self { file: File::from_std(file), path, target: target.to_owned() })
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<(), CommandError> {
        self.file.write_all(bytes).await.map_err(io(format!("write {}", self.path.display())))
    }

    /// Gives it its final name durably, unless a server has created a database there meanwhile.
    pub(super) async fn install(mut self) -> Result<(), CommandError> {
        let failed = || io(format!("write {}", self.path.display()));
        self.file.flush().await.map_err(failed())?;
        self.file.sync_all().await.map_err(failed())?;
        if let Err(error) = expect_absent(&self.target) {
            // Otherwise the next copy replaces it.
            let _ = fs::remove_file(&self.path);
            return Err(error);
        }
        fs::rename(&self.path, &self.target)
            .map_err(io(format!("rename the copy to {}", self.target.display())))?;
        let directory = self.target.with_file_name(".");
        match fs::File::open(directory).and_then(|directory| directory.sync_all()) {
            // SQLite also works in a directory that cannot be read or synced.
            Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported) => Ok(()),
            synced => synced.map_err(io(format!("sync the directory of {}", self.target.display()))),
        }
    }
}

/// Fails if a database is there, or a part of one: SQLite would apply a leftover WAL to the copy.
pub(super) fn expect_absent(path: &Path) -> Result<(), CommandError> {
    let files = ["", "-wal", "-shm"].map(|end| PathBuf::from(format!("{}{end}", path.display())));
    files.iter().find(|file| file.exists()).map_or(Ok(()), |file| {
        Err(CommandError::Other(format!("{} already exists: move it away first", file.display())))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn concurrent_copies_do_not_share_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let (a, b) = (folder.path().join("shop.a"), folder.path().join("shop.b"));
        fs::write(folder.path().join("shop.a.partial"), "an interrupted copy").unwrap();
        let mut first = PartialFile::create(&a).unwrap();
        first.write(b"a").await.unwrap();
        assert!(PartialFile::create(&a).unwrap_err().to_string().contains("another `sequeld copy`"));
        let mut second = PartialFile::create(&b).unwrap();
        second.write(b"b").await.unwrap();
        first.install().await.unwrap();
        second.install().await.unwrap();
        assert_eq!([a, b].map(|path| fs::read_to_string(path).unwrap()), ["a", "b"]);
    }

    #[tokio::test]
    async fn a_database_that_appears_during_the_copy_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("shop.db");
        let copy = PartialFile::create(&path).unwrap();
        fs::write(&path, "of a server").unwrap();
        assert!(copy.install().await.unwrap_err().to_string().contains("shop.db already exists"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "of a server");
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }
}
