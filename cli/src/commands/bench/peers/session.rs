//! A session with one ZooKeeper server that can have many requests in flight.
//!
//! This is smaller and faster than a general client. Requests that several clients make at the same moment
//! are sent in one write. Nothing is retried, so only the server is measured.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use quorumkv_client::Endpoint;
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{MissedTickBehavior, interval};

/// The requested session timeout in milliseconds. The server may grant more or less.
const TIMEOUT_MS: i32 = 10_000;

/// The maximum number of queued requests. Further callers wait.
const QUEUED_REQUESTS: usize = 1024;

/// The maximum size of a response that is accepted, in bytes.
const MAX_ANSWER_BYTES: usize = 64 << 20;

/// The header of a response in bytes: the id of the request, the transaction, and an error.
const HEADER: usize = 16;

/// The error code of a successful response.
const OK: i32 = 0;

const PING_XID: i32 = -2;

/// Operations, with their numbers in the protocol.
mod op {
    pub(super) const CREATE: i32 = 1;
    pub(super) const GET_DATA: i32 = 4;
    pub(super) const SET_DATA: i32 = 5;
    pub(super) const SYNC: i32 = 9;
    pub(super) const PING: i32 = 11;
    pub(super) const CLOSE: i32 = -11;
}

/// Why a request failed.
#[derive(Debug, Error)]
pub(super) enum SessionError {
    /// The connection could not be opened.
    #[error("{0}")]
    Connect(io::Error),
    /// The server closed the connection instead of granting a session.
    #[error("it did not grant a session: it may have no quorum, or too many connections")]
    NoSession,
    /// A response is malformed.
    #[error("its response is malformed")]
    Malformed,
    /// The connection was closed.
    #[error("the connection is lost")]
    Lost,
    /// The server refused the request.
    #[error("{} ({code})", name(*code))]
    Refused {
        /// The error code of the protocol.
        code: i32,
    },
}

impl SessionError {
    pub(super) const NO_NODE: i32 = -101;
    pub(super) const NO_AUTH: i32 = -102;
    pub(super) const NODE_EXISTS: i32 = -110;
    pub(super) const AUTH_FAILED: i32 = -115;
    pub(super) const NEEDS_SASL: i32 = -124;

    /// Whether the server refused with this error code.
    pub(super) fn is(&self, reason: i32) -> bool {
        matches!(self, Self::Refused { code } if *code == reason)
    }
}

const fn name(code: i32) -> &'static str {
    match code {
        -4 => "connection loss",
        -7 => "operation timeout",
        SessionError::NO_NODE => "no such znode",
        SessionError::NO_AUTH => "not permitted",
        SessionError::NODE_EXISTS => "the znode exists",
        -112 => "the session has expired",
        SessionError::AUTH_FAILED => "authentication failed",
        -119 => "the server is read-only",
        SessionError::NEEDS_SASL => "SASL is required",
        -125 => "a quota is exceeded",
        _ => "an error",
    }
}

/// A session. It closes when its last clone is dropped.
#[derive(Clone)]
pub(super) struct Session {
    requests: mpsc::Sender<Outbound>,
    _task: Arc<AbortOnDrop>,
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

struct Outbound {
    frame: BytesMut,
    /// `None` if no caller waits for the response.
    reply: Option<Reply>,
}

/// The error code of a response, and the bytes after its header.
type Reply = oneshot::Sender<(i32, Bytes)>;

/// The callers that wait for responses, in the order of their requests. There are as many as clients, or as
/// writers that fill keys.
type Waiters = Mutex<VecDeque<Reply>>;

/// A request in flight.
pub(super) struct PendingRequest(oneshot::Receiver<(i32, Bytes)>);

impl PendingRequest {
    /// The bytes after the header of the response.
    pub(super) async fn done(self) -> Result<Bytes, SessionError> {
        match self.0.await {
            Ok((OK, body)) => Ok(body),
            Ok((code, _)) => Err(SessionError::Refused { code }),
            Err(_) => Err(SessionError::Lost),
        }
    }
}

impl Session {
    /// Opens a session, which is also a write of the whole ensemble.
    pub(super) async fn open(endpoint: &Endpoint) -> Result<Self, SessionError> {
        let mut stream = TcpStream::connect(endpoint.as_str()).await.map_err(SessionError::Connect)?;
        stream.set_nodelay(true).map_err(SessionError::Connect)?;
        let ping_each = handshake(&mut stream).await?;
        let (requests, received) = mpsc::channel(QUEUED_REQUESTS);
        let (read, write) = stream.into_split();
        let task = tokio::spawn(async move {
            let waiting = Waiters::default();
            // When either task exits, all waiting callers are released.
            tokio::select! {
                _ = write_requests(write, received, &waiting, ping_each) => {}
                () = read_replies(read, &waiting) => {}
            }
        });
        Ok(Self { requests, _task: Arc::new(AbortOnDrop(task.abort_handle())) })
    }

    async fn send(&self, op: i32, body: impl FnOnce(&mut BytesMut)) -> Result<PendingRequest, SessionError> {
        let (reply, answer) = oneshot::channel();
        // Responses come in the order of the requests, so the ids need not differ.
        let outbound = Outbound { frame: request(1, op, body), reply: Some(reply) };
        self.requests.send(outbound).await.map_err(|_| SessionError::Lost)?;
        Ok(PendingRequest(answer))
    }

    /// Creates a persistent znode that is open to everyone.
    pub(super) async fn create(&self, path: &str, data: &[u8]) -> Result<PendingRequest, SessionError> {
        const ALL: i32 = 31;
        const PERSISTENT: i32 = 0;
        let body = |frame: &mut BytesMut| {
            put_bytes(frame, path.as_bytes());
            put_bytes(frame, data);
            frame.put_i32(1);
            frame.put_i32(ALL);
            put_bytes(frame, b"world");
            put_bytes(frame, b"anyone");
            frame.put_i32(PERSISTENT);
        };
        self.send(op::CREATE, body).await
    }

    /// Replaces the data of a znode, whatever its version.
    pub(super) async fn set_data(&self, path: &str, data: &[u8]) -> Result<PendingRequest, SessionError> {
        let body = |frame: &mut BytesMut| {
            put_bytes(frame, path.as_bytes());
            put_bytes(frame, data);
            frame.put_i32(-1);
        };
        self.send(op::SET_DATA, body).await
    }

    /// Reads the data of a znode, without a watch.
    pub(super) async fn get_data(&self, path: &str) -> Result<PendingRequest, SessionError> {
        let body = |frame: &mut BytesMut| {
            put_bytes(frame, path.as_bytes());
            frame.put_u8(0);
        };
        self.send(op::GET_DATA, body).await
    }

    /// Makes the server catch up with the leader.
    pub(super) async fn sync(&self, path: &str) -> Result<PendingRequest, SessionError> {
        self.send(op::SYNC, |frame| put_bytes(frame, path.as_bytes())).await
    }

    /// Ends the session, so that the server need not wait for its timeout.
    pub(super) async fn close(&self) -> Result<(), SessionError> {
        self.send(op::CLOSE, |_| {}).await?.done().await.map(drop)
    }
}

/// Requests a session. Returns the ping interval that keeps it alive.
async fn handshake(stream: &mut TcpStream) -> Result<Duration, SessionError> {
    let mut hello = BytesMut::new();
    hello.put_i32(44);
    // Protocol version, last seen zxid, timeout, and no session id yet.
    hello.put_i32(0);
    hello.put_i64(0);
    hello.put_i32(TIMEOUT_MS);
    hello.put_i64(0);
    put_bytes(&mut hello, &[0; 16]);
    stream.write_all(&hello).await.map_err(|_| SessionError::NoSession)?;
    let length = stream.read_u32().await.map_err(|_| SessionError::NoSession)?;
    if !(20..=64).contains(&length) {
        return Err(SessionError::Malformed);
    }
    let mut welcome = vec![0; length as usize];
    stream.read_exact(&mut welcome).await.map_err(|_| SessionError::NoSession)?;
    let mut welcome = welcome.as_slice();
    let _version = welcome.get_i32();
    let (timeout_ms, session) = (welcome.get_i32(), welcome.get_i64());
    match u64::try_from(timeout_ms) {
        Ok(timeout_ms) if timeout_ms > 0 && session != 0 => {
            Ok(Duration::from_millis((timeout_ms / 4).max(1)))
        }
        _ => Err(SessionError::NoSession),
    }
}

fn request(xid: i32, op: i32, body: impl FnOnce(&mut BytesMut)) -> BytesMut {
    let mut frame = BytesMut::with_capacity(320);
    frame.put_u32(0);
    frame.put_i32(xid);
    frame.put_i32(op);
    body(&mut frame);
    let length = u32::try_from(frame.len() - 4).unwrap_or(u32::MAX);
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame
}

fn put_bytes(frame: &mut BytesMut, data: &[u8]) {
    frame.put_i32(i32::try_from(data.len()).unwrap_or(i32::MAX));
    frame.put_slice(data);
}

async fn write_requests(
    mut write: OwnedWriteHalf,
    mut requests: mpsc::Receiver<Outbound>,
    waiting: &Waiters,
    ping_each: Duration,
) -> io::Result<()> {
    let (mut batch, mut buffer) = (Vec::with_capacity(256), BytesMut::with_capacity(64 << 10));
    let mut pings = interval(ping_each);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            received = requests.recv_many(&mut batch, 256) => {
                if received == 0 {
                    return Ok(());
                }
            }
            _ = pings.tick() => batch.push(Outbound { frame: request(PING_XID, op::PING, |_| {}), reply: None }),
        }
        buffer.clear();
        {
            let mut waiting = waiting.lock();
            for outbound in batch.drain(..) {
                buffer.extend_from_slice(&outbound.frame);
                waiting.extend(outbound.reply);
            }
        }
        write.write_all(&buffer).await?;
    }
}

/// Passes answers to their callers, until the connection ends or a response is malformed.
async fn read_replies(mut read: OwnedReadHalf, waiting: &Waiters) {
    let mut buffer = BytesMut::with_capacity(64 << 10);
    while let Ok(1..) = read.read_buf(&mut buffer).await {
        loop {
            match next_reply(&mut buffer) {
                Ok(Some((xid, code, body))) if xid >= 0 => {
                    let Some(reply) = waiting.lock().pop_front() else { return };
                    // The caller may have given up.
                    let _ = reply.send((code, body));
                }
                // The response to a ping.
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
}

/// The next response, if all of it was received: its id, its error code, and the bytes after its header.
fn next_reply(buffer: &mut BytesMut) -> Result<Option<(i32, i32, Bytes)>, SessionError> {
    let Some(length) = buffer.first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_be_bytes(*length) as usize;
    if !(HEADER..=MAX_ANSWER_BYTES).contains(&length) {
        return Err(SessionError::Malformed);
    }
    if buffer.len() < 4 + length {
        return Ok(None);
    }
    buffer.advance(4);
    let mut reply = buffer.split_to(length).freeze();
    let (xid, _transaction, code) = (reply.get_i32(), reply.get_i64(), reply.get_i32());
    Ok(Some((xid, code, reply)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(xid: i32, code: i32, body: &[u8]) -> BytesMut {
        let mut frame = BytesMut::new();
        frame.put_u32(u32::try_from(HEADER + body.len()).expect("it is short"));
        frame.put_i32(xid);
        frame.put_i64(9);
        frame.put_i32(code);
        frame.put_slice(body);
        frame
    }

    #[test]
    fn a_reply_is_parsed_once_complete() {
        let whole = reply(1, -101, b"rest");
        for cut in 0..whole.len() {
            let mut part = BytesMut::from(&whole[..cut]);
            assert!(matches!(next_reply(&mut part), Ok(None)), "{cut}");
        }
        let mut two = whole;
        two.extend_from_slice(&reply(PING_XID, 0, b""));
        assert_eq!(next_reply(&mut two).expect("an answer"), Some((1, -101, Bytes::from_static(b"rest"))));
        assert_eq!(next_reply(&mut two).expect("an answer"), Some((PING_XID, 0, Bytes::new())));
        assert_eq!(next_reply(&mut two).expect("nothing more"), None);
    }

    #[test]
    fn invalid_lengths_are_refused() {
        for length in [0_u32, 15, u32::MAX, 65 << 20] {
            let mut buffer = BytesMut::from(&length.to_be_bytes()[..]);
            assert!(next_reply(&mut buffer).is_err(), "{length}");
        }
    }
}
