//! JSON web tokens with etcd's claims, under the keys of `--auth-token jwt`.

use std::fmt;

use jsonwebtoken::errors::Error;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation};
use p256::pkcs8::EncodePrivateKey;
use serde_json::{Value, json};
use thiserror::Error;

/// The keys that sign and verify tokens, and the lifetime of those that they sign.
pub struct JwtKeys {
    algorithm: Algorithm,
    /// `None` if another program issues the tokens.
    private: Option<EncodingKey>,
    public: DecodingKey,
    validation: Validation,
    lifetime_seconds: u64,
}

/// Why keys for tokens are refused.
#[derive(Debug, Error)]
pub enum JwtKeysError {
    /// The method is missing or unknown.
    #[error("sign-method must be HS, RS or PS with 256, 384 or 512, or ES256, ES384 or EdDSA")]
    Method,
    /// No key is given that the method can use.
    #[error("give priv-key, or pub-key alone to accept only the tokens of another program")]
    NoKey,
    /// A file has no key for the method.
    #[error("{0} has no key in PEM that fits sign-method: {1}")]
    Unusable(&'static str, Error),
    /// The two keys are no pair.
    #[error("pub-key does not belong to priv-key")]
    Mismatch,
}

/// The content of a token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct JwtClaims {
    pub(crate) user: String,
    /// The revision of the users and roles at the login.
    pub(crate) revision: u64,
    /// In seconds since 1970.
    pub(crate) expiry: u64,
}

impl JwtKeys {
    /// From the contents of the files. For HMAC, all bytes of `private` are the secret.
    ///
    /// # Errors
    /// [`JwtKeysError`].
    pub fn new(
        method: &str,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
        lifetime_seconds: u64,
    ) -> Result<Self, JwtKeysError> {
        let algorithm: Algorithm = method.parse().map_err(|_| JwtKeysError::Method)?;
        let unusable = |option| move |error| JwtKeysError::Unusable(option, error);
        let private =
            private.map(|pem| private_key(algorithm, pem)).transpose().map_err(unusable("priv-key"))?;
        let public = match (public.and_then(|pem| public_key(algorithm, pem)), &private) {
            (Some(public), _) => public.map_err(unusable("pub-key"))?,
            (None, Some(private)) => Jwk::from_encoding_key(private, algorithm)
                .and_then(|key| DecodingKey::from_jwk(&key))
                .map_err(unusable("priv-key"))?,
            (None, None) => return Err(JwtKeysError::NoKey),
        };
        // As in etcd, the times count if a token has them, and its audience does not.
        let mut validation = Validation::new(algorithm);
        validation.required_spec_claims.clear();
        (validation.leeway, validation.validate_nbf, validation.validate_aud) = (0, true, false);
        let keys = Self { algorithm, private, public, validation, lifetime_seconds };
        match keys.sign("", 0, u64::from(u32::MAX)).transpose().map_err(unusable("priv-key"))? {
            Some(probe) if keys.verify(probe.as_bytes()).is_none() => Err(JwtKeysError::Mismatch),
            Some(_) | None => Ok(keys),
        }
    }

    pub(crate) const fn lifetime_seconds(&self) -> u64 {
        self.lifetime_seconds
    }

    /// A token for a login at `now`; `None` without a private key.
    pub(crate) fn sign(&self, user: &str, revision: u64, now: u64) -> Option<Result<String, Error>> {
        let claims = json!({"username": user, "revision": revision, "exp": now + self.lifetime_seconds});
        Some(jsonwebtoken::encode(&Header::new(self.algorithm), &claims, self.private.as_ref()?))
    }

    /// The claims of a token that these keys have signed, and that is valid now.
    pub(crate) fn verify(&self, token: &[u8]) -> Option<JwtClaims> {
        JwtClaims::of(&jsonwebtoken::decode(token, &self.public, &self.validation).ok()?.claims)
    }
}

impl JwtClaims {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "etcd reads the numbers so")]
    fn of(claims: &Value) -> Option<Self> {
        let number = |name: &str| claims[name].as_f64().map(|number| number as u64);
        let user = claims["username"].as_str()?.to_owned();
        Some(Self { user, revision: number("revision")?, expiry: number("exp").unwrap_or(u64::MAX) })
    }
}

fn private_key(algorithm: Algorithm, pem: &[u8]) -> Result<EncodingKey, Error> {
    // `openssl ecparam` writes SEC 1, and the library takes only PKCS #8.
    // Its decoder refuses anything after the key, such as a blank line.
    let text = String::from_utf8_lossy(pem);
    let text = text.split_inclusive("-----END EC PRIVATE KEY-----").next().unwrap_or_default();
    let pkcs8 = match algorithm {
        Algorithm::ES256 => p256::SecretKey::from_sec1_pem(text).ok().and_then(|key| key.to_pkcs8_der().ok()),
        Algorithm::ES384 => p384::SecretKey::from_sec1_pem(text).ok().and_then(|key| key.to_pkcs8_der().ok()),
        _ => None,
    };
    match (algorithm.family(), pkcs8) {
        (AlgorithmFamily::Hmac, _) => EncodingKey::from_secret(pem),
        (AlgorithmFamily::Rsa, _) => EncodingKey::from_rsa_pem(pem),
        (AlgorithmFamily::Ec, Some(key)) => Ok(EncodingKey::from_ec_der(key.as_bytes())),
        (AlgorithmFamily::Ec, None) => EncodingKey::from_ec_pem(pem),
        (AlgorithmFamily::Ed, _) => EncodingKey::from_ed_pem(pem),
    }
}

/// `None` for HMAC, which has no public key.
fn public_key(algorithm: Algorithm, pem: &[u8]) -> Option<Result<DecodingKey, Error>> {
    match algorithm.family() {
        AlgorithmFamily::Hmac => None,
        AlgorithmFamily::Rsa => Some(DecodingKey::from_rsa_pem(pem)),
        AlgorithmFamily::Ec => Some(DecodingKey::from_ec_pem(pem)),
        AlgorithmFamily::Ed => Some(DecodingKey::from_ed_pem(pem)),
    }
}

impl fmt::Debug for JwtKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JwtKeys").field("algorithm", &self.algorithm).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use p256::pkcs8::{EncodePublicKey, LineEnding};

    use super::*;
    use jsonwebtoken::get_current_timestamp as now;

    /// A token without an expiry, signed by Python's `hmac`.
    const FOREIGN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJ1c2VybmFtZSI6InRlYW0vd2ViIiwicmV2aXNpb24iOjd9.\
        yDnEX6k53nV7oGWb-ZUneSK0DSY2XegyBdUWPklulq4";

    #[test]
    fn a_token_of_another_program_counts_only_under_its_key_and_method() {
        let verify = |method, secret: &str| {
            JwtKeys::new(method, Some(secret.as_bytes()), None, 60).unwrap().verify(FOREIGN.as_bytes())
        };
        let claims = JwtClaims { user: "team/web".to_owned(), revision: 7, expiry: u64::MAX };
        assert_eq!(verify("HS256", "secret"), Some(claims));
        assert_eq!((verify("HS256", "another"), verify("HS512", "secret")), (None, None));
    }

    #[test]
    fn a_public_key_verifies_what_its_private_one_signs_until_it_expires() {
        let pair = |seed| {
            let key = p256::SecretKey::from_slice(&[seed; 32]).unwrap();
            (
                key.to_sec1_pem(LineEnding::LF).unwrap(),
                key.public_key().to_public_key_pem(LineEnding::LF).unwrap(),
            )
        };
        let ((private, public), (_, foreign)) = (pair(1), pair(2));
        let keys = |private: Option<&str>, public: Option<&str>| {
            JwtKeys::new("ES256", private.map(str::as_bytes), public.map(str::as_bytes), 60)
        };
        let (signer, verifier) = (keys(Some(&private), None).unwrap(), keys(None, Some(&public)).unwrap());
        let verify = |at| verifier.verify(signer.sign("web", 3, at).unwrap().unwrap().as_bytes());
        assert_eq!(verify(now()).map(|claims| claims.revision), Some(3));
        assert_eq!(verify(now() - 62), None);
        assert!(verifier.sign("web", 3, now()).is_none());
        assert!(matches!(keys(Some(&private), Some(&foreign)), Err(JwtKeysError::Mismatch)));
        assert!(matches!(keys(None, None), Err(JwtKeysError::NoKey)));
        assert!(matches!(keys(Some("text"), None), Err(JwtKeysError::Unusable("priv-key", _))));
    }
}
