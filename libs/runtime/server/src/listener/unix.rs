//! Unix sockets. Their connections are held as [`TcpStream`]s, which read and write any stream socket, so
//! that the layers above have one type. Such a stream has no addresses, and refuses the options of TCP.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::task::{Context, Poll, ready};

use tokio::net::{TcpStream, UnixListener, UnixStream};

/// Stands for both ends of a Unix socket in limits and logs.
pub const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Connects to the socket at `path`.
///
/// # Errors
/// The system's error. A missing file counts as a refused connection, since a server removes it when it
/// stops.
pub async fn connect(path: &Path) -> io::Result<TcpStream> {
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(io::Error::new(io::ErrorKind::ConnectionRefused, error))
        }
        connected => convert(connected?),
    }
}

/// Whether a stream is that of a Unix socket.
#[must_use]
pub fn is_unix(stream: &TcpStream) -> bool {
    socket2::SockRef::from(stream).local_addr().is_ok_and(|address| address.is_unix())
}

/// A bound socket. Dropping it removes its file.
#[derive(Debug)]
pub(super) struct SocketFile {
    listener: UnixListener,
    path: PathBuf,
    inode: u64,
}

impl SocketFile {
    /// Replaces the socket that a killed process has left, but no other kind of file.
    pub(super) fn bind(path: &Path) -> io::Result<Self> {
        if fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
            fs::remove_file(path)?;
        }
        let listener = UnixListener::bind(path)?;
        Ok(Self { listener, path: path.to_owned(), inode: fs::symlink_metadata(path)?.ino() })
    }

    pub(super) fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let (stream, _) = ready!(self.listener.poll_accept(cx))?;
        Poll::Ready(Ok((convert(stream)?, ADDRESS)))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // A successor may have bound the path already.
        if fs::symlink_metadata(&self.path).is_ok_and(|found| found.ino() == self.inode) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn convert(stream: UnixStream) -> io::Result<TcpStream> {
    TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())
}
