//! Classifies the errors of fjall.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use fjall::LsmError;
use kvd_state::conversion::ConversionError;
use kvd_state::{Cause, OpenStateError};
use quorumkv_server::data_dir::is_system_entry;

/// The error of a conversion for one of fjall in the database at `path`.
pub(crate) fn classify(path: &Path, error: fjall::Error) -> ConversionError {
    let cause = match &error {
        fjall::Error::Locked => return OpenStateError::Locked.into(),
        fjall::Error::Io(error) | fjall::Error::Storage(LsmError::Io(error)) => cause_of(error, path),
        fjall::Error::Storage(
            LsmError::ChecksumMismatch { .. }
            | LsmError::Decompress(_)
            | LsmError::InvalidTag(_)
            | LsmError::InvalidTrailer
            | LsmError::InvalidHeader(_),
        ) => Cause::Damage,
        _ => Cause::Disk,
    };
    ConversionError::OldDatabase { source: error.into(), cause }
}

fn cause_of(error: &io::Error, database: &Path) -> Cause {
    let is_damage = if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) {
        // Opening a database writes to it. If every file can be read, a write has failed, and nothing is lost.
        !is_readable(database)
    } else {
        matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
    };
    if is_damage {
        Cause::Damage
    } else if quorumkv_wal::is_out_of_space(error) {
        Cause::NoSpace
    } else {
        Cause::Disk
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
