//! Compresses the records of a batch, and decompresses them within a limit.

use std::io::{self, Read, Write};
use std::panic::catch_unwind;

use bytes::{Buf, BufMut, Bytes};
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use ruzstd::decoding::errors::FrameDecoderError;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use super::Unreadable;

/// The most bytes that the records of a batch may decompress to.
pub(super) const MAX_UNPACKED: usize = 64 << 20;

/// The framing that Java's clients put around snappy.
const XERIAL: &[u8] = b"\x82SNAPPY\0";
const XERIAL_HEADER: usize = 16;

/// The bytes that Java's clients compress into one block of snappy.
const XERIAL_BLOCK: usize = 32 << 10;

/// Compresses with the codec that has this number, in the framing that Kafka's brokers write.
pub(super) fn pack(compression: i16, gzip_level: Option<u32>, plain: Vec<u8>) -> Result<Vec<u8>, Unreadable> {
    let packed = match compression {
        0 => Ok(plain),
        1 => {
            let level = gzip_level.map(flate2::Compression::new).unwrap_or_default();
            let mut gzip = flate2::write::GzEncoder::new(Vec::new(), level);
            gzip.write_all(&plain).and_then(|()| gzip.finish())
        }
        2 => pack_snappy(&plain),
        3 => {
            let mut lz4 =
                FrameEncoder::with_frame_info(FrameInfo::new().block_size(BlockSize::Max64KB), Vec::new());
            lz4.write_all(&plain).and_then(|()| Ok(lz4.finish()?))
        }
        _ => Ok(pack_zstd(&plain)),
    };
    packed.map_err(|error| Unreadable::Packed(error.to_string()))
}

fn pack_snappy(plain: &[u8]) -> io::Result<Vec<u8>> {
    // The version of the framing, and the oldest one that can read it.
    let mut packed = [XERIAL, &[0, 0, 0, 1, 0, 0, 0, 1]].concat();
    let mut encoder = snap::raw::Encoder::new();
    for block in plain.chunks(XERIAL_BLOCK) {
        let block = encoder.compress_vec(block)?;
        packed.put_u32(u32::try_from(block.len()).map_err(io::Error::other)?);
        packed.extend(block);
    }
    Ok(packed)
}

/// The encoder is young, and its output replaces acknowledged records. So that is decoded again, and raw
/// blocks are the fallback.
fn pack_zstd(plain: &[u8]) -> Vec<u8> {
    let is_right = |packed: &Vec<u8>| {
        let mut unpacked = Vec::new();
        zstd(&mut unpacked, packed).is_ok() && unpacked == plain
    };
    let packed = catch_unwind(|| compress_to_vec(plain, CompressionLevel::Fastest)).ok();
    packed.filter(is_right).unwrap_or_else(|| compress_to_vec(plain, CompressionLevel::Uncompressed))
}

pub(super) fn unpack(compression: i16, packed: Bytes) -> Result<Bytes, Unreadable> {
    let mut unpacked = Vec::new();
    match compression {
        0 => return Ok(packed),
        1 => extend(&mut unpacked, flate2::read::MultiGzDecoder::new(&packed[..]))?,
        2 => snappy(&mut unpacked, &packed)?,
        3 => lz4(&mut unpacked, &packed)?,
        4 => zstd(&mut unpacked, &packed)?,
        other => return Err(Unreadable::Packed(format!("the compression {other} is unknown"))),
    }
    Ok(unpacked.into())
}

fn extend(unpacked: &mut Vec<u8>, reader: impl Read) -> Result<(), Unreadable> {
    let left = MAX_UNPACKED - unpacked.len();
    let read = reader.take(left as u64 + 1).read_to_end(unpacked);
    read.map_err(|error| Unreadable::Packed(error.to_string()))?;
    if unpacked.len() > MAX_UNPACKED { Err(Unreadable::TooLong) } else { Ok(()) }
}

/// A producer may write several frames, and the decoder stops after each.
fn lz4(unpacked: &mut Vec<u8>, packed: &[u8]) -> Result<(), Unreadable> {
    let mut decoder = lz4_flex::frame::FrameDecoder::new(packed);
    while !decoder.get_ref().is_empty() {
        let before = decoder.get_ref().len();
        extend(unpacked, &mut decoder)?;
        if decoder.get_ref().len() == before {
            return Err(Unreadable::Malformed);
        }
    }
    Ok(())
}

/// The decoder's `Read` would not do: it unpacks a whole window before it returns a byte, and the producer
/// chooses the size of that.
fn zstd(unpacked: &mut Vec<u8>, mut packed: &[u8]) -> Result<(), Unreadable> {
    let failed = |error: FrameDecoderError| Unreadable::Packed(error.to_string());
    while !packed.is_empty() {
        let left = MAX_UNPACKED - unpacked.len();
        let mut decoder = FrameDecoder::new();
        decoder.init(&mut packed).map_err(failed)?;
        let limit = BlockDecodingStrategy::UptoBytes(left);
        if !decoder.decode_blocks(&mut packed, limit).map_err(failed)? || decoder.can_collect() > left {
            return Err(Unreadable::TooLong);
        }
        decoder.collect_to_writer(&mut *unpacked).map_err(|error| Unreadable::Packed(error.to_string()))?;
    }
    Ok(())
}

fn snappy(unpacked: &mut Vec<u8>, packed: &[u8]) -> Result<(), Unreadable> {
    let mut block = |block: &[u8]| {
        let failed = |error: snap::Error| Unreadable::Packed(error.to_string());
        if snap::raw::decompress_len(block).map_err(failed)? > MAX_UNPACKED - unpacked.len() {
            return Err(Unreadable::TooLong);
        }
        unpacked.append(&mut snap::raw::Decoder::new().decompress_vec(block).map_err(failed)?);
        Ok(())
    };
    let Some(mut blocks) = packed.strip_prefix(XERIAL).and_then(|_| packed.get(XERIAL_HEADER..)) else {
        return block(packed);
    };
    while blocks.len() >= 4 {
        let length = blocks.get_u32() as usize;
        let (next, rest) = blocks.split_at_checked(length).ok_or(Unreadable::Malformed)?;
        block(next)?;
        blocks = rest;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorumkv_fuzzing::peak_of;

    use super::*;

    #[test]
    fn every_codec_decodes_what_it_encodes() {
        let mut rng = fastrand::Rng::with_seed(1);
        for (bytes, symbols) in [(1, 1), (5_000, 1), (5_000, 2), (128 << 10, 4), (140_000, 255)] {
            let plain: Vec<u8> = (0..bytes).map(|_| rng.u8(..symbols)).collect();
            for compression in 0..5 {
                let packed = pack(compression, Some(1), plain.clone()).expect("it is compressed");
                assert!(
                    unpack(compression, packed.into()).is_ok_and(|it| it == plain),
                    "{compression}: {bytes}"
                );
            }
        }
    }

    #[test]
    fn a_large_window_does_not_lift_the_limit_on_unpacked_bytes() {
        // A zstd frame with a window of 1 GiB, and as many zeros in blocks that repeat one byte 2^17 times.
        let mut packed = b"\x28\xb5\x2f\xfd\x00\xa0".to_vec();
        packed.extend(b"\x02\x00\x10\x00".repeat(8 << 10));
        let (unpacked, taken) = peak_of(|| unpack(4, packed.into()).map(drop));
        assert_eq!(unpacked.map_err(|error| error.to_string()), Err(Unreadable::TooLong.to_string()));
        assert!(taken <= 4 * MAX_UNPACKED, "it took {taken} bytes");
    }
}
