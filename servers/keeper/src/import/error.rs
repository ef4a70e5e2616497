//! Why ZooKeeper's data is refused.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::storage::OpenError;
use crate::wire::jute::JuteError;

/// Why a server cannot start on ZooKeeper's directories.
#[derive(Debug, Error)]
pub(crate) enum ImportError {
    #[error("cannot import ZooKeeper's data: {path} {problem} (docs/keeperd/moving.md#refused-data)")]
    File { path: PathBuf, problem: Problem },
    #[error("ZooKeeper is still running: process {process} writes {path}; stop all its servers first")]
    Running { path: PathBuf, process: u32 },
    #[error("ZooKeeper is still running: {0} changed during the import; stop all its servers first")]
    Changing(PathBuf),
    #[error(
        "ZooKeeper has run since its data was imported: {path} is new or has changed. To keep keeperd's writes, move the folders version-2 away; to keep ZooKeeper's, move {own} away, and likewise on all servers"
    )]
    Diverged { path: PathBuf, own: PathBuf },
    #[error(transparent)]
    Storage(#[from] OpenError),
}

/// What is wrong with a file or folder. Each text continues a sentence that begins with its path.
#[derive(Debug, Error)]
pub(crate) enum Problem {
    #[error("cannot be read: {0}")]
    Io(io::Error),
    #[error("is truncated")]
    Truncated,
    #[error("is damaged: {0}")]
    Damaged(String),
    #[error("has the unknown {what} {number}; keeperd reads the files of ZooKeeper 3.5 to 3.9")]
    Unknown { what: &'static str, number: i64 },
    #[error("is damaged or exceeds a limit: {what} is {found}, but may be at most {limit}")]
    Limit { what: String, found: usize, limit: usize },
    #[error(
        "continues with zxid {next:#x}, but the data before it ends at {last:#x}: a log is missing or truncated"
    )]
    Gap { last: i64, next: i64 },
    #[error("needs the log up to zxid {needed:#x}, which ends at {last:#x}: a log is missing or truncated")]
    AheadOfLog { needed: i64, last: i64 },
    #[error(
        "has a digest at zxid {0:#x} that the znodes do not match: a file is missing, damaged or from another server. With digest.enabled=false in zoo.cfg, they are imported as they are"
    )]
    Digest(i64),
    #[error(
        "has the transaction {0:#x}, which does not fit the znodes before it: a log is missing or truncated. With digest.enabled=false in zoo.cfg, they are imported as they are"
    )]
    Misfit(i64),
    #[error("has no snapshot, although there are transaction logs: check dataDir")]
    NoSnapshot,
    #[error(
        "has no transaction log: set dataLogDir in zoo.cfg, or ZOO_DATA_LOG_DIR. If the snapshot is all the data, set keeperd.snapshotOnly=true in zoo.cfg"
    )]
    NoLog,
    #[error("is in the wrong folder: check dataDir and dataLogDir")]
    Misplaced,
}

impl Problem {
    pub(super) fn damaged(reason: impl Into<String>) -> Self {
        Self::Damaged(reason.into())
    }

    pub(super) fn at(self, path: &Path) -> ImportError {
        ImportError::File { path: path.to_owned(), problem: self }
    }
}

/// For `map_err`: names the file.
pub(super) fn in_file<E: Into<Problem>>(path: &Path) -> impl FnOnce(E) -> ImportError {
    move |error| error.into().at(path)
}

impl From<io::Error> for Problem {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Truncated,
            // The decompressors report damage in this way.
            io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput => Self::Damaged(error.to_string()),
            _ => Self::Io(error),
        }
    }
}

impl From<JuteError> for Problem {
    fn from(error: JuteError) -> Self {
        Self::Damaged(error.to_string())
    }
}
