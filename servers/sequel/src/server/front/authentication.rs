//! Authenticates a client by its certificate or by SCRAM, and tells when its login is revoked.

use std::io;

use bytes::{BufMut, BytesMut};
use quorumkv_secure::scram::{self, Binding, ClientFirst, Hash, Verifier};
use quorumkv_secure::{Login, LoginError, Mode, Security, Stream};

use super::rights::Readers;
use super::startup::{MAX_STARTUP, StartupError, receive, reject, send};
use crate::wire::{Body, Frame, frame, put_text};

const SCRAM: &str = "SCRAM-SHA-256";
const SCRAM_PLUS: &str = "SCRAM-SHA-256-PLUS";

/// The types of authentication requests.
const SASL: i32 = 10;
const SASL_CONTINUE: i32 = 11;
const SASL_FINAL: i32 = 12;

/// The longest name in an error, in characters, as in PostgreSQL. The client chooses it.
const MAX_SHOWN_NAME: usize = 63;

/// How a client has proved its name.
#[derive(Debug)]
pub(super) enum Proof {
    /// It was not asked to.
    Anonymous,
    /// By a certificate with this name.
    Certificate(String),
    /// By the password of this line of `--users`.
    Password(Credential),
}

/// A line of `--users`.
#[derive(Debug)]
pub(super) struct Credential {
    user: String,
    verifier: Verifier,
}

impl Credential {
    /// Completes when the user is removed from the file, or gets another password. The two cannot be told
    /// apart if the name is removed and added again between two reloads.
    pub(super) async fn revoked(&self, security: &Security) {
        let is_current = || security.users().normalised_verifier(&self.user) == Some(&self.verifier);
        wait_while(security, is_current).await;
    }
}

/// Whether a certificate with this name is a login. If there is a file of `--users`, it has to list the name.
fn accepts_certificate(security: &Security, readers: &Readers, user: &str) -> bool {
    security.settings().users.is_none()
        || security.users().contains(user)
        || security.is_admin(user)
        || readers.names.iter().any(|name| name == user)
}

/// Completes when a certificate with this name is no longer a login.
pub(super) async fn withdrawn(security: &Security, readers: &Readers, user: &str) {
    wait_while(security, || accepts_certificate(security, readers, user)).await;
}

/// Checks a condition now and after each reload, until it is false.
async fn wait_while(security: &Security, holds: impl Fn() -> bool) {
    let mut reloads = security.reloads();
    while holds() {
        if reloads.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Authenticates a client as `--login` demands. A client that fails is sent the reason.
pub(super) async fn log_in(
    stream: &mut Stream,
    buffer: &mut BytesMut,
    security: &Security,
    readers: &Readers,
    user: &str,
) -> Result<Proof, StartupError> {
    let users = security.users();
    let certified = stream.caller().user().map(ToOwned::to_owned);
    let needs_proof = match security.login() {
        Mode::Off => false,
        // In this protocol, a client cannot offer a password unless it is asked for one.
        Mode::Allow => certified.is_some() || users.contains(user),
        Mode::Require => true,
    };
    if !needs_proof {
        return Ok(Proof::Anonymous);
    }
    let shown: String = user.chars().take(MAX_SHOWN_NAME).collect();
    let address = stream.tcp().peer_addr()?;
    if let Some(certified) = certified {
        let login = Login { user, address, mechanism: "certificate" };
        let is_correct = certified == user && accepts_certificate(security, readers, user);
        let reason = match security.conclude_login(login, is_correct).await {
            Ok(()) => return Ok(Proof::Certificate(certified)),
            Err(LoginError::Wrong) if certified == user => format!(
                "certificate authentication failed for user {shown:?}: add the name to the file of --users"
            ),
            Err(LoginError::Wrong) => format!(
                "certificate authentication failed for user {shown:?}: log in as {certified:?}, whom the \
                 certificate names"
            ),
            Err(error @ LoginError::Throttled) => error.to_string(),
        };
        return Err(reject(stream, "28000", reason).await);
    }
    let verifier = users.normalised_verifier(user).cloned();
    let verifier = verifier.unwrap_or_else(|| security.mock_verifier(user, Hash::Sha256));
    let (mechanism, signature) = exchange(stream, buffer, verifier.clone()).await?;
    let concluded = security.conclude_login(Login { user, address, mechanism }, signature.is_some()).await;
    let reason = match (concluded, signature) {
        (Ok(()), Some(signature)) => {
            request(stream, SASL_FINAL, |out| out.put_slice(signature.as_bytes())).await?;
            return Ok(Proof::Password(Credential { user: user.to_owned(), verifier }));
        }
        (Err(error @ LoginError::Throttled), _) => error.to_string(),
        (Ok(()) | Err(LoginError::Wrong), _) => format!("password authentication failed for user {shown:?}"),
    };
    Err(reject(stream, "28P01", reason).await)
}

/// Runs SCRAM up to the client's proof. Returns the mechanism, and the server's signature if the proof is
/// correct.
async fn exchange(
    stream: &mut Stream,
    buffer: &mut BytesMut,
    verifier: Verifier,
) -> Result<(&'static str, Option<String>), StartupError> {
    let binding = Binding::end_point(stream);
    request(stream, SASL, |out| {
        binding.iter().map(|_| SCRAM_PLUS).chain([SCRAM]).for_each(|name| put_text(out, name));
        out.put_u8(0);
    })
    .await?;
    let first = password_message(stream, buffer).await?;
    let Some((mechanism, server, challenge)) = begin(first.body(), verifier, binding.as_ref()) else {
        return Ok((SCRAM, None));
    };
    request(stream, SASL_CONTINUE, |out| out.put_slice(challenge.as_bytes())).await?;
    let second = password_message(stream, buffer).await?;
    Ok((mechanism, server.finish(second.body()).ok()))
}

/// Answers the body of a `SASLInitialResponse`. As in PostgreSQL, the name in it is ignored: that of the
/// startup message counts.
pub(super) fn begin(
    body: &[u8],
    verifier: Verifier,
    binding: Option<&Binding>,
) -> Option<(&'static str, scram::Server, String)> {
    let mut body = Body(body);
    let chosen = body.text().ok()?;
    let first = ClientFirst::parse(body.value().ok()??).ok()?;
    let mechanism = if first.is_bound() { SCRAM_PLUS } else { SCRAM };
    if chosen != mechanism || first.authorization().is_some() {
        return None;
    }
    let (server, challenge) = scram::Server::begin(first, verifier, binding).ok()?;
    Some((mechanism, server, challenge))
}

/// Sends an authentication request.
async fn request(stream: &mut Stream, kind: i32, data: impl FnOnce(&mut BytesMut)) -> io::Result<()> {
    let mut out = BytesMut::new();
    frame(&mut out, b'R', |out| {
        out.put_i32(kind);
        data(out);
    });
    send(stream, &out).await
}

async fn password_message(stream: &mut Stream, buffer: &mut BytesMut) -> Result<Frame, StartupError> {
    loop {
        match Frame::take_within(buffer, MAX_STARTUP) {
            Ok(Some(frame)) if frame.tag() == b'p' => return Ok(frame),
            Ok(Some(_)) => return Err(StartupError::Refused("expected a password response".to_owned())),
            Ok(None) => receive(stream, buffer).await?,
            Err(_) => {
                let reason = format!("password message exceeds {MAX_STARTUP} bytes");
                return Err(reject(stream, "08P01", reason).await);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_secure::Settings;

    use super::*;

    #[test]
    fn a_file_of_users_limits_the_names_of_certificates() {
        let folder = tempfile::tempdir().expect("a directory");
        let file = folder.path().join("users");
        std::fs::write(&file, "\"ann\" \"correct-horse-4711\"\n").expect("a file");
        let readers = Readers { names: vec!["rita".to_owned()], database: None };
        let accepted = |users| {
            let settings = Settings { users, admins: vec!["root".to_owned()], ..Settings::default() };
            let security = Security::open(settings).expect("valid settings");
            ["ann", "root", "rita", "eve"].map(|user| accepts_certificate(&security, &readers, user))
        };
        assert_eq!(accepted(Some(file)), [true, true, true, false]);
        assert_eq!(accepted(None), [true; 4]);
    }
}
