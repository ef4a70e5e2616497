//! How much space a file system has left, and whether an operation failed for lack of it.

use std::io;
use std::path::Path;

/// Whether an operation failed because the file system has no blocks or inodes left, or a quota is exceeded.
///
/// A write that failed in this way can be retried. A sync cannot: it is unknown what it made durable.
#[must_use]
pub fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// What a file system reports as available to unprivileged processes. Most quotas do not show in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FreeSpace {
    /// Free bytes.
    pub bytes: u64,
    /// Free inodes; `u64::MAX` if the file system allocates them on demand.
    pub inodes: u64,
}

impl FreeSpace {
    /// Measures the file system that holds `path`.
    ///
    /// # Errors
    /// The error of `statvfs`.
    pub fn of(path: &Path) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(path)?;
        let inodes = if disk.f_files == 0 { u64::MAX } else { disk.f_favail };
        Ok(Self { bytes: disk.f_bavail.saturating_mul(disk.f_frsize), inodes })
    }

    /// The bytes that new files can take: none without an inode.
    #[must_use]
    pub const fn usable_bytes(self) -> u64 {
        if self.inodes == 0 { 0 } else { self.bytes }
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_quota_counts_as_a_lack_of_space_and_a_failed_medium_does_not() {
        let errors = [Errno::NOSPC, Errno::DQUOT, Errno::IO, Errno::ROFS];
        assert_eq!(errors.map(|errno| is_out_of_space(&errno.into())), [true, true, false, false]);
    }

    #[test]
    fn free_bytes_are_of_no_use_without_an_inode() {
        assert_eq!([0, 1].map(|inodes| FreeSpace { bytes: 7, inodes }.usable_bytes()), [0, 7]);
    }
}
