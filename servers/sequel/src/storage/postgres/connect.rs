//! Connects to a PostgreSQL server and logs in.

use std::path::PathBuf;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;
use quorumkv_server::listener::KEEPALIVE;
use socket2::SockRef;
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;
use tokio_postgres::config::Host;

use super::conninfo::Conninfo;
use crate::storage::stream::Stream;
use crate::wire::{Body, Frame, WireError, error_field};

/// How long a server may take to accept a connection and a login.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The address of a PostgreSQL server, with credentials.
#[derive(Clone, Debug)]
pub struct Address {
    host: Host,
    port: u16,
    user: String,
    password: Option<Vec<u8>>,
    /// Settings for every session, such as `-c search_path=app`.
    options: Option<String>,
    /// The name of the database.
    pub database: String,
}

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
    /// The address is invalid.
    #[error("{0}")]
    Address(String),
    /// The server cannot be reached.
    #[error("no connection to PostgreSQL at {at}: {source}")]
    Io {
        /// The server's address.
        at: String,
        /// The underlying error.
        source: std::io::Error,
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
        let Conninfo { config, host, port } = Conninfo::parse(text, variable)
            .map_err(|reason| ConnectError::Address(format!("--database: {reason}")))?;
        let user = config.get_user().map_or_else(default_user, ToOwned::to_owned);
        let password = config.get_password().map(ToOwned::to_owned);
        let password = password.or_else(|| variable("PGPASSWORD").map(String::into_bytes));
        Ok(Self {
            host: host.unwrap_or_else(default_host),
            port,
            options: config.get_options().map(ToOwned::to_owned),
            database: config.get_dbname().unwrap_or(&user).to_owned(),
            user,
            password,
        })
    }

    /// The address without the password.
    #[must_use]
    pub fn place(&self) -> String {
        match &self.host {
            Host::Tcp(host) => format!("{host}:{}/{}", self.port, self.database),
            Host::Unix(path) => format!("{}:{}/{}", path.display(), self.port, self.database),
        }
    }

    /// The host, unless the server is reached by a Unix socket.
    #[must_use]
    pub fn tcp_host(&self) -> Option<&str> {
        match &self.host {
            Host::Tcp(host) => Some(host),
            Host::Unix(_) => None,
        }
    }

    /// This address as arguments for PostgreSQL's client programs.
    #[must_use]
    pub fn arguments(&self) -> [String; 4] {
        let host = match &self.host {
            Host::Tcp(host) => host.clone(),
            Host::Unix(path) => path.display().to_string(),
        };
        [
            format!("--host={host}"),
            format!("--port={}", self.port),
            format!("--username={}", self.user),
            format!("--dbname={}", self.database),
        ]
    }

    /// The environment for those programs. It carries the password, since arguments are visible to all local
    /// users.
    pub fn environment(&self) -> impl Iterator<Item = (&'static str, String)> {
        let password = self.password.as_ref().map(|password| String::from_utf8_lossy(password).into_owned());
        let variables = [("PGPASSWORD", password), ("PGOPTIONS", self.options.clone())];
        variables.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    /// The `options` with which every session begins.
    #[must_use]
    pub fn options(&self) -> Option<&str> {
        self.options.as_deref()
    }

    fn socket(&self) -> Option<PathBuf> {
        match &self.host {
            Host::Unix(path) => Some(path.join(format!(".s.PGSQL.{}", self.port))),
            Host::Tcp(_) => None,
        }
    }
}

fn default_user() -> String {
    variable("PGUSER").or_else(|| variable("USER")).unwrap_or_else(|| "postgres".to_owned())
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Debian's socket directory if it exists, as in psql.
fn default_host() -> Host {
    let sockets = PathBuf::from("/var/run/postgresql");
    if sockets.is_dir() { Host::Unix(sockets) } else { Host::Tcp("localhost".to_owned()) }
}

/// Opens a socket, without the handshake.
///
/// # Errors
///
/// The server is unreachable.
async fn connect_stream(address: &Address) -> Result<Stream, ConnectError> {
    let failed = |source| ConnectError::Io { at: address.place(), source };
    if let Some(path) = address.socket() {
        return UnixStream::connect(path).await.map(Stream::from).map_err(failed);
    }
    let Host::Tcp(host) = &address.host else { unreachable!("it is one of two") };
    let stream = quorumkv_connect::connect_to_service(host, address.port).await.map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;
    SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE).map_err(failed)?;
    Ok(stream.into())
}

/// Connects and logs in. The session begins with these settings.
///
/// # Errors
/// [`ConnectError`].
pub async fn connect(address: &Address, settings: &[(String, String)]) -> Result<Connected, ConnectError> {
    timeout(CONNECT_TIMEOUT, log_in(address, settings))
        .await
        .map_err(|_| ConnectError::Late(address.place()))?
}

async fn log_in(address: &Address, settings: &[(String, String)]) -> Result<Connected, ConnectError> {
    let failed = |source| ConnectError::Io { at: address.place(), source };
    let mut stream = connect_stream(address).await?;
    let mut out = BytesMut::new();
    let own = [("user", address.user.as_str()), ("database", address.database.as_str())];
    let settings = settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let (options, settings): (Vec<_>, Vec<_>) = settings.partition(|(name, _)| *name == "options");
    // PostgreSQL accepts this parameter once, and later settings in it win.
    let options: Vec<&str> =
        address.options().into_iter().chain(options.iter().map(|(_, value)| *value)).collect();
    let options = options.join(" ");
    let options = (!options.is_empty()).then_some(("options", options.as_str()));
    frontend::startup_message(own.into_iter().chain(options).chain(settings), &mut out).map_err(failed)?;
    let mut buffer = BytesMut::with_capacity(4_096);
    let mut greeting = Vec::new();
    let mut scram = None;
    loop {
        while !out.is_empty() {
            stream.write.write_buf(&mut out).await.map_err(failed)?;
        }
        let Some(frame) = Frame::take(&mut buffer)? else {
            if stream.read.read_buf(&mut buffer).await.map_err(failed)? == 0 {
                return Err(failed(std::io::ErrorKind::UnexpectedEof.into()));
            }
            continue;
        };
        match frame.tag() {
            b'R' => authenticate(address, frame.body(), &mut scram, &mut out)?,
            b'E' => {
                let field = |field| error_field(frame.body(), field).unwrap_or_default().to_owned();
                return Err(ConnectError::Refused { code: field(b'C'), message: field(b'M'), frame });
            }
            b'Z' => {
                greeting.push(frame);
                return Ok(Connected { stream, greeting });
            }
            _ => greeting.push(frame),
        }
    }
}

/// Answers an authentication request.
fn authenticate(
    address: &Address,
    body: &[u8],
    scram: &mut Option<ScramSha256>,
    out: &mut BytesMut,
) -> Result<(), ConnectError> {
    let mut body = Body(body);
    let wanted = body.i32()?;
    let failed = |source| ConnectError::Io { at: address.place(), source };
    let password = || {
        address.password.as_deref().ok_or_else(|| {
            ConnectError::Unsupported("a password: write it into --database, or set PGPASSWORD".to_owned())
        })
    };
    match wanted {
        0 => Ok(()),
        3 => frontend::password_message(password()?, out).map_err(failed),
        5 => {
            let mut salt = [0; 4];
            body.0.try_copy_to_slice(&mut salt).map_err(|_| WireError::Short)?;
            let hash = md5_hash(address.user.as_bytes(), password()?, salt);
            frontend::password_message(hash.as_bytes(), out).map_err(failed)
        }
        10 => {
            let offered = String::from_utf8_lossy(body.0);
            if !offered.split('\0').any(|name| name == SCRAM_SHA_256) {
                return Err(ConnectError::Unsupported(format!(
                    "authentication by {}",
                    offered.replace('\0', " ")
                )));
            }
            let begun = ScramSha256::new(password()?, ChannelBinding::unsupported());
            frontend::sasl_initial_response(SCRAM_SHA_256, begun.message(), out).map_err(failed)?;
            *scram = Some(begun);
            Ok(())
        }
        11 | 12 => {
            let scram = scram.as_mut().ok_or(WireError::Short)?;
            if wanted == 12 {
                return scram.finish(body.0).map_err(failed);
            }
            scram.update(body.0).map_err(failed)?;
            frontend::sasl_response(scram.message(), out).map_err(failed)
        }
        other => {
            Err(ConnectError::Unsupported(format!("authentication method {other}, which is not supported")))
        }
    }
}

/// Sends a `CancelRequest`, which has no response.
pub async fn cancel(address: &Address, request: &[u8]) -> Result<(), ConnectError> {
    let mut stream = connect_stream(address).await?;
    let mut out = BytesMut::from(request);
    while !out.is_empty() {
        stream
            .write
            .write_buf(&mut out)
            .await
            .map_err(|source| ConnectError::Io { at: address.place(), source })?;
    }
    Ok(())
}
