//! Serves the watch stream of one connection.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Buf;
use futures::FutureExt;
use kvd_watch::{DuplicateWatch, Output};
use quorumkv_links::budget::Charge;
use quorumkv_links::frames::{self, ConnectionError, Reader, Writer};
use quorumkv_mutants::mutant;
use quorumkv_protocol::frame::AT_WORK;
use quorumkv_protocol::watch::WatchRequest;
use quorumkv_protocol::{ErrorCode, Rejection};
use thiserror::Error;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::time::{Interval, MissedTickBehavior, interval_at};

use super::{Feed, Hub};
use crate::shared::Session;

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
    feed: Feed,
    session: Session,
    /// The generation of the rights with which the first watch was created.
    generation: Option<u64>,
    writer: Writer,
    out: Output,
    /// Whether TLS holds bytes that the socket has not taken. It sends them only if it is flushed.
    has_unflushed: bool,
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
        writer: Writer,
        session: Session,
    ) -> Result<(), ConnectionError> {
        let mut clock = interval_at((Instant::now() + PROGRESS_INTERVAL).into(), PROGRESS_INTERVAL);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let sender = Sender {
            hub: Arc::clone(self),
            feed: Feed::open(self),
            session,
            generation: None,
            writer,
            out: Output::default(),
            has_unflushed: false,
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
        let Err(end) = tokio::select! {
            biased;
            end = sender.run(queue) => end,
            never = receiver => never,
        };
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
                let passed =
                    self.node.freshness.barrier(Instant::now() + self.node.settings.read_timeout).await;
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
    ) -> Result<Infallible, StreamEnd> {
        let mut stopping = pin!(self.hub.node.stopping.clone().cancelled_owned());
        loop {
            let is_sending = self.out.has_remaining() || self.has_unflushed;
            tokio::select! {
                biased;
                _ = self.clock.tick() => self.on_tick().await?,
                sent = send(&mut self.writer, &mut self.out), if is_sending => self.on_sent(sent?)?,
                Some(requests) = queue.recv(), if !is_sending => {
                    self.handle(requests?)?;
                    self.step().await?;
                }
                () = self.feed.ready(), if !is_sending => self.step().await?,
                () = &mut stopping => return Err(StreamEnd::Unavailable("this node is shutting down".to_owned())),
            }
        }
    }

    /// Ends the stream if its rights have changed. The client creates its watches again, and each is checked then.
    /// That costs no memory for each watch, and no work for each event.
    fn check_rights(&self) -> Result<(), StreamEnd> {
        let has_changed = self.generation.is_some_and(|generation| generation != self.session.generation());
        if mutant!(WatchOutlivesRight => false, else has_changed || self.session.has_ended()) {
            return Err(StreamEnd::Unavailable("the rights of its client have changed".to_owned()));
        }
        Ok(())
    }

    async fn on_tick(&mut self) -> Result<(), StreamEnd> {
        self.check_rights()?;
        if let Some(reason) = self.hub.refusal() {
            return Err(StreamEnd::Unavailable(reason.to_owned()));
        }
        if self.out.has_remaining() || self.has_unflushed {
            self.stalled_intervals += 1;
        }
        match self.stalled_intervals {
            0 | 1 => {}
            2..=MAX_STALLED_INTERVALS => return Ok(()),
            _ => return Err(ConnectionError::Stalled.into()),
        }
        if !self.report_progress() && !self.out.has_remaining() {
            frames::send_raw(&mut self.writer, &AT_WORK).await?;
        }
        Ok(())
    }

    fn on_sent(&mut self, written: Option<usize>) -> Result<(), ConnectionError> {
        if written == Some(0) {
            return Err(ConnectionError::Closed);
        }
        self.has_unflushed = self.writer.flush().now_or_never().transpose()?.is_none();
        self.stalled_intervals = 0;
        if !self.out.has_remaining() {
            self.feed.count(&self.out);
            // An idle stream keeps no buffer.
            (self.out, self.charge) = (Output::default(), None);
        }
        Ok(())
    }

    fn handle(&mut self, requests: Requests) -> Result<(), StreamEnd> {
        for (request, _charge) in requests {
            match request {
                WatchRequest::Create { watch, filter, after } => {
                    self.generation.get_or_insert_with(|| self.session.generation());
                    match mutant!(WatchUnchecked => Ok(()), else self.session.check("watch", &filter)) {
                        Ok(()) => self.feed.create(watch, &filter, after, &mut self.out)?,
                        Err(refusal) if refusal.code == ErrorCode::NotPermitted => {
                            self.out.reject(watch, Rejection::NotPermitted);
                        }
                        Err(failure) => return Err(StreamEnd::Unavailable(failure.message)),
                    }
                }
                WatchRequest::Cancel { watch } => self.feed.cancel(watch),
                WatchRequest::Progress => self.wants_progress = true,
                _ => {}
            }
        }
        Ok(())
    }

    /// Produces the next batch. A requested report of progress waits until the stream has caught up, or until the
    /// next periodic one.
    async fn step(&mut self) -> Result<(), StreamEnd> {
        let mut sent = Ok(());
        let needs_memory = {
            let mut read = pin!(self.feed.read(&mut self.out));
            loop {
                tokio::select! {
                    biased;
                    result = &mut read => break result,
                    _ = self.clock.tick(), if sent.is_ok() => sent = frames::send_raw(&mut self.writer, &AT_WORK).await,
                }
            }
        };
        sent?;
        // A revocation is known before any later event can be read, so none is in a batch that passes here.
        self.check_rights()?;
        if needs_memory.map_err(StreamEnd::Unavailable)? {
            let charge = self.hub.history_memory.try_charge(self.out.remaining());
            let full = || StreamEnd::Unavailable("unsent events use too much memory".to_owned());
            self.charge = Some(charge.ok_or_else(full)?);
        }
        if self.wants_progress && !self.feed.has_work() {
            self.report_progress();
        }
        Ok(())
    }

    fn report_progress(&mut self) -> bool {
        self.wants_progress = false;
        self.feed.synced().progress(&mut self.out)
    }
}

/// Writes a part of `out`, and returns its length; with nothing to write, it flushes. Cancel safe.
async fn send(writer: &mut Writer, out: &mut Output) -> io::Result<Option<usize>> {
    if out.has_remaining() {
        writer.write_buf(out).await.map(Some)
    } else {
        writer.flush().await.map(|()| None)
    }
}
