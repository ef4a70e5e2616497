//! A relay on loopback, through which the ZooKeeper client reaches a server with TLS, or one in this process.
//!
//! The client's own TLS would bring a second crypto provider, and would check the server's address instead of
//! its name.
//!
//! Every account on the machine can reach the relay's port, and must not get this node's TLS identity. So the
//! client is given a random token as its first login, which it sends right behind its connect request. The
//! relay forwards only a connection that has the token, and replaces the token with the real login.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorumkv_secure::{Mode, Secret, Security, Stream};
use subtle::ConstantTimeEq;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, copy_bidirectional_with_sizes};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::either::Either;
use tracing::debug;

use crate::access::{SCHEME, credentials};
use crate::local::LocalServer;

/// The length of the client's connect request, with its length prefix and a password of 16 bytes.
const CONNECT_REQUEST_BYTES: usize = 49;

/// How long a connection may take to present the token.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of connections that have not presented the token yet. Further ones are closed.
const MAX_UNPROVEN: usize = 16;

/// The pause after a failure to accept, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The size of the buffer for each direction.
const BUFFER_BYTES: usize = 64 << 10;

/// A ZooKeeper server, and how to reach it.
#[derive(Clone, Debug)]
pub(crate) struct Upstream {
    pub(crate) security: Security,
    /// The name that its certificate must have.
    pub(crate) host: String,
    pub(crate) address: SocketAddr,
    /// Takes the place of the address.
    pub(crate) local: Option<LocalServer>,
}

type Connection = Either<Stream, DuplexStream>;

/// A relay to one server.
#[derive(Debug)]
pub(crate) struct Relay {
    address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    upstream: Upstream,
    token: Secret,
    /// The login that replaces the token.
    login: Option<Secret>,
    /// The connection that was opened at the start, until the client uses it.
    first: Mutex<Option<Connection>>,
    failure: Mutex<Option<io::Error>>,
}

impl Upstream {
    /// Whether the client cannot connect to it by itself.
    pub(crate) fn needs_relay(&self) -> bool {
        self.local.is_some() || self.security.settings().zookeeper.tls != Mode::Off
    }

    async fn connect(&self) -> io::Result<Connection> {
        if let Some(local) = &self.local {
            return local.connect().await.map(Either::Right);
        }
        let dial = || async {
            let stream = TcpStream::connect(self.address).await?;
            stream.set_nodelay(true)?;
            Ok(stream)
        };
        self.security.connect_to_zookeeper(&self.host, dial).await.map(Either::Left)
    }
}

impl Relay {
    /// Connects to the server, and starts relaying on the current runtime, which must be the client's.
    ///
    /// The tasks end with that runtime. So the port stays bound for as long as the client may reconnect to
    /// it, and no other process can take it over and learn the session's password.
    pub(crate) async fn start(upstream: Upstream, login: Option<Secret>) -> io::Result<Self> {
        let first = Mutex::new(Some(upstream.connect().await?));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let token = Secret::generate();
        let shared = Arc::new(Shared { upstream, token, login, first, failure: Mutex::default() });
        tokio::spawn(accept(listener, Arc::clone(&shared)));
        Ok(Self { address, shared })
    }

    /// The address to which the client connects.
    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The secret of the client's first login.
    pub(crate) fn token(&self) -> &Secret {
        &self.shared.token
    }

    /// Why the connection to the server has failed. The client sees only that its own was closed.
    pub(crate) fn take_failure(&self) -> Option<io::Error> {
        self.shared.failure.lock().take()
    }
}

/// Accepts connections. The client connects again to learn whether a session that it closed has ended.
async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let unproven = Arc::new(Semaphore::new(MAX_UNPROVEN));
    loop {
        let Ok((mut client, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let Ok(permit) = Arc::clone(&unproven).try_acquire_owned() else { continue };
        let shared = Arc::clone(&shared);
        tokio::spawn(async move {
            let Ok(Some(opening)) = timeout(TOKEN_TIMEOUT, shared.authenticate(&mut client)).await else {
                return debug!("closed another process's connection to the relay for ZooKeeper");
            };
            drop(permit);
            if let Err(error) = shared.forward(&mut client, &opening).await {
                *shared.failure.lock() = Some(error);
            }
        });
    }
}

impl Shared {
    /// Reads the connect request and the token. Returns the bytes to send in their place, if it is the token.
    async fn authenticate(&self, client: &mut TcpStream) -> Option<Vec<u8>> {
        let mut opening = vec![0; CONNECT_REQUEST_BYTES + auth_packet([0; 4], &self.token).len()];
        client.read_exact(&mut opening).await.ok()?;
        let presented = opening.split_off(CONNECT_REQUEST_BYTES);
        // The client numbers this request like any other, and expects the reply under that number.
        let xid = *presented[4..].first_chunk()?;
        if !bool::from(presented.ct_eq(&auth_packet(xid, &self.token))) {
            return None;
        }
        // Without a login there must still be a reply. A secret that nobody knows is in no ACL.
        opening.extend(auth_packet(xid, &self.login.clone().unwrap_or_else(Secret::generate)));
        Some(opening)
    }

    async fn forward(&self, client: &mut TcpStream, opening: &[u8]) -> io::Result<()> {
        client.set_nodelay(true)?;
        let first = self.first.lock().take();
        let mut server = match first {
            Some(server) => server,
            None => self.upstream.connect().await?,
        };
        server.write_all(opening).await?;
        server.flush().await?;
        // This flushes whenever its source has no more bytes.
        copy_bidirectional_with_sizes(client, &mut server, BUFFER_BYTES, BUFFER_BYTES).await.map(drop)
    }
}

/// The `auth` request that logs in with a secret, with its length prefix.
fn auth_packet(xid: [u8; 4], secret: &Secret) -> Vec<u8> {
    const OPERATION: i32 = 100;
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes();
    let mut body = [xid, OPERATION.to_be_bytes(), [0; 4]].concat();
    for field in [SCHEME.as_bytes(), &credentials(secret)] {
        body.extend(length(field));
        body.extend(field);
    }
    [&length(&body)[..], &body].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_connection_with_the_token_is_forwarded() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("an address");
        let upstream =
            Upstream { security: Security::default(), host: "localhost".to_owned(), address, local: None };
        let login = Secret::new("the real secret");
        let relay = Relay::start(upstream, Some(login.clone())).await.expect("started");
        let (mut server, _) = listener.accept().await.expect("accepted");
        let open = async |filler: u8, token: &Secret| {
            let mut stream = TcpStream::connect(relay.address()).await.expect("connected");
            let opening = [vec![filler; CONNECT_REQUEST_BYTES], auth_packet([9; 4], token)].concat();
            stream.write_all(&opening).await.expect("written");
            stream
        };
        let _silent = TcpStream::connect(relay.address()).await.expect("connected");
        let mut stranger = open(1, &Secret::generate()).await;
        assert_eq!(stranger.read(&mut [0]).await.unwrap_or(0), 0, "it is closed");

        let mut client = open(2, relay.token()).await;
        let expected = [vec![2; CONNECT_REQUEST_BYTES], auth_packet([9; 4], &login)].concat();
        let mut received = vec![0; expected.len()];
        server.read_exact(&mut received).await.expect("read");
        assert_eq!(received, expected);
        server.write_all(b"reply").await.expect("written");
        drop(server);
        let mut reply = Vec::new();
        client.read_to_end(&mut reply).await.expect("read");
        assert_eq!(reply, b"reply");
    }
}
