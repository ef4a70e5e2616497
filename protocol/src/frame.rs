//! Frames: a 32-bit big-endian length, then that many bytes of postcard.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;
use smallvec::SmallVec;
use thiserror::Error;

use crate::budget;
use crate::slices;

/// The size of the length prefix, in bytes.
pub const HEADER_LENGTH: usize = 4;

/// Largest body between a client and a node, unless configured otherwise.
pub const CLIENT_FRAME_LIMIT: u32 = 10 << 20;

/// Largest body between nodes, unless configured otherwise: more than a client's, so that what was accepted
/// from a client can always be replicated.
pub const PEER_FRAME_LIMIT: u32 = 16 << 20;

/// Largest body that a node sends: one with a large entry, or with its value.
pub const LARGE_FRAME_LIMIT: u32 = 80 << 20;

/// The maximum body of a first frame: a connection is not trusted with more before its Hello.
pub const HELLO_FRAME_LIMIT: u32 = 4 << 10;

/// An empty frame, which no message is. It is a keepalive: it tells a client that the node is still
/// processing its requests.
pub const AT_WORK: [u8; HEADER_LENGTH] = [0; HEADER_LENGTH];

/// Why a received frame could not be decoded. Each of these is fatal to the connection.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum FrameError {
    /// The header announces more than this connection permits. Not a byte of the body was buffered.
    #[error("{}", too_long(*length, *limit))]
    TooLong {
        /// The length that the header announces, in bytes.
        length: u32,
        /// The greatest permitted length, in bytes.
        limit: u32,
    },
    /// The body is not a message: an unknown variant, bad UTF-8, a wrong length, too many elements, or
    /// truncation.
    #[error("the frame is not a valid message: {0}")]
    Malformed(postcard::Error),
    /// The body holds more bytes than the message in it needs: trailing bytes or overlong varints.
    #[error("the frame has {length} bytes, but its message takes {canonical}")]
    NotCanonical {
        /// Bytes in the frame.
        length: usize,
        /// Bytes that the message takes when this crate encodes it.
        canonical: usize,
    },
}

fn too_long(length: u32, limit: u32) -> String {
    if length.to_be_bytes() == *b"HTTP" {
        return "this is HTTP, and not quorumkv's protocol: it may be the port for health and metrics"
            .to_owned();
    }
    format!("a frame of {length} bytes is over the limit of {limit}")
}

/// Appends `message` as one frame.
///
/// # Panics
/// If the body is over `u32::MAX` bytes; every message is bounded far below by the limits on what it carries.
pub fn encode<T: Serialize>(message: &T, out: &mut BytesMut) {
    encode_before(message, &[], out);
}

/// Appends a message as one frame whose last part was encoded already: a part for several recipients is
/// encoded only once.
///
/// # Panics
/// As [`encode`].
pub fn encode_before<T: Serialize>(first: &T, last: &[u8], out: &mut BytesMut) {
    encode_head(first, last.len(), out);
    out.put_slice(last);
}

/// As [`encode_before`], without the last part: the caller sends that many bytes afterwards.
///
/// # Panics
/// As [`encode`].
pub fn encode_head<T: Serialize>(first: &T, last: usize, out: &mut BytesMut) {
    let start = out.len();
    out.put_u32(0);
    encode_body(first, out);
    let length = out.len() - start - HEADER_LENGTH + last;
    let header = u32::try_from(length).expect("messages are far smaller than 4 GiB");
    out[start..start + HEADER_LENGTH].copy_from_slice(&header.to_be_bytes());
}

/// Appends `message` without a header, as it appears in a frame; the log and the snapshots use this form too.
pub fn encode_body<T: Serialize>(message: &T, out: &mut BytesMut) {
    postcard::serialize_with_flavor(message, Appender(out)).expect("messages always encode");
}

/// As [`encode_body`] into an empty buffer. Returns the slices that were copied into it.
pub(crate) fn encode_traced<T: Serialize>(message: &T, out: &mut BytesMut) -> SmallVec<[CopiedSlice; 16]> {
    debug_assert!(out.is_empty(), "offsets are relative to the start of the buffer");
    let mut copied = SmallVec::new();
    let tracer = Tracer { out: Appender(out), copied: &mut copied };
    postcard::serialize_with_flavor(message, tracer).expect("messages always encode");
    copied
}

/// A slice that was copied during encoding.
pub(crate) struct CopiedSlice {
    from: usize,
    /// Its offset in the encoding.
    pub(crate) to: Range<usize>,
}

impl CopiedSlice {
    /// Whether it is a copy of this.
    pub(crate) fn is_of(&self, bytes: &[u8]) -> bool {
        (self.from, self.to.len()) == (bytes.as_ptr().addr(), bytes.len())
    }
}

struct Tracer<'a> {
    out: Appender<'a>,
    copied: &'a mut SmallVec<[CopiedSlice; 16]>,
}

impl Flavor for Tracer<'_> {
    type Output = ();

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.out.try_push(byte)
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        let start = self.out.0.len();
        self.copied.push(CopiedSlice { from: bytes.as_ptr().addr(), to: start..start + bytes.len() });
        self.out.try_extend(bytes)
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Rewinds an empty buffer to the start of its allocation. Otherwise it continues after the consumed part,
/// and copies or grows whenever it reaches the end.
pub fn rewind(buffer: &mut BytesMut) {
    debug_assert!(buffer.is_empty(), "there is nothing to keep");
    // Reserving more than the remaining capacity reclaims the space in front.
    let _ = buffer.try_reclaim(buffer.capacity() + 1);
}

/// Bytes that the body of `message` takes in a frame.
#[must_use]
pub fn encoded_length<T: Serialize>(message: &T) -> usize {
    postcard::experimental::serialized_size(message).expect("messages always encode")
}

/// Decodes the body of one frame. All of it must be used, in the one form that [`encode`] writes.
///
/// # Errors
/// [`FrameError::Malformed`] or [`FrameError::NotCanonical`]; never a panic, and never memory beyond the
/// budget of a frame of this size.
pub fn decode<T: Serialize + DeserializeOwned>(body: &[u8]) -> Result<T, FrameError> {
    budget::grant(body.len());
    decode_within(body)
}

/// As [`decode`], for a part of a frame that is being decoded: it draws on the frame's budget.
pub(crate) fn decode_within<T: Serialize + DeserializeOwned>(body: &[u8]) -> Result<T, FrameError> {
    let message = postcard::from_bytes(body).map_err(FrameError::Malformed)?;
    // postcard accepts numbers in overlong forms and ignores what follows the message. A canonical encoding
    // is the shortest, so equal lengths prove that neither is there, at the price of counting instead of
    // encoding.
    let canonical = encoded_length(&message);
    if canonical == body.len() {
        Ok(message)
    } else {
        Err(FrameError::NotCanonical { length: body.len(), canonical })
    }
}

/// As [`decode`]. Keys and values of writes, and whole bodies of entries, are not copied, but are slices of
/// the frame: they retain all of its memory.
///
/// # Errors
/// As for [`decode`].
pub fn decode_shared<T: Serialize + DeserializeOwned>(body: &Bytes) -> Result<T, FrameError> {
    slices::of(body, || decode(body))
}

/// Lets postcard write into a [`BytesMut`], whole slices at a time.
struct Appender<'a>(&'a mut BytesMut);

impl Flavor for Appender<'_> {
    type Output = ();

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.put_u8(byte);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.put_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Splits a byte stream into frame bodies.
#[derive(Clone, Copy, Debug)]
pub struct FrameDecoder {
    limit: u32,
}

impl FrameDecoder {
    /// A decoder that refuses frames with bodies of more than `limit` bytes.
    #[must_use]
    pub const fn new(limit: u32) -> Self {
        Self { limit }
    }

    /// Permits bodies of up to `limit` bytes from the next frame on.
    pub const fn set_limit(&mut self, limit: u32) {
        self.limit = limit;
    }

    /// Length of the body at the front of `buffer`, as soon as its header has arrived.
    ///
    /// # Errors
    /// [`FrameError::TooLong`] if it is over the limit.
    pub fn announced(&self, buffer: &[u8]) -> Result<Option<u32>, FrameError> {
        let Some(header) = buffer.first_chunk::<HEADER_LENGTH>() else { return Ok(None) };
        let length = u32::from_be_bytes(*header);
        if length > self.limit {
            return Err(FrameError::TooLong { length, limit: self.limit });
        }
        Ok(Some(length))
    }

    /// Takes the next body from the front of `buffer`; `None` until all of it has arrived.
    ///
    /// Nothing is reserved for a body that has only been announced: the buffer grows with what arrives.
    ///
    /// # Errors
    /// [`FrameError::TooLong`] as soon as the header says so.
    pub fn decode(&self, buffer: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
        let Some(announced) = self.announced(buffer)? else { return Ok(None) };
        let length = announced as usize;
        if buffer.len() - HEADER_LENGTH < length {
            return Ok(None);
        }
        buffer.advance(HEADER_LENGTH);
        Ok(Some(buffer.split_to(length).freeze()))
    }
}
