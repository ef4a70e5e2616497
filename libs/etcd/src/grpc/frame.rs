//! Length-prefixed messages.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

use super::gzip;
use crate::status::{Code, Status};

/// A flag for compression, and the length.
pub const PREFIX_BYTES: usize = 5;

/// A message with its prefix, in one buffer of exactly that size.
///
/// # Panics
/// The message has 4 GiB or more.
pub fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(PREFIX_BYTES + length);
    encode_into(&mut frame, message, length);
    frame.into()
}

/// Appends a message with its prefix. `length` is its `encoded_len`.
pub(crate) fn encode_into(buffer: &mut Vec<u8>, message: &impl Message, length: usize) {
    buffer.put_u8(0);
    buffer.put_u32(u32::try_from(length).expect("a message is shorter than 4 GiB"));
    // `encode` would compute the length again.
    message.encode_raw(buffer);
}

/// Decodes what a [`Deframer`] returned. Fields of bytes share its buffer if that is a `Bytes`.
///
/// # Errors
/// It is not such a message.
pub fn decode<T: Message + Default>(message: impl Buf) -> Result<T, Status> {
    T::decode(message)
        .map_err(|error| Status::new(Code::Internal, format!("grpc: error unmarshalling request: {error}")))
}

/// Splits the data of a stream into messages. Each gets a buffer of its own, so that a key that is kept does not
/// keep the connection's read buffer alive.
#[derive(Debug)]
pub struct Deframer {
    limit: usize,
    /// The limit for a message after its decompression, if the call names gzip.
    gzip_limit: Option<usize>,
    buffer: BytesMut,
}

impl Deframer {
    /// Accepts messages of up to `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self { limit, gzip_limit: None, buffer: BytesMut::new() }
    }

    /// Also accepts messages that gzip has compressed from up to `limit` bytes.
    pub(crate) const fn accept_gzip(&mut self, limit: usize) {
        self.gzip_limit = Some(limit);
    }

    /// The length that the next message claims to have, if it is compressed and all of it has arrived.
    pub(crate) fn inflated_length(&self) -> Option<usize> {
        let (&[1, a, b, c, d], rest) = self.buffer.split_first_chunk()? else { return None };
        rest.get(..u32::from_be_bytes([a, b, c, d]) as usize).map(gzip::claimed_length)
    }

    /// Adds data.
    pub fn push(&mut self, chunk: impl AsRef<[u8]>) {
        self.buffer.extend_from_slice(chunk.as_ref());
    }

    /// The next message, without its prefix, if all of it has arrived.
    ///
    /// # Errors
    /// It is longer than the limit, or cannot be decompressed.
    pub fn pop(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(&[flag, a, b, c, d]) = self.buffer.first_chunk() else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        let gzip_limit = match flag {
            _ if length > self.limit => return Err(too_long(length, self.limit)),
            0 => None,
            1 if self.gzip_limit.is_some() => self.gzip_limit,
            1 => {
                return Err(Status::new(
                    Code::Internal,
                    "grpc: compressed flag set with identity or empty encoding",
                ));
            }
            _ => {
                return Err(Status::new(
                    Code::Internal,
                    format!("grpc: received unexpected payload format {flag}"),
                ));
            }
        };
        if self.buffer.len() - PREFIX_BYTES < length {
            return Ok(None);
        }
        self.buffer.advance(PREFIX_BYTES);
        let message = take(&mut self.buffer, length);
        match gzip_limit {
            Some(limit) if length > 0 => gzip::decompress(&message, limit).map(Some),
            _ => Ok(Some(message)),
        }
    }

    /// The bytes that were pushed and not popped.
    #[must_use]
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }
}

/// Removes the start of a buffer, and leaves no memory shared between the two.
pub(crate) fn take(buffer: &mut BytesMut, length: usize) -> Bytes {
    if length < buffer.len() / 2 {
        let start = Bytes::copy_from_slice(&buffer[..length]);
        buffer.advance(length);
        return start;
    }
    let rest = BytesMut::from(&buffer[length..]);
    buffer.truncate(length);
    std::mem::replace(buffer, rest).freeze()
}

/// gRPC's refusal of a message that is longer than the limit.
pub(crate) fn too_long(length: usize, limit: usize) -> Status {
    Status::new(
        Code::ResourceExhausted,
        format!("grpc: received message larger than max ({length} vs. {limit})"),
    )
}
