//! A connection to one node, for requests that the client library would check, retry or send elsewhere.

use anyhow::{Result, bail};
use bytes::BytesMut;
use quorumkv_protocol::command::{Command, CommandRequest, CommandResult};
use quorumkv_protocol::extension::{
    AnyRequest, AnyRequestEnvelope, AnyResponse, AnyResponseEnvelope, ExtensionRequest, ExtensionResponse,
};
use quorumkv_protocol::hello::{Hello, HelloReply, Role, VERSIONS, VersionRange};
use quorumkv_protocol::watch::{WatchRequest, WatchResponse};
use quorumkv_protocol::{ClientId, Rejection, RequestId, Version, frame};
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
        Self::open_in_version(endpoint, VERSIONS.highest).await
    }

    pub(crate) async fn open_in_version(endpoint: &str, highest: u16) -> Result<Self> {
        let mut stream = TcpStream::connect(endpoint).await?;
        let hello = Hello::new(None, Role::Client { name: "test".to_owned() });
        match exchange(&mut stream, &Hello { versions: VersionRange { lowest: 1, highest }, ..hello }).await?
        {
            HelloReply::Welcome(welcome) => {
                Ok(Self { stream, timeout_ms: 60_000, committed: welcome.committed })
            }
            HelloReply::Refused { message, .. } => bail!("{endpoint} refused the connection: {message}"),
        }
    }

    pub(crate) async fn request(&mut self, request: impl Into<AnyRequest>) -> Result<AnyResponse> {
        let request =
            AnyRequestEnvelope { correlation: 1, timeout_ms: self.timeout_ms, body: request.into() };
        Ok(exchange::<AnyResponseEnvelope>(&mut self.stream, &request).await?.body)
    }

    /// Sends a message on a connection that has become a watch stream, and receives the next one.
    pub(crate) async fn exchange_on_stream(&mut self, request: &WatchRequest) -> Result<WatchResponse> {
        exchange(&mut self.stream, request).await
    }

    /// The request for a command, from a new client. Sending it again is a retry.
    pub(crate) fn command(&self, command: Command) -> ExtensionRequest {
        let request = RequestId { client: ClientId::new(fastrand::u64(1..)), sequence: 1 };
        ExtensionRequest::Command(CommandRequest { request, floor: 1, since: self.committed, command })
    }

    /// Sends a command that must be executed.
    pub(crate) async fn execute(&mut self, request: ExtensionRequest) -> Result<CommandResult> {
        match self.request(request).await? {
            AnyResponse::Extension(ExtensionResponse::Executed(result)) => Ok(result),
            other => bail!("answered {other:?}"),
        }
    }

    /// Sends a request that must be rejected. Returns the reason and the message.
    pub(crate) async fn rejection(&mut self, request: ExtensionRequest) -> Result<(Rejection, String)> {
        match self.request(request).await? {
            AnyResponse::Extension(ExtensionResponse::Rejected { reason, message }) => Ok((reason, message)),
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
