//! An asynchronous session over any stream, such as TLS, with the codec of `quorumkv_zookeeper_wire`.
//!
//! That crate's own session blocks, and would stall a server that runs on the test's runtime.

use std::net::SocketAddr;
use std::time::Duration;

use quorumkv_keeper::wire::jute::{Decoder, Encoder};
use quorumkv_zookeeper_wire::{
    Hello, Packet, Welcome, body, encode_hello, encoded, framed, op, open_acl, request,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// No wait of a test is longer than this.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A session over some stream.
pub(crate) struct Client<S> {
    pub(crate) stream: S,
    pub(crate) session: i64,
    pub(crate) password: Vec<u8>,
    pub(crate) timeout_ms: i32,
    xid: i32,
}

/// A packet: its length, and what `write` writes.
pub(crate) fn packet(write: impl FnOnce(&mut Encoder<'_>)) -> Vec<u8> {
    framed(&encoded(write))
}

pub(crate) fn connect_request(session: i64, password: &[u8]) -> Vec<u8> {
    connect_request_for(600_000, session, password)
}

/// A connect request with this session timeout.
pub(crate) fn connect_request_for(timeout_ms: i32, session: i64, password: &[u8]) -> Vec<u8> {
    framed(&encode_hello(&Hello { timeout_ms, session, password: password.to_vec(), ..Hello::default() }))
}

pub(crate) fn create_request(xid: i32, path: &str, data: &[u8], flags: i32) -> Vec<u8> {
    framed(&request(xid, op::CREATE, &body::create(path, Some(data), &open_acl(), flags)))
}

pub(crate) fn get_request(xid: i32, path: &str) -> Vec<u8> {
    framed(&request(xid, op::GET_DATA, &body::watched(path, false)))
}

/// Reads until the server closes; a network error counts as a close.
pub(crate) async fn read_to_end(stream: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut all = Vec::new();
    let _ = timeout(WAIT_TIMEOUT, stream.read_to_end(&mut all)).await.expect("the server closes");
    all
}

impl Client<TcpStream> {
    pub(crate) async fn connect(address: SocketAddr) -> Self {
        Self::over(TcpStream::connect(address).await.expect("connected"), 0, &[0; 16]).await
    }

    pub(crate) async fn resume(address: SocketAddr, session: i64, password: &[u8]) -> Self {
        Self::over(TcpStream::connect(address).await.expect("connected"), session, password).await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Client<S> {
    /// Creates a session (0), or resumes one.
    pub(crate) async fn over(stream: S, session: i64, password: &[u8]) -> Self {
        Self::handshake(stream, &connect_request(session, password)).await
    }

    /// Sends a connect request, and waits for the session.
    pub(crate) async fn handshake(mut stream: S, request: &[u8]) -> Self {
        stream.write_all(request).await.expect("written");
        let reply = receive(&mut stream).await.expect("a connect response");
        let Welcome { timeout_ms, session, password, .. } = Welcome::decode(&reply).expect("well-formed");
        Self { password, timeout_ms, ..Self::of(stream, session) }
    }

    /// A session whose connection exists.
    pub(crate) const fn of(stream: S, session: i64) -> Self {
        Self { stream, session, password: Vec::new(), timeout_ms: 0, xid: 0 }
    }

    /// Sends a request, and waits for the body of its reply, or its error.
    pub(crate) async fn call(
        &mut self,
        op: i32,
        write: impl FnOnce(&mut Encoder<'_>),
    ) -> Result<Vec<u8>, i32> {
        self.exchange(op, &encoded(write)).await
    }

    async fn exchange(&mut self, op: i32, body: &[u8]) -> Result<Vec<u8>, i32> {
        self.xid += 1;
        self.stream.write_all(&framed(&request(self.xid, op, body))).await.expect("written");
        self.reply(self.xid).await.expect("a reply")
    }

    /// The next reply, which must be to this request; `None` if the server closes instead. Skips watch events.
    pub(crate) async fn reply(&mut self, xid: i32) -> Option<Result<Vec<u8>, i32>> {
        loop {
            let packet = Packet::decode(&receive(&mut self.stream).await?).expect("a header");
            if packet.xid == -1 {
                packet.event().expect("an event");
                continue;
            }
            assert_eq!(packet.xid, xid, "replies come in the order of requests");
            return Some(if packet.error == 0 { Ok(packet.body) } else { Err(packet.error) });
        }
    }

    pub(crate) async fn create(&mut self, path: &str, data: &[u8]) -> Result<String, i32> {
        self.create_with(path, data, 0).await
    }

    pub(crate) async fn create_with(&mut self, path: &str, data: &[u8], flags: i32) -> Result<String, i32> {
        let reply = self.exchange(op::CREATE, &body::create(path, Some(data), &open_acl(), flags)).await?;
        Ok(Decoder::new(&reply).string().expect("a path"))
    }

    pub(crate) async fn get(&mut self, path: &str) -> Result<Vec<u8>, i32> {
        let reply = self.exchange(op::GET_DATA, &body::watched(path, false)).await?;
        Ok(Decoder::new(&reply).buffer().expect("data").unwrap_or_default().to_vec())
    }

    pub(crate) async fn set(&mut self, path: &str, data: &[u8]) -> Result<(), i32> {
        self.exchange(op::SET_DATA, &body::set(path, Some(data), -1)).await.map(drop)
    }

    /// From now on this client sees everything that was committed before.
    pub(crate) async fn sync(&mut self, path: &str) {
        self.exchange(op::SYNC, &body::path(path)).await.expect("synced");
    }
}

/// The next packet, without its length; `None` if the server closes.
async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> Option<Vec<u8>> {
    let packet = async {
        let length = stream.read_u32().await.ok()?;
        let mut packet = vec![0; length as usize];
        stream.read_exact(&mut packet).await.ok()?;
        Some(packet)
    };
    timeout(WAIT_TIMEOUT, packet).await.expect("the server answers or closes")
}
