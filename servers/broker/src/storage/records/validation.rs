//! Checks the records of a produced batch against the settings of its topic, and recomputes what Kafka
//! recomputes: the highest timestamp, the type of the timestamps, the offset deltas and the compression.

use bytes::Bytes;
use thiserror::Error;

use super::compression::{MAX_UNPACKED, pack};
use super::{Unreadable, read_as};
use crate::core::settings::Admission;
use crate::wire::ErrorCode;
use crate::wire::batch::{self, Batch, TimestampType};

/// Why the records of a batch are refused.
#[derive(Debug, Error)]
pub enum Refusal {
    /// They are not those that the header announces.
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    /// One of them has no key.
    #[error("a compacted topic accepts no record without a key")]
    NullKey,
    /// One of them has this timestamp.
    #[error("the timestamp {0} is further from the broker's clock than the topic permits")]
    Timestamp(i64),
    /// They would have to be opened, and are too long for that.
    #[error(
        "a topic that is compacted or has a compression.type accepts {MAX_UNPACKED} decompressed bytes in a batch"
    )]
    TooLong,
    /// They exceed `max.message.bytes` in the compression of their topic.
    #[error("the batch exceeds max.message.bytes in the compression.type of its topic")]
    Grown,
    /// The batches before them in the request have used up the memory for another compression.
    #[error("the request grows too much in the compression.type of its topics: retry the batch")]
    Deferred,
}

impl Refusal {
    /// The error for the producer.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Unreadable(_) | Self::NullKey => ErrorCode::InvalidRecord,
            Self::Timestamp(_) => ErrorCode::InvalidTimestamp,
            Self::TooLong | Self::Grown => ErrorCode::MessageTooLarge,
            Self::Deferred => ErrorCode::RequestTimedOut,
        }
    }
}

/// The batch as it is to be stored: the same bytes, unless its producer got a derived field wrong or the topic
/// demands another compression. A batch that is too long, or has a bad header or checksum, is returned
/// unchanged, for the core to name the fault.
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
            refusal = Some(Refusal::Timestamp(record.time_ms));
        }
        refusal.is_none()
    });
    match read {
        Ok(()) => {}
        Err(Unreadable::TooLong) if admission.needs_keys || !is_encoded => refusal = Some(Refusal::TooLong),
        // Kafka has no such limit, so the header has to be trusted.
        Err(Unreadable::TooLong) => newest_ms = sent.newest_ms.max(sent.first_ms),
        Err(error) => refusal = Some(error.into()),
    }
    let is_right = refusal.is_none() && is_encoded && newest_ms == sent.newest_ms && !sent.has_append_time();
    // A new checksum must not cover up a wrong one, nor a new compression an excess of bytes.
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
        stored = batch::refilled(bytes, compression, &pack(compression, admission.gzip_level, records)?);
    }
    Ok(batch::stamped(&stored, TimestampType::Create, newest_ms))
}
