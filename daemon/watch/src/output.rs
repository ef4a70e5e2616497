//! The frames that a stream has produced and the shell has not sent yet.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::iter;
use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use quorumkv_protocol::frame::{self, FrameDecoder};
use quorumkv_protocol::watch::{WatchId, WatchResponse};
use quorumkv_protocol::{Rejection, Version};

/// From this length on, bytes are shared with the ring. Copying shorter ones is cheaper.
const MIN_SHARED_BYTES: usize = 2 << 10;

/// The variant index of [`WatchResponse::Events`].
const EVENTS_VARIANT: u32 = 1;

/// Frames of [`WatchResponse`], to be consumed as a [`Buf`]. Long runs of events are not copied, so a thousand
/// streams that send the same events hold them once.
#[derive(Debug, Default)]
pub struct Output {
    chunks: VecDeque<Bytes>,
    chunk_bytes: usize,
    /// The bytes after the chunks.
    tail: BytesMut,
    events: u64,
    ended: u64,
}

impl Output {
    /// The number of events that were added, counted once for each watch.
    #[must_use]
    pub const fn events(&self) -> u64 {
        self.events
    }

    /// The number of watches that were ended or rejected.
    #[must_use]
    pub const fn ended(&self) -> u64 {
        self.ended
    }

    /// Decodes the frames.
    ///
    /// # Panics
    /// If a part of a frame has been consumed.
    #[must_use]
    pub fn into_responses(mut self) -> Vec<WatchResponse> {
        let mut bytes = BytesMut::from(self.copy_to_bytes(self.remaining()));
        iter::from_fn(|| FrameDecoder::new(u32::MAX).decode(&mut bytes).expect("there is no limit"))
            .map(|body| frame::decode(&body).expect("the hub writes valid frames"))
            .collect()
    }

    /// Answers the creation of a watch that the shell refuses itself.
    pub fn reject(&mut self, watch: WatchId, reason: Rejection) {
        self.respond(&WatchResponse::Ended { watch, reason });
    }

    pub(crate) fn respond(&mut self, response: &WatchResponse) {
        self.ended += u64::from(matches!(response, WatchResponse::Ended { .. }));
        frame::encode(response, &mut self.tail);
    }

    /// Adds a [`WatchResponse::Events`] with `count` events, whose `bytes` of encoding `write` appends.
    pub(crate) fn respond_with_events(
        &mut self,
        watches: &[WatchId],
        (count, bytes): (usize, usize),
        upto: Version,
        write: impl FnOnce(&mut Self),
    ) {
        frame::encode_head(
            &(EVENTS_VARIANT, watches, count),
            bytes + frame::encoded_length(&upto),
            &mut self.tail,
        );
        let before = self.remaining();
        write(self);
        assert_eq!(self.remaining() - before, bytes, "the events have the announced length");
        frame::encode_body(&upto, &mut self.tail);
        self.events += (watches.len() * count) as u64;
    }

    pub(crate) fn append(&mut self, bytes: &Bytes, range: Range<usize>) {
        if range.len() < MIN_SHARED_BYTES {
            return self.tail.extend_from_slice(&bytes[range]);
        }
        self.chunk_bytes += self.tail.len() + range.len();
        if !self.tail.is_empty() {
            self.chunks.push_back(self.tail.split().freeze());
        }
        self.chunks.push_back(bytes.slice(range));
    }
}

impl Buf for Output {
    fn remaining(&self) -> usize {
        self.chunk_bytes + self.tail.len()
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&self.tail, |chunk| chunk)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let chunks = self.chunks.iter().map(|chunk| &**chunk).chain([&*self.tail]);
        let filled = slices.iter_mut().zip(chunks.filter(|chunk| !chunk.is_empty()));
        filled.fold(0, |count, (slice, chunk)| {
            *slice = IoSlice::new(chunk);
            count + 1
        })
    }

    fn advance(&mut self, mut count: usize) {
        while count > 0
            && let Some(chunk) = self.chunks.front_mut()
        {
            let taken = count.min(chunk.len());
            chunk.advance(taken);
            (count, self.chunk_bytes) = (count - taken, self.chunk_bytes - taken);
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
        }
        self.tail.advance(count);
    }
}
