//! The files of a log that is only read. They may be on a read-only file system, which refuses to open a file
//! for writing, and may refuse to sync it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use crate::files::{FileSystem, Files, LogFile};

/// The file system, without the operations that change it.
#[derive(Debug)]
pub(crate) struct ReadOnlyFiles;

#[derive(Debug)]
struct ReadOnlyFile(File);

fn refused<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Files for ReadOnlyFiles {
    fn create(&self, _: &Path) -> io::Result<Arc<dyn LogFile>> {
        refused()
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn LogFile>> {
        Ok(Arc::new(ReadOnlyFile(File::open(path)?)))
    }

    fn names(&self, directory: &Path) -> io::Result<Option<Vec<String>>> {
        FileSystem.names(directory)
    }

    fn make_directory(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        refused()
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn entropy(&self) -> u64 {
        FileSystem.entropy()
    }
}

impl LogFile for ReadOnlyFile {
    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        refused()
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        refused()
    }

    /// Nothing is acknowledged based on this log, so its bytes need not be durable.
    fn read_all(&self, _from_medium: bool) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.0.metadata()?.len()).map_err(io::Error::other)?];
        self.0.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }
}
