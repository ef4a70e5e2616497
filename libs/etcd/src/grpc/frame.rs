//! Length-prefixed messages.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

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
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("a message is shorter than 4 GiB"));
    // `encode` would compute the length again.
    message.encode_raw(&mut frame);
    frame.into()
}

/// Decodes what a [`Deframer`] returned. Fields of bytes share its buffer.
///
/// # Errors
/// It is not such a message.
pub fn decode<T: Message + Default>(message: Bytes) -> Result<T, Status> {
    T::decode(message)
        .map_err(|error| Status::new(Code::Internal, format!("grpc: error unmarshalling request: {error}")))
}

/// Splits the data of a stream into messages. One that arrives in a single chunk is not copied.
#[derive(Debug)]
pub struct Deframer {
    limit: usize,
    /// What is left of the last chunk.
    chunk: Bytes,
    /// The start of a message, with its prefix, from earlier chunks.
    partial: BytesMut,
}

impl Deframer {
    /// Accepts messages of up to `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self { limit, chunk: Bytes::new(), partial: BytesMut::new() }
    }

    /// Adds data.
    pub fn push(&mut self, chunk: Bytes) {
        self.chunk = if self.chunk.is_empty() { chunk } else { [&self.chunk[..], &chunk].concat().into() };
    }

    /// The next message, without its prefix, if all of it has arrived.
    ///
    /// # Errors
    /// It is compressed, or longer than the limit.
    pub fn pop(&mut self) -> Result<Option<Bytes>, Status> {
        if self.partial.is_empty()
            && let Some(end) = self.frame_length(&self.chunk)?
            && end <= self.chunk.len()
        {
            let mut frame = self.chunk.split_to(end);
            frame.advance(PREFIX_BYTES);
            return Ok(Some(frame));
        }
        self.fill(PREFIX_BYTES);
        let Some(end) = self.frame_length(&self.partial)? else { return Ok(None) };
        self.fill(end);
        if self.partial.len() < end {
            return Ok(None);
        }
        Ok(Some(std::mem::take(&mut self.partial).freeze().slice(PREFIX_BYTES..)))
    }

    /// The bytes that were pushed and not popped.
    #[must_use]
    pub fn buffered(&self) -> usize {
        self.partial.len() + self.chunk.len()
    }

    /// The length, with its prefix, of the message for which [`pop`](Self::pop) waits, if that is known yet.
    #[must_use]
    pub fn expected(&self) -> Option<usize> {
        self.frame_length(&self.partial).ok().flatten()
    }

    fn fill(&mut self, length: usize) {
        let missing = length.saturating_sub(self.partial.len());
        self.partial.extend_from_slice(&self.chunk.split_to(missing.min(self.chunk.len())));
    }

    fn frame_length(&self, data: &[u8]) -> Result<Option<usize>, Status> {
        let Some(&[flag, a, b, c, d]) = data.first_chunk() else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        match flag {
            _ if length > self.limit => Err(Status::new(
                Code::ResourceExhausted,
                format!("grpc: received message larger than max ({length} vs. {})", self.limit),
            )),
            0 => Ok(Some(PREFIX_BYTES + length)),
            1 => {
                Err(Status::new(Code::Internal, "grpc: compressed flag set with identity or empty encoding"))
            }
            _ => Err(Status::new(Code::Internal, format!("grpc: received unexpected payload format {flag}"))),
        }
    }
}
