//! The reserve: disk space and inodes that the state holds back in case other programs fill the disk.
//!
//! The space is a preallocated file, which is released incrementally. A short file shows that it has to be
//! refilled. The inodes are empty files beside it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorumkv_wal::is_out_of_space;
use rustix::fs::FallocateFlags;

/// The name of the reserve file.
pub(crate) const RESERVE: &str = "reserve";

/// The name of the reserve file while it is first created, so that a crash leaves nothing that looks like a
/// partly used reserve.
const DRAFT: &str = "reserve.new";

/// The bytes to release or refill at a time.
pub(crate) const RELEASE_BYTES: u64 = 16 << 20;

/// The number of reserved inodes.
pub(crate) const RESERVED_INODES: u64 = 24;

/// The reserve in one directory.
#[derive(Debug)]
pub(crate) struct Reserve {
    path: PathBuf,
    /// The size of a complete reserve, or 0 for no reserve.
    whole: u64,
    /// Whether the file had to be removed, and could not be created again.
    is_gone: bool,
    /// The number of empty files. Their names end in the numbers below it.
    inodes: u64,
}

impl Reserve {
    pub(crate) fn open(directory: &Path, whole: u64) -> Self {
        // It exists only after a crash during the creation of the reserve, and would waste space.
        let draft = directory.join(DRAFT);
        if let Err(error) = fs::remove_file(&draft)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(target: crate::LOG_TARGET, "cannot remove {}: {error}", draft.display());
        }
        let mut reserve = Self { path: directory.join(RESERVE), whole, is_gone: false, inodes: 0 };
        while reserve.inode_path(reserve.inodes).exists() {
            reserve.inodes += 1;
        }
        reserve
    }

    /// The reserved bytes.
    pub(crate) fn bytes(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |reserve| reserve.len())
    }

    /// The bytes that a complete reserve has in addition.
    pub(crate) fn missing_bytes(&self) -> u64 {
        self.whole.saturating_sub(self.bytes())
    }

    /// The reserved inodes.
    pub(crate) const fn inodes(&self) -> u64 {
        self.inodes
    }

    /// Whether a part of the space was released and is not refilled.
    pub(crate) fn is_used(&self) -> bool {
        self.is_gone || fs::metadata(&self.path).is_ok_and(|reserve| reserve.len() < self.whole)
    }

    /// Releases a part of the space. Returns `false` if nothing is left.
    pub(crate) fn release_bytes(&mut self) -> io::Result<bool> {
        let held = self.bytes();
        if held == 0 {
            return Ok(false);
        }
        let left = held.saturating_sub(RELEASE_BYTES);
        match File::options().write(true).open(&self.path).and_then(|file| file.set_len(left)) {
            // Over its quota, btrfs refuses to truncate a file, but removes it.
            Err(error) if is_out_of_space(&error) => {
                fs::remove_file(&self.path)?;
                self.is_gone = true;
                if let Err(error) = File::create(&self.path).and_then(|file| allocate(&file, left)) {
                    tracing::debug!(target: crate::LOG_TARGET, "cannot keep the rest of the reserve file: {error}");
                }
            }
            truncated => truncated?,
        }
        tracing::warn!(target: crate::LOG_TARGET, left = self.bytes(), "the disk is full: the state uses a part of its reserve file");
        Ok(true)
    }

    /// Frees an inode. Returns `false` if none is left.
    pub(crate) fn release_inode(&mut self) -> io::Result<bool> {
        let Some(last) = self.inodes.checked_sub(1) else { return Ok(false) };
        self.inodes = last;
        fs::remove_file(self.inode_path(last)).map(|()| true)
    }

    /// Allocates so many of the missing bytes.
    pub(crate) fn refill_bytes(&mut self, bytes: u64) -> io::Result<()> {
        let is_new = !self.path.exists();
        let path = if is_new { self.path.with_file_name(DRAFT) } else { self.path.clone() };
        let file = File::options().create(true).truncate(false).write(true).open(&path)?;
        let held = file.metadata()?.len();
        if let Err(error) = allocate(&file, held + bytes) {
            // A reserve that this file system can never refill would have writes refused forever.
            if is_new || error.kind() == io::ErrorKind::Unsupported {
                fs::remove_file(path)?;
            } else {
                file.set_len(held)?;
            }
            return Err(error);
        }
        if is_new {
            fs::rename(path, &self.path)?;
        } else if held + bytes == self.whole {
            tracing::info!(target: crate::LOG_TARGET, "the disk has free space again: the reserve file is refilled");
        }
        self.is_gone = false;
        Ok(())
    }

    /// Takes the missing inodes.
    pub(crate) fn refill_inodes(&mut self) -> io::Result<()> {
        while self.inodes < RESERVED_INODES {
            File::create(self.inode_path(self.inodes))?;
            self.inodes += 1;
        }
        Ok(())
    }

    fn inode_path(&self, number: u64) -> PathBuf {
        self.path.with_extension(number.to_string())
    }
}

/// Extends a file to `length` allocated bytes. Each part is allocated separately, because btrfs frees an
/// extent only as a whole.
fn allocate(file: &File, length: u64) -> io::Result<()> {
    let mut offset = file.metadata()?.len();
    while offset < length {
        let bytes = RELEASE_BYTES.min(length - offset);
        rustix::fs::fallocate(file, FallocateFlags::empty(), offset, bytes)?;
        offset += bytes;
    }
    Ok(())
}
