//! Sending under HTTP/2 flow control.

use std::future::poll_fn;

use bytes::Bytes;
use h2::{Reason, SendStream};

/// Hands data to the connection as the peer's windows allow. `SendStream::send_data` alone would buffer it all.
///
/// # Errors
/// The stream was reset, or the connection is closed.
pub async fn send(stream: &mut SendStream<Bytes>, mut data: Bytes, end: bool) -> Result<(), h2::Error> {
    loop {
        stream.reserve_capacity(data.len());
        let mut capacity = stream.capacity();
        while capacity == 0 && !data.is_empty() {
            capacity = poll_fn(|cx| stream.poll_capacity(cx)).await.ok_or(Reason::STREAM_CLOSED)??;
        }
        if capacity >= data.len() {
            return stream.send_data(data, end);
        }
        stream.send_data(data.split_to(capacity), false)?;
    }
}
