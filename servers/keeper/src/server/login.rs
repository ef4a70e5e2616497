//! The login of one client connection: its certificate, its SASL exchange, and its end when the user is
//! removed.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorumkv_secure::{
    Caller, ConnectionGuard, Event as AuditEvent, Login, LoginError, Mode, Record, Secret, Security,
};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::owner::ServerEvent;
use super::subject::subject;
use crate::core::{ConnectionId, LoginStep, SaslToken, User};
use crate::wire::digest_md5::{Challenge, ResponseError};

/// The name of the mechanism in logs.
const MECHANISM: &str = "DIGEST-MD5";

/// Why a connection must end.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum LoginEnd {
    #[error("the client has not logged in in time")]
    Late,
    #[error("its user was removed, or has a new password")]
    Revoked,
    /// It gets no verdict, since `AuthFailed` is final for ZooKeeper's clients.
    #[error("its user has failed too often from this address")]
    Throttled,
}

/// The state of a SASL exchange.
enum Exchange {
    Idle,
    Challenged(Challenge),
    /// The password is kept to notice when it changes.
    Accepted {
        user: String,
        password: Secret,
    },
    Failed,
}

/// Decides the logins of a connection, and counts the connection in the metrics.
pub(super) struct Authenticator {
    security: Security,
    address: SocketAddr,
    is_tls: bool,
    exchange: Exchange,
    /// Shared with the reader, which accepts only small packets before a required login.
    is_admitted: Arc<AtomicBool>,
    counted: ConnectionGuard,
}

/// The user of a certificate. With `--login off`, a certificate gives only its `x509` identity.
pub(super) fn certified_user(security: &Security, caller: &Caller) -> Option<User> {
    if security.login() == Mode::Off {
        return None;
    }
    match caller {
        Caller::Anonymous | Caller::Unlisted(_) => None,
        // ZooKeeper needs no common name, since its ACLs have the whole subject.
        Caller::User(certificate) if caller.user().is_none() => {
            Some(User { name: format!("x509:{}", subject(certificate.der())?.name), is_admin: false })
        }
        Caller::User(certificate) => Some(user(security, certificate.common_name())),
        // A host that is named like an administrator is not one.
        Caller::Node(certificate) => {
            Some(User { name: format!("node:{}", certificate.common_name()), is_admin: false })
        }
    }
}

fn user(security: &Security, name: &str) -> User {
    User { name: name.to_owned(), is_admin: security.is_admin(name) }
}

impl Authenticator {
    /// For a connection that has sent its first packet. `is_admitted` is set at a login.
    pub(super) fn new(
        security: &Security,
        address: SocketAddr,
        is_tls: bool,
        certified: Option<&User>,
        is_admitted: Arc<AtomicBool>,
    ) -> Self {
        if let Some(User { name, .. }) = certified {
            let (user, address) = (Some(name.as_str()), Some(address));
            security.audit(Record {
                event: AuditEvent::Login,
                user,
                address,
                action: "certificate",
                succeeded: true,
            });
        }
        let counted = security.count_connection(is_tls, certified.is_none());
        Self { security: security.clone(), address, is_tls, exchange: Exchange::Idle, is_admitted, counted }
    }

    /// Answers the owner's SASL tokens until the connection must end. A required login must be complete
    /// `within` this time.
    pub(super) async fn run(
        &mut self,
        tokens: &mut mpsc::Receiver<SaslToken>,
        within: Duration,
        connection: ConnectionId,
        owner: &mpsc::Sender<ServerEvent>,
    ) -> LoginEnd {
        let mut reloads = self.security.reloads();
        let mut deadline = std::pin::pin!(sleep(within));
        loop {
            tokio::select! {
                Some(token) = tokens.recv() => {
                    let Some(step) = self.step(&token.0).await else { return LoginEnd::Throttled };
                    // If the owner has stopped, it needs no answer.
                    let _ = owner.send(ServerEvent::Login(connection, step)).await;
                }
                Ok(()) = reloads.changed() => if self.is_revoked() {
                    if matches!(&self.exchange, Exchange::Accepted { user, .. } if !self.security.users().contains(user)) {
                        let _ = owner.send(ServerEvent::Login(connection, LoginStep::Removed)).await;
                    }
                    return LoginEnd::Revoked;
                },
                () = &mut deadline, if !self.is_admitted.load(Ordering::Relaxed) => return LoginEnd::Late,
                else => pending().await,
            }
        }
    }

    /// `None` if the attempt is throttled.
    async fn step(&mut self, token: &[u8]) -> Option<LoginStep> {
        let response = match std::mem::replace(&mut self.exchange, Exchange::Failed) {
            Exchange::Idle if token.is_empty() => {
                let challenge = Challenge::new(rand::random());
                let token = SaslToken(challenge.token().into());
                self.exchange = Exchange::Challenged(challenge);
                return Some(LoginStep::Challenge(token));
            }
            Exchange::Challenged(challenge) => challenge.response(token),
            // Kerberos begins with a token. A connection has one SASL identity, as in ZooKeeper.
            Exchange::Idle | Exchange::Accepted { .. } | Exchange::Failed => Err(ResponseError::Malformed),
        };
        let response = match response {
            Ok(response) => response,
            Err(error) => {
                // The throttle also limits these lines.
                if self.conclude("", false).await == Err(LoginError::Wrong) {
                    tracing::info!(address = %self.address, "refused a SASL token: {error}");
                }
                return Some(LoginStep::Failed);
            }
        };
        let (name, known) = (response.user(), self.security.users().password(response.user()).cloned());
        // An unknown name takes the same steps as a known one.
        let password = known.clone().unwrap_or_else(Secret::generate);
        let proof = response.verify(password.expose()).filter(|_| known.is_some());
        let proof = match (self.conclude(name, proof.is_some()).await, proof) {
            (Ok(()), Some(proof)) => proof,
            (Err(LoginError::Throttled), _) => return None,
            (Ok(()) | Err(LoginError::Wrong), _) => return Some(LoginStep::Failed),
        };
        self.exchange = Exchange::Accepted { user: name.to_owned(), password };
        self.is_admitted.store(true, Ordering::Relaxed);
        self.counted = self.security.count_connection(self.is_tls, false);
        Some(LoginStep::Accepted(user(&self.security, name), SaslToken(proof.into())))
    }

    /// Throttles, logs and audits a login.
    async fn conclude(&self, user: &str, is_correct: bool) -> Result<(), LoginError> {
        let login = Login { user, address: self.address, mechanism: MECHANISM };
        self.security.conclude_login(login, is_correct).await
    }

    /// A changed password also ends the login, because a leak is the usual reason for changing it.
    fn is_revoked(&self) -> bool {
        let Exchange::Accepted { user, password } = &self.exchange else { return false };
        let is_revoked =
            self.security.users().password(user).is_none_or(|it| it.expose() != password.expose());
        if is_revoked {
            tracing::info!(address = %self.address, user, "closing connection: {}", LoginEnd::Revoked);
        }
        is_revoked
    }
}
