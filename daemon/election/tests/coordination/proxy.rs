//! A TCP proxy on loopback whose connections can be cut, and slow: a network of one's own for each node of a
//! test.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The maximum number of chunks of 16 KiB on their way in one direction of a slow connection.
const UNDER_WAY: usize = 64;

/// Forwards to one of the servers until it is cut, and again when it is restored. Ends with its owner.
pub(crate) struct Proxy {
    address: SocketAddr,
    open: watch::Sender<bool>,
    servers: watch::Sender<String>,
    link: watch::Sender<Link>,
    _serving: JoinSet<()>,
}

/// What happens to the bytes on their way.
#[derive(Default)]
struct Link {
    round_trip: Duration,
    rewrite: Option<(&'static [u8], &'static [u8])>,
}

impl Proxy {
    /// `servers` is `host:port[,host:port…]`.
    pub(crate) async fn to(servers: &str) -> io::Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let address = listener.local_addr()?;
        let (open, is_open) = watch::channel(true);
        let (servers, current) = watch::channel(servers.to_owned());
        let (link, current_link) = watch::channel(Link::default());
        let mut serving = JoinSet::new();
        serving.spawn(serve(listener, current, is_open, current_link));
        Ok(Self { address, open, servers, link, _serving: serving })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes every connection, and each new one as soon as it is made.
    pub(crate) fn cut(&self) {
        self.open.send_replace(false);
    }

    /// Forwards new connections to other servers.
    pub(crate) fn retarget(&self, servers: &str) {
        self.servers.send_replace(servers.to_owned());
    }

    /// From now on, a response takes this much longer.
    pub(crate) fn slow_down(&self, round_trip: Duration) {
        self.link.send_modify(|link| link.round_trip = round_trip);
    }

    /// From now on, replaces these bytes within a chunk.
    pub(crate) fn rewrite<const N: usize>(&self, from: &'static [u8; N], to: &'static [u8; N]) {
        self.link.send_modify(|link| link.rewrite = Some((from, to)));
    }

    pub(crate) fn restore(&self) {
        self.open.send_replace(true);
    }
}

async fn serve(
    listener: TcpListener,
    servers: watch::Receiver<String>,
    is_open: watch::Receiver<bool>,
    link: watch::Receiver<Link>,
) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        if *is_open.borrow() {
            let servers = servers.borrow().clone();
            connections.spawn(forward(client, servers, is_open.clone(), link.clone()));
        }
    }
}

async fn forward(
    mut client: TcpStream,
    servers: String,
    mut is_open: watch::Receiver<bool>,
    link: watch::Receiver<Link>,
) {
    for server in servers.split(',') {
        let Ok(mut server) = TcpStream::connect(server).await else { continue };
        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        tokio::select! {
            // Whichever way it ends, both connections are closed here, and the client sees it.
            _ = is_open.wait_for(|open| !open) => {}
            () = pass_on(from_client, to_server, &link) => {}
            () = pass_on(from_server, to_client, &link) => {}
        }
        return;
    }
}

/// Passes on the bytes, each chunk after half of a round trip, until either side ends.
async fn pass_on(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    link: &watch::Receiver<Link>,
) {
    let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(UNDER_WAY);
    let read = async move {
        let mut piece = vec![0; 16 << 10];
        while let Ok(length @ 1..) = from.read(&mut piece).await {
            if let Some((from, to)) = link.borrow().rewrite
                && let Some(at) = piece[..length].windows(from.len()).position(|bytes| bytes == from)
            {
                piece[at..][..to.len()].copy_from_slice(to);
            }
            let arrives = Instant::now() + link.borrow().round_trip / 2;
            if sender.send((arrives, piece[..length].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async {
        while let Some((arrives, piece)) = receiver.recv().await {
            if !link.borrow().round_trip.is_zero() {
                sleep_until(arrives).await;
            }
            if to.write_all(&piece).await.is_err() {
                return;
            }
        }
    };
    // Bytes that were read before the end are still passed on, such as a server's last response.
    tokio::join!(read, write);
}
