//! What a server stores in place of a password.

use std::fmt;
use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use super::bcrypt::Bcrypt;
use crate::secret::{Secret, random};

/// The minimum of RFC 7677. It suffices for a generated secret, which cannot be guessed.
pub const MIN_ITERATIONS: u32 = 4_096;

/// For a password that a person has chosen.
const CHOSEN_ITERATIONS: u32 = 100_000;

/// The hash function of a mechanism. Variants are stable: their order is stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Hash {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl Hash {
    /// The name of the SASL mechanism.
    #[must_use]
    pub const fn mechanism(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The length of a digest, in bytes.
    #[must_use]
    pub fn length(self) -> usize {
        self.hmac_algorithm().digest_algorithm().output_len()
    }

    const fn hmac_algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    pub(super) fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.hmac_algorithm(), key), message).as_ref().to_vec()
    }

    pub(super) fn digest(self, message: &[u8]) -> Vec<u8> {
        digest::digest(self.hmac_algorithm().digest_algorithm(), message).as_ref().to_vec()
    }

    pub(super) fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.length()];
        pbkdf2::derive(
            algorithm,
            NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN),
            salt,
            password,
            &mut salted,
        );
        salted
    }
}

/// Verifies a password without revealing it. It permits guessing offline, so its `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verifier {
    /// The hash function.
    pub hash: Hash,
    /// The rounds of PBKDF2.
    pub iterations: u32,
    /// The salt.
    pub salt: Vec<u8>,
    /// The digest of the client's key.
    pub stored_key: Vec<u8>,
    /// The key with which the server proves itself.
    pub server_key: Vec<u8>,
}

impl Verifier {
    /// A SHA-256 verifier of the normalised secret, with as many rounds as it needs. For a chosen password it
    /// takes milliseconds.
    #[must_use]
    pub fn for_secret(secret: &Secret) -> Self {
        let iterations = if secret.is_generated() { MIN_ITERATIONS } else { CHOSEN_ITERATIONS };
        Self::new(Hash::Sha256, secret.normalised().expose().as_bytes(), iterations)
    }

    /// A verifier with a random salt.
    #[must_use]
    pub fn new(hash: Hash, password: &[u8], iterations: u32) -> Self {
        Self::with_salt(hash, password, random::<16>().to_vec(), iterations)
    }

    pub(crate) fn with_salt(hash: Hash, password: &[u8], salt: Vec<u8>, iterations: u32) -> Self {
        Self::from_salted_password(hash, &hash.salted_password(password, &salt, iterations), salt, iterations)
    }

    /// From the result of PBKDF2, which is what Kafka's admin clients send.
    #[must_use]
    pub fn from_salted_password(hash: Hash, salted: &[u8], salt: Vec<u8>, iterations: u32) -> Self {
        let stored_key = hash.digest(&hash.hmac(salted, b"Client Key"));
        Self { hash, iterations, salt, stored_key, server_key: hash.hmac(salted, b"Server Key") }
    }

    /// Computes all rounds.
    pub(crate) fn matches(&self, password: &[u8]) -> bool {
        if let Some(hash) = Bcrypt::behind(self) {
            return hash.matches(password);
        }
        let derived = Self::with_salt(self.hash, password, self.salt.clone(), self.iterations);
        derived.stored_key.ct_eq(&self.stored_key).into()
    }

    /// Whether it is that of the empty password. One with very many rounds is not examined.
    pub(crate) fn is_of_empty_password(&self) -> bool {
        self.iterations <= CHOSEN_ITERATIONS && self.matches(b"")
    }

    /// `SCRAM-SHA-256$ITERATIONS:SALT$STORED_KEY:SERVER_KEY`, as in RFC 5803 and in PostgreSQL's `pg_authid`.
    #[must_use]
    pub fn to_text(&self) -> String {
        let [salt, stored, server] =
            [&self.salt, &self.stored_key, &self.server_key].map(|part| STANDARD.encode(part));
        format!("{}${}:{salt}${stored}:{server}", self.hash.mechanism(), self.iterations)
    }

    /// The inverse of [`Self::to_text`]. It also takes the stored forms of a [`Bcrypt`] hash.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = match (Bcrypt::within(text), text.rsplit_once(' ')) {
            (Some(hash), None) => return Some(hash.into_verifier()),
            (Some(_), Some((verifier, _))) => verifier,
            (None, _) => text,
        };
        let (mechanism, rest) = text.split_once('$')?;
        let hash = [Hash::Sha256, Hash::Sha512].into_iter().find(|hash| hash.mechanism() == mechanism)?;
        let (derivation, keys) = rest.split_once('$')?;
        let ((iterations, salt), (stored, server)) = (derivation.split_once(':')?, keys.split_once(':')?);
        let key = |text| STANDARD.decode(text).ok().filter(|key| key.len() == hash.length());
        Some(Self {
            hash,
            iterations: iterations.parse::<NonZeroU32>().ok()?.get(),
            salt: STANDARD.decode(salt).ok()?,
            stored_key: key(stored)?,
            server_key: key(server)?,
        })
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Verifier({})", self.hash.mechanism())
    }
}
