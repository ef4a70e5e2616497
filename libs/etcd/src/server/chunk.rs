//! Encoded responses on their way to the socket.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::{Buf, Bytes};
use futures::task::AtomicWaker;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use super::connection::{Connection, Slot};
use super::limits::FREE_BYTES;
use crate::budget::Charge;
use crate::grpc;
use crate::messages::Message;
use crate::status::{Code, Status};

/// What `h2` needs to queue a frame, besides its data.
pub(super) const OVERHEAD_BYTES: usize = 320;

/// A longer message is encoded on another thread, so that it does not hold up the runtime.
const INLINE_BYTES: usize = 2 << 20;

/// The same for a message that is compressed.
const INLINE_GZIP_BYTES: usize = 64 << 10;

/// The turns of such messages. Each is in memory twice while it is encoded.
static ENCODERS: Semaphore = Semaphore::const_new(2);

/// gRPC's limit for a response, less room for its prefix in one of `h2`'s frames.
const MAX_BYTES: usize = i32::MAX as usize - grpc::PREFIX_BYTES;

/// How the messages of a call are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Encoding {
    Grpc,
    /// gRPC whose messages may be compressed. As in etcd, the responses are if the requests are.
    Gzip,
    Json,
}

/// Part of a response's body. `h2` and `hyper` drop it when it is written, which releases its memory.
pub(super) struct Chunk {
    data: Bytes,
    owner: Owner,
    _charge: Option<Charge>,
}

pub(super) enum Owner {
    Call(Slot),
    /// With what the chunk adds to the backlog.
    Stream(Arc<Backlog>, usize),
}

/// The chunks of a stream that are not written yet.
pub(super) struct Backlog {
    pub(super) slot: Slot,
    pub(super) bytes: AtomicUsize,
    pub(super) shrunk: AtomicWaker,
}

impl Chunk {
    pub(super) fn of_call(data: Bytes, slot: Slot, charge: Option<Charge>) -> Self {
        Self::new(data, Owner::Call(slot), charge)
    }

    pub(super) fn of_stream(data: Bytes, backlog: &Arc<Backlog>, charge: Option<Charge>) -> Self {
        let bytes = data.len() + OVERHEAD_BYTES;
        backlog.bytes.fetch_add(bytes, Relaxed);
        Self::new(data, Owner::Stream(Arc::clone(backlog), bytes), charge)
    }

    fn new(data: Bytes, owner: Owner, charge: Option<Charge>) -> Self {
        let chunk = Self { data, owner, _charge: charge };
        chunk.connection().queued.fetch_add(chunk.data.len(), Relaxed);
        chunk
    }

    fn connection(&self) -> &Connection {
        match &self.owner {
            Owner::Call(slot) => &slot.connection,
            Owner::Stream(backlog, _) => &backlog.slot.connection,
        }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.data.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.data
    }

    fn advance(&mut self, count: usize) {
        self.data.advance(count);
        self.connection().written.fetch_add(count, Relaxed);
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.advance(self.data.len());
        if let Owner::Stream(backlog, bytes) = &self.owner {
            backlog.bytes.fetch_sub(*bytes, Relaxed);
            backlog.shrunk.wake();
        }
    }
}

impl Encoding {
    /// Encodes a message of `length` bytes in protobuf. In JSON, it is put between `before` and `after`.
    pub(super) async fn encode(
        self,
        message: impl Message,
        length: usize,
        [before, after]: [&'static str; 2],
    ) -> Result<Bytes, Status> {
        let is_inline =
            check_length(length)? <= if self == Self::Gzip { INLINE_GZIP_BYTES } else { INLINE_BYTES };
        let capacity = match self {
            Self::Grpc | Self::Gzip => grpc::PREFIX_BYTES + length,
            Self::Json => 2 * length + 128,
        };
        let encode = move |mut buffer: Vec<u8>| {
            match self {
                Self::Grpc | Self::Gzip => grpc::encode_into(&mut buffer, &message, length),
                Self::Json => {
                    buffer.extend_from_slice(before.as_bytes());
                    message.write_json(&mut buffer);
                    buffer.extend_from_slice(after.as_bytes());
                }
            }
            if self == Self::Gzip { grpc::compress(buffer) } else { buffer }
        };
        let mut buffer = if is_inline {
            encode(Vec::with_capacity(capacity))
        } else {
            // In a task of its own, because the handler of a client that does not read is not polled, and would keep
            // its turn for ever.
            let encoded = AbortOnDropHandle::new(tokio::spawn(async move {
                let turn = ENCODERS.acquire().await;
                // The allocator reuses a freed buffer only on the thread that made it, and the other may go idle.
                let buffer = Vec::with_capacity(capacity);
                tokio::task::spawn_blocking(move || (encode(buffer), turn)).await.map(|(buffer, _)| buffer)
            }));
            encoded.await.flatten().map_err(|_| Status::STOPPED)?
        };
        buffer.shrink_to_fit();
        let data = Bytes::from(buffer);
        check_length(data.len()).map(|_| data)
    }
}

/// Makes a charge, which is made if it is needed, cover the bytes of a response.
pub(super) fn settle(
    charge: &mut Option<Charge>,
    connection: &Connection,
    bytes: usize,
) -> Result<(), Status> {
    if charge.is_none() && bytes <= FREE_BYTES {
        return Ok(());
    }
    // A write may have been applied by now, and any other error would say that it was not.
    let settled = charge.get_or_insert_with(|| connection.responses.charge()).try_settle(bytes);
    if settled { Ok(()) } else { Err(Status::OUTCOME_UNKNOWN) }
}

fn check_length(length: usize) -> Result<usize, Status> {
    if length > MAX_BYTES {
        let message = format!("grpc: trying to send message larger than max ({length} vs. {MAX_BYTES})");
        return Err(Status::new(Code::ResourceExhausted, message));
    }
    Ok(length)
}
