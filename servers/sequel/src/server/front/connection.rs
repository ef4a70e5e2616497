//! A client connection, and its database connection.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorumkv_secure::{FailureKind, Security, Stream, TlsFailure};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::authentication::{Proof, log_in, withdrawn};
use super::backend::Backend;
use super::cancels::{Cancels, Registration};
use super::pump::CLIENT_BUFFER;
use super::rights::{Readers, Rights};
use super::session::Session;
use super::startup::{self, Startup, StartupError, reject};
use super::turns::TurnLimits;
use crate::server::{Locks, Orderer};
use crate::storage::postgres::{
    Budget, CAPTURES, CatalogCache, Connected, LockMonitor, Overhearer, Postmaster,
};
use crate::wire::{Body, Message};

/// How long a client may take to log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client may take to receive the last message of its connection.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a client waits for a server that is catching up.
const REPLAY_WAIT: Duration = Duration::from_secs(30);

/// The number of characters of a user's or an application's name that describe a client.
const MAX_NAME_CHARS: usize = 63;

/// The parts that all connections share.
#[derive(Debug)]
pub struct Front {
    /// The target of reads.
    pub backend: Backend,
    /// The PostgreSQL that applies the writes.
    pub postmaster: Option<Postmaster>,
    /// The target of writes.
    pub orderer: Orderer,
    /// TLS and logins.
    pub security: Security,
    /// The users that may only read.
    pub readers: Readers,
    /// The name of the database, as clients call it.
    pub database: String,
    /// One permit per client connection.
    pub permits: Arc<Semaphore>,
    /// The sessions whose queries can be cancelled.
    pub cancels: Cancels,
    /// The default time limits of turns; `None` if open transactions may only read.
    pub turn_limits: Option<TurnLimits>,
    /// The cost limit for writes.
    pub budget: Option<Budget>,
    /// The definitions of a PostgreSQL database.
    pub catalog: Option<CatalogCache>,
    /// The connection that learns the notifications of its sessions.
    pub overhearer: Option<Overhearer>,
    /// The advisory locks of the cluster, and those of a PostgreSQL database.
    pub locks: Option<(Arc<Locks>, LockMonitor)>,
    /// Once cancelled, each session ends as soon as it is between transactions.
    pub draining: CancellationToken,
}

/// A client whose session can begin.
struct Admitted {
    client: Stream,
    proof: Proof,
    connected: Connected,
    session: Session,
    permit: OwnedSemaphorePermit,
}

impl Front {
    /// Serves a client until it disconnects.
    pub async fn serve(self: Arc<Self>, client: TcpStream) {
        let mut buffer = BytesMut::with_capacity(CLIENT_BUFFER);
        // The future of a handshake is large, and would otherwise stay allocated with the session.
        let beginning = timeout(LOGIN_TIMEOUT, Box::pin(self.begin(client, &mut buffer)));
        let Some(admitted) = self.draining.run_until_cancelled(beginning).await else { return };
        let Admitted { mut client, proof, connected, mut session, permit: _permit } = match admitted {
            Ok(Ok(Some(admitted))) => admitted,
            Ok(Ok(None)) | Err(_) => return,
            Ok(Err(error)) => {
                debug!(%error, "client rejected");
                return;
            }
        };
        let _counted = self.security.count_connection(client.is_tls(), matches!(proof, Proof::Anonymous));
        let key = connected.greeting.iter().find(|frame| frame.tag() == b'K').cloned();
        session.process = key.as_ref().and_then(|key| Body(key.body()).i32().ok()).unwrap_or_default();
        let registration = key.as_ref().map(|key| self.cancels.register(key.body(), session.rights));
        let cancelled = registration.as_ref().map(Registration::cancelled).unwrap_or_default();
        let revoked = async {
            match &proof {
                Proof::Password(credential) => credential.revoked(&self.security).await,
                // The stream fails when a certificate expires.
                Proof::Certificate(user) => withdrawn(&self.security, &self.readers, user).await,
                Proof::Anonymous => std::future::pending().await,
            }
        };
        let relayed = tokio::select! {
            biased;
            () = revoked => None,
            relayed = self.relay(&mut client, buffer, connected, &mut session, &cancelled) => Some(relayed),
        };
        if let Some(key) = key.filter(|_| session.open.has_turn()) {
            self.backend.evict(key.body());
        }
        match relayed {
            Some(Ok(())) => {}
            Some(Err(error))
                if TlsFailure::of(&error).is_some_and(|failure| failure.kind == FailureKind::Untrusted) =>
            {
                revoke(&mut client, &session, "its certificate has expired").await;
            }
            Some(Err(error)) => debug!(%error, "client connection lost"),
            None => revoke(&mut client, &session, "its user was removed or has a new password").await,
        }
        if client.is_tls() {
            // A client that does not read misses only the end of TLS.
            let _ = timeout(CLOSE_TIMEOUT, client.shutdown()).await;
        }
    }

    /// Performs the startup handshake. Returns `None` if the client wants no session.
    async fn begin(
        &self,
        client: TcpStream,
        buffer: &mut BytesMut,
    ) -> Result<Option<Admitted>, StartupError> {
        let (mut client, settings) = match startup::start(client, buffer, &self.security).await? {
            (client, Startup::Session(settings)) => (client, settings),
            (mut client, Startup::Cancel(request)) => {
                if let Some((rights, _turn)) = self.cancels.admit(&request).await
                    && let Ok(backend) = self.backend_for(rights)
                {
                    backend.cancel(&request).await;
                }
                // libpq waits for the end of the connection, and reports an abrupt end of TLS.
                client.shutdown().await?;
                return Ok(None);
            }
        };
        let user = value(&settings, "user").unwrap_or_default().to_owned();
        let proof = log_in(&mut client, buffer, &self.security, &self.readers, &user).await?;
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            let reason = "too many clients already: the limit of --max-connections is reached";
            return Err(reject(&mut client, "53300", reason).await);
        };
        let mut session = Session::new(self.backend.dialect());
        session.rights = self.readers.rights(&user);
        if session.rights == Rights::ReadWrite {
            session.settings.turn_limits = self.turn_limits;
            session.settings.default_turn_limits = self.turn_limits;
        }
        session.client = describe(&client, &user, value(&settings, "application_name"));
        session.catalog = self.catalog.as_ref().map(|_| Arc::default());
        let opened = self.open(&mut session, &user, settings).await;
        session.settings.login = (!matches!(proof, Proof::Anonymous)).then_some(user);
        match opened {
            Ok(connected) => Ok(Some(Admitted { client, proof, connected, session, permit })),
            Err(message) => Err(reject(&mut client, &message.code, message.message).await),
        }
    }

    /// Opens the database session of a client that has logged in.
    async fn open(
        &self,
        session: &mut Session,
        user: &str,
        mut settings: Vec<(String, String)>,
    ) -> Result<Connected, Message> {
        let database = value(&settings, "database").unwrap_or(user);
        if database != self.database && database != user {
            let reason = format!("database {database:?} does not exist; this server has {:?}", self.database);
            return Err(Message::error("3D000", reason));
        }
        if value(&settings, "replication").is_some_and(|value| !matches!(value, "false" | "off" | "no" | "0"))
        {
            let reason = "replication connections are not supported; connect to the database directly";
            return Err(Message::error("0A000", reason));
        }
        self.wait_until_serving().await?;
        let backend = &*self.backend_for(session.rights)?;
        if let Backend::Postgres(address) = backend
            && let Some(options) = address.options()
        {
            session.on_startup(&[("options".to_owned(), options.to_owned())]);
        }
        session.on_startup(&settings);
        settings.retain(|(name, _)| !matches!(name.as_str(), "user" | "database" | "replication"));
        if let Backend::Postgres(_) = backend {
            settings.push(("default_transaction_read_only".to_owned(), "on".to_owned()));
            settings.push((super::locks::CALLER.to_owned(), "ask".to_owned()));
            settings.push((CAPTURES.to_owned(), "on".to_owned()));
        }
        let mut connected = backend.open(&settings).await?;
        if let Some(postmaster) = &self.postmaster {
            session.replaced = postmaster.confirm(&mut connected).await?;
            self.wait_until_serving().await?;
        }
        let is_superuser = || connected.greeting.iter().any(|frame| frame.body() == b"is_superuser\0on\0");
        if matches!((backend, session.rights), (Backend::Postgres(_), Rights::Read)) && is_superuser() {
            let reason = "the role of --reader-database is a superuser: give it one that can only read";
            return Err(Message::error("F0000", reason));
        }
        Ok(connected)
    }

    /// Waits for a server that is catching up.
    pub(super) async fn wait_until_serving(&self) -> Result<(), Message> {
        self.orderer.served_within(REPLAY_WAIT).await.map_err(|reason| Message::error("57P03", reason))
    }

    /// The database of the sessions with these rights.
    fn backend_for(&self, rights: Rights) -> Result<Cow<'_, Backend>, Message> {
        match (&self.backend, rights) {
            (Backend::Postgres(_), Rights::Read) => {
                let missing = || Message::error("F0000", "this server has no --reader-database");
                Ok(Cow::Owned(Backend::Postgres(self.readers.database.clone().ok_or_else(missing)?)))
            }
            (Backend::Sqlite(_), Rights::Read) | (_, Rights::ReadWrite) => Ok(Cow::Borrowed(&self.backend)),
        }
    }
}

/// Describes a client for `sequeld status`.
fn describe(client: &Stream, user: &str, application: Option<&str>) -> String {
    let quoted = |name: &str| format!("{:?}", name.chars().take(MAX_NAME_CHARS).collect::<String>());
    let address = client.tcp().peer_addr().map(|address| format!(" from {address}")).unwrap_or_default();
    let application =
        application.filter(|name| !name.is_empty()).map(|name| format!(" with {}", quoted(name)));
    format!("user {}{address}{}", quoted(user), application.unwrap_or_default())
}

/// The value of a startup parameter.
fn value<'a>(settings: &'a [(String, String)], name: &str) -> Option<&'a str> {
    settings.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

/// Tells a client why its login is no longer valid.
async fn revoke(client: &mut Stream, session: &Session, reason: &str) {
    info!(user = session.settings.login, "ended a session because {reason}");
    // Otherwise the client may have received a part of a message.
    if session.to_client.is_empty() {
        let message =
            Message::error("28000", format!("terminating connection because {reason}: log in again"));
        let _ = timeout(CLOSE_TIMEOUT, startup::refuse(client, &message)).await;
    }
}
