//! A full-duplex connection to a database.

use tokio::net::{TcpStream, UnixStream, tcp, unix};
use tokio_util::either::Either;

/// A TCP or Unix socket connection.
#[derive(Debug)]
pub struct Stream {
    /// The half that reads from the database.
    pub read: Either<tcp::OwnedReadHalf, unix::OwnedReadHalf>,
    /// The half that writes to it.
    pub write: Either<tcp::OwnedWriteHalf, unix::OwnedWriteHalf>,
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        let (read, write) = stream.into_split();
        Self { read: Either::Left(read), write: Either::Left(write) }
    }
}

impl From<UnixStream> for Stream {
    fn from(stream: UnixStream) -> Self {
        let (read, write) = stream.into_split();
        Self { read: Either::Right(read), write: Either::Right(write) }
    }
}
