//! The storage backend of a log: the file system, or a simulator's.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use quorumkv_files::await_descriptor;
use rustix::fs::{Advice, OFlags};

/// The size and alignment of a block for direct I/O.
pub(crate) const BLOCK: usize = 4096;

/// An open file of a log.
pub trait LogFile: fmt::Debug + Send + Sync {
    /// Writes all of `bytes` at `offset`. They are durable after [`LogFile::sync`].
    ///
    /// # Errors
    /// An I/O error.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Fills `bytes` from the file, beginning at `offset`.
    ///
    /// # Errors
    /// An I/O error; [`io::ErrorKind::UnexpectedEof`] if the file is shorter.
    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;

    /// Makes everything written durable.
    ///
    /// # Errors
    /// An I/O error. It is then unknown what is durable.
    fn sync(&self) -> io::Result<()>;

    /// Reads the whole file. With `from_medium`, the file is first synced and evicted from the page cache, so
    /// that bytes that a crash left only in memory are not mistaken for durable ones.
    ///
    /// # Errors
    /// An I/O error.
    fn read_all(&self, from_medium: bool) -> io::Result<Vec<u8>>;
}

/// The storage backend of a log.
pub trait Files: fmt::Debug + Send + Sync {
    /// Creates an empty file, replacing an existing one.
    ///
    /// # Errors
    /// An I/O error, here and below.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn LogFile>>;

    /// Opens a file.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if there is none.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn LogFile>>;

    /// The names of all files in a directory; `None` if the directory does not exist.
    ///
    /// # Errors
    /// An I/O error.
    fn names(&self, directory: &Path) -> io::Result<Option<Vec<String>>>;

    /// Creates a directory and its parents.
    ///
    /// # Errors
    /// An I/O error.
    fn make_directory(&self, directory: &Path) -> io::Result<()>;

    /// Renames a file, replacing one that has the new name. The name is durable after
    /// [`Files::sync_directory`].
    ///
    /// # Errors
    /// An I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Open handles can still read it.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if there is none.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in a directory durable.
    ///
    /// # Errors
    /// An I/O error.
    fn sync_directory(&self, directory: &Path) -> io::Result<()>;

    /// A random number, which no other log is likely to get.
    fn entropy(&self) -> u64;
}

/// The file system.
#[derive(Debug)]
pub(crate) struct FileSystem;

impl Files for FileSystem {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn LogFile>> {
        Ok(Arc::new(DiskFile::open(path, OpenOptions::new().create(true).truncate(true))?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn LogFile>> {
        Ok(Arc::new(DiskFile::open(path, &mut OpenOptions::new())?))
    }

    fn names(&self, directory: &Path) -> io::Result<Option<Vec<String>>> {
        if !directory.is_dir() {
            return Ok(None);
        }
        let mut names = Vec::new();
        for file in await_descriptor(|| fs::read_dir(directory))? {
            names.extend(file?.file_name().into_string());
        }
        Ok(Some(names))
    }

    fn make_directory(&self, directory: &Path) -> io::Result<()> {
        fs::create_dir_all(directory)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        await_descriptor(|| File::open(directory))?.sync_all()
    }

    fn entropy(&self) -> u64 {
        RandomState::new().build_hasher().finish()
    }
}

/// A file of the file system.
#[derive(Debug)]
struct DiskFile {
    file: File,
    /// The same file, opened for writes that bypass the page cache, where the file system supports them. The
    /// log is hardly ever read; its pages would cost a copy and evict more useful ones.
    direct: Option<File>,
}

impl DiskFile {
    fn open(path: &Path, options: &mut OpenOptions) -> io::Result<Self> {
        let file = await_descriptor(|| options.read(true).write(true).open(path))?;
        let flags = i32::try_from(OFlags::DIRECT.bits()).expect("flags of open are an int");
        let direct = OpenOptions::new().write(true).custom_flags(flags).open(path).ok();
        Ok(Self { file, direct })
    }
}

impl LogFile for DiskFile {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let is_whole = offset.is_multiple_of(BLOCK as u64) && bytes.len().is_multiple_of(BLOCK);
        if let Some(direct) =
            self.direct.as_ref().filter(|_| is_whole && bytes.as_ptr().align_offset(BLOCK) == 0)
        {
            match direct.write_all_at(bytes, offset) {
                // The file system needs larger blocks, or does not support direct I/O.
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => {}
                written => return written,
            }
        }
        self.file.write_all_at(bytes, offset)
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn read_all(&self, from_medium: bool) -> io::Result<Vec<u8>> {
        if from_medium {
            self.file.sync_data()?;
            rustix::fs::fadvise(&self.file, 0, None, Advice::DontNeed)?;
        }
        let length = usize::try_from(self.file.metadata()?.len()).map_err(io::Error::other)?;
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }
}

/// An aligned buffer for whole blocks.
#[derive(Debug, Default)]
pub(crate) struct Blocks(Vec<u8>);

impl Blocks {
    /// A buffer beyond this size is released at the next short write.
    const MAX_RETAINED_BUFFER_BYTES: usize = 1 << 20;

    /// An aligned buffer of `length` bytes with any content.
    pub(crate) fn of(&mut self, length: usize) -> &mut [u8] {
        let is_short = length <= Self::MAX_RETAINED_BUFFER_BYTES / 16;
        if self.0.len() < length + BLOCK || (is_short && self.0.len() > Self::MAX_RETAINED_BUFFER_BYTES) {
            self.0 = vec![0; length + BLOCK];
        }
        let start = self.0.as_ptr().align_offset(BLOCK);
        &mut self.0[start..start + length]
    }
}
