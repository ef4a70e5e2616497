//! Classifies the errors of fjall.

use std::io;

use fjall::LsmError;
use kvd_state::conversion::ConversionError;
use kvd_state::{Cause, OpenStateError};

/// The error of a conversion for one of fjall.
pub(crate) fn classify(error: fjall::Error) -> ConversionError {
    let cause = match &error {
        fjall::Error::Locked => return OpenStateError::Locked.into(),
        fjall::Error::Io(error) | fjall::Error::Storage(LsmError::Io(error)) => cause_of(error),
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

/// An error of the disk says nothing about the data.
fn cause_of(error: &io::Error) -> Cause {
    if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData) {
        Cause::Damage
    } else if quorumkv_wal::is_out_of_space(error) {
        Cause::NoSpace
    } else {
        Cause::Disk
    }
}
