//! The body of a request, as messages.
//!
//! Data is taken from the connection as soon as it arrives, so that all of it is counted and no stream uses up the
//! connection's window. A client is slowed down by its stream's window, which opens as messages are consumed.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::{StreamExt, stream};
use h2::RecvStream;
use hyper::body::{Body as _, Incoming};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::sync::PollSemaphore;

use super::chunk::Encoding;
use super::connection::Connection;
use super::decode::Decoder;
use super::limits::{FREE_BYTES, LOGIN_BYTES, MIN_BYTES_PER_SECOND, SKIP_TIMEOUT, WINDOW_BYTES};
use crate::budget::Charge;
use crate::call::Requests;
use crate::messages::Rpc;
use crate::status::{Code, Status};

/// The requests of a stream that arrive together reach its handler together, up to about this much memory.
const BATCH_BYTES: usize = 32 << 10;

/// The consumed bytes that a stream may keep from its connection's window. Most bodies end before.
pub(super) const UNRELEASED_BYTES: usize = 512;

pub(super) enum Body {
    Http1(Incoming),
    Http2(RecvStream),
    /// The messages of a WebSocket.
    Socket(tokio::sync::mpsc::Receiver<Bytes>),
}

pub(super) struct Inbox {
    connection: Arc<Connection>,
    /// `None` after its end.
    body: Option<Body>,
    decoder: Decoder,
    /// The bytes received for which the window has not been opened again.
    withheld: usize,
    /// The memory of the messages that were decoded and not passed on.
    decoded: usize,
    /// The bytes that the body may still have.
    allowance: usize,
    charge: Option<Charge>,
    turn: Turn,
    syntax: Syntax,
    /// Runs while the inbox holds memory and nothing is consumed.
    stall: Option<Pin<Box<Sleep>>>,
}

#[derive(Default)]
struct Batch<T> {
    requests: VecDeque<T>,
    _charge: Option<Charge>,
}

/// What a malformed message does to a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    /// It fails the call.
    Strict,
    /// It ends only the requests, as in etcd's gateway, so that the watches before it continue.
    Lenient,
    /// That has happened.
    Broken,
}

/// The right to receive a message that is longer than the window.
enum Turn {
    None,
    Awaited(PollSemaphore),
    Held { _permit: OwnedSemaphorePermit },
}

impl Inbox {
    pub(super) fn new(connection: &Arc<Connection>, body: Body, encoding: Encoding) -> Self {
        Self {
            connection: Arc::clone(connection),
            body: Some(body),
            decoder: Decoder::new(encoding, connection.server.service.limits),
            withheld: 0,
            decoded: 0,
            allowance: usize::MAX,
            charge: None,
            turn: Turn::None,
            syntax: Syntax::Strict,
            stall: None,
        }
    }

    /// Refuses a body that is longer than that of a login.
    pub(super) const fn limit_to_login(&mut self) {
        self.allowance = LOGIN_BYTES;
        self.decoder.limit_inflation(LOGIN_BYTES);
    }

    /// Discards a small body without decoding it.
    pub(super) async fn skip<T: Rpc>(&mut self) {
        self.limit_to_login();
        let _ = timeout(SKIP_TIMEOUT, poll_fn(|cx| self.poll_message::<T>(cx, true))).await;
    }

    /// The request of a call that has just one. As in etcd, whatever follows it is ignored.
    pub(super) async fn only<T: Rpc>(&mut self, started: Instant) -> Result<T, Status> {
        let deadline = started + self.connection.server.limits.body;
        let (mut request, mut timer) = (None, None);
        poll_fn(|cx| {
            while let Poll::Ready(message) = self.poll_message(cx, request.is_some())? {
                let Some(message) = message else {
                    return Poll::Ready(request.take().map_or_else(|| self.decoder.absent(), Ok));
                };
                request = Some(message);
            }
            let earned = (self.decoder.buffered() + self.decoded) / MIN_BYTES_PER_SECOND;
            let deadline = deadline + Duration::from_secs(earned as u64);
            let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
            if timer.deadline() < deadline {
                timer.as_mut().reset(deadline);
            }
            timer.as_mut().poll(cx).map(|()| Err(Status::TIMED_OUT))
        })
        .await
    }

    /// The requests of a stream, and the future that feeds them. That ends only with the error of a bad request.
    pub(super) fn requests<T: Rpc>(&mut self) -> (Requests<T>, impl Future<Output = Result<(), Status>>) {
        let (sender, mut receiver) = mpsc::channel::<Batch<T>>(0);
        let mut batch = Batch::default();
        let requests = stream::poll_fn(move |cx| {
            if batch.requests.is_empty() {
                batch = ready!(receiver.poll_next_unpin(cx)).unwrap_or_default();
            }
            let next = batch.requests.pop_front();
            if batch.requests.is_empty() {
                batch = Batch::default();
            }
            Poll::Ready(next.map(Ok))
        });
        (Requests::new(requests), self.feed(sender))
    }

    async fn feed<T: Rpc>(&mut self, mut handler: mpsc::Sender<Batch<T>>) -> Result<(), Status> {
        while let Some(batch) = poll_fn(|cx| self.poll_batch(cx)).await? {
            // The handler's end of the channel outlives this future.
            let _ = handler.start_send(batch);
            poll_fn(|cx| {
                while self.poll_fill(cx)?.is_ready() {}
                handler.poll_ready(cx).map(|_| Ok::<_, Status>(()))
            })
            .await?;
        }
        drop(handler);
        // Only a connection that is read shows that its client has left.
        poll_fn(|cx| self.poll_message::<T>(cx, true)).await?;
        std::future::pending().await
    }

    /// The requests that have arrived, or `None` at the end of the body.
    fn poll_batch<T: Rpc>(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Batch<T>>, Status>> {
        let Some(first) = ready!(self.poll_request(cx))? else { return Poll::Ready(Ok(None)) };
        let mut requests = VecDeque::from([first]);
        while self.decoded < BATCH_BYTES
            && let Poll::Ready(Some(request)) = self.poll_request(cx)?
        {
            requests.push_back(request);
        }
        let bytes = std::mem::take(&mut self.decoded);
        (self.turn, self.stall) = (Turn::None, None);
        self.charge.take_if(|_| self.decoder.buffered() <= FREE_BYTES);
        self.count()?;
        let mut charge = (bytes > FREE_BYTES).then(|| self.connection.requests.charge());
        if charge.as_mut().is_some_and(|charge| !charge.try_raise(bytes)) {
            return Poll::Ready(Err(Status::TOO_MANY_REQUESTS));
        }
        Poll::Ready(Ok(Some(Batch { requests, _charge: charge })))
    }

    /// The next request of a stream, or `None` after the last.
    fn poll_request<T: Rpc>(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<T>, Status>> {
        if self.syntax == Syntax::Broken {
            return Poll::Ready(Ok(None));
        }
        let next = ready!(self.poll_message(cx, false));
        match &next {
            Ok(_) if self.decoder.encoding() == Encoding::Json => self.syntax = Syntax::Lenient,
            Err(status)
                if self.syntax == Syntax::Lenient
                    && status.code == Code::InvalidArgument
                    && *status != Status::REQUEST_TOO_LARGE =>
            {
                self.syntax = Syntax::Broken;
                return Poll::Ready(Ok(None));
            }
            _ => {}
        }
        Poll::Ready(next)
    }

    /// The next message, or `None` at the end of the body. With `discard`, all up to there is dropped.
    fn poll_message<T: Rpc>(
        &mut self,
        cx: &mut Context<'_>,
        discard: bool,
    ) -> Poll<Result<Option<T>, Status>> {
        loop {
            if discard {
                self.decoder.clear();
            } else if self.decoder.inflated_length().is_some_and(|length| length >= WINDOW_BYTES / 2)
                && self.poll_turn(cx).is_pending()
            {
                // What stays in the transport is neither counted nor checked for a stall.
                while self.poll_fill(cx)?.is_ready() {}
                return Poll::Pending;
            } else if let Some((request, bytes)) = self.decoder.pop(self.body.is_none())? {
                self.decoded += bytes + size_of::<T>();
                self.count()?;
                return Poll::Ready(Ok(Some(request)));
            }
            if self.body.is_none() {
                return Poll::Ready(Ok(None));
            }
            self.open_window(cx);
            ready!(self.poll_fill(cx))?;
        }
    }

    /// Ready when data has been added, or the body has just ended.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        let polled = match &mut self.body {
            // These have no window but that of TCP.
            Some(Body::Http1(_) | Body::Socket(_)) if self.withheld >= WINDOW_BYTES => Poll::Pending,
            Some(body) => body.poll_data(cx),
            None => Poll::Pending,
        };
        match polled {
            Poll::Ready(Some(data)) => {
                let data = data?;
                self.allowance = self.allowance.checked_sub(data.len()).ok_or(Status::REQUEST_TOO_LARGE)?;
                self.withheld += data.len();
                self.decoder.push(&data);
                Poll::Ready(self.count())
            }
            Poll::Ready(None) => {
                self.body = None;
                Poll::Ready(Ok(()))
            }
            Poll::Pending => self.poll_stalled(cx).map(Err),
        }
    }

    /// Lets the client replace what was consumed and, in its turn, the part of a long message that has arrived.
    fn open_window(&mut self, cx: &mut Context<'_>) {
        let buffered = self.decoder.buffered();
        if buffered >= WINDOW_BYTES / 2 || matches!(self.turn, Turn::Awaited(_)) {
            let _ = self.poll_turn(cx);
        }
        let kept = if matches!(self.turn, Turn::Held { .. }) { 0 } else { buffered.min(self.withheld) };
        if self.withheld - kept >= UNRELEASED_BYTES {
            if let Some(Body::Http2(body)) = &mut self.body {
                let _ = body.flow_control().release_capacity(self.withheld - kept);
            }
            self.withheld = kept;
        }
    }

    /// Ready when a long message may be received or decompressed.
    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if matches!(self.turn, Turn::None) {
            self.turn = Turn::Awaited(PollSemaphore::new(Arc::clone(&self.connection.large_requests)));
        }
        if let Turn::Awaited(turns) = &mut self.turn
            && let Some(_permit) = ready!(turns.poll_acquire(cx))
        {
            self.turn = Turn::Held { _permit };
        }
        Poll::Ready(())
    }

    fn count(&mut self) -> Result<(), Status> {
        // A turn that is no longer needed would be granted and never taken.
        if self.decoded > 0 && matches!(self.turn, Turn::Awaited(_)) {
            self.turn = Turn::None;
        }
        let bytes = self.decoder.buffered() + self.decoded;
        if self.charge.is_none() && bytes <= FREE_BYTES {
            return Ok(());
        }
        let charge = self.charge.get_or_insert_with(|| self.connection.requests.charge());
        charge.lower(bytes);
        if charge.try_raise(bytes) { Ok(()) } else { Err(Status::TOO_MANY_REQUESTS) }
    }

    /// Ready when the inbox has held memory for a while, and other connections need it.
    fn poll_stalled(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        let server = &self.connection.server;
        while self.charge.is_some() {
            ready!(self.stall.get_or_insert_with(|| Box::pin(sleep(server.limits.stall))).as_mut().poll(cx));
            if server.requests.is_short(server.limits.stall) {
                return Poll::Ready(Status::TOO_MANY_REQUESTS);
            }
            self.stall = None;
        }
        Poll::Pending
    }
}

impl Body {
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let canceled = |error: &dyn std::error::Error| Status::new(Code::Canceled, error.to_string());
        match self {
            Self::Http2(body) => body.poll_data(cx).map_err(|error| canceled(&error)),
            Self::Socket(messages) => messages.poll_recv(cx).map(|next| next.map(Ok)),
            Self::Http1(body) => Pin::new(body)
                .poll_frame(cx)
                .map_ok(|frame| frame.into_data().unwrap_or_default())
                .map_err(|error| canceled(&error)),
        }
    }
}
