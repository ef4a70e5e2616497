//! Opens and cancels the database sessions of clients.

use std::io;

use bytes::BytesMut;
use tokio::net::UnixStream;
use tracing::debug;

use crate::sql::Dialect;
use crate::storage::postgres::{self, Address, Connected};
use crate::storage::sqlite::{Sessions, Settings};
use crate::storage::stream::Stream;
use crate::wire::{Body, Frame, Message};

/// The database on which client sessions read.
#[derive(Clone, Debug)]
pub enum Backend {
    /// A PostgreSQL server.
    Postgres(Address),
    /// A SQLite file.
    Sqlite(Sessions),
}

impl Backend {
    /// The SQL dialect of the databases.
    #[must_use]
    pub const fn dialect(&self) -> Dialect {
        match self {
            Self::Postgres(_) => Dialect::Postgres,
            Self::Sqlite(_) => Dialect::Sqlite,
        }
    }

    /// Opens a read-only session.
    pub(super) async fn open(&self, settings: &[(String, String)]) -> Result<Connected, Message> {
        match self {
            Self::Postgres(address) => {
                postgres::connect(address, settings).await.map_err(|error| match error {
                    postgres::ConnectError::Refused { code, message, .. } => Message::error(&code, message),
                    other => Message::error("08001", other.to_string()),
                })
            }
            Self::Sqlite(sessions) => {
                let settings = Settings::at_startup(settings)?;
                let open = || -> io::Result<UnixStream> {
                    let stream = sessions.open(settings)?;
                    stream.set_nonblocking(true)?;
                    UnixStream::from_std(stream)
                };
                let failed =
                    |error: io::Error| Message::error("58000", format!("cannot open the database: {error}"));
                let stream = Stream::from(open().map_err(failed)?);
                read_greeting(stream).await.map_err(failed)
            }
        }
    }

    /// Cancels a session's running query. `request` is the client's `CancelRequest`, whose last 8 bytes
    /// identify the session.
    pub(super) async fn cancel(&self, request: &[u8]) {
        match self {
            Self::Postgres(address) => {
                if let Err(error) = postgres::cancel(address, request).await {
                    debug!(%error, "cannot forward a cancel request");
                }
            }
            Self::Sqlite(_) => self.evict(request.get(8..).unwrap_or_default()),
        }
    }

    /// Interrupts the session with this key, which was disconnected in its turn and holds the write lock. In
    /// PostgreSQL, the applier evicts it.
    pub(super) fn evict(&self, key: &[u8]) {
        let mut body = Body(key);
        if let (Self::Sqlite(sessions), Ok(process), Ok(secret)) = (self, body.i32(), body.i32()) {
            sessions.cancel(process, secret);
        }
    }
}

/// Reads a session's startup messages.
async fn read_greeting(mut stream: Stream) -> io::Result<Connected> {
    let (mut buffer, mut greeting) = (BytesMut::new(), Vec::new());
    loop {
        match Frame::take(&mut buffer).map_err(io::Error::other)? {
            Some(frame) => {
                let is_last = frame.tag() == b'Z';
                greeting.push(frame);
                if is_last {
                    return Ok(Connected { stream, greeting });
                }
            }
            None if stream.read.receive(&mut buffer).await? == 0 => {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            None => {}
        }
    }
}
