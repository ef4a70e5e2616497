//! The headers of batches of records, which a producer sends, a broker stores, and a consumer gets.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use thiserror::Error;

/// The bytes before the records.
pub const HEADER_BYTES: usize = 61;

/// The bytes that stand before what the length counts.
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
pub enum BadBatch {
    /// It is shorter or longer than it says, or not the only one.
    #[error("a partition's records are not exactly one batch")]
    Length,
    /// An older format.
    #[error("the batch has the format {0}, and only 2 is supported")]
    Magic(i8),
    /// The checksum does not fit the bytes.
    #[error("the batch has a wrong checksum")]
    Checksum,
    /// Its numbers contradict each other, or it is one that only brokers write.
    #[error("the batch contradicts itself: {0}")]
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
    /// All its bytes.
    pub bytes: usize,
    /// The number of the last record, from 0 on.
    pub last_delta: i32,
    /// The time that the records count theirs from, in milliseconds since 1970.
    pub first_ms: i64,
    /// The time of the newest record, in milliseconds since 1970.
    pub newest_ms: i64,
    /// The id of its producer; −1 if that producer does not number its batches.
    pub producer: i64,
    /// The epoch of the producer.
    pub epoch: i16,
    /// The producer's number for the first record.
    pub sequence: i32,
    attributes: i16,
    count: i32,
}

impl Batch {
    /// Reads the beginning of a batch.
    ///
    /// # Errors
    /// [`BadBatch`].
    pub fn read(mut bytes: &[u8]) -> Result<Self, BadBatch> {
        if bytes.len() < HEADER_BYTES {
            return Err(BadBatch::Length);
        }
        let (base, length, _leader_epoch) = (bytes.get_i64(), bytes.get_i32(), bytes.get_i32());
        let magic = bytes.get_i8();
        if magic != MAGIC {
            return Err(BadBatch::Magic(magic));
        }
        let length = usize::try_from(length).map_err(|_| BadBatch::Length)?;
        if length < HEADER_BYTES - PREFIX_BYTES {
            return Err(BadBatch::Length);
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
    /// [`BadBatch`].
    pub fn verify(bytes: &[u8]) -> Result<Self, BadBatch> {
        let batch = Self::read(bytes)?;
        if batch.bytes != bytes.len() {
            return Err(BadBatch::Length);
        }
        let checksum =
            u32::from_be_bytes(bytes[CHECKED_FROM - 4..CHECKED_FROM].try_into().expect("four bytes"));
        if crc32c::crc32c(&bytes[CHECKED_FROM..]) != checksum {
            return Err(BadBatch::Checksum);
        }
        Ok(batch)
    }

    /// Checks what a client wants to append: one whole batch, undamaged, whose numbers fit each other. No
    /// record is read.
    ///
    /// # Errors
    /// [`BadBatch`].
    pub fn check(bytes: &[u8]) -> Result<Self, BadBatch> {
        let batch = Self::verify(bytes)?;
        let problem = if batch.count < 1 || batch.last_delta.checked_add(1) != Some(batch.count) {
            "its count and its last offset disagree"
        } else if batch.attributes & CONTROL != 0 {
            "only brokers write control batches"
        } else if batch.attributes & TRANSACTIONAL != 0 {
            "this broker has no transactions"
        } else if batch.producer >= 0 && (batch.sequence < 0 || batch.epoch < 0) {
            "its producer has an identity and no sequence"
        } else if batch.attributes & COMPRESSION > 4 {
            "its compression is not known"
        } else {
            return Ok(batch);
        };
        Err(BadBatch::Record(problem))
    }

    /// The number of its records. After compaction it may have fewer records than offsets.
    #[must_use]
    pub const fn count(&self) -> i32 {
        self.count
    }

    /// The same from another offset on.
    #[must_use]
    pub const fn at(self, base: i64) -> Self {
        Self { base, ..self }
    }

    /// The same as its producer made it: from offset 0 on, with the records' own timestamps.
    #[must_use]
    pub const fn as_created(self) -> Self {
        Self { base: 0, attributes: self.attributes & !LOG_APPEND_TIME, ..self }
    }

    /// The offset after its last record.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.base.saturating_add(i64::from(self.last_delta) + 1)
    }

    /// The producer's number for the last record. After the highest comes 0.
    #[must_use]
    pub const fn last_sequence(&self) -> i32 {
        advance(self.sequence, self.last_delta)
    }

    /// Whether its records are compressed with zstd, which not all clients can read.
    #[must_use]
    pub const fn is_zstd(&self) -> bool {
        self.attributes & COMPRESSION == 4
    }

    /// How its records are compressed, as a number.
    #[must_use]
    pub const fn compression(&self) -> i16 {
        self.attributes & COMPRESSION
    }

    /// Whether its records have the time at which it was appended.
    #[must_use]
    pub const fn has_append_time(&self) -> bool {
        self.attributes & LOG_APPEND_TIME != 0
    }
}

/// A producer's number some records later.
#[must_use]
pub const fn advance(sequence: i32, by: i32) -> i32 {
    match sequence.checked_add(by) {
        Some(next) => next,
        None => by - (i32::MAX - sequence) - 1,
    }
}

/// The same batch with its place in the partition, which is outside of what the producer's checksum covers.
#[must_use]
pub fn placed(batch: &Bytes, base: i64, leader_epoch: i32) -> Bytes {
    let mut placed = BytesMut::with_capacity(batch.len());
    placed.extend_from_slice(&base.to_be_bytes());
    placed.extend_from_slice(&batch[8..12]);
    placed.extend_from_slice(&leader_epoch.to_be_bytes());
    placed.extend_from_slice(&batch[16..]);
    placed.freeze()
}

/// The same batch as a producer sends it that numbers its records.
#[must_use]
pub fn numbered(batch: &Bytes, producer: i64, epoch: i16, sequence: i32) -> Bytes {
    let mut numbered = batch.to_vec();
    numbered[43..51].copy_from_slice(&producer.to_be_bytes());
    numbered[51..53].copy_from_slice(&epoch.to_be_bytes());
    numbered[53..57].copy_from_slice(&sequence.to_be_bytes());
    sealed(numbered)
}

/// The same batch with this type of timestamps, and this highest one.
#[must_use]
pub fn stamped(batch: &Bytes, kind: TimestampType, newest_ms: i64) -> Bytes {
    let mut stamped = batch.to_vec();
    let bit = if kind == TimestampType::LogAppend { LOG_APPEND_TIME } else { 0 };
    set_attributes(&mut stamped, LOG_APPEND_TIME, bit);
    stamped[35..43].copy_from_slice(&newest_ms.to_be_bytes());
    sealed(stamped)
}

/// The header of a batch with other records, which have this compression.
#[must_use]
pub fn refilled(batch: &Bytes, compression: i16, records: &[u8]) -> Bytes {
    let mut refilled = [&batch[..HEADER_BYTES], records].concat();
    let length = i32::try_from(refilled.len() - PREFIX_BYTES).unwrap_or(i32::MAX);
    refilled[8..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    set_attributes(&mut refilled, COMPRESSION, compression);
    sealed(refilled)
}

/// The same batch after compaction: from `base` on, with so many records. It loses its leader epoch, by which
/// [`is_compacted`] tells it from the batch that was produced.
#[must_use]
pub fn compacted(batch: &Bytes, base: i64, last_delta: i32, count: i32) -> Bytes {
    let mut compacted = Vec::from(placed(batch, base, NO_EPOCH));
    compacted[23..27].copy_from_slice(&last_delta.to_be_bytes());
    compacted[57..61].copy_from_slice(&count.to_be_bytes());
    sealed(compacted)
}

/// Whether compaction has changed the stored batch that begins here.
#[must_use]
pub fn is_compacted(batch: &[u8]) -> bool {
    batch.get(12..16) == Some(&NO_EPOCH.to_be_bytes()[..])
}

/// The batch with the checksum of its bytes.
pub(crate) fn sealed(mut batch: Vec<u8>) -> Bytes {
    let checksum = crc32c::crc32c(&batch[CHECKED_FROM..]);
    batch[CHECKED_FROM - 4..CHECKED_FROM].copy_from_slice(&checksum.to_be_bytes());
    batch.into()
}

/// One record as a batch.
#[must_use]
pub fn single(key: &[u8], value: &[u8], time_ms: i64) -> Bytes {
    let mut record = BytesMut::new();
    record.put_u8(0);
    record.put_slice(&[0, 0]);
    for part in [key, value] {
        put_varint(&mut record, i64::try_from(part.len()).unwrap_or(i64::MAX));
        record.put_slice(part);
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
