//! A client's queued output, and the part of the connection's task that sends it.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};

use super::connection::ConnectionError;
use super::owner::ServerEvent;
use crate::core::ConnectionId;

/// While more bytes than this are queued, the connection's requests are not handled.
const PAUSE_READING_BYTES: usize = 1 << 20;

/// Smaller packets are coalesced into one write.
const COALESCED_WRITE_BYTES: usize = 16 << 10;

/// When the total limit is exceeded, connections with at most this much output are spared.
const SPARED_BYTES: usize = 64 << 10;

/// The memory overhead of a queued chunk.
const CHUNK_OVERHEAD_BYTES: usize = 64;

/// How many bytes a client must read per timeout, unless it reads everything.
const MIN_PROGRESS_BYTES: usize = 256 << 10;

/// How long a client has to read the remaining bytes when its connection is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The bytes queued for all connections together.
#[derive(Debug)]
pub(super) struct OutboxBudget {
    bytes: AtomicUsize,
    /// The limit on that total.
    limit: usize,
}

impl OutboxBudget {
    pub(super) fn new(limit: usize) -> Self {
        Self { bytes: AtomicUsize::new(0), limit }
    }

    fn is_exceeded(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.limit
    }
}

/// While the total exceeds its limit, aborts the connections with the most queued output. Returns them.
pub(super) fn evict<'a, K: Copy>(
    total: &OutboxBudget,
    outboxes: &(impl Iterator<Item = (K, &'a Outbox)> + Clone),
) -> Vec<K> {
    let mut aborted = Vec::new();
    while total.is_exceeded() {
        let held = outboxes.clone().map(|(key, outbox)| (outbox.state.lock().bytes, key, outbox));
        let Some((bytes, key, outbox)) = held.max_by_key(|(bytes, ..)| *bytes) else { break };
        if bytes <= SPARED_BYTES {
            break;
        }
        outbox.abort();
        aborted.push(key);
    }
    aborted
}

/// The queued output of one connection. The owner adds to it, and the connection's task sends it.
#[derive(Debug)]
pub(super) struct Outbox {
    state: Mutex<OutboxState>,
    changed: Notify,
    closing: Notify,
    aborted: Notify,
    /// The limit in bytes, excluding the largest queued packet.
    limit: usize,
    total: Arc<OutboxBudget>,
}

#[derive(Debug, Default)]
struct OutboxState {
    queue: Vec<Bytes>,
    /// Bytes that are queued or being written. 0 if the connection was aborted.
    bytes: usize,
    /// The largest packet since the outbox was last empty.
    largest: usize,
    end: Option<End>,
    /// Whether anything was written since the owner last checked.
    has_progressed: bool,
    /// Whether the owner is waiting for capacity.
    is_owner_waiting: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    /// After everything that is queued.
    Orderly,
    /// At once.
    Now,
}

/// Notifies the owner when a connection's outbox has capacity again.
#[derive(Debug)]
pub(super) struct CapacityNotifier<'a> {
    pub(super) connection: ConnectionId,
    pub(super) events: &'a mpsc::Sender<ServerEvent>,
}

impl CapacityNotifier<'_> {
    async fn notify(&self) {
        // Without an owner, the connection ends anyway.
        let _ = self.events.send(ServerEvent::Capacity(self.connection)).await;
    }
}

/// The next step of the connection's task.
enum Next {
    Write(Vec<Bytes>),
    Finish,
}

impl Outbox {
    pub(super) fn new(limit: usize, total: Arc<OutboxBudget>) -> Self {
        Self {
            state: Mutex::default(),
            changed: Notify::new(),
            closing: Notify::new(),
            aborted: Notify::new(),
            limit,
            total,
        }
    }

    /// Adds complete packets. Returns false if the outbox has overflowed, which aborts the connection.
    pub(super) fn push(&self, bytes: Bytes) -> bool {
        let mut state = self.state.lock();
        if state.end.is_some() {
            return true;
        }
        if state.bytes > self.limit.saturating_add(state.largest) {
            drop(state);
            self.abort();
            return false;
        }
        let size = bytes.len() + CHUNK_OVERHEAD_BYTES;
        self.total.bytes.fetch_add(size, Ordering::Relaxed);
        state.bytes += size;
        state.largest = state.largest.max(size);
        state.queue.push(bytes);
        drop(state);
        self.changed.notify_one();
        true
    }

    /// Closes the connection after the queued bytes.
    pub(super) fn close(&self) {
        self.state.lock().end.get_or_insert(End::Orderly);
        self.changed.notify_one();
        self.closing.notify_one();
    }

    /// Closes the connection at once, and drops the queued bytes.
    fn abort(&self) {
        let mut state = self.state.lock();
        state.end = Some(End::Now);
        state.queue = Vec::new();
        self.total.bytes.fetch_sub(std::mem::take(&mut state.bytes), Ordering::Relaxed);
        drop(state);
        self.aborted.notify_one();
    }

    /// Whether there is capacity for further replies. If not, the connection's task notifies the owner when
    /// there is.
    pub(super) fn has_capacity(&self) -> bool {
        let mut state = self.state.lock();
        state.is_owner_waiting = state.bytes > PAUSE_READING_BYTES;
        !state.is_owner_waiting
    }

    /// Whether the client has read anything since the last call.
    pub(super) fn has_progressed(&self) -> bool {
        std::mem::take(&mut self.state.lock().has_progressed)
    }

    async fn next(&self) -> Next {
        loop {
            {
                let mut state = self.state.lock();
                if !state.queue.is_empty() {
                    let queue = std::mem::take(&mut state.queue);
                    let overhead = queue.len() * CHUNK_OVERHEAD_BYTES;
                    self.total.bytes.fetch_sub(overhead, Ordering::Relaxed);
                    state.bytes -= overhead;
                    return Next::Write(queue);
                }
                if state.end.is_some() {
                    return Next::Finish;
                }
            }
            self.changed.notified().await;
        }
    }

    /// Records that bytes were written. Returns true if the owner is to be notified of capacity.
    fn written(&self, bytes: usize) -> bool {
        let mut state = self.state.lock();
        if state.end == Some(End::Now) {
            return false;
        }
        self.total.bytes.fetch_sub(bytes, Ordering::Relaxed);
        state.bytes -= bytes;
        state.has_progressed = true;
        if state.bytes == 0 {
            state.largest = 0;
        }
        let has_capacity = state.is_owner_waiting && state.bytes <= PAUSE_READING_BYTES / 2;
        if has_capacity {
            state.is_owner_waiting = false;
        }
        has_capacity
    }

    /// Writes the queued bytes until the connection closes. Notifies the owner when there is capacity again.
    pub(super) async fn drain(
        &self,
        half: &mut (impl AsyncWrite + Unpin),
        stall: Duration,
        owner: &CapacityNotifier<'_>,
    ) -> Result<(), ConnectionError> {
        let mut writes = pin!(self.write_loop(half, stall, owner));
        tokio::select! {
            biased;
            () = self.aborted.notified() => return Err(ConnectionError::Overflow),
            ended = &mut writes => return ended,
            () = self.closing.notified() => {}
        }
        tokio::select! {
            biased;
            () = self.aborted.notified() => Err(ConnectionError::Overflow),
            ended = timeout(CLOSE_TIMEOUT, writes) => ended.unwrap_or(Err(ConnectionError::Stalled)),
        }
    }

    async fn write_loop(
        &self,
        half: &mut (impl AsyncWrite + Unpin),
        stall: Duration,
        owner: &CapacityNotifier<'_>,
    ) -> Result<(), ConnectionError> {
        let mut buffer = BytesMut::new();
        loop {
            let packets = match self.next().await {
                Next::Write(packets) => packets,
                Next::Finish => {
                    // Everything was sent, so it does not matter if the client is gone.
                    let _ = half.shutdown().await;
                    return Ok(());
                }
            };
            let mut rate = RateCheck { stall, since: Instant::now(), taken: 0 };
            let mut packets = packets.into_iter().peekable();
            while let Some(packet) = packets.next() {
                let is_unbuffered =
                    buffer.is_empty() && (packet.len() >= COALESCED_WRITE_BYTES || packets.peek().is_none());
                if is_unbuffered {
                    self.write(half, &packet, &mut rate, owner).await?;
                } else {
                    buffer.extend_from_slice(&packet);
                    if buffer.len() >= COALESCED_WRITE_BYTES || packets.peek().is_none() {
                        self.write(half, &buffer, &mut rate, owner).await?;
                        buffer = BytesMut::new();
                    }
                }
            }
            flush(half, stall).await?;
        }
    }

    async fn write(
        &self,
        half: &mut (impl AsyncWrite + Unpin),
        mut bytes: &[u8],
        rate: &mut RateCheck,
        owner: &CapacityNotifier<'_>,
    ) -> Result<(), ConnectionError> {
        while !bytes.is_empty() {
            // The client may have read enough by then, which the next turn checks.
            let Ok(written) = timeout(rate.time_left()?, half.write(bytes)).await else { continue };
            let written = written?;
            if written == 0 {
                return Err(io::Error::from(io::ErrorKind::WriteZero).into());
            }
            rate.taken += written;
            bytes = &bytes[written..];
            if self.written(written) {
                owner.notify().await;
            }
        }
        Ok(())
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.total.bytes.fetch_sub(self.state.lock().bytes, Ordering::Relaxed);
    }
}

/// Enforces a minimum read rate on a client that holds memory.
struct RateCheck {
    /// The timeout for reading [`MIN_PROGRESS_BYTES`].
    stall: Duration,
    since: Instant,
    taken: usize,
}

impl RateCheck {
    /// The time that the client has left now.
    fn time_left(&mut self) -> Result<Duration, ConnectionError> {
        if self.since.elapsed() >= self.stall {
            if self.taken < MIN_PROGRESS_BYTES {
                return Err(ConnectionError::Stalled);
            }
            (self.since, self.taken) = (Instant::now(), 0);
        }
        Ok(self.stall.saturating_sub(self.since.elapsed()))
    }
}

/// Sends what TLS has buffered. Does nothing for plain connections.
async fn flush(half: &mut (impl AsyncWrite + Unpin), stall: Duration) -> Result<(), ConnectionError> {
    timeout(stall, half.flush()).await.map_err(|_| ConnectionError::Stalled)??;
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, duplex};
    use tokio::time::sleep;

    use super::*;

    const STALL: Duration = Duration::from_secs(30);

    /// Sends this many bytes to a client that reads this many of them per second, and has no further buffers.
    async fn send(bytes: usize, read_per_second: usize) -> Result<(), ConnectionError> {
        let outbox = Outbox::new(usize::MAX, Arc::new(OutboxBudget::new(usize::MAX)));
        assert!(outbox.push(Bytes::from(vec![0; bytes])));
        let (mut half, mut client) = duplex(1);
        let (events, _held) = mpsc::channel(100);
        let owner = CapacityNotifier { connection: ConnectionId(1), events: &events };
        let client = tokio::spawn(async move {
            let mut buffer = vec![0; read_per_second];
            while client.read_exact(&mut buffer).await.is_ok() {
                sleep(Duration::from_secs(1)).await;
            }
        });
        let sent = outbox.drain(&mut half, STALL, &owner);
        let all_taken = async {
            while outbox.state.lock().bytes > 0 {
                sleep(Duration::from_secs(1)).await;
            }
        };
        let ended = tokio::select! { ended = sent => ended, () = all_taken => Ok(()) };
        client.abort();
        ended
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_must_read_at_a_minimum_rate() {
        assert!(matches!(send(2 << 20, 1000).await, Err(ConnectionError::Stalled)), "a trickle");
        assert!(send(20_000, 1000).await.is_ok(), "little, and all of it in time");
        assert!(send(2 << 20, 10_000).await.is_ok(), "slow, and not too slow");
    }

    /// Writes an outbox to a client that reads nothing, and then does `then`. Returns how the connection
    /// ends, and after how long.
    async fn blocked(then: impl FnOnce(&Outbox)) -> (ConnectionError, Duration) {
        let outbox = Outbox::new(usize::MAX, Arc::new(OutboxBudget::new(usize::MAX)));
        assert!(outbox.push(Bytes::from(vec![0; 1000])));
        let (mut half, _client) = duplex(1);
        let (events, _held) = mpsc::channel(100);
        let owner = CapacityNotifier { connection: ConnectionId(1), events: &events };
        let begun = Instant::now();
        let happens = async {
            sleep(Duration::from_secs(1)).await;
            then(&outbox);
            std::future::pending::<()>().await;
        };
        let ended = tokio::select! { ended = outbox.drain(&mut half, STALL, &owner) => ended, () = happens => Ok(()) };
        (ended.expect_err("nothing is read"), begun.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn closing_does_not_wait_for_a_client_that_reads_nothing() {
        let (ended, after) = blocked(Outbox::abort).await;
        assert!(
            matches!(ended, ConnectionError::Overflow) && after.as_secs() == 1,
            "{ended} after {after:?}"
        );
        let (ended, after) = blocked(Outbox::close).await;
        assert!(matches!(ended, ConnectionError::Stalled) && after.as_secs() == 6, "{ended} after {after:?}");
    }

    #[test]
    fn the_largest_outbox_is_aborted_when_the_total_exceeds_its_limit() {
        let total = Arc::new(OutboxBudget::new(1 << 20));
        let outboxes = [0; 4].map(|_| Outbox::new(usize::MAX, Arc::clone(&total)));
        let evicted = || evict(&total, &outboxes.iter().enumerate());
        assert!(outboxes[1].push(Bytes::from(vec![0; 700 << 10])));
        assert!(outboxes[2].push(Bytes::from(vec![0; 100 << 10])));
        assert!(evicted().is_empty(), "the total is within the limit");
        assert!(outboxes[3].push(Bytes::from(vec![0; 800 << 10])));
        assert!(outboxes[0].push(Bytes::from_static(b"a")));
        assert_eq!(evicted(), [3]);
        assert!(
            !outboxes[3].written(100) && outboxes[3].push(Bytes::from_static(b"late")),
            "it is forgotten"
        );
        assert_eq!(
            total.bytes.load(Ordering::Relaxed),
            outboxes.iter().map(|o| o.state.lock().bytes).sum::<usize>()
        );
        drop(outboxes);
        assert_eq!(total.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn small_packets_are_charged_their_queueing_overhead() {
        let outbox = Outbox::new(10_000, Arc::new(OutboxBudget::new(usize::MAX)));
        let pushed = (0..10_000).take_while(|_| outbox.push(Bytes::from_static(b"a"))).count();
        assert!((100..200).contains(&pushed), "{pushed}");
    }
}
