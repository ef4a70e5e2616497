//! Classifies the errors of fjall.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use fjall::LsmError;
use quorumkv_server::data_dir::is_system_entry;

use crate::error::OpenStateError;

/// Why the database of an earlier release cannot be read.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct LegacyError(fjall::Error);

impl LegacyError {
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.io().is_some_and(quorumkv_wal::is_out_of_space)
    }

    /// Whether the disk returned other data than was written to this directory, or could not return it.
    pub(crate) fn is_damage(&self, directory: &Path) -> bool {
        match (self.io(), &self.0) {
            // Opening a database writes to it. If every file can be read, a write has failed, and nothing is lost.
            (Some(error), _) if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => {
                !is_readable(directory)
            }
            (Some(error), _) => {
                matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
            }
            (None, fjall::Error::Storage(error)) => matches!(
                error,
                LsmError::ChecksumMismatch { .. }
                    | LsmError::Decompress(_)
                    | LsmError::InvalidTag(_)
                    | LsmError::InvalidTrailer
                    | LsmError::InvalidHeader(_)
            ),
            (None, _) => false,
        }
    }

    const fn io(&self) -> Option<&io::Error> {
        match &self.0 {
            fjall::Error::Io(error) | fjall::Error::Storage(LsmError::Io(error)) => Some(error),
            _ => None,
        }
    }
}

impl From<fjall::Error> for OpenStateError {
    fn from(error: fjall::Error) -> Self {
        match error {
            fjall::Error::Locked => Self::Locked,
            other => Self::Legacy(LegacyError(other)),
        }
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
