//! Removes records from a stored batch. The others keep their offsets, timestamps and compression.

use bytes::Bytes;

use super::compression::compress;
use super::{DecodeError, Record, read_as};
use crate::core::settings::MAX_BATCH_BYTES;
use crate::wire::batch::{self, Batch, TimestampType};

/// The batch with only the records that `keep` accepts; `None` if there is none. It covers the offsets from
/// `base` to its last record, so a fetch of a removed offset gets the next record that exists.
pub(crate) fn retain(
    stored: &Bytes,
    base: i64,
    mut keep: impl FnMut(&Record<'_>) -> bool,
) -> Result<Option<Bytes>, DecodeError> {
    let header = Batch::read(stored)?;
    let (mut records, mut count, mut last, mut newest_ms) = (Vec::new(), 0, base, -1);
    read_as(&header, stored, |record| {
        if record.offset >= base && keep(&record) {
            record.encode(record.offset - base, &mut records);
            (count, last, newest_ms) = (count + 1, record.offset, newest_ms.max(record.time_ms));
        }
        true
    })?;
    if count == 0 {
        return Ok(None);
    }
    if (base, count) == (header.base, header.count()) {
        return Ok(Some(stored.clone()));
    }
    let last_delta = i32::try_from(last - base).map_err(|_| DecodeError::Malformed)?;
    let compressed = compress(header.compression(), None, records)?;
    let kind = if header.has_append_time() { TimestampType::LogAppend } else { TimestampType::Create };
    let filtered = batch::with_timestamp(
        &batch::with_records(stored, header.compression(), &compressed),
        kind,
        newest_ms,
    );
    if filtered.len() > MAX_BATCH_BYTES {
        return Err(DecodeError::TooLong);
    }
    Ok(Some(batch::compacted(&filtered, base, last_delta, count)))
}
