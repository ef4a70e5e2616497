//! Serves the watch stream of one connection.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Buf;
use quorumkv_node::budget::Charge;
use quorumkv_node::frames::{self, ConnectionError, Reader};
use quorumkv_protocol::frame::AT_WORK;
use quorumkv_protocol::watch::WatchRequest;
use quorumkv_watch::{DuplicateWatch, NoHistory, Output, Read, Stream};
use thiserror::Error;
use tokio::io::AsyncWriteExt;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::{Notify, mpsc};
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::{Interval, MissedTickBehavior, interval_at};

use super::{Hub, lock};
use crate::fatal::die;
use crate::shared::unreadable;
use crate::state::HistoryError;

/// The interval of progress reports. They are the stream's keepalives as well.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// A client that reads nothing for this many intervals is disconnected.
const MAX_STALLED_INTERVALS: u32 = 30;

/// The maximum number of requests that share a read barrier.
const MAX_REQUESTS: usize = 1024;

/// Requests that were received together, with their memory.
type Requests = Vec<(WatchRequest, Option<Charge>)>;

/// Why a stream ended. Its client resumes at another node.
#[derive(Debug, Error)]
enum StreamEnd {
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    #[error(transparent)]
    Duplicate(#[from] DuplicateWatch),
    #[error("{0}")]
    Unavailable(String),
}

impl From<io::Error> for StreamEnd {
    fn from(error: io::Error) -> Self {
        Self::Connection(error.into())
    }
}

/// The sending side of a stream. It produces a batch only when the last one is written, so a client that does not
/// read holds one batch, and otherwise only falls behind.
struct Sender {
    hub: Arc<Hub>,
    /// Shared with the thread that reads the history for it.
    stream: Arc<Mutex<Stream>>,
    writer: OwnedWriteHalf,
    out: Output,
    /// The memory of `out`, if that was read from the history.
    charge: Option<Charge>,
    clock: Interval,
    stalled_intervals: u32,
    wants_progress: bool,
}

impl Hub {
    /// Serves a connection whose client has opened a watch stream, until either side ends it.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        reader: Reader,
        writer: OwnedWriteHalf,
    ) -> Result<(), ConnectionError> {
        let waker = Arc::new(Notify::new());
        let stream = Arc::new(Mutex::new(self.open_stream(Arc::clone(&waker))));
        let mut clock = interval_at((Instant::now() + PROGRESS_INTERVAL).into(), PROGRESS_INTERVAL);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let sender = Sender {
            hub: Arc::clone(self),
            stream: Arc::clone(&stream),
            writer,
            out: Output::default(),
            charge: None,
            clock,
            stalled_intervals: 0,
            wants_progress: false,
        };
        // While the queue is full, no further requests are read.
        let (requests, queue) = mpsc::channel(1);
        let receiver = async {
            let Err(end) = self.receive(reader, &requests).await;
            let _ = requests.send(Err(end)).await;
            pending().await
        };
        // Only the sender ends the stream, so no read of the history is running then.
        let Err(end) = tokio::select! {
            biased;
            end = sender.run(queue, &waker) => end,
            never = receiver => never,
        };
        while !self.close_stream(&mut lock(&stream)) {
            yield_now().await;
        }
        match end {
            StreamEnd::Connection(error) => Err(error),
            StreamEnd::Duplicate(_) | StreamEnd::Unavailable(_) => {
                tracing::debug!("closed a watch stream: {end}");
                Ok(())
            }
        }
    }

    /// Receives requests. A watch is created only after a read barrier: then it can begin at the present, and
    /// whether its version is compacted does not depend on the node's lag.
    async fn receive(
        &self,
        mut reader: Reader,
        queue: &mpsc::Sender<Result<Requests, StreamEnd>>,
    ) -> Result<Infallible, StreamEnd> {
        loop {
            let mut requests: Requests = vec![frames::receive_charged(&mut reader).await?];
            while requests.len() < MAX_REQUESTS
                && let Some(request) = frames::receive_ready(&mut reader)
            {
                requests.push(request?);
            }
            if requests.iter().any(|(request, _)| matches!(request, WatchRequest::Create { .. })) {
                let passed = self.node.barrier(Instant::now() + self.node.read_timeout).await;
                passed.map_err(|failure| StreamEnd::Unavailable(failure.message))?;
            }
            queue.send(Ok(requests)).await.map_err(|_| ConnectionError::Closed)?;
        }
    }
}

impl Sender {
    async fn run(
        mut self,
        mut queue: mpsc::Receiver<Result<Requests, StreamEnd>>,
        waker: &Notify,
    ) -> Result<Infallible, StreamEnd> {
        let mut stopping = pin!(self.hub.node.stopping.clone().cancelled_owned());
        loop {
            let (is_sending, has_work) = (self.out.has_remaining(), lock(&self.stream).has_work());
            tokio::select! {
                biased;
                _ = self.clock.tick() => self.on_tick().await?,
                written = self.writer.write_buf(&mut self.out), if is_sending => self.on_written(written?)?,
                Some(requests) = queue.recv(), if !is_sending => {
                    self.handle(requests?)?;
                    self.step().await?;
                }
                () = yield_now(), if has_work && !is_sending => self.step().await?,
                () = waker.notified(), if !has_work && !is_sending => self.step().await?,
                () = &mut stopping => return Err(StreamEnd::Unavailable("this node is shutting down".to_owned())),
            }
        }
    }

    async fn on_tick(&mut self) -> Result<(), StreamEnd> {
        if let Some(reason) = self.hub.refusal() {
            return Err(StreamEnd::Unavailable(reason.to_owned()));
        }
        if self.out.has_remaining() {
            self.stalled_intervals += 1;
        }
        match self.stalled_intervals {
            0 | 1 => {}
            2..=MAX_STALLED_INTERVALS => return Ok(()),
            _ => return Err(ConnectionError::Stalled.into()),
        }
        self.hub.with_router(|router| lock(&self.stream).sync(router));
        if !self.report_progress() && !self.out.has_remaining() {
            frames::send_raw(&mut self.writer, &AT_WORK).await?;
        }
        Ok(())
    }

    fn on_written(&mut self, bytes: usize) -> Result<(), ConnectionError> {
        if bytes == 0 {
            return Err(ConnectionError::Closed);
        }
        self.stalled_intervals = 0;
        if !self.out.has_remaining() {
            self.hub.node.metrics.watches.events.inc_by(self.out.events());
            self.hub.node.metrics.watches.ended.inc_by(self.out.ended());
            // An idle stream keeps no buffer.
            (self.out, self.charge) = (Output::default(), None);
        }
        Ok(())
    }

    fn handle(&mut self, requests: Requests) -> Result<(), DuplicateWatch> {
        let (bounds, mut stream) = (lock(&self.hub.ring).bounds(), lock(&self.stream));
        for (request, _charge) in requests {
            match request {
                WatchRequest::Create { watch, filter, after } => {
                    self.hub.with_router(|router| {
                        stream.create(watch, &filter, after, bounds, router, &mut self.out)
                    })?;
                }
                WatchRequest::Cancel { watch } => self.hub.with_router(|router| stream.cancel(watch, router)),
                WatchRequest::Progress => self.wants_progress = true,
                _ => {}
            }
        }
        Ok(())
    }

    /// Produces the next batch. A requested report of progress waits until the stream has caught up, or until the
    /// next periodic one.
    async fn step(&mut self) -> Result<(), StreamEnd> {
        let read = {
            let mut stream = lock(&self.stream);
            self.hub.with_router(|router| stream.sync(router));
            stream.next_read(&lock(&self.hub.ring))
        };
        match read {
            Some(read) if read.needs_history() => self.deliver_from_history(read).await?,
            Some(read) => {
                let Ok(()) = lock(&self.stream).deliver(&read, &NoHistory, &mut self.out);
            }
            None => {}
        }
        if self.wants_progress && !lock(&self.stream).has_work() {
            self.report_progress();
        }
        Ok(())
    }

    fn report_progress(&mut self) -> bool {
        self.wants_progress = false;
        lock(&self.stream).progress(&mut self.out)
    }

    /// Delivers a batch on a thread that may wait for the disk.
    async fn deliver_from_history(&mut self, read: Read) -> Result<(), StreamEnd> {
        let (hub, stream, mut out) =
            (Arc::clone(&self.hub), Arc::clone(&self.stream), std::mem::take(&mut self.out));
        let mut delivered = pin!(async {
            let _permit = hub.history_readers.acquire().await;
            hub.node.metrics.watches.history_reads.inc();
            let node = Arc::clone(&hub.node);
            let work = spawn_blocking(move || {
                let view = node.state().reader();
                let result = lock(&stream).deliver(&read, &view, &mut out);
                if let Err(HistoryError::Unreadable(error)) = &result {
                    unreadable(&node, error, view.database());
                }
                result.map(|()| out)
            });
            work.await.unwrap_or_else(|error| die(&format!("a read of the history has failed: {error}")))
        });
        let mut sent = Ok(());
        let result = loop {
            tokio::select! {
                result = &mut delivered => break result,
                _ = self.clock.tick(), if sent.is_ok() => sent = frames::send_raw(&mut self.writer, &AT_WORK).await,
            }
        };
        sent?;
        self.out =
            result.map_err(|error| StreamEnd::Unavailable(format!("cannot read the history: {error:?}")))?;
        self.charge = self.hub.history_memory.try_charge(self.out.remaining());
        match self.charge {
            Some(_) => Ok(()),
            None => Err(StreamEnd::Unavailable("unsent events use too much memory".to_owned())),
        }
    }
}
