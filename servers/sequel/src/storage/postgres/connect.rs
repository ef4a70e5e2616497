//! Connects to a PostgreSQL server, negotiates TLS as libpq does, and logs in.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use quorumkv_secure::{FailureKind, TlsFailure, alpn};
use quorumkv_server::listener::KEEPALIVE;
use socket2::SockRef;
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_postgres::config::Host;

use super::address::{Address, variable};
use super::authentication::{Authentication, AuthenticationError};
use super::tls::SslMode;
use crate::storage::stream::Stream;
use crate::wire::{Frame, WireError, error_field};

/// How long a server may take to accept a connection and a login.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The SQLSTATE of a server that is starting or stopping, with or without TLS.
const CANNOT_CONNECT_NOW: &str = "57P03";

/// A connection that is ready for its first query.
#[derive(Debug)]
pub struct Connected {
    /// The connection.
    pub stream: Stream,
    /// The server's messages after the login, up to `ReadyForQuery`.
    pub greeting: Vec<Frame>,
}

/// Why connecting failed.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// The address is invalid, or the server does not meet its TLS parameters.
    #[error("{0}")]
    Address(String),
    /// The server cannot be reached.
    #[error("no connection to PostgreSQL at {at}: {source}")]
    Io {
        /// The server's address.
        at: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The server has not answered in time.
    #[error("PostgreSQL at {0} did not respond within {CONNECT_TIMEOUT:?}")]
    Late(String),
    /// The server refuses the login.
    #[error("PostgreSQL refuses the login: {message} ({code})")]
    Refused {
        /// The SQLSTATE.
        code: String,
        /// The message.
        message: String,
        /// The whole message.
        frame: Frame,
    },
    /// The server requires an unsupported feature.
    #[error("PostgreSQL requires {0}")]
    Unsupported(String),
    /// The server does not speak the protocol.
    #[error("the server does not speak PostgreSQL's protocol: {0}")]
    Wire(#[from] WireError),
}

impl Address {
    /// Reads `postgres://USER:PASSWORD@HOST:PORT/DATABASE`, or `host=… port=… dbname=…`, as psql does.
    ///
    /// # Errors
    /// [`ConnectError::Address`].
    pub fn parse(text: &str) -> Result<Self, ConnectError> {
        Self::read(text, variable).map_err(|reason| ConnectError::Address(format!("--database: {reason}")))
    }

    /// The error for a failed read, write or handshake.
    fn failed(&self, source: io::Error) -> ConnectError {
        let advice = match TlsFailure::of(&source).map(|failure| failure.kind) {
            Some(FailureKind::Untrusted) => "check sslrootcert and the server's certificate",
            Some(FailureKind::Rejected) => "check sslcert, and ssl_ca_file in PostgreSQL",
            Some(FailureKind::NotTls | FailureKind::Other) | None => {
                return ConnectError::Io { at: self.place(), source };
            }
        };
        // Advice about the flags and tools of quorumkv does not apply to PostgreSQL.
        let text = source.to_string();
        match text.rsplit_once(": ").filter(|(_, own)| own.contains("--") || own.contains("kvctl")) {
            Some((fact, _)) => self.unmet(&format!("{fact}: {advice}")),
            None => self.unmet(&text),
        }
    }

    /// The error for a server that does not meet the TLS parameters.
    fn unmet(&self, reason: &str) -> ConnectError {
        ConnectError::Address(format!("no secure connection to PostgreSQL at {}: {reason}", self.place()))
    }
}

/// A socket on which the startup message comes next.
struct Socket {
    stream: Stream,
    is_tls: bool,
    /// The hash of the server's certificate, for channel binding.
    end_point: Option<Vec<u8>>,
}

impl Socket {
    fn plain(stream: impl Into<Stream>) -> Self {
        Self { stream: stream.into(), is_tls: false, end_point: None }
    }
}

/// A failed attempt to connect.
struct Failure {
    error: ConnectError,
    /// Whether an attempt with the opposite encryption may succeed.
    may_switch: bool,
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        Self { error, may_switch: false }
    }
}

/// Connects and logs in. The session begins with these settings.
///
/// # Errors
/// [`ConnectError`].
pub async fn connect(address: &Address, settings: &[(String, String)]) -> Result<Connected, ConnectError> {
    let attempt = async |asks_for_tls| {
        let socket = open(address, asks_for_tls).await?;
        // A server that has declined TLS leaves nothing else to try.
        let has_alternative = socket.is_tls == asks_for_tls;
        let logged_in = log_in(address, socket, settings).await;
        logged_in.map_err(|failure| Failure { may_switch: failure.may_switch && has_alternative, ..failure })
    };
    let asks_for_tls = address.tls.mode >= SslMode::Prefer;
    // The future of a handshake is large, and would be part of every caller's.
    let attempts = Box::pin(async {
        let first = match attempt(asks_for_tls).await {
            Err(failure) if failure.may_switch && has_fallback(address) => failure.error,
            other => return other.map_err(|failure| failure.error),
        };
        attempt(!asks_for_tls).await.map_err(|second| combine(first, second.error))
    });
    timeout(CONNECT_TIMEOUT, attempts).await.map_err(|_| ConnectError::Late(address.place()))?
}

/// Sends a `CancelRequest`, which has no response, and waits until the server closes the connection. So a
/// limit on calls also limits the server's processes.
///
/// # Errors
/// The server is unreachable, or does not meet the TLS parameters.
pub async fn cancel(address: &Address, request: &[u8]) -> Result<(), ConnectError> {
    let sent = Box::pin(async {
        let socket = match open(address, address.tls.mode >= SslMode::Prefer).await {
            Err(failure) if failure.may_switch && has_fallback(address) => open(address, false).await,
            other => other,
        };
        let Socket { mut stream, .. } = socket.map_err(|failure| failure.error)?;
        stream.write.send(&mut BytesMut::from(request)).await.map_err(|error| address.failed(error))?;
        // Closing a socket with unread TLS records resets it, which may discard the request.
        let _ = stream.read.receive(&mut BytesMut::new()).await;
        Ok(())
    });
    timeout(CONNECT_TIMEOUT, sent).await.map_err(|_| ConnectError::Late(address.place()))?
}

/// Whether the mode permits connections with and without TLS.
fn has_fallback(address: &Address) -> bool {
    address.tcp_host().is_some() && matches!(address.tls.mode, SslMode::Allow | SslMode::Prefer)
}

/// The error of two attempts. Either may have failed for the reason that the operator has to fix.
fn combine(first: ConnectError, second: ConnectError) -> ConnectError {
    match (first, second) {
        (ConnectError::Refused { code, message, frame }, ConnectError::Refused { message: other, .. }) => {
            let message = if message == other { message } else { format!("{message}; then: {other}") };
            ConnectError::Refused { code, message, frame }
        }
        (first @ ConnectError::Address(_), ConnectError::Refused { code, message, frame }) => {
            ConnectError::Refused { code, message: format!("{message}; before: {first}"), frame }
        }
        // A broken handshake is transient, even if the server refuses plain connections for good.
        (first @ ConnectError::Io { .. }, ConnectError::Refused { .. }) => first,
        (_, second) => second,
    }
}

/// Opens a socket, and negotiates TLS if asked to. As in libpq, a Unix socket is never encrypted.
async fn open(address: &Address, asks_for_tls: bool) -> Result<Socket, Failure> {
    let failed = |error| address.failed(error);
    let host = match &address.host {
        Host::Tcp(host) => host,
        Host::Unix(folder) => {
            let path = folder.join(format!(".s.PGSQL.{}", address.port));
            return Ok(Socket::plain(UnixStream::connect(path).await.map_err(failed)?));
        }
    };
    let mut tcp = quorumkv_net::connect_to_service(host, address.port).await.map_err(failed)?;
    tcp.set_nodelay(true).map_err(failed)?;
    SockRef::from(&tcp).set_tcp_keepalive(&KEEPALIVE).map_err(failed)?;
    if !asks_for_tls {
        return Ok(Socket::plain(tcp));
    }
    if !address.tls.is_direct && !request_tls(&mut tcp).await.map_err(failed)? {
        if address.tls.mode >= SslMode::Require {
            let reason = "the server does not offer TLS, which sslmode demands: set ssl = on in PostgreSQL";
            return Err(address.unmet(reason).into());
        }
        return Ok(Socket::plain(tcp));
    }
    let name = address.name.as_deref().unwrap_or(host);
    handshake(address, tcp, name).await.map_err(|error| Failure { error, may_switch: true })
}

/// Sends an `SSLRequest`, and returns whether the server agrees.
async fn request_tls(tcp: &mut TcpStream) -> io::Result<bool> {
    let mut out = BytesMut::new();
    frontend::ssl_request(&mut out);
    tcp.write_all(&out).await?;
    // Exactly one byte is read, so that nothing unencrypted passes for a part of the session (CVE-2021-23222).
    match tcp.read_u8().await? {
        b'S' => Ok(true),
        b'N' => Ok(false),
        // The text of an error is not shown, since anybody may have sent it.
        _ => Err(io::Error::other("the server has sent an error in response to the request for TLS")),
    }
}

async fn handshake(address: &Address, tcp: TcpStream, name: &str) -> Result<Socket, ConnectError> {
    let client = address.tls.client().map_err(|reason| address.unmet(&reason))?;
    let stream =
        client.handshake(tcp, name, alpn::POSTGRESQL).await.map_err(|error| address.failed(error))?;
    if address.tls.is_direct && stream.alpn().is_none() {
        return Err(address.unmet("the server has not negotiated the protocol postgresql: check the port"));
    }
    Ok(Socket { is_tls: true, end_point: stream.end_point(), stream: stream.into() })
}

fn startup_message(address: &Address, settings: &[(String, String)]) -> io::Result<BytesMut> {
    let own = [("user", address.user.as_str()), ("database", address.database.as_str())];
    let settings = settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let (options, settings): (Vec<_>, Vec<_>) = settings.partition(|(name, _)| *name == "options");
    // PostgreSQL accepts this parameter once, and later settings in it win.
    let options: Vec<&str> =
        address.options().into_iter().chain(options.iter().map(|(_, value)| *value)).collect();
    let options = options.join(" ");
    let options = (!options.is_empty()).then_some(("options", options.as_str()));
    let mut out = BytesMut::new();
    frontend::startup_message(own.into_iter().chain(options).chain(settings), &mut out)?;
    Ok(out)
}

async fn log_in(
    address: &Address,
    socket: Socket,
    settings: &[(String, String)],
) -> Result<Connected, Failure> {
    let failed = |error| address.failed(error);
    let Socket { mut stream, end_point, .. } = socket;
    let mut login =
        Authentication::new(&address.user, address.password.as_deref(), address.tls.binding, end_point);
    let mut out = startup_message(address, settings).map_err(failed)?;
    let mut buffer = BytesMut::with_capacity(4_096);
    let mut greeting = Vec::new();
    loop {
        if let Err(error) = stream.write.send(&mut out).await {
            // TLS 1.3 rejects a client's certificate after the handshake, and the alert has the reason.
            let alert =
                stream.read.receive(&mut buffer).await.err().filter(|read| TlsFailure::of(read).is_some());
            return Err(failed(alert.unwrap_or(error)).into());
        }
        let Some(frame) = Frame::take(&mut buffer).map_err(ConnectError::Wire)? else {
            if stream.read.receive(&mut buffer).await.map_err(failed)? == 0 {
                return Err(failed(io::ErrorKind::UnexpectedEof.into()).into());
            }
            continue;
        };
        match frame.tag() {
            b'R' => login.answer(frame.body(), &mut out).map_err(|error| match error {
                AuthenticationError::Unsupported(what) => ConnectError::Unsupported(what),
                AuthenticationError::Unproven(reason) => address.unmet(reason),
                AuthenticationError::Io(error) => address.failed(error),
                AuthenticationError::Wire(error) => ConnectError::Wire(error),
            })?,
            b'E' => {
                let field = |field| error_field(frame.body(), field).unwrap_or_default().to_owned();
                let (code, message) = (field(b'C'), field(b'M'));
                let may_switch = !login.is_accepted() && code != CANNOT_CONNECT_NOW;
                return Err(Failure { error: ConnectError::Refused { code, message, frame }, may_switch });
            }
            b'Z' if login.is_accepted() => {
                greeting.push(frame);
                return Ok(Connected { stream, greeting });
            }
            b'Z' => return Err(address.unmet("the server has skipped the login: check the address").into()),
            _ => greeting.push(frame),
        }
    }
}
