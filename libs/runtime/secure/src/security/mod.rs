//! A server's security: its settings and files, its side of TLS, its logins and its audit log.

mod connections;
mod material;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

use tokio::sync::watch;

pub use self::connections::{AcceptError, PLAIN_REFUSED};
use self::material::Material;
use crate::audit::{Event, Record};
use crate::log_limit::LogLimit;
use crate::login::{Login, LoginError, Logins};
use crate::policy::PortPolicy;
use crate::scram::{Hash, MIN_ITERATIONS, Verifier};
use crate::secret::{MAX_PASSWORD_BYTES, Secret, loggable, random};
use crate::settings::{Mode, Settings};
use crate::statistics::{ConnectionGuard, Counters, Statistics};
use crate::users::Users;

/// A server's security. Clones share it. By default, everything is off.
#[derive(Clone, Default)]
pub struct Security(Arc<Shared>);

#[derive(Default)]
struct Shared {
    settings: Settings,
    policy: Option<PortPolicy>,
    /// Until it is loaded, no handshake and no login succeeds.
    material: OnceLock<Material>,
    reloads: watch::Sender<u64>,
    logins: Logins,
    counters: Arc<Counters>,
    handshake_warnings: Mutex<LogLimit>,
    certificate_warnings: Mutex<LogLimit>,
    login_warnings: Mutex<LogLimit>,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings().fmt(f)
    }
}

impl Security {
    /// Reads no file yet; [`Self::load`] does.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self(Arc::new(Shared { settings, ..Shared::default() }))
    }

    /// The security of a port with a policy. It reads no file yet.
    #[must_use]
    pub fn with_policy(settings: Settings, policy: PortPolicy) -> Self {
        Self(Arc::new(Shared { settings, policy: Some(policy), ..Shared::default() }))
    }

    /// The policy of its port, if it has one.
    #[must_use]
    pub fn policy(&self) -> Option<&PortPolicy> {
        self.0.policy.as_ref()
    }

    /// The settings.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// `--tls`.
    #[must_use]
    pub fn tls(&self) -> Mode {
        self.settings().tls
    }

    /// `--login`.
    #[must_use]
    pub fn login(&self) -> Mode {
        self.settings().login
    }

    /// Whether TLS and logins are both required.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.tls() == Mode::Require && self.login() == Mode::Require
    }

    /// Whether this user is among `--admins`.
    #[must_use]
    pub fn is_admin(&self, name: &str) -> bool {
        self.settings().admins.iter().any(|admin| admin == name)
    }

    /// The users of `--users`, as they are now.
    #[must_use]
    pub fn users(&self) -> Arc<Users> {
        self.material().and_then(|material| Some(material.users.as_ref()?.get())).unwrap_or_default()
    }

    /// The secrets of the cluster's identity in ZooKeeper. The first is current, and a second is still accepted.
    #[must_use]
    pub fn zookeeper_secrets(&self) -> Vec<Secret> {
        self.material()
            .and_then(|material| Some(material.zookeeper_secrets.as_ref()?.get().to_vec()))
            .unwrap_or_default()
    }

    /// Changes whenever a file has been reloaded.
    #[must_use]
    pub fn reloads(&self) -> watch::Receiver<u64> {
        self.0.reloads.subscribe()
    }

    /// Stands in for the verifier of an unknown user. Its salt is stable, and it matches no password.
    #[must_use]
    pub fn mock_verifier(&self, user: &str, hash: Hash) -> Verifier {
        let salt =
            self.material().map_or_else(|| random::<16>().to_vec(), |material| material.salts.of(user));
        Verifier::from_salted_password(hash, &random::<32>(), salt, MIN_ITERATIONS)
    }

    /// Counts, logs and audits a login, and waits if its user has failed often from that address. Call it once
    /// for each login, before the client is told the result.
    ///
    /// # Errors
    /// The login is refused, which can happen although it `is_correct`.
    pub async fn conclude_login(&self, login: Login<'_>, is_correct: bool) -> Result<(), LoginError> {
        self.conclude(login, is_correct, None).await
    }

    async fn conclude(
        &self,
        login: Login<'_>,
        is_correct: bool,
        password: Option<&[u8]>,
    ) -> Result<(), LoginError> {
        let (verdict, due) = self.0.logins.judge(login, is_correct, password);
        let Login { user, address, mechanism } = login;
        let succeeded = verdict.is_ok();
        self.audit(Record {
            event: Event::Login,
            user: Some(user),
            address: Some(address),
            action: mechanism,
            succeeded,
        });
        if let Err(error) = verdict {
            self.0.counters.failed_logins.fetch_add(1, Relaxed);
            if let Some(suppressed) = next_warning(&self.0.login_warnings) {
                tracing::warn!(user = ?loggable(user), %address, mechanism, suppressed, "login failed: {error}");
            }
        }
        if due > Instant::now() {
            tokio::time::sleep_until(due.into()).await;
        }
        verdict
    }

    /// Checks a clear password away from the async threads, and [concludes](Self::conclude_login) the login.
    /// `verifier` is `None` for an unknown user.
    ///
    /// # Errors
    /// The login is refused.
    pub async fn check_password(
        &self,
        login: Login<'_>,
        password: &[u8],
        verifier: Option<&Verifier>,
    ) -> Result<(), LoginError> {
        let verifier = verifier.cloned().unwrap_or_else(|| self.mock_verifier(login.user, Hash::Sha256));
        // The verifier of a password in the file is made from its spelling there, which need not be normalised.
        let users = self.users();
        let given = str::from_utf8(password).ok().filter(|text| text.len() <= MAX_PASSWORD_BYTES);
        let given = given.map(|text| Secret::new(text).normalised());
        let filed = users.password(login.user).filter(|filed| Some(filed.normalised()) == given);
        let password = filed.map_or(password, |filed| filed.expose().as_bytes());
        let is_correct = self.0.logins.matches(login, password, verifier).await;
        self.conclude(login, is_correct, Some(password)).await
    }

    /// Appends a record to the audit log, if there is one. It never blocks.
    pub fn audit(&self, record: Record<'_>) {
        if record.event == Event::Refusal {
            self.0.counters.refusals.fetch_add(1, Relaxed);
        }
        if let Some(log) = self.material().and_then(|material| material.audit_log.as_ref()) {
            log.append(record);
        }
    }

    /// Waits, for at most a second, until the audit log has all records.
    pub fn flush(&self) {
        if let Some(log) = self.material().and_then(|material| material.audit_log.as_ref()) {
            log.flush();
        }
    }

    /// Counts an open connection, so that an operator sees when `allow` can become `require`.
    pub fn count_connection(&self, is_tls: bool, is_anonymous: bool) -> ConnectionGuard {
        ConnectionGuard::new(Arc::clone(&self.0.counters), !is_tls, is_anonymous)
    }

    /// The current figures.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        self.0.counters.read(self.material().and_then(Material::expiry))
    }

    fn material(&self) -> Option<&Material> {
        self.0.material.get()
    }
}

fn next_warning(limit: &Mutex<LogLimit>) -> Option<u64> {
    limit.lock().unwrap_or_else(PoisonError::into_inner).next(Instant::now())
}
