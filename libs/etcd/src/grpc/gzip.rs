//! Messages that are compressed with gzip.

use std::io::{Read, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;

use super::PREFIX_BYTES;
use crate::status::{Code, Status};

/// A shorter message gains too little for the tables that an encoder sets up.
const MIN_COMPRESSED_BYTES: usize = 1 << 10;

/// Compresses a message with its prefix, if that makes it shorter. gRPC lets each message of a call choose.
pub(crate) fn compress(frame: Vec<u8>) -> Vec<u8> {
    if frame.len() < MIN_COMPRESSED_BYTES {
        return frame;
    }
    let mut encoder = GzEncoder::new(vec![1; PREFIX_BYTES], Compression::fast());
    let written = encoder.write_all(&frame[PREFIX_BYTES..]).and_then(|()| encoder.finish());
    let mut compressed = written.expect("a vector takes all that is written");
    match u32::try_from(compressed.len() - PREFIX_BYTES) {
        Ok(length) if compressed.len() < frame.len() => {
            compressed[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
            compressed
        }
        _ => frame,
    }
}

/// The length that a compressed message claims to have. It may be wrong.
pub(super) fn claimed_length(message: &[u8]) -> usize {
    message.last_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize)
}

/// Decompresses a message, but no further than a limit.
pub(super) fn decompress(message: &[u8], limit: usize) -> Result<Bytes, Status> {
    let mut plain = Vec::new();
    MultiGzDecoder::new(message).take(limit as u64 + 1).read_to_end(&mut plain).map_err(|error| {
        Status::new(Code::Internal, format!("grpc: failed to decompress the message: {error}"))
    })?;
    if plain.len() > limit {
        let message = format!("grpc: received message after decompression larger than max {limit}");
        return Err(Status::new(Code::ResourceExhausted, message));
    }
    plain.shrink_to_fit();
    Ok(plain.into())
}
