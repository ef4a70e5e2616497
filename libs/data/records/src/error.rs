//! Errors in the input itself. They propagate through readers, so they are wrapped in [`io::Error`].

use std::io::{self, ErrorKind};

use quorumkv_protocol::Limit;

use crate::record::Record;

/// The maximum size of a value that nodes accept by default, in bytes.
pub const MAX_VALUE_BYTES: usize = 8 << 20;

/// A defect at a known line of the input.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct Malformed {
    /// The line, counted from 1.
    pub line: u64,
    problem: String,
    /// Whether the record is well formed, but too large for a node.
    pub is_too_large: bool,
}

impl Malformed {
    /// The one that an error wraps, if any.
    pub fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

/// An input that may be intact, in a format that is not supported. The text says what to do with it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unsupported(pub(crate) &'static str);

impl Unsupported {
    /// The one that an error wraps, if any.
    pub fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

/// Whether an error is caused by the input's content rather than by I/O.
pub fn is_defect(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
}

/// Adds the line to a defect that a decoder has found.
pub fn located(error: io::Error, line: u64) -> io::Error {
    if !is_defect(&error) || Malformed::within(&error).is_some() {
        return error;
    }
    io::Error::new(error.kind(), Malformed { line, problem: error.to_string(), is_too_large: false })
}

/// Refuses a record whose key no node accepts, or whose value exceeds `values`, before it is copied or queued.
pub fn check_size(record: &Record, line: u64, values: Limit) -> io::Result<()> {
    let parts = [("key", record.key.len(), Limit::KeyBytes), ("value", record.value.len(), values)];
    let Some((name, length, limit)) =
        parts.into_iter().find(|(_, length, limit)| limit.check(*length).is_err())
    else {
        return Ok(());
    };
    let problem = format!("the {name} has {length} bytes, and the limit is {}", limit.value());
    Err(io::Error::new(ErrorKind::InvalidData, Malformed { line, problem, is_too_large: true }))
}

/// A defect of the input as a whole, or one whose line the caller adds.
pub fn invalid(problem: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, problem.into())
}

/// A defect in this line.
pub fn malformed(line: u64, problem: impl Into<String>) -> io::Error {
    located(invalid(problem), line)
}
