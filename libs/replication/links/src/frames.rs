//! Reads and writes messages as frames.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use std::{fmt, io};

use bytes::{Buf, Bytes, BytesMut};
use quorumkv_protocol::entry::Payload;
use quorumkv_protocol::frame::{
    self, FrameDecoder, FrameError, HEADER_LENGTH, HELLO_FRAME_LIMIT, PEER_FRAME_LIMIT,
};
use quorumkv_protocol::hello::Welcome;
use quorumkv_secure::{ReadHalf, Stream};
use quorumkv_server::listener::{set_silence_timeout, unix};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout, timeout_at};

use crate::budget::{Budget, Charge};
use crate::routes::OutgoingFrame;

/// The writing half of a connection. TLS may keep what it has taken, so every function here flushes.
pub type Writer = quorumkv_secure::WriteHalf;

/// A connection after its handshake, and the other side's answer.
pub type Opened = (Reader, Writer, Welcome);

/// A connection without a handshake is closed after this time.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection whose other side acknowledges nothing for this long is considered dead.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(8);

/// The limits of one coalesced write, in messages and in bytes.
pub const COALESCED_MESSAGES: usize = 1024;
const COALESCED_BYTES: usize = 1 << 20;

/// A write buffer that grew beyond this is freed once it is written, because there may be thousands of
/// connections.
const RETAINED_BYTES: usize = 64 << 10;

/// The same for the few connections between nodes, which carry the writes of many clients.
const RETAINED_PEER_BYTES: usize = 512 << 10;

/// While a large frame arrives from a member, the owner is notified at most this often.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(50);

/// Why a connection ended.
#[derive(Debug, Error)]
pub enum ConnectionError {
    /// The other side closed it.
    #[error("the connection was closed")]
    Closed,
    /// The network failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The other side sent a malformed message.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// Nothing was received in time.
    #[error("no Hello received within {HELLO_TIMEOUT:?}")]
    Silent,
    /// Too many other connections are without a handshake, and this one has been silent for longest.
    #[error("evicted before its Hello: too many connections")]
    Evicted,
    /// The other side does not complete a frame, or does not read what it is sent.
    #[error("the connection made no progress for {PROGRESS_TIMEOUT:?}")]
    Stalled,
    /// The other side refuses this node.
    #[error("refused: {0}")]
    Refused(String),
}

impl ConnectionError {
    /// Whether the remote host refused the connection, which means that the process is not running.
    pub fn is_connection_refused(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

/// The buffer capacity for each read, in bytes.
const READ_BYTES: usize = 16 << 10;

/// The buffer for a frame may be this many times as large as the part that was received. To announce a large
/// frame is not enough.
const BUFFER_GROWTH: usize = 16;

/// The timeout for completing a frame that has begun, and for progress of a write. A slower peer would hold
/// memory that others need.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(15);

/// The reading half of a connection.
#[derive(Debug)]
pub struct Reader {
    half: ReadHalf,
    buffer: BytesMut,
    decoder: FrameDecoder,
    budget: Option<Budget>,
    charge: Option<Charge>,
    /// When the header of the present frame was received.
    begun: Option<Instant>,
    /// When the present, incomplete frame began, and how long the last one took.
    since: Option<Instant>,
    took: Duration,
    liveness: Option<LivenessReporter>,
}

/// Reports that the peer is alive while a large frame arrives from it, because its heartbeats are queued
/// behind that frame.
struct LivenessReporter {
    heard: Box<dyn Fn() + Send>,
    last_report: Instant,
}

impl fmt::Debug for LivenessReporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signs").field("last_report", &self.last_report).finish_non_exhaustive()
    }
}

impl LivenessReporter {
    /// A part of the frame was received.
    fn heard(&mut self) {
        let now = Instant::now();
        if now - self.last_report >= LIVENESS_INTERVAL {
            self.last_report = now;
            (self.heard)();
        }
    }
}

impl Reader {
    /// From now on, accepts frames of up to `limit` bytes. Their memory is taken from `budget`, if there is
    /// one.
    pub fn set_limit(&mut self, limit: u32, budget: Option<Budget>) {
        self.decoder.set_limit(limit);
        self.budget = budget;
    }

    /// How long the last frame took to arrive, including the time that it waited for memory.
    pub const fn took(&self) -> Duration {
        self.took
    }

    /// Waits until a part of the next frame has arrived. Cancel safe.
    pub async fn begin(&mut self) -> Result<(), ConnectionError> {
        if self.buffer.is_empty() {
            self.buffer.reserve(READ_BYTES);
            if self.half.read_buf(&mut self.buffer).await? == 0 {
                return Err(ConnectionError::Closed);
            }
        }
        Ok(())
    }

    /// Calls `heard` periodically while a large frame arrives.
    pub fn notify(&mut self, heard: impl Fn() + Send + 'static) {
        self.liveness = Some(LivenessReporter { heard: Box::new(heard), last_report: Instant::now() });
    }

    /// The next body, if all of it was received, and its memory, if there is enough now.
    fn ready(&mut self) -> Option<(Bytes, Option<Charge>)> {
        let length = self.decoder.announced(&self.buffer).ok()??;
        if self.buffer.len() - HEADER_LENGTH < length as usize {
            return None;
        }
        if let (Some(budget), None) = (&self.budget, &self.charge) {
            self.charge = Some(budget.try_charge(length as usize)?);
        }
        let body = self.take().ok()??;
        self.took = Duration::ZERO;
        Some((body, self.charge.take()))
    }

    /// Takes the next body from the buffer, if all of it was received. A large one takes the buffer's memory
    /// with it, which the connection would otherwise keep as long as it is open.
    fn take(&mut self) -> Result<Option<Bytes>, FrameError> {
        let body = self.decoder.decode(&mut self.buffer)?;
        if body.as_ref().is_some_and(|body| body.len() >= READ_BYTES) {
            self.buffer = BytesMut::from(&*self.buffer);
        }
        Ok(body)
    }

    /// The next body, and its memory. Cancel safe.
    async fn frame(&mut self) -> Result<(Bytes, Option<Charge>), ConnectionError> {
        loop {
            let announced = self.decoder.announced(&self.buffer)?;
            if announced.is_some() {
                self.since.get_or_insert_with(Instant::now);
            }
            if let (Some(length), Some(budget), None) = (announced, &self.budget, &self.charge)
                && self.buffer.len() >= (length as usize).min(READ_BYTES)
            {
                self.charge = Some(budget.charge(length as usize).await);
                // The other side did not cause the wait.
                self.begun = None;
            }
            if let Some(body) = self.take()? {
                self.begun = None;
                self.took = self.since.take().map_or(Duration::ZERO, |since| since.elapsed());
                return Ok((body, self.charge.take()));
            }
            // Reads the rest in few chunks if its memory is accounted for, or if it comes from another node.
            // Growing the buffer copies what was received.
            let missing = match announced {
                Some(length) if self.budget.is_none() || self.charge.is_some() => {
                    (HEADER_LENGTH + length as usize - self.buffer.len())
                        .min(BUFFER_GROWTH * self.buffer.len())
                }
                _ => 0,
            };
            self.buffer.reserve(missing.max(READ_BYTES));
            let read = self.half.read_buf(&mut self.buffer);
            let count = if let Some(length) = announced {
                // A large entry must not need a faster network than others.
                let allowed = PROGRESS_TIMEOUT * length.div_ceil(PEER_FRAME_LIMIT);
                let begun = *self.begun.get_or_insert_with(Instant::now);
                timeout_at(begun + allowed, read).await.map_err(|_| ConnectionError::Stalled)??
            } else {
                read.await?
            };
            if count == 0 {
                return Err(ConnectionError::Closed);
            }
            if let (Some(liveness), Some(_)) = (&mut self.liveness, announced) {
                // A member's frame may take any time on a slow link, as long as it advances.
                self.begun = None;
                liveness.heard();
            }
        }
    }
}

/// Splits a new connection. At first, it only accepts a Hello.
pub fn split(stream: Stream) -> io::Result<(Reader, Writer)> {
    if !unix::is_unix(stream.tcp()) {
        stream.tcp().set_nodelay(true)?;
        // So a vanished peer is noticed within seconds. TCP alone gives up only after many minutes.
        set_silence_timeout(stream.tcp(), SILENCE_TIMEOUT)?;
    }
    let (half, write) = stream.into_split();
    let decoder = FrameDecoder::new(HELLO_FRAME_LIMIT);
    Ok((
        Reader {
            half,
            buffer: BytesMut::new(),
            decoder,
            budget: None,
            charge: None,
            begun: None,
            since: None,
            took: Duration::ZERO,
            liveness: None,
        },
        write,
    ))
}

/// Receives the next message.
pub async fn receive<T: Serialize + DeserializeOwned>(reader: &mut Reader) -> Result<T, ConnectionError> {
    Ok(receive_charged(reader).await?.0)
}

/// Like [`receive`], on a connection that also carries [keepalives](frame::AT_WORK). Cancel safe.
pub async fn receive_skipping_keepalives<T: Serialize + DeserializeOwned>(
    reader: &mut Reader,
) -> Result<T, ConnectionError> {
    loop {
        let (body, _) = reader.frame().await?;
        if !body.is_empty() {
            return Ok(frame::decode_shared(&body)?);
        }
    }
}

/// Receives the next message of another node. Its entries share one allocation. A small frame is copied,
/// because its buffer may hold other messages. A large one takes at least half of the buffer that it came in.
/// Its bytes are added to `received`.
pub async fn receive_entries<T: Serialize + DeserializeOwned>(
    reader: &mut Reader,
    received: &AtomicU64,
) -> Result<T, ConnectionError> {
    let (body, _) = reader.frame().await?;
    received.fetch_add((HEADER_LENGTH + body.len()) as u64, Relaxed);
    let body = if body.len() < READ_BYTES { Bytes::copy_from_slice(&body) } else { body };
    Ok(frame::decode_shared(&body)?)
}

/// Receives the next message, and the memory that it takes. A client's write keeps everything that was read
/// with it.
pub async fn receive_charged<T: Serialize + DeserializeOwned>(
    reader: &mut Reader,
) -> Result<(T, Option<Charge>), ConnectionError> {
    let (body, charge) = reader.frame().await?;
    Ok((frame::decode_shared(&body)?, charge))
}

/// Like [`receive_charged`], if that need not wait.
pub fn receive_ready<T: Serialize + DeserializeOwned>(
    reader: &mut Reader,
) -> Option<Result<(T, Option<Charge>), ConnectionError>> {
    let (body, charge) = reader.ready()?;
    Some(frame::decode_shared(&body).map(|message| (message, charge)).map_err(ConnectionError::from))
}

/// Sends one message.
pub async fn send<T: Serialize>(writer: &mut Writer, message: &T) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    frame::encode(message, &mut buffer);
    writer.write_all(&buffer).await?;
    writer.flush().await
}

/// Sends bytes without framing.
pub async fn send_raw(writer: &mut Writer, mut bytes: &[u8]) -> Result<(), ConnectionError> {
    write_out(writer, &mut bytes).await
}

/// Encodes the messages and writes them, in as few calls as their size permits.
pub async fn send_all<T: Serialize>(
    writer: &mut (impl AsyncWrite + Unpin),
    messages: impl IntoIterator<Item = T>,
    buffer: &mut BytesMut,
) -> Result<(), ConnectionError> {
    send_encoded(writer, messages, whole, buffer, RETAINED_BYTES).await
}

/// Like [`send_all`], to another node.
pub async fn send_all_to_peer<T: Serialize>(
    writer: &mut (impl AsyncWrite + Unpin),
    messages: impl IntoIterator<Item = T>,
    buffer: &mut BytesMut,
) -> Result<(), ConnectionError> {
    send_encoded(writer, messages, whole, buffer, RETAINED_PEER_BYTES).await
}

/// Like [`send_all_to_peer`], for messages between members. Their bytes are added to `sent`.
pub async fn send_to_member<P: Payload>(
    writer: &mut (impl AsyncWrite + Unpin),
    frames: impl IntoIterator<Item = OutgoingFrame<P>>,
    buffer: &mut BytesMut,
    sent: &AtomicU64,
) -> Result<(), ConnectionError> {
    let encode = |frame: &OutgoingFrame<P>, out: &mut BytesMut| {
        let (before, end) = (out.len(), frame.encode(out));
        sent.fetch_add((out.len() - before + end.as_ref().map_or(0, Bytes::len)) as u64, Relaxed);
        end
    };
    send_encoded(writer, frames, encode, buffer, RETAINED_PEER_BYTES).await
}

/// Encodes all of a message.
fn whole<T: Serialize>(message: &T, out: &mut BytesMut) -> Option<Bytes> {
    frame::encode(message, out);
    None
}

/// Encodes and writes the messages. `encode` may return the end of a message, which is written without a
/// copy.
async fn send_encoded<T>(
    writer: &mut (impl AsyncWrite + Unpin),
    messages: impl IntoIterator<Item = T>,
    encode: impl Fn(&T, &mut BytesMut) -> Option<Bytes>,
    buffer: &mut BytesMut,
    retained: usize,
) -> Result<(), ConnectionError> {
    for message in messages {
        let end = encode(&message, buffer);
        if end.is_some() || buffer.len() >= COALESCED_BYTES {
            flush(writer, buffer).await?;
        }
        if let Some(mut end) = end {
            write_out(writer, &mut end).await?;
        }
    }
    flush(writer, buffer).await?;
    if buffer.capacity() > retained {
        *buffer = BytesMut::new();
    }
    Ok(())
}

/// Writes the buffer, and empties it.
async fn flush(writer: &mut (impl AsyncWrite + Unpin), buffer: &mut BytesMut) -> Result<(), ConnectionError> {
    write_out(writer, buffer).await?;
    frame::rewind(buffer);
    Ok(())
}

async fn write_out(
    writer: &mut (impl AsyncWrite + Unpin),
    bytes: &mut impl Buf,
) -> Result<(), ConnectionError> {
    while bytes.has_remaining() {
        let write = async {
            let count = writer.write_buf(bytes).await?;
            writer.flush().await.map(|()| count)
        };
        let written = timeout(PROGRESS_TIMEOUT, write).await;
        if written.map_err(|_| ConnectionError::Stalled)?? == 0 {
            return Err(ConnectionError::Closed);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::frame::CLIENT_FRAME_LIMIT;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_connection_releases_the_buffer_of_a_large_frame() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("its address");
        let (near, far) = tokio::join!(TcpStream::connect(address), listener.accept());
        let (_reader, mut writer) = split(near.expect("a connection").into()).expect("its halves");
        let (mut reader, _writer) = split(far.expect("a connection").0.into()).expect("its halves");
        reader.set_limit(CLIENT_FRAME_LIMIT, Some(Budget::new(4 << 20)));
        for length in [100, 1 << 20, 100] {
            let message = vec![7_u8; length];
            let (sent, received) = tokio::join!(send(&mut writer, &message), receive::<Vec<u8>>(&mut reader));
            sent.expect("it is sent");
            assert!(received.expect("a message") == message);
        }
        assert!(reader.buffer.capacity() < 4 * READ_BYTES, "{} bytes are kept", reader.buffer.capacity());
    }
}
