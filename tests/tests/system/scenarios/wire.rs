//! A connection to one node, for requests that the client library would check, retry or send elsewhere.

use anyhow::{Result, bail};
use bytes::BytesMut;
use quorumkv_protocol::command::{Command, CommandRequest, CommandResult};
use quorumkv_protocol::hello::{Hello, HelloReply, Role};
use quorumkv_protocol::watch::{WatchRequest, WatchResponse};
use quorumkv_protocol::{
    ClientId, Rejection, Request, RequestEnvelope, RequestId, Response, ResponseEnvelope, Version, frame,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(crate) struct Connection {
    stream: TcpStream,
    /// The timeout of each request.
    pub(crate) timeout_ms: u32,
    committed: Version,
}

impl Connection {
    pub(crate) async fn open(endpoint: &str) -> Result<Self> {
        let mut stream = TcpStream::connect(endpoint).await?;
        let hello = Hello::new(None, Role::Client { name: "test".to_owned() });
        match exchange(&mut stream, &hello).await? {
            HelloReply::Welcome(welcome) => {
                Ok(Self { stream, timeout_ms: 60_000, committed: welcome.committed })
            }
            other => bail!("{endpoint} refused the connection: {other:?}"),
        }
    }

    pub(crate) async fn request(&mut self, request: Request) -> Result<Response> {
        let request = RequestEnvelope { correlation: 1, timeout_ms: self.timeout_ms, body: request };
        Ok(exchange::<ResponseEnvelope>(&mut self.stream, &request).await?.body)
    }

    /// Sends a message on a connection that has become a watch stream, and receives the next one.
    pub(crate) async fn exchange_on_stream(&mut self, request: &WatchRequest) -> Result<WatchResponse> {
        exchange(&mut self.stream, request).await
    }

    /// The request for a command, from a new client. Sending it again is a retry.
    pub(crate) fn command(&self, command: Command) -> Request {
        let request = RequestId { client: ClientId::new(fastrand::u64(1..)), sequence: 1 };
        Request::Command(CommandRequest { request, floor: 1, since: self.committed, command })
    }

    /// Sends a command that must be executed.
    pub(crate) async fn execute(&mut self, request: Request) -> Result<CommandResult> {
        match self.request(request).await? {
            Response::Executed(result) => Ok(result),
            other => bail!("answered {other:?}"),
        }
    }

    /// Sends a request that must be rejected. Returns the reason and the message.
    pub(crate) async fn rejection(&mut self, request: Request) -> Result<(Rejection, String)> {
        match self.request(request).await? {
            Response::Rejected { reason, message } => Ok((reason, message)),
            other => bail!("answered {other:?}"),
        }
    }
}

async fn exchange<T: Serialize + DeserializeOwned>(
    stream: &mut TcpStream,
    message: &impl Serialize,
) -> Result<T> {
    let mut bytes = BytesMut::new();
    frame::encode(message, &mut bytes);
    stream.write_all(&bytes).await?;
    loop {
        let mut body = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut body).await?;
        // An empty frame is a keepalive.
        if !body.is_empty() {
            return Ok(frame::decode(&body)?);
        }
    }
}
