//! The record batch format, which is the same on the wire and on disk.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use thiserror::Error;

/// The size of the batch header.
pub const HEADER_BYTES: usize = 61;

/// The base offset and length fields, which the length does not count.
const PREFIX_BYTES: usize = 12;

/// The checksum covers the bytes from here on.
const CHECKED_FROM: usize = 21;

/// The only format that Kafka 4 knows.
const MAGIC: i8 = 2;

/// Kafka's value for an unknown leader epoch.
const NO_EPOCH: i32 = -1;

/// Bits of the attributes.
const COMPRESSION: i16 = 7;
const LOG_APPEND_TIME: i16 = 1 << 3;
const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;

/// Why a batch is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum BatchError {
    /// Its size differs from its length field, or there are several batches.
    #[error("a partition's records are not exactly one batch")]
    Length,
    /// An older format.
    #[error("the batch has the format {0}, and only 2 is supported")]
    Magic(i8),
    /// The checksum does not match.
    #[error("the batch has a wrong checksum")]
    Checksum,
    /// Its header is inconsistent, or only brokers may write such a batch.
    #[error("invalid batch header: {0}")]
    Record(&'static str),
}

/// The meaning of the timestamps of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimestampType {
    /// Each record has the time that its producer gave it.
    Create,
    /// All records have the time at which the leader appended the batch.
    LogAppend,
}

/// The header before the records of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Batch {
    /// The offset of its first record.
    pub base: i64,
    /// The total size.
    pub bytes: usize,
    /// The offset delta of the last record.
    pub last_delta: i32,
    /// The base timestamp, in Unix milliseconds.
    pub first_ms: i64,
    /// The highest timestamp, in Unix milliseconds.
    pub newest_ms: i64,
    /// The producer id; −1 unless the producer is idempotent.
    pub producer: i64,
    /// The epoch of the producer.
    pub epoch: i16,
    /// The sequence number of the first record.
    pub sequence: i32,
    attributes: i16,
    count: i32,
}

impl Batch {
    /// Decodes the header of a batch.
    ///
    /// # Errors
    /// [`BatchError`].
    pub fn read(mut bytes: &[u8]) -> Result<Self, BatchError> {
        if bytes.len() < HEADER_BYTES {
            return Err(BatchError::Length);
        }
        let (base, length, _leader_epoch) = (bytes.get_i64(), bytes.get_i32(), bytes.get_i32());
        let magic = bytes.get_i8();
        if magic != MAGIC {
            return Err(BatchError::Magic(magic));
        }
        let length = usize::try_from(length).map_err(|_| BatchError::Length)?;
        if length < HEADER_BYTES - PREFIX_BYTES {
            return Err(BatchError::Length);
        }
        let _checksum = bytes.get_u32();
        let (attributes, last_delta) = (bytes.get_i16(), bytes.get_i32());
        let (first_ms, newest_ms) = (bytes.get_i64(), bytes.get_i64());
        let (producer, epoch, sequence) = (bytes.get_i64(), bytes.get_i16(), bytes.get_i32());
        let count = bytes.get_i32();
        let bytes = length + PREFIX_BYTES;
        Ok(Self {
            base,
            bytes,
            last_delta,
            first_ms,
            newest_ms,
            producer,
            epoch,
            sequence,
            attributes,
            count,
        })
    }

    /// Checks that the bytes are one whole batch with the right checksum.
    ///
    /// # Errors
    /// [`BatchError`].
    pub fn verify(bytes: &[u8]) -> Result<Self, BatchError> {
        let batch = Self::read(bytes)?;
        if batch.bytes != bytes.len() {
            return Err(BatchError::Length);
        }
        let checksum =
            u32::from_be_bytes(bytes[CHECKED_FROM - 4..CHECKED_FROM].try_into().expect("four bytes"));
        if crc32c::crc32c(&bytes[CHECKED_FROM..]) != checksum {
            return Err(BatchError::Checksum);
        }
        Ok(batch)
    }

    /// Validates a produced batch: complete, with a valid checksum and a consistent header. No record is
    /// decoded.
    ///
    /// # Errors
    /// [`BatchError`].
    pub fn check(bytes: &[u8]) -> Result<Self, BatchError> {
        let batch = Self::verify(bytes)?;
        let problem = if batch.count < 1 || batch.last_delta.checked_add(1) != Some(batch.count) {
            "its count and its last offset disagree"
        } else if batch.attributes & CONTROL != 0 {
            "only brokers write control batches"
        } else if batch.attributes & TRANSACTIONAL != 0 {
            "this broker does not support transactions"
        } else if batch.producer >= 0 && (batch.sequence < 0 || batch.epoch < 0) {
            "it has a producer id but no sequence"
        } else if batch.attributes & COMPRESSION > 4 {
            "its compression is unknown"
        } else {
            return Ok(batch);
        };
        Err(BatchError::Record(problem))
    }

    /// The number of its records. After compaction it may have fewer records than offsets.
    #[must_use]
    pub const fn count(&self) -> i32 {
        self.count
    }

    /// This header with another base offset.
    #[must_use]
    pub const fn at(self, base: i64) -> Self {
        Self { base, ..self }
    }

    /// This header as the producer wrote it: with base offset 0 and create times.
    #[must_use]
    pub const fn as_created(self) -> Self {
        Self { base: 0, attributes: self.attributes & !LOG_APPEND_TIME, ..self }
    }

    /// The offset after its last record.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.base.saturating_add(i64::from(self.last_delta) + 1)
    }

    /// The sequence number of the last record. Sequences wrap to 0.
    #[must_use]
    pub const fn last_sequence(&self) -> i32 {
        advance(self.sequence, self.last_delta)
    }

    /// Whether its records are compressed with zstd, which not all clients can read.
    #[must_use]
    pub const fn is_zstd(&self) -> bool {
        self.attributes & COMPRESSION == 4
    }

    /// Kafka's id of the compression codec.
    #[must_use]
    pub const fn compression(&self) -> i16 {
        self.attributes & COMPRESSION
    }

    /// Whether the timestamp type is `LogAppendTime`.
    #[must_use]
    pub const fn has_append_time(&self) -> bool {
        self.attributes & LOG_APPEND_TIME != 0
    }
}

/// Advances a sequence number, wrapping to 0.
#[must_use]
pub const fn advance(sequence: i32, by: i32) -> i32 {
    match sequence.checked_add(by) {
        Some(next) => next,
        None => by - (i32::MAX - sequence) - 1,
    }
}

/// A copy with this base offset and leader epoch. The checksum covers neither.
#[must_use]
pub fn with_base_offset(batch: &Bytes, base: i64, leader_epoch: i32) -> Bytes {
    let mut copy = BytesMut::with_capacity(batch.len());
    copy.extend_from_slice(&base.to_be_bytes());
    copy.extend_from_slice(&batch[8..12]);
    copy.extend_from_slice(&leader_epoch.to_be_bytes());
    copy.extend_from_slice(&batch[16..]);
    copy.freeze()
}

/// A copy with the id, epoch and sequence of an idempotent producer.
#[must_use]
pub fn with_producer(batch: &Bytes, producer: i64, epoch: i16, sequence: i32) -> Bytes {
    let mut copy = batch.to_vec();
    copy[43..51].copy_from_slice(&producer.to_be_bytes());
    copy[51..53].copy_from_slice(&epoch.to_be_bytes());
    copy[53..57].copy_from_slice(&sequence.to_be_bytes());
    with_checksum(copy)
}

/// A copy with this timestamp type and highest timestamp.
#[must_use]
pub fn with_timestamp(batch: &Bytes, kind: TimestampType, newest_ms: i64) -> Bytes {
    let mut copy = batch.to_vec();
    let bit = if kind == TimestampType::LogAppend { LOG_APPEND_TIME } else { 0 };
    set_attributes(&mut copy, LOG_APPEND_TIME, bit);
    copy[35..43].copy_from_slice(&newest_ms.to_be_bytes());
    with_checksum(copy)
}

/// A copy of the header with other records, in this compression.
#[must_use]
pub fn with_records(batch: &Bytes, compression: i16, records: &[u8]) -> Bytes {
    let mut copy = [&batch[..HEADER_BYTES], records].concat();
    let length = i32::try_from(copy.len() - PREFIX_BYTES).unwrap_or(i32::MAX);
    copy[8..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    set_attributes(&mut copy, COMPRESSION, compression);
    with_checksum(copy)
}

/// A copy for compaction, with a new base offset and count. Its leader epoch is cleared, which is how
/// [`is_compacted`] distinguishes it from a produced batch.
#[must_use]
pub fn compacted(batch: &Bytes, base: i64, last_delta: i32, count: i32) -> Bytes {
    let mut compacted = Vec::from(with_base_offset(batch, base, NO_EPOCH));
    compacted[23..27].copy_from_slice(&last_delta.to_be_bytes());
    compacted[57..61].copy_from_slice(&count.to_be_bytes());
    with_checksum(compacted)
}

/// Whether compaction has changed the stored batch that begins here.
#[must_use]
pub fn is_compacted(batch: &[u8]) -> bool {
    batch.get(12..16) == Some(&NO_EPOCH.to_be_bytes()[..])
}

/// Recomputes the checksum.
pub(crate) fn with_checksum(mut batch: Vec<u8>) -> Bytes {
    let checksum = crc32c::crc32c(&batch[CHECKED_FROM..]);
    batch[CHECKED_FROM - 4..CHECKED_FROM].copy_from_slice(&checksum.to_be_bytes());
    batch.into()
}

/// Encodes a batch with a single record.
#[must_use]
pub fn single(key: &[u8], value: &[u8], time_ms: i64) -> Bytes {
    keyed(key, Some(value), time_ms)
}

/// Encodes a batch with a single record, which is a tombstone if it has no value.
#[must_use]
pub fn keyed(key: &[u8], value: Option<&[u8]>, time_ms: i64) -> Bytes {
    let mut record = BytesMut::new();
    record.put_u8(0);
    record.put_slice(&[0, 0]);
    for part in [Some(key), value] {
        put_varint(&mut record, part.map_or(-1, |part| i64::try_from(part.len()).unwrap_or(i64::MAX)));
        record.put_slice(part.unwrap_or_default());
    }
    put_varint(&mut record, 0);
    let mut body = BytesMut::new();
    body.put_i16(0);
    body.put_i32(0);
    body.put_i64(time_ms);
    body.put_i64(time_ms);
    body.put_i64(-1);
    body.put_i16(-1);
    body.put_i32(-1);
    body.put_i32(1);
    put_varint(&mut body, i64::try_from(record.len()).unwrap_or(i64::MAX));
    body.put_slice(&record);
    let mut all = BytesMut::with_capacity(HEADER_BYTES + record.len());
    all.put_i64(0);
    all.put_i32(i32::try_from(body.len() + 9).unwrap_or(i32::MAX));
    all.put_i32(-1);
    all.put_i8(2);
    all.put_u32(crc32c::crc32c(&body));
    all.put_slice(&body);
    all.freeze()
}

/// Writes a zigzag varint.
pub(crate) fn put_varint(out: &mut impl BufMut, value: i64) {
    let mut left = ((value << 1) ^ (value >> 63)).cast_unsigned();
    while left >= 0x80 {
        out.put_u8(u8::try_from(left & 0x7f).expect("7 bits") | 0x80);
        left >>= 7;
    }
    out.put_u8(u8::try_from(left).expect("7 bits"));
}

fn set_attributes(batch: &mut [u8], mask: i16, bits: i16) {
    let attributes = (i16::from_be_bytes([batch[21], batch[22]]) & !mask) | bits;
    batch[21..23].copy_from_slice(&attributes.to_be_bytes());
}
