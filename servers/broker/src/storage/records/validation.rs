//! Checks the records of a produced batch against the settings of its topic, and recomputes what Kafka
//! recomputes: the highest timestamp, the type of the timestamps, the offset deltas and the compression.

use bytes::Bytes;
use thiserror::Error;

use super::compression::{MAX_DECOMPRESSED, compress};
use super::{DecodeError, read_as};
use crate::core::settings::{Admission, InvalidTimestamp};
use crate::wire::ErrorCode;
use crate::wire::batch::{self, Batch, TimestampType};

/// Why the records of a batch are refused.
#[derive(Debug, Error)]
pub enum Refusal {
    /// The records cannot be decoded.
    #[error(transparent)]
    DecodeError(#[from] DecodeError),
    /// A record has no key.
    #[error("a compacted topic requires a key in every record")]
    NullKey,
    /// A record's timestamp is out of range.
    #[error(transparent)]
    Timestamp(InvalidTimestamp),
    /// The records must be decoded, and exceed the decompression limit.
    #[error(
        "a topic that is compacted or has a compression.type accepts {MAX_DECOMPRESSED} decompressed bytes in a batch"
    )]
    TooLong,
    /// They exceed `max.message.bytes` in the compression of their topic.
    #[error("the batch exceeds max.message.bytes in the compression.type of its topic")]
    Grown,
    /// Earlier batches of the request have used up the memory for recompression.
    #[error("the request grows too much in the compression.type of its topics: retry the batch")]
    Deferred,
}

impl Refusal {
    /// The error for the producer.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::DecodeError(_) | Self::NullKey => ErrorCode::InvalidRecord,
            Self::Timestamp(_) => ErrorCode::InvalidTimestamp,
            Self::TooLong | Self::Grown => ErrorCode::MessageTooLarge,
            Self::Deferred => ErrorCode::RequestTimedOut,
        }
    }
}

/// Returns the batch to store: unchanged, unless a derived field is wrong or the topic requires another
/// compression. A batch that is too large, or has a bad header or checksum, is returned unchanged for the
/// core to reject.
///
/// # Errors
/// [`Refusal`].
pub fn validated(bytes: &Bytes, admission: &Admission, now_ms: i64) -> Result<Bytes, Refusal> {
    let Ok(sent) = Batch::read(bytes) else { return Ok(bytes.clone()) };
    let header = sent.as_created();
    let compression = admission.compression.unwrap_or_else(|| sent.compression());
    let (mut newest_ms, mut is_encoded, mut refusal) = (-1, compression == sent.compression(), None);
    let read = read_as(&header, bytes, |record| {
        newest_ms = newest_ms.max(record.time_ms);
        is_encoded &= record.offset == record.delta;
        if admission.needs_keys && record.key.is_none() {
            refusal = Some(Refusal::NullKey);
        } else if !admission.permits(record.time_ms, now_ms) {
            refusal = Some(Refusal::Timestamp(InvalidTimestamp(record.time_ms)));
        }
        refusal.is_none()
    });
    match read {
        Ok(()) => {}
        Err(DecodeError::TooLong) if admission.needs_keys || !is_encoded => refusal = Some(Refusal::TooLong),
        // Kafka has no such limit, so the header must be trusted.
        Err(DecodeError::TooLong) => newest_ms = sent.newest_ms.max(sent.first_ms),
        Err(error) => refusal = Some(error.into()),
    }
    let is_right = refusal.is_none() && is_encoded && newest_ms == sent.newest_ms && !sent.has_append_time();
    // Re-encoding must not mask a bad checksum or an oversized batch.
    if is_right || Batch::check(bytes).is_err() || (!is_encoded && bytes.len() > admission.max_bytes) {
        return Ok(bytes.clone());
    }
    if let Some(refusal) = refusal {
        return Err(refusal);
    }
    let mut stored = bytes.clone();
    if !is_encoded {
        let mut records = Vec::new();
        read_as(&header, bytes, |record| {
            record.encode(record.offset, &mut records);
            true
        })?;
        stored =
            batch::with_records(bytes, compression, &compress(compression, admission.gzip_level, records)?);
    }
    Ok(batch::with_timestamp(&stored, TimestampType::Create, newest_ms))
}
