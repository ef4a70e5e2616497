//! Errors of the state.

use std::io;
use std::path::{Path, PathBuf};

use kvd_storage_engine as tables;
use quorumkv_protocol::{EntryId, LogIndex};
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
    /// The database is damaged, or its files cannot be used.
    #[error(transparent)]
    Database(#[from] tables::Error),
    /// The state has to be [converted](crate::conversion) first.
    #[error("the state has the earlier format {found}, and has not been converted")]
    NeedsConversion {
        /// The format that `CURRENT` names.
        found: u32,
    },
}

impl OpenStateError {
    /// The error for a path, which may be locked by another process.
    #[must_use]
    pub fn io(path: &Path, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::WouldBlock => Self::Locked,
            _ => Self::Io { path: path.to_owned(), source },
        }
    }

    /// Whether a write that opening takes has failed for lack of space.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Self::Io { source, .. } => quorumkv_wal::is_out_of_space(source),
            Self::Database(error) => Cause::of(error) == Cause::NoSpace,
            Self::Locked
            | Self::Damaged { .. }
            | Self::Format { .. }
            | Self::Content(_)
            | Self::NeedsConversion { .. } => false,
        }
    }

    /// Whether the data is damaged, or a part of it lost. A failed read, write or sync is no loss, and may
    /// happen to all nodes at once.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. } | Self::Content(_) => true,
            Self::Database(error) => Cause::of(error) == Cause::Damage,
            Self::Locked | Self::Io { .. } | Self::Format { .. } | Self::NeedsConversion { .. } => false,
        }
    }
}

impl From<ApplyError> for OpenStateError {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Database(error) => error.into(),
            ApplyError::Content(error) => error.into(),
        }
    }
}

/// The storage failed while it was written. The [cause](Self::cause) tells whether that can be retried.
#[derive(Debug, Error)]
pub enum ApplyError {
    /// The database failed.
    #[error("cannot write the state: {0}")]
    Database(#[from] tables::Error),
    /// A row is malformed.
    #[error("the state is damaged: {0}")]
    Content(#[from] Malformed),
}

/// Why the applied entries were not made durable.
#[derive(Debug, Error)]
pub enum PersistError {
    /// The disk has no space. Nothing is lost, and it can be retried.
    #[error("the disk has no space for the state")]
    NoSpace,
    /// A write or a sync failed. No more entries can be applied to this state.
    #[error(transparent)]
    Apply(#[from] ApplyError),
}

/// Why the state cannot be read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The storage failed, or a checksum in it did not match.
    #[error("cannot read the state: {0}")]
    Database(#[from] tables::Error),
    /// The content is malformed.
    #[error("the state is damaged: {0}")]
    Content(#[from] Malformed),
    /// The latest entries could not be moved to where they can be read, because a write failed.
    #[error(transparent)]
    Move(ApplyError),
    /// The latest entries are only in memory, because the disk has no space for them.
    #[error("the disk has no space for the buffered entries")]
    NoSpace,
    /// One of the above has hit a key.
    #[error("key \"{}\": {error}", .key.escape_ascii())]
    Key {
        /// The key.
        key: Vec<u8>,
        /// The reason.
        error: Box<Self>,
    },
}

impl ReadError {
    #[cold]
    pub(crate) fn of_key(self, key: &[u8]) -> Self {
        Self::Key { key: key.to_vec(), error: Box::new(self) }
    }

    /// Classifies the error by its meaning for the state.
    #[must_use]
    pub fn cause(&self) -> Cause {
        match self {
            Self::Database(error) => Cause::of(error),
            Self::Content(_) => Cause::Damage,
            Self::Move(error) => error.cause(),
            Self::Key { error, .. } => error.cause(),
            Self::NoSpace => Cause::NoSpace,
        }
    }

    /// Whether the state is damaged, and not only unreadable for another reason.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.cause() == Cause::Damage
    }

    /// Whether a write has failed, so that the process must exit.
    #[must_use]
    pub fn is_failed_write(&self) -> bool {
        matches!(self, Self::Move(error) if error.cause() == Cause::Disk)
    }
}

/// The meaning of a failure for the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The state is damaged.
    Damage,
    /// A read has failed. Nothing has changed, and it can be retried.
    Unreadable,
    /// The disk has no space. Nothing is lost.
    NoSpace,
    /// The disk has failed. It is unknown which of the last writes it has, so the process must exit.
    Disk,
}

impl Cause {
    pub(crate) fn of(error: &tables::Error) -> Self {
        match error {
            tables::Error::Damaged { .. } => Self::Damage,
            tables::Error::Unreadable { .. } => Self::Unreadable,
            tables::Error::Io { source, .. } if quorumkv_wal::is_out_of_space(source) => Self::NoSpace,
            tables::Error::Io { .. } | tables::Error::WouldBlock => Self::Disk,
        }
    }
}

impl ApplyError {
    /// Classifies the error by its meaning for the state.
    #[must_use]
    pub fn cause(&self) -> Cause {
        match self {
            Self::Database(error) => Cause::of(error),
            Self::Content(_) => Cause::Damage,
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
        }
    }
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
    Database(#[from] tables::Error),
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
        /// The last index of the snapshot.
        snapshot: LogIndex,
        /// The last index of the state.
        applied: LogIndex,
    },
    /// The snapshot could not be stored. The state is unchanged.
    #[error("cannot store the snapshot: {0}")]
    Database(#[from] ApplyError),
    /// It is unknown which of the two will be the state after a restart. The process must exit.
    #[error("cannot switch to the snapshot: {0}")]
    Switch(#[source] io::Error),
}
