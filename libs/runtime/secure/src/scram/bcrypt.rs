//! The password hashes of etcd, which kvd keeps so that users can move in both directions.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::verifier::{Hash, MIN_ITERATIONS, Verifier};
use crate::secret::{Secret, random};

/// etcd's default.
const COST: u32 = 10;

/// A check at this cost takes seconds, and each further step doubles that.
const MAX_COST: u32 = 16;

/// bcrypt ignores the rest of a password and its terminating zero.
const SIGNIFICANT_BYTES: usize = 72;

/// A bcrypt hash as text. It permits guessing offline, so its `Debug` hides it.
///
/// A stored password is a SCRAM verifier, such a hash, or both with a space between them.
#[derive(Clone, PartialEq, Eq)]
pub struct Bcrypt(String);

impl Bcrypt {
    /// Hashes a password, which takes tens of milliseconds.
    #[must_use]
    pub fn new(password: &[u8]) -> Self {
        let parts = bcrypt::hash_with_salt(password, COST, random()).expect("the cost is valid");
        Self(parts.format_for_version(bcrypt::Version::TwoA))
    }

    /// `None` if the text is no hash, or its cost exceeds 16.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let parts: bcrypt::HashParts = text.parse().ok()?;
        (4..=MAX_COST).contains(&parts.get_cost()).then(|| Self(text.to_owned()))
    }

    /// Parses the form in etcd's requests.
    #[must_use]
    pub fn from_base64(text: &str) -> Option<Self> {
        Self::parse(str::from_utf8(&STANDARD.decode(text).ok()?).ok()?)
    }

    /// The hash in a stored password.
    #[must_use]
    pub fn within(stored: &str) -> Option<Self> {
        Self::parse(stored.rsplit(' ').next()?)
    }

    /// Whether a hash of this password matches no other one that people type.
    #[must_use]
    pub fn identifies(password: &str) -> bool {
        password.len() < SIGNIFICANT_BYTES && !password.contains('\0')
    }

    /// The stored form of this hash with a new verifier of its password.
    #[must_use]
    pub fn with_verifier(&self, password: &Secret) -> String {
        format!("{} {}", Verifier::for_secret(password).to_text(), self.0)
    }

    /// The text.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// A verifier that checks only clear passwords. Its stored key is the hash, which is longer than any digest, so
    /// no SCRAM proof is right. Its challenge reveals nothing, because the hash's own salt stays secret.
    pub(super) fn into_verifier(self) -> Verifier {
        let (hash, stored_key) = (Hash::Sha256, self.0.into_bytes());
        let salt = hash.hmac(&stored_key, b"Salt")[..16].to_vec();
        Verifier { hash, iterations: MIN_ITERATIONS, salt, stored_key, server_key: Vec::new() }
    }

    /// The hash of a verifier that was parsed from nothing else.
    #[must_use]
    pub fn behind(verifier: &Verifier) -> Option<Self> {
        Self::parse(str::from_utf8(&verifier.stored_key).ok().filter(|_| verifier.server_key.is_empty())?)
    }

    pub(super) fn matches(&self, password: &[u8]) -> bool {
        bcrypt::verify(password, &self.0).unwrap_or(false)
    }
}

impl fmt::Debug for Bcrypt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bcrypt")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scram::{Client, ClientFirst, Server};

    fn passes_scram(stored: &str, secret: &Secret) -> bool {
        let (client, first) = Client::begin(Hash::Sha256, "web", secret, None);
        let first = ClientFirst::parse(first.as_bytes()).unwrap();
        let (server, challenge) = Server::begin(first, Verifier::parse(stored).unwrap(), None).unwrap();
        server.finish(client.respond(challenge.as_bytes()).unwrap().1.as_bytes()).is_ok()
    }

    #[test]
    fn a_hash_checks_clear_passwords_and_serves_scram_once_it_has_a_verifier() {
        let secret = Secret::generate();
        let hash = Bcrypt::new(secret.expose().as_bytes());
        for (stored, has_verifier) in [(hash.expose(), false), (&hash.with_verifier(&secret), true)] {
            let verifier = Verifier::parse(stored).unwrap();
            assert!(verifier.matches(secret.expose().as_bytes()) && !verifier.matches(stored.as_bytes()));
            assert_eq!(passes_scram(stored, &secret), has_verifier);
            assert_eq!(Bcrypt::within(stored).as_ref(), Some(&hash));
        }
        assert_eq!(Bcrypt::parse(&hash.expose().replace("$10$", "$31$")), None);
    }
}
