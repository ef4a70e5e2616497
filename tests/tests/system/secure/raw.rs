//! A connection to a node that sends any frames, with or without TLS.

use anyhow::{Result, bail, ensure};
use bytes::BytesMut;
use quorumkv_protocol::frame::{self, CLIENT_FRAME_LIMIT, FrameDecoder};
use quorumkv_protocol::hello::{Hello, HelloReply, Role};
use quorumkv_protocol::{ErrorCode, Request, RequestEnvelope, Response, ResponseEnvelope};
use quorumkv_secure::{ClientTls, Stream, alpn};
use quorumkv_tests::cluster::WAIT_TIMEOUT;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(crate) struct Raw {
    pub(crate) stream: Stream,
    inbox: BytesMut,
}

/// The Hello of a client without credentials.
pub(crate) fn client_hello() -> Hello {
    Hello::new(None, Role::Client { name: "test".to_owned() })
}

impl Raw {
    pub(crate) async fn connect(endpoint: &str, tls: Option<&ClientTls>) -> Result<Self> {
        let socket = TcpStream::connect(endpoint).await?;
        let stream = match tls {
            Some(tls) => tls.handshake(socket, "127.0.0.1", alpn::QUORUMKV).await?,
            None => socket.into(),
        };
        Ok(Self { stream, inbox: BytesMut::new() })
    }

    /// A client's connection after its `Welcome`.
    pub(crate) async fn open(endpoint: &str, tls: &ClientTls) -> Result<Self> {
        let mut raw = Self::connect(endpoint, Some(tls)).await?;
        let reply: HelloReply = raw.exchange(&client_hello()).await?;
        ensure!(matches!(reply, HelloReply::Welcome(_)), "{reply:?}");
        Ok(raw)
    }

    pub(crate) async fn receive<T: Serialize + DeserializeOwned>(&mut self) -> Result<T> {
        loop {
            if let Some(body) = FrameDecoder::new(CLIENT_FRAME_LIMIT).decode(&mut self.inbox)? {
                // A node sends empty frames while it works.
                if body.is_empty() {
                    continue;
                }
                return Ok(frame::decode(&body)?);
            }
            let count = timeout(WAIT_TIMEOUT, self.stream.read_buf(&mut self.inbox)).await??;
            ensure!(count > 0, "the connection was closed");
        }
    }

    pub(crate) async fn exchange<T: Serialize + DeserializeOwned>(
        &mut self,
        message: &impl Serialize,
    ) -> Result<T> {
        let mut bytes = BytesMut::new();
        frame::encode(message, &mut bytes);
        self.stream.write_all(&bytes).await?;
        self.stream.flush().await?;
        self.receive().await
    }

    /// Sends a frame of the handshake, which has to be refused.
    pub(crate) async fn refusal(&mut self, message: &impl Serialize) -> Result<(ErrorCode, String)> {
        match self.exchange(message).await? {
            HelloReply::Refused { code, message } => Ok((code, message)),
            other => bail!("not refused: {other:?}"),
        }
    }

    pub(crate) async fn check_status(&mut self) -> Result<()> {
        let request = RequestEnvelope { correlation: 1, timeout_ms: 30_000, body: Request::Status };
        let ResponseEnvelope { body, .. } = self.exchange(&request).await?;
        ensure!(matches!(body, Response::Status(_)), "{body:?}");
        Ok(())
    }
}
