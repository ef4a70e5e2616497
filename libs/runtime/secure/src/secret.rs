//! Passwords and generated secrets, and the rules for them and for the names of users.

use std::fmt::{self, Write};
use std::path::Path;

use ring::rand::{SecureRandom, SystemRandom};
use subtle::ConstantTimeEq;

use crate::files::{FileError, decode, lines, read_text};

/// Marks a generated secret, so that scanners for leaked credentials can find it.
const PREFIX: &str = "qkv_";

/// 160 bits.
const GENERATED_BYTES: usize = 20;

/// The maximum length of a password, in bytes.
pub(crate) const MAX_PASSWORD_BYTES: usize = 1024;

/// A password or a generated secret. It has no `Display`, and its `Debug` hides it.
#[derive(Clone)]
pub struct Secret(String);

impl Secret {
    /// Wraps a text.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// A new random secret.
    #[must_use]
    pub fn generate() -> Self {
        Self(format!("{PREFIX}{}", hex(&random::<GENERATED_BYTES>())))
    }

    /// The one line of a file.
    ///
    /// # Errors
    /// The file cannot be read, or has no line or several.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let only = <[Self; 1]>::try_from(Self::of_lines(lines(&read_text(path)?)));
        let [secret] =
            only.map_err(|_| FileError::new(path, "it must have one line, with the secret alone"))?;
        Ok(secret)
    }

    /// The one or two secrets that the nodes of a cluster share.
    pub(crate) fn read_shared(path: &Path) -> Result<Vec<Self>, FileError> {
        let text = decode(path)?;
        let mut secrets = Self::of_lines(lines(&text));
        // A lone CR may be a part of another secret, which nodes of all releases have to read alike.
        if !secrets.iter().all(Self::is_generated) {
            secrets = Self::of_lines(text.lines());
        }
        let rule = "it must have one line with the secret, and during a rotation a second with the other";
        if (1..=2).contains(&secrets.len()) { Ok(secrets) } else { Err(FileError::new(path, rule)) }
    }

    fn of_lines<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<Self> {
        // Spaces may belong to a password, and never to a generated secret.
        let secret = |line: &str| {
            Some(Self::new(line.trim())).filter(Self::is_generated).unwrap_or_else(|| Self::new(line))
        };
        lines.filter(|line| !line.trim().is_empty()).map(secret).collect()
    }

    /// Its form after SASLprep (RFC 4013). As in PostgreSQL, one that SASLprep refuses or empties stays as it is.
    #[must_use]
    pub fn normalised(&self) -> Self {
        stringprep::saslprep(&self.0)
            .ok()
            .filter(|text| !text.is_empty())
            .map_or_else(|| self.clone(), Self::new)
    }

    /// The text.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Whether it has the form of a generated secret.
    #[must_use]
    pub fn is_generated(&self) -> bool {
        let is_random = |rest: &str| {
            rest.len() == 2 * GENERATED_BYTES && rest.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        self.0.strip_prefix(PREFIX).is_some_and(is_random)
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_bytes().ct_eq(other.0.as_bytes()).into()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Checks the name of a new user or role.
///
/// # Errors
/// The rule.
pub fn check_user_name(name: &str) -> Result<(), &'static str> {
    if (1..=4096).contains(&name.len()) { Ok(()) } else { Err("a name has 1 to 4,096 bytes") }
}

/// Checks a chosen password.
///
/// # Errors
/// The rule.
pub fn check_password(password: &str) -> Result<(), &'static str> {
    if password.contains(char::REPLACEMENT_CHARACTER) {
        Err("the password is not in UTF-8: save it in that encoding")
    } else if Secret::new(password).normalised().expose().chars().count() >= 12
        && password.len() <= MAX_PASSWORD_BYTES
    {
        Ok(())
    } else {
        Err("a password has at least 12 characters, and at most 1,024 bytes")
    }
}

/// A name that a stranger has sent, as it may be logged. People paste secrets into the wrong field.
pub(crate) fn loggable(name: &str) -> &str {
    if name.contains(PREFIX) { "(a secret)" } else { &name[..name.floor_char_boundary(256)] }
}

/// # Panics
/// The system has no source of randomness.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the system provides random bytes");
    bytes
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
