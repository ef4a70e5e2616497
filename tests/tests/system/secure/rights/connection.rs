//! A connection that sends any request, as no client library would.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, bail};
use bytes::{Bytes, BytesMut};
use quorumkv_protocol::client::{Consistency, Write, WriteRequest};
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::frame::{self, FrameDecoder};
use quorumkv_protocol::hello::{Hello, HelloReply, Role};
use quorumkv_protocol::range::Span;
use quorumkv_protocol::transaction::{Step, Transaction};
use quorumkv_protocol::watch::{WatchFilter, WatchId, WatchRequest, WatchResponse};
use quorumkv_protocol::{
    ClientId, ErrorCode, Request, RequestEnvelope, RequestId, Response, ResponseEnvelope, Version,
};
use quorumkv_secure::{ClientTls, Stream, alpn};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(super) struct Connection {
    stream: Stream,
    received: BytesMut,
}

impl Connection {
    /// Connects to node `i` with the certificate of a user.
    pub(super) async fn of(cluster: &Cluster, i: usize, user: &str) -> Result<Self> {
        Self::open(cluster.endpoint(i), Some(&cluster.certs().tls_of(user)?), client()).await
    }

    pub(super) async fn open(address: &str, tls: Option<&ClientTls>, role: Role) -> Result<Self> {
        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        let stream = match tls {
            Some(tls) => tls.handshake(tcp, "127.0.0.1", alpn::QUORUMKV).await?,
            None => tcp.into(),
        };
        let mut connection = Self { stream, received: BytesMut::new() };
        connection.send(&Hello::new(None, role)).await?;
        match connection.receive().await? {
            Some(HelloReply::Welcome(_)) => Ok(connection),
            other => bail!("{address} did not welcome the connection: {other:?}"),
        }
    }

    pub(super) async fn ask(&mut self, request: Request) -> Result<Response> {
        self.ask_if_open(request).await?.context("the node has closed the connection")
    }

    /// `None` if the node has closed the connection.
    pub(super) async fn ask_if_open(&mut self, request: Request) -> Result<Option<Response>> {
        let envelope = RequestEnvelope { correlation: 1, timeout_ms: 30_000, body: request };
        if self.send(&envelope).await.is_err() {
            return Ok(None);
        }
        Ok(self.receive::<ResponseEnvelope>().await?.map(|response| response.body))
    }

    /// Whether a request is served or refused. Any other failure is an error.
    pub(super) async fn may(&mut self, request: Request) -> Result<bool> {
        let response = self.ask(request).await?;
        match code(&response) {
            None => Ok(true),
            Some(ErrorCode::NotPermitted) => Ok(false),
            Some(_) => bail!("neither served nor refused: {response:?}"),
        }
    }

    /// Turns this connection into a stream with one watch. Returns whether that has started.
    pub(super) async fn watch(&mut self, prefix: &'static str) -> Result<bool> {
        match self.ask(Request::OpenWatchStream).await? {
            Response::WatchStreamOpened => {}
            response if code(&response) == Some(ErrorCode::NotPermitted) => return Ok(false),
            response => bail!("no watch stream: {response:?}"),
        }
        let filter = WatchFilter { spans: vec![Span::prefix(prefix)], previous: false };
        self.send(&WatchRequest::Create { watch: WatchId(1), filter, after: None }).await?;
        loop {
            match self.receive().await?.context("the node has closed the stream")? {
                WatchResponse::Created { .. } => return Ok(true),
                WatchResponse::Ended { reason: quorumkv_protocol::Rejection::NotPermitted, .. } => {
                    return Ok(false);
                }
                WatchResponse::Progress { .. } => {}
                response => bail!("the watch has neither started nor been refused: {response:?}"),
            }
        }
    }

    /// The key of the next event; `None` if the stream ends before.
    pub(super) async fn next_event(&mut self) -> Result<Option<Bytes>> {
        loop {
            match self.receive().await? {
                Some(WatchResponse::Events { events, .. }) => return Ok(Some(events[0].item.key.clone())),
                None | Some(WatchResponse::Ended { .. }) => return Ok(None),
                Some(_) => {}
            }
        }
    }

    /// The next message; `None` if the node has closed the connection.
    pub(super) async fn receive<T: Serialize + DeserializeOwned>(&mut self) -> Result<Option<T>> {
        loop {
            match FrameDecoder::new(64 << 20).decode(&mut self.received)? {
                Some(keepalive) if keepalive.is_empty() => continue,
                Some(body) => return Ok(Some(frame::decode(&body)?)),
                None => {}
            }
            let read = timeout(WAIT_TIMEOUT, self.stream.read_buf(&mut self.received)).await;
            if matches!(read.context("the node neither answers nor closes")?, Ok(0) | Err(_)) {
                return Ok(None);
            }
        }
    }

    async fn send(&mut self, message: &impl Serialize) -> Result<()> {
        let mut bytes = BytesMut::new();
        frame::encode(message, &mut bytes);
        self.stream.write_all(&bytes).await?;
        Ok(self.stream.flush().await?)
    }
}

pub(super) fn client() -> Role {
    Role::Client { name: "rights".to_owned() }
}

pub(super) const fn code(response: &Response) -> Option<ErrorCode> {
    match response {
        Response::Failed(failure) => Some(failure.code),
        _ => None,
    }
}

/// An id that no other request has.
pub(super) fn new_id() -> RequestId {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    RequestId { client: ClientId::new(NEXT.fetch_add(1, Ordering::Relaxed)), sequence: 1 }
}

pub(super) fn write_request(write: Write) -> WriteRequest {
    WriteRequest { request: new_id(), floor: 0, since: Version::new(u64::MAX), write }
}

pub(super) fn put(key: &'static str) -> Request {
    Request::Write(write_request(Write::Put { key: key.into(), value: "v".into() }))
}

pub(super) fn get(key: &'static str, consistency: Consistency) -> Request {
    Request::Get { key: key.into(), consistency, evidence: false }
}

pub(super) fn scan(prefix: &'static [u8], after: Option<&'static [u8]>) -> Request {
    let (prefix, after) = (Bytes::from_static(prefix), after.map(Bytes::from_static));
    Request::Scan { prefix, after, limit: 100, consistency: Consistency::Quorum }
}

pub(super) fn command_request(command: Command) -> CommandRequest {
    CommandRequest { request: new_id(), floor: 0, since: Version::new(u64::MAX), command }
}

pub(super) fn command(command: Command) -> Request {
    Request::Command(command_request(command))
}

pub(super) fn transaction(steps: impl Into<Vec<Step>>) -> Command {
    Command::Transaction(Transaction { steps: steps.into() })
}
