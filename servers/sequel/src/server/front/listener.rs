//! Gives a client's own notifications its process id.
//!
//! The applier sends all notifications. It encloses those of a listening client in two markers, on a channel to
//! which only that client's session listens.

use bytes::{BufMut, BytesMut};

use crate::storage::postgres::FIRST_MARKER;
use crate::wire::{Body, Frame, frame};

#[derive(Debug, Default)]
pub(super) struct Listener {
    /// The process id that the client was told.
    pub(super) process: i32,
    /// Whether the session may have executed a `LISTEN`.
    pub(super) is_listening: bool,
    /// The channel of the markers.
    pub(super) channel: Option<String>,
    is_between_markers: bool,
}

impl Listener {
    /// Forwards a `NotificationResponse`, unless it is a marker.
    pub(super) fn forward(&mut self, message: &Frame, to_client: &mut BytesMut) {
        let rest = message.body().get(4..).unwrap_or_default();
        let mut body = Body(rest);
        if self.channel.as_deref().is_some_and(|channel| body.text() == Ok(channel)) {
            self.is_between_markers = body.text() == Ok(FIRST_MARKER);
        } else if self.is_between_markers {
            frame(to_client, b'A', |out| {
                out.put_i32(self.process);
                out.put_slice(rest);
            });
        } else {
            to_client.put_slice(message.bytes());
        }
    }
}
