//! A connection from its first byte until it is known who has opened it: TLS, the `Hello`, and the frames of a
//! login.

use std::net::SocketAddr;
use std::time::Duration;

use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::hello::{Hello, HelloReply, Role};
use quorumkv_protocol::login::{Credentials, LoginProof, ScramMessage};
use quorumkv_secure::scram::Binding;
use quorumkv_secure::{AcceptError, Caller, PLAIN_REFUSED, Security, Stream, alpn};
use quorumkv_server::listener::unix;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::frames::{self, ConnectionError, HELLO_TIMEOUT, Reader, Writer};

/// How long a client may take for its proof. It derives a key first, by up to 100,000 rounds.
const PROOF_TIMEOUT: Duration = Duration::from_secs(15);

/// A connection whose `Hello` has a common version. The other side has learnt nothing about this node yet.
#[derive(Debug)]
pub struct Greeting {
    /// The other side.
    pub address: SocketAddr,
    /// The address that it has connected to.
    pub local_address: SocketAddr,
    /// Whether the connection has TLS.
    pub is_tls: bool,
    /// What its certificate proves.
    pub caller: Caller,
    /// The channel binding of a login.
    pub binding: Option<Binding>,
    pub(crate) hello: Hello,
    is_plain_refused: bool,
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
}

/// Why a connection is not admitted.
#[derive(Debug)]
pub enum Denial {
    /// It broke.
    Broken(ConnectionError),
    /// It lacks a proof that a mode requires. The listener sends the sentence, logs it, and audits the refusal.
    NotPermitted(String),
    /// The listener only sends this code and sentence, because the cause is harmless or was logged already.
    Refused(ErrorCode, String),
}

impl From<ConnectionError> for Denial {
    fn from(error: ConnectionError) -> Self {
        Self::Broken(error)
    }
}

impl Greeting {
    /// Performs the TLS handshake if the port has `security` and the other side begins one, and receives its
    /// `Hello`.
    pub(crate) async fn receive(
        security: Option<&Security>,
        socket: TcpStream,
        address: SocketAddr,
    ) -> Result<Self, ConnectionError> {
        let local_address = if unix::is_unix(&socket) { unix::ADDRESS } else { socket.local_addr()? };
        let accepted = match security {
            Some(security) => security.accept(socket, alpn::QUORUMKV).await,
            None => Ok(socket.into()),
        };
        let (stream, is_plain_refused) = match accepted {
            Ok(stream) => (stream, false),
            // The Hello is still read: closing with unread bytes resets the connection, and loses the refusal.
            Err(AcceptError::Plain(socket)) => (Stream::from(socket), true),
            Err(AcceptError::Io(error)) => return Err(error.into()),
        };
        let (is_tls, caller, binding) =
            (stream.is_tls(), stream.caller().clone(), Binding::exporter(&stream));
        let (mut reader, mut writer) = frames::split(stream)?;
        match timeout(HELLO_TIMEOUT, frames::receive(&mut reader))
            .await
            .map_err(|_| ConnectionError::Silent)?
        {
            Ok(hello) => Ok(Self {
                address,
                local_address,
                is_tls,
                caller,
                binding,
                hello,
                is_plain_refused,
                reader,
                writer,
            }),
            Err(ConnectionError::Frame(error)) => {
                let message = format!("this is a quorumkv port, and the first frame is not a Hello: {error}");
                Err(refuse(&mut writer, ErrorCode::Malformed, message).await)
            }
            Err(error) => Err(error),
        }
    }

    /// Refuses a connection without TLS if `--tls` is `require`.
    pub(crate) fn check_tls(&self) -> Result<(), Denial> {
        if self.is_plain_refused { Err(Denial::NotPermitted(PLAIN_REFUSED.to_owned())) } else { Ok(()) }
    }

    /// The credentials in the `Hello`.
    pub fn credentials(&self) -> Result<Option<Credentials>, Denial> {
        self.hello.decode_credentials().map_err(|error| {
            Denial::Refused(ErrorCode::Malformed, format!("the credentials are malformed: {error}"))
        })
    }

    /// The address that a node states. Without TLS nothing could prove it, so the credentials are ignored.
    pub(crate) fn claimed_address(&self) -> Result<Option<String>, Denial> {
        let credentials = if self.is_tls { self.credentials()? } else { None };
        Ok(if let Some(Credentials::Node { address }) = credentials { Some(address) } else { None })
    }

    /// The purpose that the other side has stated.
    #[must_use]
    pub const fn role(&self) -> &Role {
        &self.hello.role
    }

    /// Sends the challenge of a login, and receives the proof.
    pub async fn challenge(&mut self, challenge: String) -> Result<ScramMessage, ConnectionError> {
        self.reply(HelloReply::Challenge(ScramMessage(challenge))).await?;
        let proof = timeout(PROOF_TIMEOUT, frames::receive::<LoginProof>(&mut self.reader)).await;
        Ok(proof.map_err(|_| ConnectionError::Stalled)??.0)
    }

    /// Sends the signature that ends a successful login.
    pub async fn sign(&mut self, signature: String) -> Result<(), ConnectionError> {
        self.reply(HelloReply::Signature(ScramMessage(signature))).await
    }

    async fn reply(&mut self, reply: HelloReply) -> Result<(), ConnectionError> {
        Ok(frames::send(&mut self.writer, &reply).await?)
    }
}

/// Tells the other side why it is refused, and returns that as an error.
pub(crate) async fn refuse(writer: &mut Writer, code: ErrorCode, message: String) -> ConnectionError {
    let sent = frames::send(writer, &HelloReply::Refused { code, message: message.clone() }).await;
    sent.map_or_else(ConnectionError::Io, |()| ConnectionError::Refused(message))
}
