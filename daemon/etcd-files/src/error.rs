//! The reasons for which a file is refused.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

/// A file or a folder of etcd that cannot be used.
#[derive(Debug, Error)]
#[error("{path} {defect}")]
pub struct FileError {
    /// The file or the folder.
    pub path: PathBuf,
    /// The reason.
    pub defect: Defect,
}

/// What is wrong with a file. Its text follows the file's name.
#[derive(Debug, Error)]
pub enum Defect {
    /// The system refused a read.
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    /// Another program wrote it.
    #[error("is not a database of etcd")]
    Foreign,
    /// Its end is missing.
    #[error("is truncated: it has {found} bytes, and needs {expected}; copy it again")]
    Truncated {
        /// Its length.
        found: u64,
        /// The least length of the whole file.
        expected: u64,
    },
    /// Its content is invalid.
    #[error("is damaged: {0}; use another copy")]
    Damaged(String),
    /// It has a later storage version.
    #[error("is from etcd {0}, and only 3.4 to 3.7 can be read: use `kvd restore --from-etcd URL`")]
    Newer(String),
    /// etcd holds its lock.
    #[error("is in use by a running etcd: stop that first")]
    InUse,
    /// A database with data has no log.
    #[error(
        "has no write-ahead log, although etcd's database has data: give etcd's --wal-dir, or make a data directory \
         with `etcdutl snapshot restore`"
    )]
    NoLog,
    /// The files do not tell whether etcd has accepted the entry with this index.
    #[error(
        "has a request (entry {0}) that only some releases of etcd permit, so its result is unknown: start etcd again, \
         stop its clients, write any key, and stop it with SIGTERM"
    )]
    Undecided(u64),
    /// The store of etcd's v2 API has this key.
    #[error(
        "holds keys of etcd's v2 API, such as {0:?}, which kvd does not serve: delete them in etcd, or leave them \
         behind with `etcdctl snapshot save` and `snapshot restore`"
    )]
    V2Keys(String),
}

impl Defect {
    pub(crate) fn of(self, path: &Path) -> FileError {
        FileError { path: path.to_owned(), defect: self }
    }
}

impl From<prost::DecodeError> for Defect {
    fn from(error: prost::DecodeError) -> Self {
        Self::Damaged(error.to_string())
    }
}

impl From<serde_json::Error> for Defect {
    fn from(error: serde_json::Error) -> Self {
        Self::Damaged(error.to_string())
    }
}

pub(crate) fn damaged(what: impl Into<String>) -> Defect {
    Defect::Damaged(what.into())
}

/// Names the file of an error.
pub(crate) fn in_file<E: Into<Defect>>(path: &Path) -> impl Fn(E) -> FileError {
    move |error| error.into().of(path)
}
