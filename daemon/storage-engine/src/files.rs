//! The file system, as a trait so that tests can fail each operation and cut the power.

use std::fmt::Debug;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use quorumkv_files::await_descriptor;

/// An exclusive lock, which is released on drop.
pub type Lock = Box<dyn Debug + Send + Sync>;

/// Files and directories. A change of a directory is durable after that directory is synced.
pub trait FileSystem: Debug + Send + Sync {
    /// Creates or truncates a file, for appends and reads.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Opens a file for reads.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Renames a file within its directory, and atomically replaces one that has the name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// The names in a directory, without those that are not UTF-8.
    fn list(&self, directory: &Path) -> io::Result<Vec<String>>;
    /// Creates a directory and its parents, unless they exist.
    fn create_directory(&self, directory: &Path) -> io::Result<()>;
    /// Removes a directory with its content.
    fn remove_directory(&self, directory: &Path) -> io::Result<()>;
    /// Makes the names in a directory durable.
    fn sync_directory(&self, directory: &Path) -> io::Result<()>;
    /// Locks a directory, or fails with [`io::ErrorKind::WouldBlock`].
    fn lock(&self, directory: &Path) -> io::Result<Lock>;

    /// Reads a whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path)?;
        let mut content = vec![0; usize::try_from(file.length()?).map_err(io::Error::other)?];
        file.read(&mut content, 0).map(|()| content)
    }
}

/// An open file.
pub trait File: Debug + Send + Sync {
    /// Appends all bytes.
    fn append(&self, bytes: &[u8]) -> io::Result<()>;
    /// Makes the content durable.
    fn sync(&self) -> io::Result<()>;
    /// The length in bytes.
    fn length(&self) -> io::Result<u64>;
    /// Fills the buffer from an offset.
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Fills the buffer from the page cache. Returns `false` instead of waiting for the disk.
    fn read_resident(&self, _buffer: &mut [u8], _offset: u64) -> bool {
        false
    }
}

/// The file system of the operating system.
#[derive(Clone, Copy, Debug)]
pub struct OsFileSystem;

impl FileSystem for OsFileSystem {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let create = || fs::File::options().read(true).write(true).create(true).truncate(true).open(path);
        Ok(Arc::new(OsFile(await_descriptor(create)?)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(OsFile(await_descriptor(|| fs::File::open(path))?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let name = |entry: fs::DirEntry| entry.file_name().into_string().ok();
        await_descriptor(|| fs::read_dir(directory))?
            .filter_map(|entry| entry.map(name).transpose())
            .collect()
    }

    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        fs::create_dir_all(directory)
    }

    fn remove_directory(&self, directory: &Path) -> io::Result<()> {
        await_descriptor(|| fs::remove_dir_all(directory))
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        await_descriptor(|| fs::File::open(directory))?.sync_all()
    }

    fn lock(&self, directory: &Path) -> io::Result<Lock> {
        let file = await_descriptor(|| fs::File::open(directory))?;
        file.try_lock()?;
        Ok(Box::new(OsLock(file)))
    }
}

#[derive(Debug)]
struct OsLock(fs::File);

impl Drop for OsLock {
    fn drop(&mut self) {
        // Closing is not enough while a child that is being spawned shares the descriptor.
        let _ = self.0.unlock();
    }
}

#[derive(Debug)]
struct OsFile(fs::File);

impl File for OsFile {
    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        (&self.0).write_all(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    #[cfg(target_os = "linux")]
    fn read_resident(&self, buffer: &mut [u8], offset: u64) -> bool {
        use rustix::io::{ReadWriteFlags, preadv2};
        let length = buffer.len();
        preadv2(&self.0, &mut [io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT) == Ok(length)
    }
}
