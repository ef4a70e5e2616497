//! The client of a backup. ZooKeeper's client libraries cannot send a request that ZooKeeper lacks.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorumkv_secure::{ClientTls, Secret, Stream};
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::wire::digest_md5::Response;
use crate::wire::jute::{Decoder, Encoder, JuteError};
use crate::wire::{ErrorCode, MAX_PACKET, framed, op, path, xid};

/// The timeout for connecting, and for each reply.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The session timeout that is requested, in milliseconds.
const SESSION_TIMEOUT_MS: i32 = 30_000;

/// The length of a reply's header.
const HEADER_BYTES: usize = 16;

/// The means by which the client proves who it is.
#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) tls: Option<ClientTls>,
    /// A user and its password, for SASL.
    pub(super) login: Option<(String, Secret)>,
    /// Each is `USER:PASSWORD`, for the scheme `digest`.
    pub(super) digests: Vec<Secret>,
}

/// Why a server gives no backup.
#[derive(Debug, Error)]
pub(crate) enum ClientError {
    #[error("{}", describe(.0))]
    Io(#[from] io::Error),
    #[error("it did not answer within {TIMEOUT:?}")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("its answer is not in ZooKeeper's protocol: name its port for clients")]
    Malformed,
    #[error("{}", advice(*.0))]
    Refused(i32),
}

impl From<JuteError> for ClientError {
    fn from(_: JuteError) -> Self {
        Self::Malformed
    }
}

/// A session with one server, which has one request at a time.
pub(super) struct Client {
    stream: Stream,
}

impl Client {
    /// Opens a session, logs in, and waits until the server has every write that was acknowledged so far.
    pub(super) async fn connect(address: &str, credentials: &Credentials) -> Result<Self, ClientError> {
        let mut client = Self { stream: timeout(TIMEOUT, dial(address, credentials.tls.as_ref())).await?? };
        client
            .exchange(|out| _ = out.int(0).long(0).int(SESSION_TIMEOUT_MS).long(0).buffer(Some(&[0; 16])))
            .await?;
        if let Some((user, password)) = &credentials.login {
            let challenge = client.sasl(&[]).await?;
            let response = Response::token(&challenge, user, password.expose(), rand::random());
            client.sasl(response.ok_or(ClientError::Malformed)?.as_bytes()).await?;
        }
        for digest in &credentials.digests {
            client.request(op::AUTH, |out| _ = out.int(0).string("digest").string(digest.expose())).await?;
        }
        client.request(op::SYNC, |out| _ = out.string(path::ROOT)).await?;
        Ok(client)
    }

    /// The bytes of the backup from this offset on. Empty at the end.
    pub(super) async fn part(&mut self, offset: usize) -> Result<Bytes, ClientError> {
        let reply = self.request(op::BACKUP, |out| _ = out.long(offset as i64)).await?;
        Decoder::new(&reply).buffer()?.ok_or(ClientError::Malformed)
    }

    pub(super) async fn close(mut self) {
        // If this fails, the session expires.
        let _ = self.request(op::CLOSE_SESSION, |_| {}).await;
    }

    async fn sasl(&mut self, token: &[u8]) -> Result<Bytes, ClientError> {
        match self.request(op::SASL, |out| _ = out.buffer(Some(token))).await {
            // A server without logins does not know the request.
            Err(ClientError::Refused(_)) => Err(ClientError::Refused(ErrorCode::AuthFailed.number())),
            reply => Ok(Decoder::new(&reply?).buffer()?.unwrap_or_default()),
        }
    }

    async fn request(&mut self, op: i32, body: impl FnOnce(&mut Encoder<'_>)) -> Result<Bytes, ClientError> {
        let xid = if op == op::AUTH { xid::AUTH } else { 1 };
        let reply = self.exchange(|out| body(out.int(xid).int(op))).await?;
        let mut header = Decoder::new(&reply);
        match (header.int()?, header.long()?, header.int()?) {
            (answered, _, _) if answered != xid => Err(ClientError::Malformed),
            (_, _, 0) => Ok(reply.slice(HEADER_BYTES..)),
            (_, _, code) => Err(ClientError::Refused(code)),
        }
    }

    async fn exchange(&mut self, packet: impl FnOnce(&mut Encoder<'_>)) -> Result<Bytes, ClientError> {
        let mut request = BytesMut::new();
        framed(&mut request, packet);
        let exchange = async {
            self.stream.write_all(&request).await?;
            self.stream.flush().await?;
            let length = self.stream.read_u32().await?;
            if length > MAX_PACKET {
                return Err(ClientError::Malformed);
            }
            let mut reply = vec![0; length as usize];
            self.stream.read_exact(&mut reply).await?;
            Ok(reply.into())
        };
        timeout(TIMEOUT, exchange).await?
    }
}

async fn dial(address: &str, tls: Option<&ClientTls>) -> io::Result<Stream> {
    let (host, port) = quorumkv_net::split(address)?;
    let stream = quorumkv_net::connect_to(host, port).await?;
    match tls {
        Some(tls) => tls.handshake(stream, host, &[]).await,
        None => Ok(stream.into()),
    }
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset if error.get_ref().is_none() => {
            "it closed the connection: it has no leader, is stopping, or requires TLS (--secure or --tls-ca)"
                .to_owned()
        }
        _ => error.to_string(),
    }
}

fn advice(code: i32) -> String {
    let known = [
        (
            ErrorCode::NoAuth,
            "ACLs hide some znodes from this client: act as a super user, with --digest-file, --user or --secure",
        ),
        (ErrorCode::LoginRequired, "it requires a login: give --user and --password-file, or --secure"),
        (
            ErrorCode::AuthFailed,
            "it refused the login: check the user, the password, and the server's --login",
        ),
        (ErrorCode::Unimplemented, "it cannot give backups: is it Apache ZooKeeper?"),
        (ErrorCode::SystemError, "it is busy with other backups: try again later"),
        (ErrorCode::BadArguments, "it has abandoned the backup after a pause: try again"),
    ];
    let found = known.into_iter().find(|(known, _)| known.number() == code);
    found.map_or_else(|| format!("it answered with error {code}"), |(_, advice)| advice.to_owned())
}
