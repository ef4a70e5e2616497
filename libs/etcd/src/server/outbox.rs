//! The responses of a stream, from its handler to the connection.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use parking_lot::Mutex;

use super::chunk::{Backlog, Chunk, Encoding, OVERHEAD_BYTES, settle};
use super::connection::Slot;
use super::gateway;
use super::limits::{FREE_BYTES, STREAM_BACKLOG_BYTES, STREAM_MESSAGE_BYTES};
use crate::call::Destination;
use crate::messages::Message;
use crate::status::Status;

/// The handler's end.
#[derive(Clone)]
pub(super) struct Outbox {
    encoding: Encoding,
    backlog: Arc<Backlog>,
    /// Bounded by the backlog, which counts its chunks.
    queue: Arc<Mutex<VecDeque<Chunk>>>,
}

/// The connection's end. Polling it runs the handler.
pub(super) struct Outflow {
    outbox: Outbox,
    handler: Option<BoxFuture<'static, Result<(), Status>>>,
    error: Option<Status>,
}

impl Outbox {
    pub(super) fn new(encoding: Encoding, slot: Slot) -> Self {
        let backlog = Backlog { slot, bytes: AtomicUsize::new(0), shrunk: AtomicWaker::new() };
        Self { encoding, backlog: Arc::new(backlog), queue: Arc::default() }
    }

    async fn room(&self) {
        self.drained().await;
        self.backlog.slot.connection.responses.room(STREAM_MESSAGE_BYTES).await;
    }

    async fn push(&self, message: impl Message) -> Result<(), Status> {
        let backlog = self.drained().await;
        let (connection, length) = (&self.backlog.slot.connection, message.encoded_len());
        let mut charge = None;
        if backlog + length + OVERHEAD_BYTES > FREE_BYTES {
            charge.insert(connection.responses.charge()).raise(length + OVERHEAD_BYTES).await;
        }
        let data = self.encoding.encode(message, length, gateway::RESULT_LINE).await?;
        settle(&mut charge, connection, data.len() + OVERHEAD_BYTES)?;
        self.queue.lock().push_back(Chunk::of_stream(data, &self.backlog, charge));
        Ok(())
    }

    /// Waits until the backlog is low, and returns it.
    async fn drained(&self) -> usize {
        let low = || Some(self.backlog.bytes.load(Relaxed)).filter(|&bytes| bytes < STREAM_BACKLOG_BYTES);
        poll_fn(|cx| {
            let bytes = low().or_else(|| {
                self.backlog.shrunk.register(cx.waker());
                low()
            });
            bytes.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

impl<T: Message> Destination<T> for Outbox {
    fn ready(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.room())
    }

    fn send(&self, message: T) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(self.push(message))
    }
}

impl Outflow {
    pub(super) fn new(outbox: Outbox, handler: BoxFuture<'static, Result<(), Status>>) -> Self {
        Self { outbox, handler: Some(handler), error: None }
    }

    /// Runs the handler until it has sent something or has ended.
    pub(super) fn poll_started(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.outbox.queue.lock().is_empty()
            && let Some(handler) = &mut self.handler
        {
            match handler.poll_unpin(cx) {
                Poll::Ready(outcome) => (self.handler, self.error) = (None, outcome.err()),
                Poll::Pending if self.outbox.queue.lock().is_empty() => return Poll::Pending,
                Poll::Pending => {}
            }
        }
        Poll::Ready(())
    }

    /// The next chunk, or `None` after the last. In JSON, that has the error if there is one.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Chunk>> {
        self.poll_started(cx).map(|()| {
            let next = self.outbox.queue.lock().pop_front();
            next.or_else(|| {
                let error = self.error.take_if(|_| self.outbox.encoding == Encoding::Json)?;
                Some(Chunk::of_stream(gateway::error_line(&error), &self.outbox.backlog, None))
            })
        })
    }

    /// The handler's error, once all that it sent before has been taken.
    pub(super) fn error(&self) -> Option<&Status> {
        self.error.as_ref().filter(|_| self.outbox.queue.lock().is_empty())
    }
}
