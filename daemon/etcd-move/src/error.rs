//! Why a move from etcd has failed.

use std::fmt::Display;
use std::path::PathBuf;

use kvd_data_dir::DataDirError;
use kvd_etcd_files::{Defect, FileError};
use kvd_recover::RecoverError;
use quorumkv_protocol::Rejection;
use thiserror::Error;

use crate::live_error::EtcdError;

/// Why etcd's data was not moved. Nothing was changed.
#[derive(Debug, Error)]
pub enum MoveError {
    /// The new cluster cannot be made.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// etcd cannot be copied.
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    /// A file of etcd cannot be used.
    #[error(transparent)]
    EtcdFile(#[from] FileError),
    /// A file of etcd has something that exceeds a limit.
    #[error("kvd cannot hold etcd's {0} ({1}): delete that in etcd, and compact its history")]
    Unfit(String, Rejection),
    /// A database is what etcd has left in a directory that kvd has taken over.
    #[error(
        "{0} lacks all writes since the move to kvd: use `etcdctl snapshot save`, or `kvd recover` of member/kvd. To \
         restore the old data anyway, use member/kvd.etcd-db, or else copy the file elsewhere"
    )]
    Superseded(String),
    /// A node cannot tell whether etcd's data or its own is wanted.
    #[error(
        "{reason}. To continue with etcd's data and lose the writes to kvd, remove {kvd} and {kvd}.moved on all members. To \
         continue without etcd's data, move {etcd}/snap and etcd's log ({etcd}/wal, or --wal-dir) away"
    )]
    Conflict {
        /// What has happened.
        reason: &'static str,
        /// etcd's folder `member`.
        etcd: PathBuf,
        /// kvd's directory.
        kvd: PathBuf,
    },
    /// The record of a move cannot be decoded.
    #[error(
        "{0}, the record of the move from etcd, is damaged: to continue with kvd's data, remove it, and move etcd's \
         database away if member/snap/db is a file"
    )]
    DamagedRecord(PathBuf),
    /// kvd's directory is gone, and etcd's database lacks its writes.
    #[error(
        "etcd's data was moved to kvd earlier, and kvd's is gone from {0}. To start empty, and get the data from the other \
         members, remove the folder member. To continue with etcd's old data, run `kvd back-to-etcd`"
    )]
    OnlyRetired(PathBuf),
    /// A file was put into the directory that stands in for etcd's database.
    #[error(
        "{0} would be ignored, since this member's data is in member/kvd: move it away. To replace the data, restore a \
         snapshot into an empty data directory"
    )]
    Added(PathBuf),
    /// There is no database to bring back.
    #[error(
        "{0} does not exist, so no database of etcd was set aside here: give etcd's --data-dir, or restore a snapshot with \
         `etcdutl snapshot restore`"
    )]
    NothingRetired(PathBuf),
    /// etcd's `--data-dir` has data where no start would use it.
    #[error(
        "{found} has data of {owner} at its top, so this member would start empty: move that data into {expected}"
    )]
    Misplaced {
        /// The program that wrote it.
        owner: &'static str,
        /// etcd's `--data-dir`.
        found: PathBuf,
        /// Where it belongs.
        expected: PathBuf,
    },
}

impl MoveError {
    /// The exit code, with the meaning that it has for kvctl (docs/reference/output.md).
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Recover(error) => error.exit_code(),
            Self::Etcd(error) => error.exit_code(),
            Self::EtcdFile(FileError { defect: Defect::InUse | Defect::V2Keys(_), .. })
            | Self::Unfit(..)
            | Self::Superseded(_)
            | Self::Conflict { .. }
            | Self::OnlyRetired(_)
            | Self::Added(_)
            | Self::NothingRetired(_)
            | Self::Misplaced { .. } => 4,
            Self::EtcdFile(_) | Self::DamagedRecord(_) => 1,
        }
    }

    pub(crate) fn make(error: impl Display) -> Self {
        RecoverError::Make(error.to_string()).into()
    }
}

impl From<DataDirError> for MoveError {
    fn from(error: DataDirError) -> Self {
        Self::Recover(error.into())
    }
}
