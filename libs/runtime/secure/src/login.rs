//! What every login has in common, whatever its protocol: the throttle, and the check of a clear password.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use ring::hmac;
use subtle::ConstantTimeEq;
use thiserror::Error;
use tokio::sync::Semaphore;

use crate::scram::Verifier;
use crate::secret::{MAX_PASSWORD_BYTES, Secret, random};
use crate::throttle::Throttle;

/// Bounds the threads of a process that derive keys from clear passwords.
static DERIVING: Semaphore = Semaphore::const_new(2);

const MAX_REMEMBERED: usize = 1 << 16;

/// An attempt to log in.
#[derive(Clone, Copy, Debug)]
pub struct Login<'a> {
    /// The name that the client claims.
    pub user: &'a str,
    /// The client.
    pub address: SocketAddr,
    /// How it proves the name, such as `SCRAM-SHA-256` or [`Self::CERTIFICATE`].
    pub mechanism: &'static str,
}

impl Login<'_> {
    /// The mechanism of a client certificate. It cannot be guessed, so it is never throttled: behind a proxy, where
    /// all clients have one address, wrong passwords cannot keep the administrator out.
    pub const CERTIFICATE: &'static str = "certificate";
}

/// Why a login is refused. It never tells whether the user exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum LoginError {
    /// The proof is wrong.
    #[error("the user name or the password is wrong")]
    Wrong,
    /// The proof was not judged.
    #[error(
        "too many failed logins of this user from this address: correct the password, and retry in a few seconds"
    )]
    Throttled,
}

/// The state of a server's logins.
#[derive(Debug)]
pub(crate) struct Logins {
    throttle: Mutex<Throttle>,
    /// By the stored key of a verifier, a keyed digest of its password, so that the rounds are computed once.
    matched: Mutex<HashMap<Vec<u8>, hmac::Tag>>,
    /// Keyed digests of the names and wrong passwords that were tried.
    tried: Mutex<HashSet<Vec<u8>>>,
    key: hmac::Key,
}

impl Default for Logins {
    fn default() -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &random::<32>());
        Self { throttle: Mutex::default(), matched: Mutex::default(), tried: Mutex::default(), key }
    }
}

impl Logins {
    /// The verdict, and when it may be told. A wrong `password` that was tried before is no further guess, so any number
    /// of clients may repeat an outdated one.
    pub(crate) fn judge(
        &self,
        login: Login<'_>,
        is_correct: bool,
        password: Option<&[u8]>,
    ) -> (Result<(), LoginError>, Instant) {
        let now = Instant::now();
        if is_correct && login.mechanism == Login::CERTIFICATE {
            return (Ok(()), now);
        }
        let digest = password.filter(|_| !is_correct).map(|password| {
            let name = hmac::sign(&self.key, login.user.as_bytes());
            hmac::sign(&self.key, &[name.as_ref(), password].concat()).as_ref().to_vec()
        });
        let mut tried = lock(&self.tried);
        let is_free = is_correct || digest.as_ref().is_some_and(|digest| tried.contains(digest));
        let delay = lock(&self.throttle).admit(login.user, login.address.ip(), is_free, now);
        if tried.len() >= MAX_REMEMBERED {
            tried.clear();
        }
        // A refused attempt was not charged, and must not become free.
        tried.extend(digest.filter(|_| delay.is_some()));
        match delay {
            Some(delay) => (if is_correct { Ok(()) } else { Err(LoginError::Wrong) }, now + delay),
            None => (Err(LoginError::Throttled), now),
        }
    }

    /// Whether `password` is that of `verifier`, normalised or as it is: Kafka's clients and earlier releases make
    /// verifiers without SASLprep. An empty one never is. A throttled attempt costs no derivation.
    ///
    /// A remembered password decides wrong attempts at once too. If only the right one were quick, a client could
    /// cancel the slow ones before they are charged.
    pub(crate) async fn matches(&self, login: Login<'_>, password: &[u8], verifier: Verifier) -> bool {
        let is_throttled =
            || lock(&self.throttle).delay(login.user, login.address.ip(), Instant::now()).is_none();
        if password.is_empty() || password.len() > MAX_PASSWORD_BYTES || is_throttled() {
            return false;
        }
        let normalised = str::from_utf8(password).map(|text| Secret::new(text).normalised().expose().into());
        let mut forms: Vec<Vec<u8>> = normalised.into_iter().chain([password.to_vec()]).collect();
        forms.dedup();
        let digests: Vec<_> = forms.iter().map(|form| hmac::sign(&self.key, form)).collect();
        let stored_key = verifier.stored_key.clone();
        let remembered = || {
            let right = *lock(&self.matched).get(&stored_key)?;
            Some(digests.iter().any(|digest| right.as_ref().ct_eq(digest.as_ref()).into()))
        };
        if let Some(is_match) = remembered() {
            return is_match;
        }
        let permit = DERIVING.acquire().await;
        // Of many clients with one password, all but the first have waited for its result.
        if let Some(is_match) = remembered() {
            return is_match;
        }
        if is_throttled() {
            return false;
        }
        let derive = move || (forms.iter().position(|form| verifier.matches(form)), permit);
        let Ok((Some(form), _permit)) = tokio::task::spawn_blocking(derive).await else { return false };
        let mut matched = lock(&self.matched);
        if matched.len() >= MAX_REMEMBERED {
            matched.clear();
        }
        matched.insert(stored_key, digests[form]);
        true
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_password_is_one_guess() {
        let logins = Logins::default();
        let login = Login { user: "app", address: ([127, 0, 0, 1], 1).into(), mechanism: "PLAIN" };
        assert!((0..1_000).all(|_| logins.judge(login, false, Some(b"old")).0 == Err(LoginError::Wrong)));
        let (verdict, due) = logins.judge(login, true, Some(b"new"));
        assert!(verdict.is_ok() && due <= Instant::now());
        let guess = |n: u32| logins.judge(login, false, Some(&n.to_le_bytes())).0;
        assert!((0..1_000).any(|n| guess(n) == Err(LoginError::Throttled)));
    }

    #[test]
    fn wrong_passwords_from_the_same_address_do_not_hold_up_a_certificate() {
        let logins = Logins::default();
        let guess = Login { user: "admin", address: ([127, 0, 0, 1], 1).into(), mechanism: "PLAIN" };
        assert!((0..1_000).any(|_| logins.judge(guess, false, None).0 == Err(LoginError::Throttled)));
        let (verdict, due) = logins.judge(Login { mechanism: Login::CERTIFICATE, ..guess }, true, None);
        assert!(verdict.is_ok() && due <= Instant::now());
    }
}
