//! A SQLite database that is being downloaded. It gets its final name only once it is complete.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorumkv_files::LockedFile;
use tokio::fs::File;
use tokio::io::AsyncWriteExt;

use super::{CommandError, io};

/// `NAME.partial`, which this process has locked.
#[derive(Debug)]
pub(super) struct PartialFile {
    locked: LockedFile,
    /// The same file.
    writer: File,
    target: PathBuf,
}

impl PartialFile {
    /// Replaces what an interrupted download has left.
    pub(super) fn create(target: &Path) -> Result<Self, CommandError> {
        let path = target.with_added_extension("partial");
        let failed = || io(format!("create {}", path.display()));
        let locked = LockedFile::create(&path).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => {
                CommandError::Other(format!("another `sequeld copy` is writing {}", path.display()))
            }
            _ => failed()(error),
        })?;
        let writer = File::from_std(locked.file().try_clone().map_err(failed())?);
        let partial = Self { locked, writer, target: target.to_owned() };
        // Another copy may have finished since the command began.
        partial.expect_no_target()?;
        Ok(partial)
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<(), CommandError> {
        self.writer.write_all(bytes).await.map_err(io(format!("write {}", self.locked.path().display())))
    }

    /// Gives it its final name durably, unless a server has created a database there meanwhile.
    pub(super) async fn install(mut self) -> Result<(), CommandError> {
        let failed = || io(format!("write {}", self.locked.path().display()));
        self.writer.flush().await.map_err(failed())?;
        // The sync can take long, so it comes before the check.
        self.writer.sync_all().await.map_err(failed())?;
        self.expect_no_target()?;
        self.locked.commit(&self.target).map_err(io(format!("install the copy as {}", self.target.display())))
    }

    fn expect_no_target(&self) -> Result<(), CommandError> {
        expect_absent(&self.target).inspect_err(|_| {
            // If removal fails, the next copy replaces the file.
            let _ = self.locked.remove();
        })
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
    use std::fs;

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
