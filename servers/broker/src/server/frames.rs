//! Reads request frames and writes response frames.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Maximum request size, as in Kafka.
pub(super) const MAX_FRAME: u32 = 100 << 20;

/// Larger requests share the budget [`LARGE_FRAMES_BYTES`].
const LARGE_FRAME: u32 = 16 << 20;
pub(super) const LARGE_FRAMES_BYTES: usize = 2 * MAX_FRAME as usize;

/// How long a client may pause within a large request, for which others may be waiting.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A frame's buffer grows with the bytes received, not with the announced length.
const STEP: usize = 64 << 10;

/// Maximum number of slices per vectored write.
const SLICES: usize = 32;

/// A large frame, which returns its share of the memory when its last slice is dropped.
struct LargeFrame {
    bytes: BytesMut,
    _share: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for LargeFrame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The next frame, without its length; `None` if the client has closed the connection.
pub(super) async fn read(
    reader: &mut (impl AsyncRead + Unpin),
    limit: u32,
    large_frames: &Arc<Semaphore>,
) -> io::Result<Option<Bytes>> {
    let length = match reader.read_u32().await {
        Ok(length) => length,
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    };
    if length > limit {
        let problem = match length.to_be_bytes() {
            // The beginning of a TLS handshake.
            [0x16, 3, ..] => "the client speaks TLS: start the broker with --secure or --tls".to_owned(),
            _ => format!("a request has {length} bytes, and the limit is {limit}"),
        };
        return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
    }
    let share = match length > LARGE_FRAME {
        true => Some(Arc::clone(large_frames).acquire_many_owned(length).await.map_err(io::Error::other)?),
        false => None,
    };
    let length = length as usize;
    let mut bytes = BytesMut::with_capacity(if share.is_some() { length } else { length.min(STEP) });
    while bytes.len() < length {
        let left = length - bytes.len();
        bytes.reserve(left.min(bytes.len().max(STEP)));
        let mut part = (&mut *reader).take(left as u64);
        let more = part.read_buf(&mut bytes);
        let more = if share.is_some() { timeout(STALL_TIMEOUT, more).await? } else { more.await };
        if more? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(Some(match share {
        Some(share) => Bytes::from_owner(LargeFrame { bytes, _share: share }),
        None => bytes.freeze(),
    }))
}

pub(super) async fn write(
    writer: &mut (impl AsyncWrite + Unpin),
    mut parts: VecDeque<Bytes>,
) -> io::Result<()> {
    while !parts.is_empty() {
        let slices: Vec<IoSlice<'_>> = parts.iter().take(SLICES).map(|part| IoSlice::new(part)).collect();
        let mut written = writer.write_vectored(&slices).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        while let Some(first) = parts.front_mut() {
            if first.len() > written {
                first.advance(written);
                break;
            }
            written -= first.len();
            parts.pop_front();
        }
    }
    writer.flush().await
}

#[cfg(test)]
mod fuzz;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_frame_holds_its_share_until_it_is_dropped() {
        let large_frames = Arc::new(Semaphore::new(LARGE_FRAMES_BYTES));
        let sent = [&20_000_000_u32.to_be_bytes()[..], &vec![7; 20_000_000]].concat();
        let frame =
            read(&mut &sent[..], MAX_FRAME, &large_frames).await.expect("it is read").expect("a frame");
        assert_eq!(
            (frame.len(), large_frames.available_permits()),
            (20_000_000, LARGE_FRAMES_BYTES - 20_000_000)
        );
        drop(frame);
        assert_eq!(large_frames.available_permits(), LARGE_FRAMES_BYTES);
        let refused = read(&mut &(MAX_FRAME + 1).to_be_bytes()[..], MAX_FRAME, &large_frames).await;
        assert_eq!(refused.map_err(|error| error.kind()), Err(io::ErrorKind::InvalidData));
    }
}
