//! The connecting side of the handshake.

use quorumkv_protocol::hello::{Hello, HelloReply, Welcome, with_advice};
use quorumkv_protocol::login::Credentials;
use quorumkv_secure::{Security, Stream};
use tokio::time::timeout;

use crate::frames::{self, ConnectionError, HELLO_TIMEOUT, Reader, Writer};

/// A connection after its handshake, and the other side's answer.
pub type Opened = (Reader, Writer, Welcome);

/// Connects to other nodes as this node. The default uses no TLS.
#[derive(Clone, Debug, Default)]
pub struct Dialer {
    security: Security,
    credentials: Option<Credentials>,
}

impl Dialer {
    /// `address` is where other nodes reach this one, if it knows that. They refuse a certificate that does not
    /// name its host, which shows a wrong certificate before this node becomes a member.
    #[must_use]
    pub fn new(security: Security, address: Option<&str>) -> Self {
        Self {
            security,
            credentials: address.map(|address| Credentials::Node { address: address.to_owned() }),
        }
    }

    /// The certificates and modes of this node.
    #[must_use]
    pub const fn security(&self) -> &Security {
        &self.security
    }

    /// Connects to another node, with TLS as `--tls` says, and performs the handshake. Afterwards, frames may
    /// have up to `frame_limit` bytes.
    pub async fn connect(
        &self,
        address: &str,
        hello: &Hello,
        frame_limit: u32,
    ) -> Result<Opened, ConnectionError> {
        let connecting = async {
            let (host, _) = quorumkv_net::split(address)?;
            let stream = self.security.connect(host, || quorumkv_net::connect(address)).await?;
            match self.credentials.as_ref().filter(|_| stream.is_tls()) {
                Some(credentials) => {
                    greet(stream, &hello.clone().with_credentials(credentials), frame_limit).await
                }
                None => greet(stream, hello, frame_limit).await,
            }
        };
        // Boxed, because a TLS handshake would enlarge the future of every caller.
        timeout(HELLO_TIMEOUT, Box::pin(connecting)).await.unwrap_or(Err(ConnectionError::Silent))
    }
}

/// Performs a handshake without a login on an open connection. The caller bounds its time.
pub async fn greet(stream: Stream, hello: &Hello, frame_limit: u32) -> Result<Opened, ConnectionError> {
    let (mut reader, mut writer) = frames::split(stream)?;
    frames::send(&mut writer, hello).await?;
    match frames::receive(&mut reader).await? {
        HelloReply::Welcome(welcome) => {
            reader.set_limit(frame_limit, None);
            Ok((reader, writer, welcome))
        }
        HelloReply::Refused { code, message } => Err(ConnectionError::Refused(with_advice(code, message))),
        HelloReply::Challenge(_) | HelloReply::Signature(_) => {
            Err(ConnectionError::Refused("it answers a login that was not begun".to_owned()))
        }
    }
}
