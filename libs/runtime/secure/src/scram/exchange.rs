//! The four messages of a SCRAM login. No `Debug` or error here shows a part of one.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use subtle::ConstantTimeEq;
use thiserror::Error;

use super::verifier::{Hash, Verifier};
use crate::secret::{Secret, random};
use crate::stream::Stream;

const MAX_MESSAGE_BYTES: usize = 4_096;

/// Bounds the work that a server can demand of a client, at about a second.
pub(super) const MAX_ITERATIONS: u32 = 2_000_000;

/// Why a SCRAM login has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ScramError {
    /// A message does not follow RFC 5802.
    #[error("the SCRAM message is malformed")]
    Malformed,
    /// The two sides do not see the same TLS connection.
    #[error("the SCRAM channel binding does not match: something between client and server terminates TLS")]
    Binding,
    /// The client's proof is wrong, or its user is unknown.
    #[error("the user name or the password is wrong")]
    Proof,
    /// The server does not have the verifier.
    #[error("the server could not prove that it knows this user's password")]
    Signature,
}

/// Ties a login to one TLS connection, so that it cannot be relayed to another.
#[derive(Clone, PartialEq, Eq)]
pub struct Binding {
    /// The registered name of its type.
    pub name: &'static str,
    /// What both ends of the connection compute.
    pub data: Vec<u8>,
}

impl Binding {
    /// By [`Stream::exporter`].
    #[must_use]
    pub fn exporter(stream: &Stream) -> Option<Self> {
        Some(Self { name: "tls-exporter", data: stream.exporter()?.to_vec() })
    }

    /// By [`Stream::end_point`].
    #[must_use]
    pub fn end_point(stream: &Stream) -> Option<Self> {
        Some(Self { name: "tls-server-end-point", data: stream.end_point()? })
    }
}

/// The client's first message.
pub struct ClientFirst {
    /// `n`, `y` or `p=TYPE`.
    flag: String,
    header: String,
    bare: String,
    user: String,
    authorization: Option<String>,
    nonce: String,
}

impl ClientFirst {
    /// Decodes it.
    ///
    /// # Errors
    /// [`ScramError::Malformed`].
    pub fn parse(message: &[u8]) -> Result<Self, ScramError> {
        let parse = || {
            let message = text(message)?;
            let (flag, rest) = message.split_once(',')?;
            let (authorization, bare) = rest.split_once(',')?;
            let authorization = match authorization {
                "" => None,
                given => Some(unescape(given.strip_prefix("a=")?)?),
            };
            let [user, nonce] = attributes(bare, ["n=", "r="])?;
            (!nonce.is_empty() && (matches!(flag, "n" | "y") || flag.starts_with("p="))).then_some(Self {
                flag: flag.to_owned(),
                header: message[..message.len() - bare.len()].to_owned(),
                bare: bare.to_owned(),
                user: unescape(user)?,
                authorization,
                nonce: nonce.to_owned(),
            })
        };
        parse().ok_or(ScramError::Malformed)
    }

    /// The user's name. PostgreSQL's clients leave it empty.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The user as whom the client asks to act.
    #[must_use]
    pub fn authorization(&self) -> Option<&str> {
        self.authorization.as_deref()
    }

    /// Whether the client uses channel binding.
    #[must_use]
    pub fn is_bound(&self) -> bool {
        self.flag.starts_with("p=")
    }
}

/// The server's side, between its challenge and the client's proof.
pub struct Server {
    verifiers: Vec<Verifier>,
    binding: Vec<u8>,
    client_nonce: String,
    nonce: String,
    transcript: String,
    accepts_repeated_nonce: bool,
}

impl Server {
    /// Returns the challenge. For an unknown user, pass a [mock verifier](crate::Security::mock_verifier).
    ///
    /// # Errors
    /// The client asks for another binding than the `offered` one, or was led to believe that there is none.
    pub fn begin(
        first: ClientFirst,
        verifier: Verifier,
        offered: Option<&Binding>,
    ) -> Result<(Self, String), ScramError> {
        Self::begin_with_nonce(first, verifier, offered, &new_nonce())
    }

    pub(super) fn begin_with_nonce(
        first: ClientFirst,
        verifier: Verifier,
        offered: Option<&Binding>,
        own_nonce: &str,
    ) -> Result<(Self, String), ScramError> {
        let data: &[u8] = match (&*first.flag, offered) {
            ("n", _) | ("y", None) => &[],
            (flag, Some(offered)) if flag.strip_prefix("p=") == Some(offered.name) => &offered.data,
            _ => return Err(ScramError::Binding),
        };
        let nonce = format!("{}{own_nonce}", first.nonce);
        let challenge = format!("r={nonce},s={},i={}", STANDARD.encode(&verifier.salt), verifier.iterations);
        let server = Self {
            verifiers: vec![verifier],
            binding: [first.header.as_bytes(), data].concat(),
            client_nonce: first.nonce,
            nonce,
            transcript: format!("{},{challenge}", first.bare),
            accepts_repeated_nonce: false,
        };
        Ok((server, challenge))
    }

    /// Also accepts a final nonce that has the client's part twice, as librdkafka before 2.6.1 sends it.
    #[must_use]
    pub fn accepting_repeated_nonce(self) -> Self {
        Self { accepts_repeated_nonce: true, ..self }
    }

    /// Also accepts another spelling of the password, whose verifier has the same salt and rounds.
    #[must_use]
    pub fn accepting(mut self, other: Option<Verifier>) -> Self {
        self.verifiers.extend(other);
        self
    }

    /// Checks the client's proof, and returns the server's signature.
    ///
    /// # Errors
    /// The login has failed.
    pub fn finish(self, message: &[u8]) -> Result<String, ScramError> {
        let parse = || {
            let (signed, proof) = text(message)?.rsplit_once(",p=")?;
            let [binding, nonce] = attributes(signed, ["c=", "r="])?;
            Some((signed, STANDARD.decode(binding).ok()?, nonce, STANDARD.decode(proof).ok()?))
        };
        let (signed, binding, nonce, proof) = parse().ok_or(ScramError::Malformed)?;
        let is_repeated =
            self.accepts_repeated_nonce && nonce.strip_prefix(&self.client_nonce) == Some(&self.nonce);
        if nonce != self.nonce && !is_repeated {
            return Err(ScramError::Malformed);
        }
        if binding != self.binding {
            return Err(ScramError::Binding);
        }
        let transcript = format!("{},{signed}", self.transcript);
        let is_proved = |Verifier { hash, stored_key, .. }: &Verifier| {
            let client_key = xor(&proof, &hash.hmac(stored_key, transcript.as_bytes()));
            proof.len() == hash.length() && bool::from(hash.digest(&client_key).ct_eq(stored_key))
        };
        let Verifier { hash, server_key, .. } =
            self.verifiers.into_iter().find(is_proved).ok_or(ScramError::Proof)?;
        Ok(format!("v={}", STANDARD.encode(hash.hmac(&server_key, transcript.as_bytes()))))
    }
}

/// The client's side, between its first message and the challenge.
pub struct Client {
    hash: Hash,
    secret: Secret,
    binding: Vec<u8>,
    bare: String,
    nonce: String,
}

impl Client {
    /// Returns the first message.
    #[must_use]
    pub fn begin(hash: Hash, user: &str, secret: &Secret, binding: Option<Binding>) -> (Self, String) {
        Self::begin_with_nonce(hash, user, secret, binding, new_nonce())
    }

    pub(super) fn begin_with_nonce(
        hash: Hash,
        user: &str,
        secret: &Secret,
        binding: Option<Binding>,
        nonce: String,
    ) -> (Self, String) {
        let (header, data) = binding.map_or_else(
            || ("n,,".to_owned(), Vec::new()),
            |binding| (format!("p={},,", binding.name), binding.data),
        );
        let bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let first = format!("{header}{bare}");
        (
            Self { hash, secret: secret.clone(), binding: [header.as_bytes(), &data].concat(), bare, nonce },
            first,
        )
    }

    /// Answers the challenge with the proof. It derives the key, which may take many milliseconds.
    ///
    /// # Errors
    /// [`ScramError::Malformed`].
    pub fn respond(self, challenge: &[u8]) -> Result<(ServerProof, String), ScramError> {
        let parse = || {
            let challenge = text(challenge)?;
            let [nonce, salt, iterations] = attributes(challenge, ["r=", "s=", "i="])?;
            nonce.strip_prefix(&self.nonce).filter(|of_server| !of_server.is_empty())?;
            let iterations = iterations.parse().ok().filter(|count| (1..=MAX_ITERATIONS).contains(count))?;
            Some((challenge, nonce, STANDARD.decode(salt).ok()?, iterations))
        };
        let (challenge, nonce, salt, iterations) = parse().ok_or(ScramError::Malformed)?;
        let hash = self.hash;
        let salted = hash.salted_password(self.secret.expose().as_bytes(), &salt, iterations);
        let verifier = Verifier::from_salted_password(hash, &salted, salt, iterations);
        let signed = format!("c={},r={nonce}", STANDARD.encode(&self.binding));
        let transcript = format!("{},{challenge},{signed}", self.bare);
        let proof =
            xor(&hash.hmac(&salted, b"Client Key"), &hash.hmac(&verifier.stored_key, transcript.as_bytes()));
        let expected = ServerProof(hash.hmac(&verifier.server_key, transcript.as_bytes()));
        Ok((expected, format!("{signed},p={}", STANDARD.encode(proof))))
    }
}

/// The signature that the client expects of the server.
pub struct ServerProof(Vec<u8>);

impl ServerProof {
    /// Checks the server's last message.
    ///
    /// # Errors
    /// [`ScramError::Signature`].
    pub fn check(self, message: &[u8]) -> Result<(), ScramError> {
        let signature =
            text(message).and_then(|message| STANDARD.decode(attributes(message, ["v="])?[0]).ok());
        signature.filter(|signature| signature.ct_eq(&self.0).into()).map(drop).ok_or(ScramError::Signature)
    }
}

macro_rules! opaque_debug {
    ($($type:ident),*) => {$(
        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($type)).finish_non_exhaustive()
            }
        }
    )*};
}

opaque_debug!(Binding, ClientFirst, Server, Client, ServerProof);

fn new_nonce() -> String {
    STANDARD.encode(random::<18>())
}

fn text(message: &[u8]) -> Option<&str> {
    str::from_utf8(message).ok().filter(|text| text.len() <= MAX_MESSAGE_BYTES && !text.contains('\0'))
}

/// The values of the first attributes, which must be these. Extensions may follow.
fn attributes<'a, const N: usize>(message: &'a str, names: [&str; N]) -> Option<[&'a str; N]> {
    let values = names.iter().zip(message.split(',')).map(|(name, attribute)| attribute.strip_prefix(name));
    values.collect::<Option<Vec<_>>>()?.try_into().ok()
}

fn unescape(name: &str) -> Option<String> {
    let is_valid = name.split('=').skip(1).all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    is_valid.then(|| name.replace("=2C", ",").replace("=3D", "="))
}

fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(one, other)| one ^ other).collect()
}
