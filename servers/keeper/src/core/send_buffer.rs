//! The output of one connection.

use bytes::{Bytes, BytesMut};

/// Packets of at least this length are shared by all connections that get them. Copying is cheaper for
/// shorter ones.
const MIN_SHARED_BYTES: usize = 1024;

/// The typical length of a reply.
const TYPICAL_REPLY_BYTES: usize = 256;

/// Complete packets, in order.
#[derive(Debug, Default)]
pub(super) struct SendBuffer {
    /// The packets before `last`.
    chunks: Vec<Bytes>,
    chunk_bytes: usize,
    last: BytesMut,
    event_bytes: usize,
}

impl SendBuffer {
    /// The number of bytes.
    pub(super) fn len(&self) -> usize {
        self.chunk_bytes + self.last.len()
    }

    /// How many of them are events. Unlike replies, those cannot be paused.
    pub(super) const fn event_bytes(&self) -> usize {
        self.event_bytes
    }

    /// The buffer for a packet that only this connection gets.
    pub(super) fn end(&mut self) -> &mut BytesMut {
        if self.last.capacity() == 0 {
            self.last.reserve(TYPICAL_REPLY_BYTES);
        }
        &mut self.last
    }

    /// Adds an event, which other connections may get as well.
    pub(super) fn share(&mut self, packet: &Bytes) {
        self.event_bytes += packet.len();
        if packet.len() < MIN_SHARED_BYTES {
            self.last.extend_from_slice(packet);
            return;
        }
        if !self.last.is_empty() {
            let before = self.last.split().freeze();
            self.push(before);
        }
        self.push(packet.clone());
    }

    fn push(&mut self, chunk: Bytes) {
        self.chunk_bytes += chunk.len();
        self.chunks.push(chunk);
    }

    /// Takes all packets, and releases the buffer's memory.
    pub(super) fn take(&mut self) -> impl Iterator<Item = Bytes> {
        let Self { chunks, last, .. } = std::mem::take(self);
        chunks.into_iter().chain((!last.is_empty()).then(|| last.freeze()))
    }
}
