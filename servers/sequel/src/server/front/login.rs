//! SCRAM-SHA-256 authentication against a file of users in PgBouncer's format: one
//! `"name" "password or verifier"` per line.

use std::collections::HashMap;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use postgres_protocol::password::scram_sha_256;
use sha2::{Digest, Sha256};
use thiserror::Error;

/// The users who may log in, each with a verifier as PostgreSQL stores it.
#[derive(Clone, Debug, Default)]
pub struct Users(HashMap<String, Verifier>);

#[derive(Clone, Debug)]
struct Verifier {
    iterations: u32,
    salt: String,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

/// Why a file of users is invalid.
#[derive(Debug, Error)]
pub enum UsersError {
    /// It cannot be read.
    #[error("--users {path}: {source}")]
    Io {
        /// The file.
        path: String,
        /// The underlying error.
        source: std::io::Error,
    },
    /// It contains no users.
    #[error("--users {0} contains no users: add a line \"NAME\" \"PASSWORD\"")]
    Empty(String),
    /// A line is malformed.
    #[error("--users {path}, line {line}: {reason}")]
    Line {
        /// The file.
        path: String,
        /// The number of the line.
        line: usize,
        /// The reason why it is invalid.
        reason: &'static str,
    },
}

impl Users {
    /// Reads a file.
    ///
    /// # Errors
    /// [`UsersError`].
    pub fn read(path: &Path) -> Result<Self, UsersError> {
        let name = path.display().to_string();
        let bytes = std::fs::read(path).map_err(|source| UsersError::Io { path: name.clone(), source })?;
        let text = String::from_utf8_lossy(&bytes);
        let mut users = HashMap::new();
        for (line, text) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            let text = text.trim();
            if text.is_empty() || text.starts_with([';', '#']) {
                continue;
            }
            let failed = |reason| UsersError::Line { path: name.clone(), line, reason };
            let (user, rest) =
                quoted(text).ok_or_else(|| failed("write \"NAME\" \"PASSWORD\", with the quotes"))?;
            let (password, _) = quoted(rest.trim_start())
                .ok_or_else(|| failed("there is no password in quotes after the name"))?;
            if password.starts_with("md5") && password.len() == 35 {
                return Err(failed(
                    "this is an MD5 hash; give the password, or the SCRAM-SHA-256 verifier from pg_authid",
                ));
            }
            let text = if password.starts_with("SCRAM-SHA-256$") {
                password
            } else {
                scram_sha_256(password.as_bytes())
            };
            let verifier =
                Verifier::parse(&text).ok_or_else(|| failed("the SCRAM-SHA-256 verifier is incomplete"))?;
            users.insert(user, verifier);
        }
        if users.is_empty() {
            return Err(UsersError::Empty(name));
        }
        Ok(Self(users))
    }

    /// A salt for an unknown user that is indistinguishable from a real one: it is stable while the verifiers
    /// are, and cannot be computed without them.
    fn mock_salt(&self, user: &str) -> String {
        let secret = self.0.values().map(|verifier| &verifier.server_key[..]).min().unwrap_or_default();
        STANDARD.encode(&Sha256::new().chain_update(user).chain_update(secret).finalize()[..16])
    }
}

/// Parses a double-quoted string, in which `""` is an escaped quote. Returns it and the remaining text.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut rest = text.strip_prefix('"')?;
    let mut found = String::new();
    loop {
        let end = rest.find('"')?;
        found.push_str(&rest[..end]);
        rest = &rest[end + 1..];
        match rest.strip_prefix('"') {
            Some(after) => {
                found.push('"');
                rest = after;
            }
            None => return Some((found, rest)),
        }
    }
}

impl Verifier {
    /// `SCRAM-SHA-256$ITERATIONS:SALT$STORED_KEY:SERVER_KEY`.
    fn parse(text: &str) -> Option<Self> {
        let (first, keys) = text.strip_prefix("SCRAM-SHA-256$")?.split_once('$')?;
        let ((iterations, salt), (stored, server)) = (first.split_once(':')?, keys.split_once(':')?);
        Some(Self {
            iterations: iterations.parse().ok()?,
            salt: salt.to_owned(),
            stored_key: STANDARD.decode(stored).ok()?,
            server_key: STANDARD.decode(server).ok()?,
        })
    }
}

/// One SCRAM exchange (RFC 5802).
#[derive(Debug)]
pub(super) struct Login {
    /// `None` for an unknown user, which is revealed only at the end.
    verifier: Option<Verifier>,
    nonce: String,
    /// The text that is signed.
    signed: String,
}

impl Login {
    /// Answers the client's first message. `nonce` has never been used before.
    pub(super) fn begin(users: &Users, user: &str, message: &str, nonce: &str) -> Option<(Self, String)> {
        // Channel binding is not offered, since there is no encryption.
        let bare = message.strip_prefix("n,").or_else(|| message.strip_prefix("y,"))?.split_once(',')?.1;
        let of_client = bare.split(',').find_map(|part| part.strip_prefix("r="))?;
        let verifier = users.0.get(user).cloned();
        let nonce = format!("{of_client}{nonce}");
        let (salt, iterations) = match &verifier {
            Some(verifier) => (verifier.salt.clone(), verifier.iterations),
            None => (users.mock_salt(user), 4_096),
        };
        let answer = format!("r={nonce},s={salt},i={iterations}");
        Some((Self { verifier, nonce, signed: format!("{bare},{answer}") }, answer))
    }

    /// Checks the client's second message. Returns the answer that proves that this server knows the
    /// verifier.
    pub(super) fn finish(self, message: &str) -> Option<String> {
        let (without_proof, proof) = message.rsplit_once(",p=")?;
        let nonce = without_proof.split(',').find_map(|part| part.strip_prefix("r="))?;
        if nonce != self.nonce {
            return None;
        }
        let verifier = self.verifier?;
        let signed = format!("{},{without_proof}", self.signed);
        let mut signature = Hmac::<Sha256>::new_from_slice(&verifier.stored_key).ok()?;
        signature.update(signed.as_bytes());
        let signature = signature.finalize().into_bytes();
        let proof = STANDARD.decode(proof).ok().filter(|proof| proof.len() == signature.len())?;
        let key: Vec<u8> = proof.iter().zip(signature).map(|(one, other)| one ^ other).collect();
        // Comparing digests leaks nothing about the key through timing.
        if Sha256::digest(&key)[..] != verifier.stored_key[..] {
            return None;
        }
        let mut signature = Hmac::<Sha256>::new_from_slice(&verifier.server_key).ok()?;
        signature.update(signed.as_bytes());
        Some(format!("v={}", STANDARD.encode(signature.finalize().into_bytes())))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};

    use super::*;

    fn users(text: &str) -> Result<Users, UsersError> {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(text.as_bytes()).expect("written");
        Users::read(file.path())
    }

    fn log_in(users: &Users, user: &str, password: &str) -> bool {
        let mut client = ScramSha256::new(password.as_bytes(), ChannelBinding::unsupported());
        let first = String::from_utf8(client.message().to_vec()).expect("text");
        let (login, answer) = Login::begin(users, user, &first, "abc").expect("a first message");
        client.update(answer.as_bytes()).expect("an answer");
        let second = String::from_utf8(client.message().to_vec()).expect("text");
        login.finish(&second).is_some_and(|last| client.finish(last.as_bytes()).is_ok())
    }

    #[test]
    fn only_the_correct_password_authenticates() {
        let verifier = scram_sha_256(b"open sesame");
        let users =
            users(&format!("\u{feff}; users\r\n\"ann\" \"se\"\"cret\"\r\n\"bob\" \"{verifier}\" \"\"\n"))
                .expect("users");
        assert!(log_in(&users, "ann", "se\"cret"));
        assert!(log_in(&users, "bob", "open sesame"));
        assert!(!log_in(&users, "ann", "secret"));
        assert!(!log_in(&users, "eve", "secret"));
        assert!(!log_in(&users, "bob", ""));
    }

    #[test]
    fn malformed_lines_are_reported() {
        for (text, reason) in [
            ("\"a\" \"b\"\nann secret", "line 2: write"),
            ("\"ann\"", "no password"),
            ("\"ann\" \"md5d41d8cd98f00b204e9800998ecf8427e\"", "MD5"),
            ("\"ann\" \"SCRAM-SHA-256$4096:abc\"", "incomplete"),
        ] {
            let error = users(text).expect_err(text).to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn the_salt_of_an_unknown_name_is_stable_and_belongs_to_the_installation() {
        let [one, other] = [(); 2].map(|()| users("\"ann\" \"secret\"").expect("users"));
        assert_eq!(one.mock_salt("eve"), one.mock_salt("eve"));
        assert_ne!(one.mock_salt("eve"), one.mock_salt("bob"));
        assert_ne!(one.mock_salt("eve"), other.mock_salt("eve"));
    }
}
