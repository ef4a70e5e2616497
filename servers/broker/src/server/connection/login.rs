//! The beginning of a connection at a broker with `--login`: `ApiVersions`, and perhaps a SASL exchange.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_secure::scram::{ClientFirst, Hash, Server};
use quorumkv_secure::{Caller, Event, Login, LoginError, Mode, ReadHalf, Record, WriteHalf};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{CloseReason, ConnectionContext, IDLE_TIMEOUT, unsupported_version};
use crate::core::authorizer::User;
use crate::core::catalog::Catalog;
use crate::core::{Answer, Principal, api_versions};
use crate::server::frames;
use crate::server::owner::Event as OwnerEvent;
use crate::wire::login::{SaslAuthenticateResponse, SaslHandshakeResponse, Sensitive, parse_plain};
use crate::wire::{ErrorCode, Header, Key, Request, Response};

/// Maximum size of a frame before a login.
const MAX_LOGIN_FRAME: u32 = 64 << 10;

/// How long a client may take from its connection to its login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a login waits for a read barrier. After that, the last known users decide it.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3);

/// The names of the mechanisms, and their hash functions.
const MECHANISMS: [(&str, Option<Hash>); 3] =
    [("SCRAM-SHA-256", Some(Hash::Sha256)), ("SCRAM-SHA-512", Some(Hash::Sha512)), ("PLAIN", None)];

const NO_LOGIN: &str = "the broker requires a login: give the client a certificate, or set its security.protocol \
                        to SASL_SSL";
const WRONG_PASSWORD: &str = "wrong user name or password, or the user has no password for this mechanism";
const OTHER_IDENTITY: &str = "the authorization id must be empty or the user's name";

/// The outcome of the beginning of a connection.
#[derive(Default)]
pub(super) struct Session {
    pub(super) principal: Principal,
    /// Whether a password proved the name.
    pub(super) has_password: bool,
    /// The first ordinary request, if it is read already.
    pub(super) first: Option<Bytes>,
}

/// A connection before its first ordinary request.
pub(super) struct Greeting<'a> {
    pub(super) context: &'a ConnectionContext,
    pub(super) reader: &'a mut ReadHalf,
    pub(super) writer: &'a mut WriteHalf,
    pub(super) caller: &'a Caller,
    pub(super) address: SocketAddr,
}

/// Why a SASL exchange did not end with a login.
enum Failure {
    /// The client is told so, and gives up.
    Refused(String),
    /// The connection ends without a verdict, and the client tries again.
    Closed(CloseReason),
}

/// A SASL exchange.
struct Exchange {
    mechanism: &'static str,
    /// After a handshake in version 0, tokens have no header.
    is_raw: bool,
    /// The header of the request that awaits its response.
    header: Option<Header>,
}

impl<E: Into<CloseReason>> From<E> for Failure {
    fn from(reason: E) -> Self {
        Self::Closed(reason.into())
    }
}

impl Greeting<'_> {
    /// `None` if the client has left.
    pub(super) async fn run(mut self) -> Result<Option<Session>, CloseReason> {
        let needs_sasl = self.context.directory.security.login() == Mode::Require
            && self.caller.user().is_none()
            && !self.caller.is_node();
        // Clients open connections before they need them, so silence is not worth a line in the log.
        timeout(if needs_sasl { LOGIN_TIMEOUT } else { IDLE_TIMEOUT }, self.greet(needs_sasl))
            .await
            .unwrap_or(Ok(None))
    }

    async fn greet(&mut self, needs_sasl: bool) -> Result<Option<Session>, CloseReason> {
        let limit = if needs_sasl { MAX_LOGIN_FRAME } else { frames::MAX_FRAME };
        while let Some(frame) = frames::read(self.reader, limit, &self.context.large_frames).await? {
            if !matches!(Key::of_frame(&frame), Some(Key::ApiVersions | Key::SaslHandshake)) {
                return self.begin_without_sasl(frame, needs_sasl).await.map(Some);
            }
            match Request::decode(frame)? {
                (header, Some(Request::SaslHandshake(request))) => {
                    let login = timeout(LOGIN_TIMEOUT, self.sasl(&header, &request.mechanism)).await;
                    let principal = Principal::User(login.map_err(std::io::Error::from)??);
                    return Ok(Some(Session { principal, has_password: true, first: None }));
                }
                (header, Some(_)) => {
                    self.respond(&header, &Response::ApiVersions(api_versions(true))).await?;
                }
                (header, None) => {
                    self.respond(&Header { version: 0, ..header }, &unsupported_version()).await?;
                }
            }
        }
        Ok(None)
    }

    async fn begin_without_sasl(&self, first: Bytes, needs_sasl: bool) -> Result<Session, CloseReason> {
        let (directory, address) = (&self.context.directory, self.address);
        let principal = match self.caller.user() {
            Some(user) => {
                directory.catalog_for(user).await.ok_or(CloseReason::CatchingUp)?;
                let login = Login { user, address, mechanism: "certificate" };
                let concluded = directory.security.conclude_login(login, true).await;
                concluded.map_err(|error| CloseReason::Requested(error.to_string()))?;
                Principal::User(directory.user(user, None, address))
            }
            None if self.caller.is_node() => Principal::Node,
            None if needs_sasl => {
                let (action, address) = ("request without a login", Some(address));
                directory.security.audit(Record {
                    event: Event::Refusal,
                    user: None,
                    address,
                    action,
                    succeeded: false,
                });
                return Err(CloseReason::Refused(NO_LOGIN.to_owned()));
            }
            None => Principal::Anonymous,
        };
        Ok(Session { principal, has_password: false, first: Some(first) })
    }

    async fn sasl(&mut self, header: &Header, wanted: &str) -> Result<Arc<User>, CloseReason> {
        let found = MECHANISMS.into_iter().find(|(name, _)| *name == wanted);
        let error = if found.is_some() { ErrorCode::None } else { ErrorCode::UnsupportedSaslMechanism };
        let mechanisms = MECHANISMS.map(|(name, _)| name.to_owned()).to_vec();
        let response = SaslHandshakeResponse { error_code: error.number(), mechanisms };
        self.respond(header, &Response::SaslHandshake(response)).await?;
        let Some((mechanism, hash)) = found else {
            let advice = "set the client's sasl.mechanism to SCRAM-SHA-256, SCRAM-SHA-512 or PLAIN";
            return Err(CloseReason::Refused(advice.to_owned()));
        };
        let mut exchange = Exchange { mechanism, is_raw: header.version == 0, header: None };
        let outcome = match hash {
            Some(hash) => self.scram(&mut exchange, hash).await,
            None => self.plain(&mut exchange).await,
        };
        match outcome {
            Ok(user) => Ok(user),
            Err(Failure::Closed(reason)) => Err(reason),
            Err(Failure::Refused(message)) => {
                if let Some(header) = &exchange.header {
                    let response = SaslAuthenticateResponse {
                        error_code: ErrorCode::SaslAuthenticationFailed.number(),
                        error_message: Some(message.clone()),
                        ..Default::default()
                    };
                    self.respond(header, &Response::SaslAuthenticate(response)).await?;
                }
                Err(CloseReason::Refused(message))
            }
        }
    }

    async fn plain(&mut self, exchange: &mut Exchange) -> Result<Arc<User>, Failure> {
        let (directory, address) = (&self.context.directory, self.address);
        let token = self.receive(exchange).await?;
        let (user, password) = parse_plain(&token).map_err(|problem| Failure::Refused(problem.to_owned()))?;
        let (catalog, is_latest) = self.catalog_for(user).await?;
        let credential = directory.password_credential(&catalog, user);
        let login = Login { user, address, mechanism: exchange.mechanism };
        let verifier = credential.as_ref().map(|it| &it.verifier);
        let checked = directory.security.check_password(login, password, verifier).await;
        checked.map_err(|error| failure(error, is_latest))?;
        self.send(exchange, String::new()).await?;
        Ok(directory.user(user, credential.and_then(|it| it.serial), address))
    }

    async fn scram(&mut self, exchange: &mut Exchange, hash: Hash) -> Result<Arc<User>, Failure> {
        let (directory, address) = (&self.context.directory, self.address);
        let refused = |error: quorumkv_secure::scram::ScramError| Failure::Refused(error.to_string());
        let first = ClientFirst::parse(&self.receive(exchange).await?).map_err(refused)?;
        let user = first.user().to_owned();
        if first.authorization().is_some_and(|other| other != user) {
            return Err(Failure::Refused(OTHER_IDENTITY.to_owned()));
        }
        let (catalog, is_latest) = self.catalog_for(&user).await?;
        let credential = directory.credential(&catalog, &user, &[hash]);
        let (is_known, serial) = (credential.is_some(), credential.as_ref().and_then(|it| it.serial));
        let verifier =
            credential.map_or_else(|| directory.security.mock_verifier(&user, hash), |it| it.verifier);
        // Kafka has no channel binding.
        let (server, challenge) = Server::begin(first, verifier, None).map_err(refused)?;
        self.send(exchange, challenge).await?;
        let proof = self.receive(exchange).await?;
        let signature = server.accepting_repeated_nonce().finish(&proof).ok().filter(|_| is_known);
        let login = Login { user: &user, address, mechanism: exchange.mechanism };
        let concluded = directory.security.conclude_login(login, signature.is_some()).await;
        concluded.map_err(|error| failure(error, is_latest))?;
        self.send(exchange, signature.ok_or_else(|| Failure::Refused(WRONG_PASSWORD.to_owned()))?).await?;
        Ok(directory.user(&user, serial, address))
    }

    /// The catalog that decides a password, and whether it has every acknowledged change. Administrators need no
    /// state.
    async fn catalog_for(&self, user: &str) -> Result<(Arc<Catalog>, bool), CloseReason> {
        let ConnectionContext { directory, events, .. } = self.context;
        let barrier = async {
            let (reply, answer) = oneshot::channel();
            events.send(OwnerEvent::Barrier { reply }).await.is_ok() && answer.await == Ok(Answer::Nothing)
        };
        let is_latest =
            directory.security.is_admin(user) || timeout(BARRIER_TIMEOUT, barrier).await.unwrap_or(false);
        Ok((directory.catalog_for(user).await.ok_or(CloseReason::CatchingUp)?, is_latest))
    }

    async fn receive(&mut self, exchange: &mut Exchange) -> Result<Bytes, CloseReason> {
        let frame = frames::read(self.reader, MAX_LOGIN_FRAME, &self.context.large_frames).await?;
        let frame =
            frame.ok_or_else(|| CloseReason::Refused("the client left during its login".to_owned()))?;
        if exchange.is_raw {
            return Ok(frame);
        }
        if Key::of_frame(&frame) == Some(Key::SaslAuthenticate)
            && let (header, Some(Request::SaslAuthenticate(request))) = Request::decode(frame)?
        {
            exchange.header = Some(header);
            return Ok(request.auth_bytes.0);
        }
        Err(CloseReason::Refused("the client sent another request during its login".to_owned()))
    }

    async fn send(&mut self, exchange: &mut Exchange, token: String) -> Result<(), CloseReason> {
        let token = Bytes::from(token);
        let Some(header) = exchange.header.take() else {
            let length = u32::try_from(token.len()).unwrap_or(u32::MAX).to_be_bytes();
            return Ok(frames::write(self.writer, [Bytes::from([&length, &*token].concat())].into()).await?);
        };
        // Without a session lifetime, clients never log in again on the same connection.
        let response = SaslAuthenticateResponse { auth_bytes: Sensitive(token), ..Default::default() };
        self.respond(&header, &Response::SaslAuthenticate(response)).await
    }

    async fn respond(&mut self, header: &Header, response: &Response) -> Result<(), CloseReason> {
        Ok(frames::write(self.writer, response.encode(header).into()).await?)
    }
}

/// Kafka's clients never retry a refused login, so one that was throttled, or judged by users that may be stale, gets
/// no verdict.
fn failure(error: LoginError, is_latest: bool) -> Failure {
    match error {
        LoginError::Wrong if is_latest => Failure::Refused(WRONG_PASSWORD.to_owned()),
        LoginError::Wrong => Failure::Closed(CloseReason::CatchingUp),
        LoginError::Throttled => Failure::Closed(CloseReason::Refused(error.to_string())),
    }
}
