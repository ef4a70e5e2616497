//! A ZooKeeper server in this process. It has no port: the client reaches it through the relay, which admits no other
//! process.

use std::io;

use tokio::io::{DuplexStream, duplex};
use tokio::sync::{mpsc, watch};

/// The capacity of a connection in each direction.
const BUFFER_BYTES: usize = 16 << 10;

/// The client's handle of a server in this process.
#[derive(Clone, Debug)]
pub struct LocalServer {
    /// Takes the server's ends of new connections.
    pub connections: mpsc::Sender<DuplexStream>,
    /// Whether the server can open a session now.
    pub is_serving: watch::Receiver<bool>,
}

impl LocalServer {
    pub(crate) async fn connect(&self) -> io::Result<DuplexStream> {
        let (ours, theirs) = duplex(BUFFER_BYTES);
        self.connections.send(theirs).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(ours)
    }

    /// Waits until the server can open a session, which a stopped one never can.
    pub(crate) async fn serving(&self) {
        if self.is_serving.clone().wait_for(|is_serving| *is_serving).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
