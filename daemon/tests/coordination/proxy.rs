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
    round_trip: watch::Sender<Duration>,
    _serving: JoinSet<()>,
}

impl Proxy {
    /// `servers` is `host:port[,host:port…]`.
    pub(crate) async fn to(servers: &str) -> io::Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let address = listener.local_addr()?;
        let (open, is_open) = watch::channel(true);
        let (servers, current) = watch::channel(servers.to_owned());
        let (round_trip, how_long) = watch::channel(Duration::ZERO);
        let mut serving = JoinSet::new();
        serving.spawn(serve(listener, current, is_open, how_long));
        Ok(Self { address, open, servers, round_trip, _serving: serving })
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
        self.round_trip.send_replace(round_trip);
    }

    pub(crate) fn restore(&self) {
        self.open.send_replace(true);
    }
}

async fn serve(
    listener: TcpListener,
    servers: watch::Receiver<String>,
    is_open: watch::Receiver<bool>,
    round_trip: watch::Receiver<Duration>,
) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        if *is_open.borrow() {
            let servers = servers.borrow().clone();
            connections.spawn(forward(client, servers, is_open.clone(), round_trip.clone()));
        }
    }
}

async fn forward(
    mut client: TcpStream,
    servers: String,
    mut is_open: watch::Receiver<bool>,
    round_trip: watch::Receiver<Duration>,
) {
    for server in servers.split(',') {
        let Ok(mut server) = TcpStream::connect(server).await else { continue };
        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        tokio::select! {
            // Whichever way it ends, both connections are closed here, and the client sees it.
            _ = is_open.wait_for(|open| !open) => {}
            () = pass_on(from_client, to_server, &round_trip) => {}
            () = pass_on(from_server, to_client, &round_trip) => {}
        }
        return;
    }
}

/// Passes on the bytes, each chunk after half of a round trip, until either side ends.
async fn pass_on(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    round_trip: &watch::Receiver<Duration>,
) {
    let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(UNDER_WAY);
    let read = async move {
        let mut piece = vec![0; 16 << 10];
        while let Ok(length @ 1..) = from.read(&mut piece).await {
            let arrives = Instant::now() + *round_trip.borrow() / 2;
            if sender.send((arrives, piece[..length].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async {
        while let Some((arrives, piece)) = receiver.recv().await {
            if !(*round_trip.borrow()).is_zero() {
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
