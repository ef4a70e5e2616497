//! Sends keepalives to a client whose requests are in progress.
//!
//! A client considers a node dead if it is silent for half a second with requests outstanding. The client
//! probes before that, but the probe queues behind its earlier requests: a large value in transit, or one
//! that waits here for memory.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorumkv_links::frames::{self, ConnectionError, Writer};
use quorumkv_protocol::frame::AT_WORK;
use quorumkv_protocol::hello::AUXILIARY;
use tokio::time::{Instant, Sleep, sleep};

use crate::shared::replies::Connection;

/// The keepalive interval. It is shorter than the client's probe interval.
const INTERVAL: Duration = Duration::from_millis(200);

/// The keepalive timer of one connection.
pub(crate) struct Keepalive {
    connection: Arc<Connection>,
    /// `None` on an auxiliary connection of 0.3.0, which does not expect the message.
    timer: Option<Pin<Box<Sleep>>>,
    /// Whether the timer runs. It only runs while a request is outstanding, because there may be thousands of
    /// idle connections.
    is_running: bool,
}

impl Keepalive {
    /// For a client with this version of the protocol.
    pub(crate) fn new(connection: Arc<Connection>, version: u16) -> Self {
        let timer = (version != AUXILIARY.highest).then(|| Box::pin(sleep(INTERVAL)));
        Self { connection, timer, is_running: false }
    }

    /// Waits until a keepalive is due. Outstanding requests are checked whenever the connection's task wakes
    /// up.
    pub(crate) async fn due(&mut self) {
        std::future::poll_fn(|context| self.poll(context)).await;
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(timer) = &mut self.timer else { return Poll::Pending };
        if !self.is_running {
            if !self.connection.has_pending_request() {
                return Poll::Pending;
            }
            timer.as_mut().reset(Instant::now() + INTERVAL);
            self.is_running = true;
        }
        if timer.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        self.is_running = false;
        if self.connection.has_pending_request() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Sends a keepalive.
    pub(crate) async fn send(&self, writer: &mut Writer) -> Result<(), ConnectionError> {
        frames::send_raw(writer, &AT_WORK).await
    }
}
