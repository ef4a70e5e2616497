//! Errors of the state.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorumkv_protocol::{EntryId, Version};
use quorumkv_server::data_dir::is_system_entry;
use thiserror::Error;

use crate::format::Malformed;

/// Why the state cannot be opened.
#[derive(Debug, Error)]
pub enum OpenStateError {
    /// Another process uses it.
    #[error("the state is in use by another process")]
    Locked,
    /// A file or directory could not be read or written.
    #[error("cannot use {path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// `CURRENT` is missing although there are databases, or its content is malformed, or the database that
    /// it names is missing.
    #[error("{path} is damaged: {problem}")]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// The problem.
        problem: &'static str,
    },
    /// The state was written by another version of this program.
    #[error("the state has format {found}, and this program knows {known}", known = super::format::VERSION)]
    Format {
        /// The format that `CURRENT` names.
        found: u32,
    },
    /// The database is damaged.
    #[error("the database is damaged: {0}")]
    Content(#[from] Malformed),
    /// The database cannot be opened: it is damaged, or its files cannot be used. After a power loss (but
    /// never after a process crash), the cause may be a journal that was written in part and out of order.
    #[error("cannot open the database: {0}")]
    Database(#[source] fjall::Error),
}

impl OpenStateError {
    /// Whether the disk had no space for the writes that opening takes.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Self::Io { source, .. } => quorumkv_wal::is_out_of_space(source),
            Self::Database(error) => is_out_of_space(error),
            Self::Locked | Self::Damaged { .. } | Self::Format { .. } | Self::Content(_) => false,
        }
    }

    /// Whether the data in this directory is damaged, or a part of it lost.
    ///
    /// Opening a database writes to it, and the error does not tell whether a write failed. If every file can
    /// be read, nothing is lost. A failed write or sync is no loss either, and may happen to all nodes at
    /// once.
    #[must_use]
    pub fn is_damage(&self, directory: &Path) -> bool {
        match self {
            Self::Damaged { .. } | Self::Content(_) => true,
            Self::Database(error) => is_damage(error) && !(is_io_error(error) && is_readable(directory)),
            Self::Locked | Self::Io { .. } | Self::Format { .. } => false,
        }
    }
}

/// Whether an operation of the database failed for lack of space.
pub(crate) fn is_out_of_space(error: &fjall::Error) -> bool {
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => {
            quorumkv_wal::is_out_of_space(error)
        }
        _ => false,
    }
}

/// Whether the medium has refused to read, to write or to sync.
fn is_io_error(error: &fjall::Error) -> bool {
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => is_refused(error),
        _ => false,
    }
}

/// Whether all files in a directory and below it can be read completely.
fn is_readable(directory: &Path) -> bool {
    let read = |path: &Path| -> io::Result<bool> {
        if path.file_name().is_some_and(is_system_entry) {
            return Ok(true);
        }
        if path.is_dir() {
            return Ok(is_readable(path));
        }
        io::copy(&mut File::open(path)?, &mut io::sink()).map(|_| true)
    };
    let Ok(entries) = fs::read_dir(directory) else { return false };
    entries.into_iter().all(|entry| entry.and_then(|entry| read(&entry.path())).unwrap_or(false))
}

impl From<fjall::Error> for OpenStateError {
    fn from(error: fjall::Error) -> Self {
        match error {
            fjall::Error::Locked => Self::Locked,
            other => Self::Database(other),
        }
    }
}

/// The storage failed while entries were applied. No more entries can be applied to this state.
#[derive(Debug, Error)]
pub enum ApplyError {
    /// The database failed.
    #[error("cannot store applied entries: {0}")]
    Database(#[from] fjall::Error),
    /// The database had no space, and could not be reopened when there was some.
    #[error("cannot reopen the state after the disk was full: {0}")]
    Reopen(#[from] OpenStateError),
}

/// Why the applied entries were not made durable.
#[derive(Debug, Error)]
pub enum PersistError {
    /// The disk has no space. Nothing is lost, and it can be retried.
    #[error("the disk has no space for the state")]
    NoSpace,
    /// The entries could not be stored. No more entries can be applied to this state.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// The sync failed. No more entries can be applied to this state.
    #[error("cannot sync the state: {0}")]
    Sync(#[from] fjall::Error),
}

/// Why the state cannot be read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The storage failed, or a checksum in it did not match.
    #[error("cannot read the state: {0}")]
    Database(#[from] fjall::Error),
    /// The content is malformed.
    #[error("the state is damaged: {0}")]
    Content(#[from] Malformed),
    /// The latest entries could not be moved to where they can be read, because a write failed.
    #[error(transparent)]
    Move(ApplyError),
    /// The latest entries are only in memory, because the disk has no space for them.
    #[error("the disk has no space for the buffered entries")]
    NoSpace,
}

impl ReadError {
    /// Classifies the error by its meaning for the state.
    #[must_use]
    pub fn cause(&self) -> Cause {
        match self {
            Self::Database(error) if is_damage(error) => Cause::Damage,
            Self::Content(_) => Cause::Damage,
            Self::Database(_) => Cause::Disk,
            Self::Move(error) => error.cause(),
            Self::NoSpace => Cause::NoSpace,
        }
    }

    /// Whether the state is damaged, and not only unreadable for another reason.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.cause() == Cause::Damage
    }

    /// The error of a write that needed this read. It has the same [cause](Cause).
    pub(crate) fn into_write_error(self) -> fjall::Error {
        match self {
            damage if damage.is_damage() => io::Error::new(io::ErrorKind::InvalidData, damage).into(),
            Self::Database(error) => error,
            other => io::Error::other(other).into(),
        }
    }

    /// Whether a write has failed, so that the process must exit.
    #[must_use]
    pub fn is_failed_write(&self) -> bool {
        matches!(self, Self::Move(error) if error.cause() == Cause::Disk)
    }
}

/// The meaning of a failed write for the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The state is damaged.
    Damage,
    /// An earlier operation in the background had failed, which was not reported then.
    Earlier,
    /// The disk has no space. Nothing is lost.
    NoSpace,
    /// The disk has failed. It is unknown which of the last writes it has, so the process must exit.
    Disk,
}

impl Cause {
    fn of(error: &fjall::Error) -> Self {
        match error {
            // A large value that was to be copied, or a row that was to be replaced, is corrupt.
            fjall::Error::Io(error) if error.kind() == io::ErrorKind::InvalidData => Self::Damage,
            fjall::Error::Storage(error) if is_content(error) => Self::Damage,
            fjall::Error::Poisoned => Self::Earlier,
            _ => Self::Disk,
        }
    }
}

impl ApplyError {
    /// Classifies the error by its meaning for the state.
    #[must_use]
    pub fn cause(&self) -> Cause {
        match self {
            Self::Database(error) => Cause::of(error),
            Self::Reopen(_) => Cause::Disk,
        }
    }
}

impl PersistError {
    /// Classifies the error by its meaning for the state.
    #[must_use]
    pub fn cause(&self) -> Cause {
        match self {
            Self::NoSpace => Cause::NoSpace,
            Self::Apply(error) => error.cause(),
            Self::Sync(error) => Cause::of(error),
        }
    }
}

/// Whether the disk returned other data than was written, or could not return it. Data of another version of
/// fjall, and files that a person has removed, do not count, because all nodes could have them at once.
fn is_damage(error: &fjall::Error) -> bool {
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => is_medium_error(error),
        fjall::Error::Storage(error) => is_content(error),
        _ => false,
    }
}

/// Whether the content of a table is corrupt.
const fn is_content(error: &fjall::LsmError) -> bool {
    matches!(
        error,
        fjall::LsmError::ChecksumMismatch { .. }
            | fjall::LsmError::Decompress(_)
            | fjall::LsmError::InvalidTag(_)
            | fjall::LsmError::InvalidTrailer
            | fjall::LsmError::InvalidHeader(_)
    )
}

/// Whether the medium could not return what was written to it.
pub(crate) fn is_medium_error(error: &io::Error) -> bool {
    is_refused(error) || matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
}

fn is_refused(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

/// Why a chunk of a snapshot cannot be made.
#[derive(Debug, Error)]
pub enum ChunkError {
    /// The other node's cursor is not one that this node made.
    #[error("the cursor was not made by this program")]
    Cursor,
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl ChunkError {
    /// Whether the state is damaged.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Cursor => false,
            Self::Read(error) => error.is_damage(),
        }
    }
}

impl From<fjall::Error> for ChunkError {
    fn from(error: fjall::Error) -> Self {
        Self::Read(error.into())
    }
}

/// Why a chunk of a snapshot was refused. Nothing of the chunk is kept, and the restore must begin again.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// The chunk belongs to another snapshot.
    #[error("received a chunk of snapshot {found} for snapshot {expected}")]
    OtherSnapshot {
        /// The snapshot that is being restored.
        expected: EntryId,
        /// The snapshot of the chunk.
        found: EntryId,
    },
    /// The chunk was corrupted in transit.
    #[error("the checksum of the chunk is {found:08x}, not {expected:08x}")]
    Checksum {
        /// The checksum that the source computed.
        expected: u32,
        /// The checksum of the received bytes.
        found: u32,
    },
    /// The chunk is malformed.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The disk has no space for it.
    #[error("the disk has no space for it")]
    NoSpace,
    /// The storage failed.
    #[error("cannot store the snapshot: {0}")]
    Database(#[from] fjall::Error),
}

/// Why a restored snapshot did not replace the state.
#[derive(Debug, Error)]
pub enum InstallError {
    /// Chunks are missing. The state is unchanged.
    #[error("the snapshot is not complete")]
    Incomplete,
    /// The state is ahead of the snapshot. It is unchanged.
    #[error("the snapshot is at {snapshot}, the state at {applied}")]
    Behind {
        /// The snapshot's version.
        snapshot: Version,
        /// The version of the state.
        applied: Version,
    },
    /// The snapshot could not be stored. The state is unchanged.
    #[error("cannot store the snapshot")]
    Database(#[from] fjall::Error),
    /// It is unknown which of the two will be the state after a restart. The process must exit.
    #[error("cannot switch to the snapshot")]
    Switch(#[source] io::Error),
}
