//! Simple tokens: a user's name, signed with the cluster's key.
//!
//! A token is `version ‖ expiry ‖ name ‖ HMAC-SHA-256` in base64. The HMAC also covers a fingerprint of the user's
//! password, which is not in the token.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorumkv_protocol::Version;
use quorumkv_protocol::access::Hidden;
use quorumkv_secure::Secret;
use ring::hmac;
use subtle::ConstantTimeEq;

/// The time from a login to the expiry in its token. The [scheme](crate::port::TokenScheme) decides how long it counts.
pub(crate) const LIFETIME: Duration = Duration::from_hours(1);

/// No token of either kind is longer. It has room for the longest name.
const MAX_TEXT_BYTES: usize = 12 << 10;

const TAG_BYTES: usize = 32;

/// A token as a client has sent it, not yet verified.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Presented(Arc<[u8]>);

/// The content of a token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Claims {
    /// The version that the signing node had applied. A node that is behind it cannot judge the token yet.
    pub(crate) version: Version,
    /// In seconds since 1970.
    pub(crate) expiry: u64,
    pub(crate) user: String,
}

/// A token that is well formed.
pub(crate) struct Token {
    pub(crate) claims: Claims,
    tag: [u8; TAG_BYTES],
}

/// The time in the unit of [`Claims::expiry`].
pub(crate) fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_secs())
}

impl Presented {
    /// The token in the value of a header. `None` if it is empty, as it is from a client without a login.
    pub(crate) fn in_header(value: &[u8]) -> Option<Self> {
        let text = value.strip_prefix(b"Bearer ").unwrap_or(value);
        // What is cut off stays too long to be a token.
        (!text.is_empty()).then(|| Self(text[..text.len().min(MAX_TEXT_BYTES + 1)].into()))
    }

    /// A proxy may put several clients on one connection, so the time must not tell how much is equal.
    pub(super) fn is(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn parse(&self) -> Option<Token> {
        let bytes = (self.0.len() <= MAX_TEXT_BYTES).then(|| URL_SAFE_NO_PAD.decode(&self.0).ok())??;
        let (version, rest) = bytes.split_first_chunk()?;
        let (expiry, rest) = rest.split_first_chunk()?;
        let (user, tag) = rest.split_last_chunk()?;
        let claims = Claims {
            version: Version::new(u64::from_be_bytes(*version)),
            expiry: u64::from_be_bytes(*expiry),
            user: str::from_utf8(user).ok()?.to_owned(),
        };
        Some(Token { claims, tag: *tag })
    }
}

impl Claims {
    /// When the user logged in, in the unit of the expiry.
    pub(super) const fn issued(&self) -> u64 {
        self.expiry.saturating_sub(LIFETIME.as_secs())
    }

    /// The text of the token.
    pub(crate) fn sign(&self, key: &Hidden, fingerprint: &Secret) -> String {
        let tag = hmac::sign(&hmac_key(key), &self.signed_bytes(fingerprint));
        URL_SAFE_NO_PAD.encode([&self.to_bytes(), tag.as_ref()].concat())
    }

    fn to_bytes(&self) -> Vec<u8> {
        [&self.version.get().to_be_bytes(), &self.expiry.to_be_bytes(), self.user.as_bytes()].concat()
    }

    /// The length keeps the end of a name apart from the start of a fingerprint.
    fn signed_bytes(&self, fingerprint: &Secret) -> Vec<u8> {
        let length = (self.user.len() as u64).to_be_bytes();
        [&length[..], &self.to_bytes(), fingerprint.expose().as_bytes()].concat()
    }
}

impl Token {
    pub(crate) fn is_signed(&self, key: &Hidden, fingerprint: &Secret) -> bool {
        hmac::verify(&hmac_key(key), &self.claims.signed_bytes(fingerprint), &self.tag).is_ok()
    }
}

fn hmac_key(key: &Hidden) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key.expose().as_bytes())
}

impl fmt::Debug for Presented {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Presented").finish_non_exhaustive()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("claims", &self.claims).finish_non_exhaustive()
    }
}
