//! Decodes the records inside a batch, for a search by time and for the page. Neither producing nor fetching
//! opens a batch.

use std::collections::VecDeque;
use std::io::Read;

use bytes::{Buf, Bytes};
use ruzstd::decoding::errors::FrameDecoderError;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use thiserror::Error;

use crate::wire::batch::{BadBatch, Batch, HEADER_BYTES};

/// The most bytes that a batch may have when it is unpacked.
const MAX_UNPACKED: u64 = 64 << 20;

/// The framing that Java's clients put around snappy.
const XERIAL: &[u8] = b"\x82SNAPPY\0";
const XERIAL_HEADER: usize = 16;

/// A record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// Its offset.
    pub offset: i64,
    /// Its time, in milliseconds since 1970.
    pub time_ms: i64,
    /// Its key.
    pub key: Option<Bytes>,
    /// Its value; `None` for one that says that the key is gone.
    pub value: Option<Bytes>,
    /// Its headers.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// Why a batch cannot be read.
#[derive(Debug, Error)]
pub enum Unreadable {
    /// It is no batch.
    #[error(transparent)]
    Batch(#[from] BadBatch),
    /// It cannot be unpacked.
    #[error("the records cannot be unpacked: {0}")]
    Packed(String),
    /// It has other records than it says.
    #[error("the records are malformed")]
    Malformed,
}

/// Has `each` look at the records of a batch, until it returns false. They may be millions, so they are not
/// kept.
///
/// # Errors
/// [`Unreadable`].
pub fn read(batch: &Bytes, mut each: impl FnMut(Record) -> bool) -> Result<(), Unreadable> {
    let header = Batch::read(batch)?;
    let end = header.bytes.min(batch.len());
    let packed = batch.slice(HEADER_BYTES..end);
    let first_ms = i64::from_be_bytes(batch[27..35].try_into().expect("eight bytes"));
    let mut bytes = unpack(header.compression(), packed)?;
    for _ in 0..=header.last_delta {
        let length = usize::try_from(number(&mut bytes)?).map_err(|_| Unreadable::Malformed)?;
        let mut record = take(&mut bytes, length)?;
        take(&mut record, 1)?;
        let (time, delta) = (number(&mut record)?, number(&mut record)?);
        // The producer chose the delta, and nobody has checked it on the way.
        let is_within = (0..=i64::from(header.last_delta)).contains(&delta);
        let offset = header.base.checked_add(delta).filter(|_| is_within).ok_or(Unreadable::Malformed)?;
        let (key, value) = (text(&mut record)?, text(&mut record)?);
        let count = number(&mut record)?;
        let mut headers = Vec::new();
        for _ in 0..count {
            headers.push((text(&mut record)?.unwrap_or_default(), text(&mut record)?));
        }
        let time_ms = if header.has_append_time() { header.newest_ms } else { first_ms.saturating_add(time) };
        if !each(Record { offset, time_ms, key, value, headers }) {
            break;
        }
    }
    Ok(())
}

/// The last records of several batches: so many at most, and none after a batch that cannot be read.
#[must_use]
pub fn last(batches: &Bytes, most: usize) -> VecDeque<Record> {
    let (mut rest, mut records) = (batches.clone(), VecDeque::new());
    while let Ok(header) = Batch::read(&rest)
        && header.bytes <= rest.len()
    {
        let batch = rest.split_to(header.bytes);
        let read = read(&batch, |record| {
            if records.len() == most {
                records.pop_front();
            }
            records.push_back(record);
            true
        });
        if read.is_err() {
            break;
        }
    }
    records
}

fn take(bytes: &mut Bytes, length: usize) -> Result<Bytes, Unreadable> {
    if bytes.len() < length { Err(Unreadable::Malformed) } else { Ok(bytes.split_to(length)) }
}

fn text(bytes: &mut Bytes) -> Result<Option<Bytes>, Unreadable> {
    match usize::try_from(number(bytes)?) {
        Ok(length) => take(bytes, length).map(Some),
        Err(_) => Ok(None),
    }
}

/// A number in as many bytes as it needs, small negative ones in few as well.
fn number(bytes: &mut Bytes) -> Result<i64, Unreadable> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        if !bytes.has_remaining() {
            return Err(Unreadable::Malformed);
        }
        let byte = bytes.get_u8();
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
        }
    }
    Err(Unreadable::Malformed)
}

fn unpack(compression: i16, packed: Bytes) -> Result<Bytes, Unreadable> {
    let all = |reader: &mut dyn Read| {
        let mut unpacked = Vec::new();
        let read = reader.take(MAX_UNPACKED + 1).read_to_end(&mut unpacked);
        read.map_err(|error| Unreadable::Packed(error.to_string()))?;
        if unpacked.len() as u64 > MAX_UNPACKED {
            return Err(too_long());
        }
        Ok(Bytes::from(unpacked))
    };
    match compression {
        0 => Ok(packed),
        1 => all(&mut flate2::read::MultiGzDecoder::new(&packed[..])),
        2 => snappy(&packed),
        3 => all(&mut lz4_flex::frame::FrameDecoder::new(&packed[..])),
        4 => zstd(&packed),
        other => Err(Unreadable::Packed(format!("nobody knows the compression {other}"))),
    }
}

fn too_long() -> Unreadable {
    Unreadable::Packed(format!("they have more than {MAX_UNPACKED} bytes"))
}

/// The decoder's `Read` would not do: it unpacks a whole window before it returns a byte, and the producer
/// chooses the size of that.
fn zstd(mut packed: &[u8]) -> Result<Bytes, Unreadable> {
    let failed = |error: FrameDecoderError| Unreadable::Packed(error.to_string());
    let limit = usize::try_from(MAX_UNPACKED).unwrap_or(usize::MAX);
    let mut decoder = FrameDecoder::new();
    decoder.init(&mut packed).map_err(failed)?;
    let is_whole = decoder.decode_blocks(packed, BlockDecodingStrategy::UptoBytes(limit)).map_err(failed)?;
    if !is_whole || decoder.can_collect() > limit {
        return Err(too_long());
    }
    Ok(decoder.collect().unwrap_or_default().into())
}

fn snappy(packed: &[u8]) -> Result<Bytes, Unreadable> {
    let block = |block: &[u8], limit: usize| {
        let failed = |error: snap::Error| Unreadable::Packed(error.to_string());
        if snap::raw::decompress_len(block).map_err(failed)? > limit {
            return Err(too_long());
        }
        snap::raw::Decoder::new().decompress_vec(block).map_err(failed)
    };
    let limit = usize::try_from(MAX_UNPACKED).unwrap_or(usize::MAX);
    let Some(mut blocks) = packed.strip_prefix(XERIAL).and_then(|_| packed.get(XERIAL_HEADER..)) else {
        return block(packed, limit).map(Bytes::from);
    };
    let mut unpacked = Vec::new();
    while blocks.len() >= 4 {
        let length = blocks.get_u32() as usize;
        let (next, rest) = blocks.split_at_checked(length).ok_or(Unreadable::Malformed)?;
        unpacked.extend(block(next, limit - unpacked.len())?);
        blocks = rest;
    }
    Ok(unpacked.into())
}

#[cfg(test)]
mod tests {
    use quorumkv_fuzzing::peak_of;

    use super::*;

    #[test]
    fn a_large_window_does_not_lift_the_limit_on_unpacked_bytes() {
        // A zstd frame with a window of 1 GiB, and as many zeros in blocks that repeat one byte 2^17 times.
        let mut packed = b"\x28\xb5\x2f\xfd\x00\xa0".to_vec();
        packed.extend(b"\x02\x00\x10\x00".repeat(8 << 10));
        let (unpacked, taken) = peak_of(|| unpack(4, packed.into()).map(drop));
        assert_eq!(unpacked.map_err(|error| error.to_string()), Err(too_long().to_string()));
        assert!(taken as u64 <= 4 * MAX_UNPACKED, "it took {taken} bytes");
    }
}
