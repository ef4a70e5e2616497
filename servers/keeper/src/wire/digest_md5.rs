//! SASL DIGEST-MD5 (RFC 2831), the only password mechanism of ZooKeeper's clients.
//!
//! The client sends an empty token and gets a challenge. It then sends a hash of its password and both
//! nonces, and gets the server's proof. Only authentication is offered (`qop=auth`): TLS protects the
//! connection.

use std::fmt::Write;

use md5::{Digest, Md5};
use subtle::ConstantTimeEq;
use thiserror::Error;

/// The realm and the URI that ZooKeeper's clients use, whatever the server's name is.
const REALM: &str = "zk-sasl-md5";
const URI: &str = "zookeeper/zk-sasl-md5";

/// The maximum length of a response (RFC 2831, section 2.1.2).
const MAX_RESPONSE_BYTES: usize = 4096;

/// The nonce count of an initial authentication. Subsequent authentication is not offered.
const FIRST_USE: &str = "00000001";

/// Why a token is not a response to the challenge. No text quotes the token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub(crate) enum ResponseError {
    #[error("the token is not a DIGEST-MD5 response")]
    Malformed,
    #[error("the directive `{0}` is missing or repeated")]
    Directive(&'static str),
    #[error("the directive `{0}` does not match the challenge")]
    Mismatch(&'static str),
    #[error("the client must use the service `zookeeper` and the host `{REALM}`")]
    Uri,
}

/// The challenge of one login.
pub(crate) struct Challenge {
    nonce: String,
}

/// A well-formed response to a challenge.
pub(crate) struct Response {
    user: String,
    /// The fields that are hashed, as the client sent them.
    raw_user: Vec<u8>,
    realm: Vec<u8>,
    nonce: Vec<u8>,
    client_nonce: Vec<u8>,
    /// It is part of the hash, but grants nothing: nobody can act as another user.
    authorization: Option<Vec<u8>>,
    uri: Vec<u8>,
    hash: Vec<u8>,
}

impl Challenge {
    pub(crate) fn new(entropy: [u8; 24]) -> Self {
        Self { nonce: hex(&entropy) }
    }

    /// The token for the client.
    pub(crate) fn token(&self) -> String {
        format!(r#"realm="{REALM}",nonce="{}",qop="auth",charset=utf-8,algorithm=md5-sess"#, self.nonce)
    }

    /// Decodes the client's token, and checks everything except the password.
    pub(crate) fn response(&self, token: &[u8]) -> Result<Response, ResponseError> {
        let directives = Some(token).filter(|it| it.len() < MAX_RESPONSE_BYTES).and_then(parse);
        let directives = directives.ok_or(ResponseError::Malformed)?;
        let optional = |name: &'static str| {
            let mut found = directives.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name.as_bytes()));
            let value = found.next().map(|(_, value)| value.clone());
            if found.next().is_some() { Err(ResponseError::Directive(name)) } else { Ok(value) }
        };
        let required = |name| optional(name)?.ok_or(ResponseError::Directive(name));
        let (raw_user, nonce, uri) = (required("username")?, required("nonce")?, required("digest-uri")?);
        let realm = optional("realm")?.unwrap_or_default();
        let checks = [
            ("nonce", nonce == self.nonce.as_bytes()),
            ("nc", required("nc")? == FIRST_USE.as_bytes()),
            ("qop", optional("qop")?.is_none_or(|qop| qop == b"auth")),
            ("realm", realm.is_empty() || realm == REALM.as_bytes()),
        ];
        if let Some((name, _)) = checks.into_iter().find(|(_, matches)| !matches) {
            return Err(ResponseError::Mismatch(name));
        }
        // The URI keeps a response for another service from being relayed to this one.
        if !uri.eq_ignore_ascii_case(URI.as_bytes()) {
            return Err(ResponseError::Uri);
        }
        let latin1 = |_| raw_user.iter().copied().map(char::from).collect();
        Ok(Response {
            user: String::from_utf8(raw_user.clone()).unwrap_or_else(latin1),
            raw_user,
            realm,
            nonce,
            client_nonce: required("cnonce")?,
            authorization: optional("authzid")?,
            uri,
            hash: required("response")?,
        })
    }
}

impl Response {
    /// A client's answer to a challenge; `None` if that is malformed.
    pub(crate) fn token(challenge: &[u8], user: &str, password: &str, entropy: [u8; 24]) -> Option<String> {
        let (_, nonce) = parse(challenge)?.into_iter().find(|(name, _)| *name == b"nonce")?;
        let (nonce, client_nonce) = (String::from_utf8(nonce).ok()?, hex(&entropy));
        let quoted = user.replace('\\', r"\\").replace('"', r#"\""#);
        let token = |hash: &str| {
            format!(
                r#"charset=utf-8,username="{quoted}",realm="{REALM}",nonce="{nonce}",nc={FIRST_USE},cnonce="{client_nonce}",digest-uri="{URI}",qop=auth,response="{hash}""#
            )
        };
        let fields = Challenge { nonce: nonce.clone() }.response(token("").as_bytes()).ok()?;
        Some(token(&fields.hash_for(user.as_bytes(), password.as_bytes(), "AUTHENTICATE")))
    }

    /// The name that the client claims.
    pub(crate) fn user(&self) -> &str {
        &self.user
    }

    /// The server's proof, if the client knows this password.
    pub(crate) fn verify(&self, password: &str) -> Option<String> {
        // The RFC hashes text as Latin-1 where it can. Java and Cyrus do that; kazoo always uses UTF-8.
        let latin1 = |text: &str| text.chars().map(|it| u8::try_from(it).ok()).collect::<Option<Vec<u8>>>();
        let sent = (self.raw_user.clone(), password.as_bytes().to_vec());
        let converted =
            (latin1(&self.user).unwrap_or(sent.0.clone()), latin1(password).unwrap_or(sent.1.clone()));
        [sent, converted].iter().find_map(|(user, password)| {
            let expected = self.hash_for(user, password, "AUTHENTICATE");
            let is_correct = bool::from(expected.as_bytes().ct_eq(&self.hash));
            is_correct.then(|| format!("rspauth={}", self.hash_for(user, password, "")))
        })
    }

    /// The `response-value` of section 2.1.2.1. The client's has a method, and the server's has none.
    fn hash_for(&self, user: &[u8], password: &[u8], method: &str) -> String {
        let md5 = |parts: &[&[u8]]| Md5::digest(parts.join(&b':'));
        let secret = md5(&[user, &self.realm, password]);
        let mut session = vec![&secret[..], &self.nonce, &self.client_nonce];
        session.extend(self.authorization.as_deref());
        let (first, second) = (hex(&md5(&session)), hex(&md5(&[method.as_bytes(), &self.uri])));
        let count = FIRST_USE.as_bytes();
        hex(&md5(&[first.as_bytes(), &self.nonce, count, &self.client_nonce, b"auth", second.as_bytes()]))
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Splits `name=value,name="quoted value"`. The list may have white space and empty elements.
fn parse(mut rest: &[u8]) -> Option<Vec<(&[u8], Vec<u8>)>> {
    let mut directives = Vec::new();
    loop {
        while let [b',' | b' ' | b'\t' | b'\r' | b'\n', after @ ..] = rest {
            rest = after;
        }
        if rest.is_empty() {
            return Some(directives);
        }
        let (name, after) = rest.split_at(rest.iter().position(|byte| *byte == b'=')?);
        let (value, after) = match after[1..].trim_ascii_start() {
            [b'"', quoted @ ..] => unquote(quoted)?,
            bare => {
                let (value, after) =
                    bare.split_at(bare.iter().position(|it| *it == b',').unwrap_or(bare.len()));
                (value.trim_ascii_end().to_vec(), after)
            }
        };
        rest = after.trim_ascii_start();
        if name.contains(&b',') || rest.first().is_some_and(|next| *next != b',') {
            return None;
        }
        directives.push((name.trim_ascii_end(), value));
    }
}

/// The content of a string whose opening quote was consumed, and the bytes after its closing quote.
fn unquote(mut rest: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut value = Vec::new();
    loop {
        match rest {
            [] => return None,
            [b'"', after @ ..] => return Some((value, after)),
            [b'\\', byte, after @ ..] | [byte, after @ ..] => {
                value.push(*byte);
                rest = after;
            }
        }
    }
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
