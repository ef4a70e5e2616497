//! Reads packets from a connection.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use quorumkv_links::budget::{Charge, Pool, UNIT_BYTES};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, timeout_at};

use super::connection::ConnectionError;
use crate::wire::MAX_PACKET;

/// The maximum number of bytes to read at once.
const READ_BYTES: usize = 32 << 10;

/// An incomplete packet is charged to the budget once more than this was received.
const SMALL_PACKET_BYTES: usize = 16 << 10;

/// The maximum packet length before a required login. It leaves room for any SASL token.
const MAX_PACKET_BEFORE_LOGIN: u32 = 8 << 10;

/// The minimum rate for a packet that is charged to the budget, in KiB per second. Others may be waiting for
/// the memory.
const MIN_RATE_KIB: u64 = 128;

/// The grace period before that rate is enforced.
const RATE_GRACE: Duration = Duration::from_secs(5);

thread_local! {
    /// The read buffer of this thread's connections. Received bytes are copied to an exactly sized
    /// allocation, so idle connections, of which there may be many, hold no buffers.
    static READ_BUFFER: RefCell<Box<[u8; READ_BYTES]>> = RefCell::new(Box::new([0; READ_BYTES]));
}

/// The memory for large packets, shared by all connections. Connections wait when it is exhausted.
pub(super) fn packet_budget(bytes: usize) -> Pool {
    Pool::new(bytes.max(MAX_PACKET as usize).saturating_add(UNIT_BYTES))
}

/// Packets that arrived together, and the memory of the large ones.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) frames: Vec<Bytes>,
    pub(super) charge: Option<Charge>,
}

/// The read half of a connection.
#[derive(Debug)]
pub(super) struct Frames<R> {
    half: R,
    decoder: PacketSplitter,
    budget: Pool,
    charge: Option<Charge>,
    /// The timeout for completing a partial packet.
    stall_timeout: Duration,
    begun: Option<Instant>,
    /// The limit on packets that applies once the client has logged in.
    after_login: Option<(Arc<AtomicBool>, u32)>,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    pub(super) fn new(half: R, budget: Pool, stall_timeout: Duration) -> Self {
        Self {
            half,
            decoder: PacketSplitter::default(),
            budget,
            charge: None,
            stall_timeout,
            begun: None,
            after_login: None,
        }
    }

    /// Sets the maximum packet length. The budget must be at least as large.
    pub(super) const fn with_max_packet(mut self, bytes: u32) -> Self {
        self.decoder.max_packet = bytes;
        self
    }

    /// Accepts only small packets until `is_admitted` is set, so that strangers cannot use up the budget.
    pub(super) fn restricted_until(mut self, is_admitted: Arc<AtomicBool>) -> Self {
        let small = self.decoder.max_packet.min(MAX_PACKET_BEFORE_LOGIN);
        self.after_login = Some((is_admitted, std::mem::replace(&mut self.decoder.max_packet, small)));
        self
    }

    /// The next packets: all that arrived together, and at least one.
    pub(super) async fn batch(&mut self) -> Result<Batch, ConnectionError> {
        loop {
            // An invalid length may follow the complete packets.
            complete(&self.decoder.rest, self.decoder.max_packet)?;
            if self.decoder.rest.len() > SMALL_PACKET_BYTES && self.charge.is_none() {
                let length = self.decoder.expected_len();
                self.charge = Some(self.budget.charge(length - length % UNIT_BYTES).await);
                // The client did not cause the wait.
                self.begun = None;
            }
            let begun = (!self.decoder.rest.is_empty()).then(|| *self.begun.get_or_insert_with(Instant::now));
            let (mut frames, stall_timeout) = (Vec::new(), self.stall_timeout());
            let read = self.read(&mut frames);
            let more = match begun {
                Some(begun) => {
                    timeout_at(begun + stall_timeout, read).await.map_err(|_| ConnectionError::Stalled)??
                }
                None => read.await?,
            };
            if !frames.is_empty() {
                self.begun = None;
                return Ok(Batch { frames, charge: self.charge.take() });
            }
            if !more {
                return Err(ConnectionError::Closed);
            }
        }
    }

    /// The timeout for the incomplete packet.
    fn stall_timeout(&self) -> Duration {
        match &self.charge {
            Some(charge) => {
                let kib = charge.bytes() as u64 / 1024;
                self.stall_timeout.min(RATE_GRACE + Duration::from_millis(kib * 1000 / MIN_RATE_KIB))
            }
            None => self.stall_timeout,
        }
    }

    /// Reads once. Returns false at the end of the stream.
    async fn read(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, ConnectionError> {
        let Self { half, decoder, after_login, .. } = self;
        poll_fn(|context| {
            READ_BUFFER.with_borrow_mut(|scratch| {
                let mut buffer = ReadBuf::new(&mut scratch[..]);
                let read: io::Result<()> = ready!(Pin::new(&mut *half).poll_read(context, &mut buffer));
                read?;
                if let Some((_, limit)) =
                    after_login.take_if(|(is_admitted, _)| is_admitted.load(Ordering::Relaxed))
                {
                    decoder.max_packet = limit;
                }
                decoder.feed(buffer.filled(), frames)?;
                Poll::Ready(Ok(!buffer.filled().is_empty()))
            })
        })
        .await
    }

    /// Discards all input until the client closes.
    pub(super) async fn discard(&mut self) {
        self.decoder.rest = BytesMut::new();
        let mut frames = Vec::new();
        while matches!(self.read(&mut frames).await, Ok(true)) {
            frames.clear();
            self.decoder.rest.clear();
        }
    }
}

/// Splits a stream into packets.
#[derive(Debug)]
struct PacketSplitter {
    /// The incomplete packet, with its length.
    rest: BytesMut,
    max_packet: u32,
}

impl Default for PacketSplitter {
    fn default() -> Self {
        Self { rest: BytesMut::new(), max_packet: MAX_PACKET }
    }
}

impl PacketSplitter {
    /// Adds received bytes. Packets before an invalid length are returned as well.
    fn feed(&mut self, bytes: &[u8], frames: &mut Vec<Bytes>) -> Result<(), ConnectionError> {
        if self.rest.is_empty() {
            let end = complete(bytes, self.max_packet)?;
            split_frames(Bytes::copy_from_slice(&bytes[..end]), frames);
            self.rest.extend_from_slice(&bytes[end..]);
        } else {
            self.rest.extend_from_slice(bytes);
            let end = complete(&self.rest, self.max_packet)?;
            if end > 0 {
                split_frames(self.rest.split_to(end).freeze(), frames);
                // The rest is copied, so that it does not keep the buffer of the packets before it.
                self.rest = BytesMut::from(&self.rest[..]);
            }
        }
        Ok(())
    }

    /// The length that the incomplete packet will have.
    fn expected_len(&self) -> usize {
        self.rest.first_chunk().map_or(0, |length| u32::from_be_bytes(*length) as usize)
    }
}

/// The end of the last complete packet.
fn complete(bytes: &[u8], max_packet: u32) -> Result<usize, ConnectionError> {
    let mut end = 0;
    while let Some(header) = bytes[end..].first_chunk::<4>() {
        let length = u32::from_be_bytes(*header);
        if length > max_packet {
            // The packets before it are served first. It is an error once it is the first.
            return if end == 0 { Err(ConnectionError::Length(*header)) } else { Ok(end) };
        }
        match bytes.len().checked_sub(end + 4 + length as usize) {
            Some(_) => end += 4 + length as usize,
            None => break,
        }
    }
    Ok(end)
}

fn split_frames(mut bytes: Bytes, frames: &mut Vec<Bytes>) {
    while bytes.has_remaining() {
        let length = bytes.get_u32() as usize;
        frames.push(bytes.split_to(length));
    }
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    fn packet(content: &[u8]) -> Vec<u8> {
        let mut bytes = u32::try_from(content.len()).expect("short").to_be_bytes().to_vec();
        bytes.extend_from_slice(content);
        bytes
    }

    #[test]
    fn packets_are_reassembled_from_any_chunking() {
        let contents: Vec<Vec<u8>> = (0..40u8).map(|i| vec![i; usize::from(i) * 7 % 30]).collect();
        let stream: Vec<u8> = contents.iter().flat_map(|content| packet(content)).collect();
        for step in 1..stream.len() {
            let (mut decoder, mut frames) = (PacketSplitter::default(), Vec::new());
            for part in stream.chunks(step) {
                decoder.feed(part, &mut frames).expect("packets");
            }
            assert_eq!(frames, contents);
            assert!(decoder.rest.is_empty());
        }
    }

    #[test]
    fn an_invalid_length_is_an_error_after_the_complete_packets() {
        for length in [MAX_PACKET + 1, u32::MAX, 0x8000_0000] {
            let (mut decoder, mut frames) = (PacketSplitter::default(), Vec::new());
            let mut stream = packet(b"whole");
            stream.extend(length.to_be_bytes());
            decoder.feed(&stream, &mut frames).expect("one packet");
            assert_eq!(frames, ["whole"]);
            let refused = decoder.feed(b"x", &mut frames);
            assert!(
                matches!(refused, Err(ConnectionError::Length(header)) if header == length.to_be_bytes())
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_packet_must_arrive_at_the_minimum_rate() {
        let budget = packet_budget(2 << 20);
        let (reader, mut client) = tokio::io::duplex(64 << 10);
        let mut slow = Frames::new(reader, budget.clone(), Duration::from_secs(60));
        client.write_all(&1_000_000_u32.to_be_bytes()).await.expect("written");
        client.write_all(&[0; 32 << 10]).await.expect("written");
        let begun = Instant::now();
        let trickle = async {
            loop {
                tokio::time::sleep(Duration::from_secs(1)).await;
                client.write_all(b"x").await.expect("written");
            }
        };
        let ended = tokio::select! { ended = slow.batch() => ended, () = trickle => unreachable!() };
        assert!(matches!(ended, Err(ConnectionError::Stalled)));
        assert_eq!(begun.elapsed().as_secs(), 5 + 7, "a million bytes at 128 KiB a second, and the grace");
        drop(slow);
        assert_eq!(budget.available(), 2049 << 10);
    }
}
