//! Errors of the engine.

use std::io;
use std::path::{Path, PathBuf};

/// The result of an operation of the engine.
pub type Result<T> = std::result::Result<T, Error>;

/// Why an operation has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk returned other data than was written, and did so again.
    #[error("{path} is damaged: {problem}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// A read failed, or returned other bytes each time. That says nothing about the data, and may pass.
    #[error("cannot read {path}: {source}")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// A write failed, or an operation on the directory.
    #[error("cannot use {path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// The data is not in memory, and the reader must not wait for the disk.
    #[error("the read would block")]
    WouldBlock,
}

impl Error {
    pub(crate) fn damaged(path: &Path, problem: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), problem: problem.into() }
    }

    pub(crate) fn io(path: &Path) -> impl Fn(io::Error) -> Self {
        |source| Self::Io { path: path.to_owned(), source }
    }

    /// Classifies the failure to read a file that must exist.
    pub(crate) fn unreadable(path: &Path) -> impl Fn(io::Error) -> Self {
        |source| match source.kind() {
            io::ErrorKind::NotFound => Self::damaged(path, "it is missing"),
            io::ErrorKind::UnexpectedEof => Self::damaged(path, "it is truncated"),
            _ => Self::Unreadable { path: path.to_owned(), source },
        }
    }
}
