//! The connecting side of the handshake.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::RwLock;
use quorumkv_protocol::hello::{Hello, HelloReply, with_advice};
use quorumkv_protocol::login::Credentials;
use quorumkv_secure::{PLAIN_REFUSED, Security, Stream};
use tokio::time::timeout;

use crate::destination::{Destination, Target};
pub use crate::frames::Opened;
use crate::frames::{self, ConnectionError, HELLO_TIMEOUT};

/// Connects to other nodes as this node. The default uses no TLS.
#[derive(Clone, Debug, Default)]
pub struct Dialer {
    security: Security,
    credentials: Option<Credentials>,
    /// Dials the targets that have TLS.
    tls: Security,
    /// The addresses that stand for more than `host:port`. Clones share them.
    destinations: Arc<RwLock<BTreeMap<String, Destination>>>,
}

impl Dialer {
    /// `address` is where other nodes reach this one, if it knows that. They refuse a certificate that does not
    /// name its host, which shows a wrong certificate before this node becomes a member.
    #[must_use]
    pub fn new(security: Security, address: Option<&str>) -> Self {
        Self {
            security,
            credentials: address.map(|address| Credentials::Node { address: address.to_owned() }),
            ..Self::default()
        }
    }

    /// Sets the certificates for [targets](Target) with TLS. They are loaded at their first use, so that a
    /// cluster without TLS needs none.
    #[must_use]
    pub fn with_tls(self, tls: Security) -> Self {
        Self { tls, ..self }
    }

    /// Replaces what addresses stand for. Open connections stay.
    pub fn set_destinations(&self, destinations: BTreeMap<String, Destination>) {
        *self.destinations.write() = destinations;
    }

    /// The certificates and modes of this node.
    #[must_use]
    pub const fn security(&self) -> &Security {
        &self.security
    }

    /// Connects to another node, and performs the handshake. TLS is as the [`Destination`] of the address
    /// says, or else as `--tls` does. Afterwards, frames may have up to `frame_limit` bytes.
    pub async fn connect(
        &self,
        address: &str,
        hello: &Hello,
        frame_limit: u32,
    ) -> Result<Opened, ConnectionError> {
        let destination = self.destinations.read().get(address).cloned();
        // Boxed, because a TLS handshake would enlarge the future of every caller.
        if let Some(destination) = destination {
            return Box::pin(destination.race(|target| self.connect_to(target, hello, frame_limit))).await;
        }
        let target = Target { is_tls: false, address: address.to_owned(), socket: None };
        Box::pin(self.open(Some(&self.security), &target, hello, frame_limit)).await
    }

    async fn connect_to(
        &self,
        target: Target,
        hello: &Hello,
        frame_limit: u32,
    ) -> Result<Opened, ConnectionError> {
        if !target.is_tls {
            match self.open(None, &target, hello, frame_limit).await {
                // The node has turned TLS on, and this one has not heard of that yet.
                Err(ConnectionError::Refused(reason)) if reason.contains(PLAIN_REFUSED) => {}
                opened => return opened,
            }
        }
        self.tls.load().map_err(io::Error::other)?;
        self.open(Some(&self.tls), &target, hello, frame_limit).await
    }

    async fn open(
        &self,
        security: Option<&Security>,
        target: &Target,
        hello: &Hello,
        frame_limit: u32,
    ) -> Result<Opened, ConnectionError> {
        let connecting = async {
            let (host, _) = quorumkv_net::split(&target.address)?;
            let stream = match security {
                Some(security) => security.connect(host, || target.dial()).await?,
                None => target.dial().await?.into(),
            };
            match self.credentials.as_ref().filter(|_| stream.is_tls()) {
                Some(credentials) => {
                    greet(stream, &hello.clone().with_credentials(credentials), frame_limit).await
                }
                None => greet(stream, hello, frame_limit).await,
            }
        };
        timeout(HELLO_TIMEOUT, connecting).await.unwrap_or(Err(ConnectionError::Silent))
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
