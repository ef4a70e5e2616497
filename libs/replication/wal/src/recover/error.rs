//! Why a log cannot be opened.

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use super::MIN_SEGMENT_BYTES;
use crate::disk::IoError;
use crate::tail::InvalidRecord;

/// How a log is damaged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The segment's header is not readable.
    #[error("the segment's header is damaged")]
    Header,
    /// The segment's header contradicts the segments before it or its name.
    #[error("the segment's header does not fit its position")]
    Misplaced,
    /// There is no valid record at a position that was durable.
    #[error("a record that was durable is damaged (the log continued at position {witness})")]
    Record {
        /// The absolute position of a record or segment that was written later.
        witness: u64,
    },
    /// The record is intact, but cannot follow those before it.
    #[error("an intact record does not follow the ones before it")]
    Contradiction(#[source] InvalidRecord),
    /// The log ends too early.
    #[error("the log ends at {last}, but is known to have reached {known_durable}")]
    TooShort {
        /// The last index recovered.
        last: u64,
        /// The index that the caller knows to have been durable.
        known_durable: u64,
    },
}

/// Why a log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Durable data is lost. Nothing was changed.
    #[error("the log is damaged in {} at offset {offset}", segment.display())]
    Damaged {
        /// The segment file.
        segment: PathBuf,
        /// The offset in the segment.
        offset: u64,
        /// The kind of damage.
        #[source]
        reason: Damage,
    },
    /// There is no log, although there must have been one.
    #[error("no log in {}, though it is known to have reached {known_durable}", directory.display())]
    Absent {
        /// The directory.
        directory: PathBuf,
        /// The index that the caller knows to have been durable.
        known_durable: NonZeroU64,
    },
    /// A segment is missing between others, or after a sealed one.
    #[error("segment {} is missing", segment.display())]
    Missing {
        /// The file that should exist.
        segment: PathBuf,
    },
    /// The segment belongs to another log.
    #[error("segment {} belongs to another log", segment.display())]
    Foreign {
        /// The segment file.
        segment: PathBuf,
    },
    /// A segment file does not have its original size.
    #[error("segment {} has {found} bytes instead of {expected}", segment.display())]
    Size {
        /// The segment file.
        segment: PathBuf,
        /// Its size.
        found: u64,
        /// The size that its header names, or that of the header.
        expected: u64,
    },
    /// The segment was written by another version of this software.
    #[error("segment {} has the unknown format {format}", segment.display())]
    Format {
        /// The segment file.
        segment: PathBuf,
        /// The format that the segment names.
        format: u32,
    },
    /// [`crate::Options::segment_bytes`] is too small.
    #[error("segments of {segment_bytes} bytes are too small; the minimum is {MIN_SEGMENT_BYTES}")]
    SegmentBytes {
        /// The configured size.
        segment_bytes: u64,
    },
    /// A file cannot be read or changed.
    #[error(transparent)]
    Io(#[from] IoError),
}

impl OpenError {
    /// Whether a part of the log itself is lost, so that only another copy can help.
    #[must_use]
    pub const fn is_loss(&self) -> bool {
        match self {
            Self::Damaged { .. }
            | Self::Absent { .. }
            | Self::Missing { .. }
            | Self::Foreign { .. }
            | Self::Size { .. } => true,
            Self::Format { .. } | Self::SegmentBytes { .. } | Self::Io(_) => false,
        }
    }
}

pub(super) fn damaged(segment: &Path, offset: u64, reason: Damage) -> OpenError {
    OpenError::Damaged { segment: segment.to_owned(), offset, reason }
}
