//! A client connection, and its database connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tracing::debug;

use super::login::Users;
use super::session::Session;
use super::startup::{self, Startup, StartupError};
use crate::core::request::Request;
use crate::core::{Answer, Reply};
use crate::server::Orderer;
use crate::sql::Dialect;
use crate::storage::postgres::{self, Address, Budget, CatalogCache, Connected};
use crate::storage::sqlite::Sessions;
use crate::storage::stream::Stream;
use crate::wire::{Body, Frame, MAX_DATABASE_FRAME, Message, WireError, frame};

/// How long a client may take to log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client waits for a server that is catching up.
const REPLAY_WAIT: Duration = Duration::from_secs(30);

/// The number of bytes that a client may pipeline.
const READ_AHEAD: usize = 64 * 1024;

const CLIENT_BUFFER: usize = 8 * 1024;
const DATABASE_BUFFER: usize = 16 * 1024;

/// Buffers are freed after a response larger than this.
const LARGE_ANSWER: usize = 16 << 20;

/// The database on which client sessions read.
#[derive(Clone, Debug)]
pub enum Backend {
    /// A PostgreSQL server.
    Postgres(Address),
    /// A SQLite file.
    Sqlite(Sessions),
}

/// The parts that all connections share.
#[derive(Debug)]
pub struct Front {
    /// The target of reads.
    pub backend: Backend,
    /// The target of writes.
    pub orderer: Orderer,
    /// The users that may log in; `None` disables authentication.
    pub users: Option<Users>,
    /// The name of the database, as clients call it.
    pub database: String,
    /// One permit per client connection.
    pub permits: Arc<Semaphore>,
    /// Whether warnings about writes become errors, unless a session overrides it.
    pub strict: bool,
    /// The cost limit for writes.
    pub budget: Option<Budget>,
    /// The definitions of a PostgreSQL database, for warnings.
    pub catalog: Option<CatalogCache>,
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
    async fn open(&self, settings: &[(String, String)]) -> Result<Connected, Message> {
        match self {
            Self::Postgres(address) => {
                postgres::connect(address, settings).await.map_err(|error| match error {
                    postgres::ConnectError::Refused { code, message, .. } => Message::error(&code, message),
                    other => Message::error("08001", other.to_string()),
                })
            }
            Self::Sqlite(sessions) => {
                let open = || -> io::Result<UnixStream> {
                    let stream = sessions.open()?;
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
    async fn cancel(&self, request: &[u8]) {
        match self {
            Self::Postgres(address) => {
                if let Err(error) = postgres::cancel(address, request).await {
                    debug!(%error, "cannot forward a cancel request");
                }
            }
            Self::Sqlite(sessions) => {
                let mut body = Body(request.get(8..).unwrap_or_default());
                if let (Ok(process), Ok(secret)) = (body.i32(), body.i32()) {
                    sessions.cancel(process, secret);
                }
            }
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
            None if stream.read.read_buf(&mut buffer).await? == 0 => {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            None => {}
        }
    }
}

impl Front {
    /// Serves a client until it disconnects.
    pub async fn serve(self: Arc<Self>, mut client: TcpStream) {
        let mut buffer = BytesMut::with_capacity(CLIENT_BUFFER);
        let on_startup = timeout(LOGIN_TIMEOUT, self.begin(&mut client, &mut buffer)).await;
        let (connected, session, _place) = match on_startup {
            Ok(Ok(Some(on_startup))) => on_startup,
            Ok(Ok(None)) | Err(_) => return,
            Ok(Err(error)) => {
                debug!(%error, "client rejected");
                return;
            }
        };
        if let Err(error) = self.relay(client, buffer, connected, session).await {
            debug!(%error, "client connection lost");
        }
    }

    /// Performs the startup handshake. Returns `None` if the client wants no session.
    async fn begin(
        &self,
        client: &mut TcpStream,
        buffer: &mut BytesMut,
    ) -> Result<Option<(Connected, Session, OwnedSemaphorePermit)>, StartupError> {
        let mut settings = match startup::start(client, buffer).await? {
            Startup::Session(settings) => settings,
            Startup::Cancel(request) => {
                self.backend.cancel(&request).await;
                return Ok(None);
            }
        };
        let value =
            |name: &str| settings.iter().find(|(known, _)| known == name).map(|(_, value)| value.clone());
        let user = value("user").unwrap_or_default();
        if let Some(users) = &self.users {
            startup::log_in(client, buffer, users, &user).await?;
        }
        let Ok(place) = Arc::clone(&self.permits).try_acquire_owned() else {
            let message = Message::error(
                "53300",
                "too many clients already: the limit of --max-connections is reached",
            );
            startup::refuse(client, &message).await?;
            return Err(StartupError::Refused(message.message));
        };
        let database = value("database").unwrap_or_else(|| user.clone());
        let refusal = if database != self.database && database != user {
            Some(Message::error(
                "3D000",
                format!("database {database:?} does not exist; this server has {:?}", self.database),
            ))
        } else if value("replication")
            .is_some_and(|value| !matches!(value.as_str(), "false" | "off" | "no" | "0"))
        {
            Some(Message::error(
                "0A000",
                "replication connections are not supported; connect to the database directly",
            ))
        } else {
            self.orderer.served_within(REPLAY_WAIT).await.err().map(|reason| Message::error("57P03", reason))
        };
        if let Some(message) = refusal {
            startup::refuse(client, &message).await?;
            return Err(StartupError::Refused(message.message));
        }
        let mut session = Session::new(self.backend.dialect());
        session.settings.strict_by_default = self.strict;
        session.settings.login = self.users.is_some().then_some(user);
        session.catalog = self.catalog.as_ref().map(|_| Arc::default());
        if let Backend::Postgres(address) = &self.backend
            && let Some(options) = address.options()
        {
            session.on_startup(&[("options".to_owned(), options.to_owned())]);
        }
        session.on_startup(&settings);
        settings.retain(|(name, _)| !matches!(name.as_str(), "user" | "database" | "replication"));
        settings.push(("default_transaction_read_only".to_owned(), "on".to_owned()));
        match self.backend.open(&settings).await {
            Ok(connected) => Ok(Some((connected, session, place))),
            Err(message) => {
                startup::refuse(client, &message).await?;
                Err(StartupError::Refused(message.message))
            }
        }
    }

    async fn order(&self, request: Request) -> Answer {
        if let Some(budget) = &self.budget
            && let Err(error) = budget.check(&request).await
        {
            return Answer::Reply(Reply { failed: true, frames: vec![error.bytes()] });
        }
        self.orderer.order(request).await
    }

    /// Relays messages until one side closes its connection.
    async fn relay(
        &self,
        mut client: TcpStream,
        mut received: BytesMut,
        connected: Connected,
        mut session: Session,
    ) -> io::Result<()> {
        let Connected { stream: mut database, greeting } = connected;
        frame(&mut session.to_client, b'R', |out| out.put_i32(0));
        for frame in greeting {
            // Between responses, the session forwards everything that it need not rewrite.
            if matches!(frame.tag(), b'K' | b'Z') {
                session.to_client.put_slice(frame.bytes());
            } else {
                session.on_database(&frame);
            }
        }
        let mut answers = BytesMut::with_capacity(DATABASE_BUFFER);
        loop {
            let mut ordered = None;
            // The status is shared between threads, so it is read once per burst of messages.
            let mut serves = false;
            while session.is_idle()
                && let Some(message) = next(&mut client, &mut received, &mut session).await?
            {
                serves = serves || self.orderer.is_serving();
                if session.is_between_transactions() && !serves {
                    client.write_all_buf(&mut session.to_client).await?;
                    // The database has lost commits, so it may show older data than this client has seen.
                    if let Err(reason) = self.orderer.served_within(REPLAY_WAIT).await {
                        return startup::refuse(&mut client, &Message::error("57P03", reason)).await;
                    }
                }
                session.on_client(message);
            }
            if let Some(catalog) = self.catalog.as_ref().filter(|_| session.awaits_catalog()) {
                let is_read = session.is_classifying();
                session.on_catalog(if is_read { catalog.for_reads().await } else { catalog.current().await });
                // After a rejection, the client's next message may already be buffered.
                continue;
            }
            if let Some(request) = session.take_order() {
                ordered = Some(self.order(request));
            }
            if session.to_client.has_remaining() {
                client.write_all(&session.to_client).await?;
                if session.to_client.len() > LARGE_ANSWER {
                    // Both buffers would keep the size of the largest row for as long as the session lasts.
                    session.to_client = BytesMut::new();
                    answers = BytesMut::from(&answers[..]);
                }
                session.to_client.clear();
            }
            if session.has_ended() {
                return Ok(());
            }
            if let Some(ordered) = ordered {
                session.on_answer(ordered.await);
                continue;
            }
            rewind(&mut received, CLIENT_BUFFER);
            rewind(&mut answers, DATABASE_BUFFER);
            tokio::select! {
                // Send a pending query before polling anything else.
                biased;
                // The database may have to send responses before it can read more.
                written = database.write.write(&session.to_database), if session.to_database.has_remaining() => {
                    match written? {
                        all if all == session.to_database.len() => session.to_database.clear(),
                        some => session.to_database.advance(some),
                    }
                }
                read = client.read_buf(&mut received), if received.len() < READ_AHEAD || session.is_idle() => {
                    if read? == 0 {
                        return Ok(());
                    }
                }
                read = database.read.read_buf(&mut answers) => {
                    if read? == 0 {
                        let message = Message::error("57P01", "the database has closed the connection");
                        return startup::refuse(&mut client, &message).await;
                    }
                    if let Err(error) = forward(&mut answers, &mut session) {
                        let message = Message::error("54000", format!("protocol violation by the database: {error}"));
                        return startup::refuse(&mut client, &message).await;
                    }
                }
            }
        }
    }
}

/// Rewinds an empty buffer to its start, which is more likely to be in the CPU cache.
fn rewind(buffer: &mut BytesMut, size: usize) {
    if buffer.is_empty() {
        // This has no effect while frames still reference the buffer.
        let _ = buffer.try_reclaim(size);
    }
}

/// Passes the database's responses to the session.
fn forward(answers: &mut BytesMut, session: &mut Session) -> Result<(), WireError> {
    while let Some(message) = Frame::take_within(answers, MAX_DATABASE_FRAME)? {
        session.on_database(&message);
    }
    Ok(())
}

/// The client's next message, if it is complete. An oversized one is discarded with an error.
async fn next(
    client: &mut TcpStream,
    received: &mut BytesMut,
    session: &mut Session,
) -> io::Result<Option<Frame>> {
    if let Some(message) = session.take_held() {
        return Ok(Some(message));
    }
    loop {
        match Frame::take(received) {
            Err(error @ WireError::Length(length)) if length > 0 => {
                let tag = received[0];
                // The length excludes the type byte.
                skip(client, received, usize::try_from(length).map_err(io::Error::other)? + 1).await?;
                session.on_unreadable(tag, error);
            }
            other => return other.map_err(invalid),
        }
    }
}

/// Discards this many bytes of the client's input.
async fn skip(client: &mut TcpStream, received: &mut BytesMut, mut left: usize) -> io::Result<()> {
    loop {
        let here = left.min(received.len());
        received.advance(here);
        left -= here;
        if left == 0 {
            return Ok(());
        }
        if client.read_buf(received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

fn invalid(error: WireError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
